//! Lets the policy of the code follow the processes that run, while this node is the leader.
//!
//! A circuit lists the [releases](brama_core::deployment::Release) of its service. The leader asks
//! all nodes which processes are connected, and chooses the newest release that has one.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use brama_core::command::CircuitId;
use brama_core::decision::{Action, Decision};
use brama_core::deployment::{Release, ReleaseChoice, Rollout};
use brama_core::{CircuitName, Machine, Name};
use brama_proto::{convert, v1};

use super::read_frozen;
use crate::api::Api;

/// The time between two reviews.
const INTERVAL: Duration = Duration::from_secs(5);
/// A release returns when the current one has had no process for this long. Clients that have lost
/// their node connect to another one meanwhile.
const RETURN_AFTER: Duration = Duration::from_secs(20);
/// Until a release without processes is forgotten, it returns if they were only disconnected.
const FORGET_AFTER: Duration = Duration::from_secs(600);
/// The decisions in one command.
const MAX_DECISIONS: usize = 100;

/// The hashes of the instances of a service that are connected.
#[derive(Default)]
struct Running {
    all: HashSet<u64>,
    by_circuit: HashMap<CircuitName, Vec<u64>>,
}

/// For each circuit: the last choice, and since when all reviews have made it.
type Choices = HashMap<CircuitId, (ReleaseChoice, Instant)>;

impl Api {
    /// Never ends.
    pub(crate) async fn follow_rollouts(self) {
        let (mut choices, mut applied) = (Choices::new(), self.replica.applied());
        loop {
            sleep(INTERVAL).await;
            let term = self.replica.leadership().borrow().term;
            let earlier = std::mem::take(&mut choices);
            let Some(term) = term.filter(|_| self.replica.has_quorum()) else {
                continue;
            };
            applied.mark_unchanged();
            match read_frozen(self.replica.read(Machine::freeze), Machine::rollouts).await {
                Ok(all) if !all.is_empty() => choices = self.review_rollouts(term, all, &earlier).await,
                // The search reads all circuits, and only a log entry can begin a rollout.
                Ok(_) => _ = applied.changed().await,
                Err(_) => {}
            }
        }
    }

    async fn review_rollouts(&self, term: u64, rollouts: Vec<Rollout>, earlier: &Choices) -> Choices {
        let mut by_service: BTreeMap<Name, Vec<Rollout>> = BTreeMap::new();
        for rollout in rollouts {
            by_service
                .entry(rollout.newest.service.clone())
                .or_default()
                .push(rollout);
        }
        let (mut choices, mut decisions) = (Choices::new(), Vec::new());
        for (service, rollouts) in by_service {
            let Some(running) = self.running(&service).await else {
                continue;
            };
            for rollout in rollouts {
                let Some(choice) = running.choice(&rollout) else {
                    continue;
                };
                let same = earlier
                    .get(&rollout.circuit)
                    .filter(|(last, _)| (last.release, &last.ended) == (choice.release, &choice.ended));
                let since = same.map_or_else(Instant::now, |(_, since)| *since);
                decisions.extend(decision(&rollout, &choice, since.elapsed()));
                choices.insert(rollout.circuit, (choice, since));
                tokio::task::consume_budget().await;
            }
        }
        for part in decisions.chunks(MAX_DECISIONS) {
            if let Err(error) = self.replica.decide(term, part.to_vec()).await {
                tracing::debug!(term, %error, "cannot follow the running processes; retrying");
                break;
            }
        }
        choices
    }

    /// `None`: some processes may be missing. Those of a node that is away connect to another one.
    async fn running(&self, service: &Name) -> Option<Running> {
        let question = v1::NodeClientsRequest {
            service: Some(service.to_string()),
            by_circuit: true,
            by_instance: true,
            ..Default::default()
        };
        let (known, coverage) = self
            .ask_all_nodes(question, Instant::now() + INTERVAL)
            .await
            .ok()?;
        let members = self.replica.status().members;
        let mut silent = members
            .iter()
            .filter(|member| coverage.unreachable_nodes.contains(&member.node_id));
        if coverage.incomplete || silent.any(|member| member.away_for.is_none()) {
            return None;
        }
        let mut running = Running {
            all: known.instances.into_iter().collect(),
            ..Running::default()
        };
        for used in known.uses {
            let name = convert::circuit_name(used.name.as_ref()).ok()?;
            running.by_circuit.entry(name).or_default().extend(used.clients);
        }
        Some(running)
    }
}

impl Running {
    /// The newest release with a process, and those without any. `None`: no process runs.
    fn choice(&self, rollout: &Rollout) -> Option<ReleaseChoice> {
        let releases = &rollout.releases;
        let listed: HashSet<_> = releases.iter().flat_map(|release| &release.instances).collect();
        let mut users = self.by_circuit.get(&rollout.name).into_iter().flatten();
        let has_unlisted = users.any(|instance| !listed.contains(instance));
        let runs = |release: &&Release| {
            (release.has_unlisted && has_unlisted)
                || release
                    .instances
                    .iter()
                    .any(|instance| self.all.contains(instance))
        };
        let (running, ended): (Vec<_>, Vec<_>) = releases.iter().partition(runs);
        let mut ended: Vec<_> = ended.iter().map(|release| release.id).collect();
        ended.sort_unstable();
        Some(ReleaseChoice {
            newest_start: rollout.newest.started_at,
            release: running.iter().max_by_key(|release| release.started_at)?.id,
            ended,
        })
    }
}

/// What follows from a choice that has been the same for the time `lasts`.
fn decision(rollout: &Rollout, choice: &ReleaseChoice, lasts: Duration) -> Option<Decision> {
    let returns = rollout.releases.last()?.id != choice.release && lasts >= RETURN_AFTER;
    let mut choice = choice.clone();
    choice.ended.retain(|_| lasts >= FORGET_AFTER);
    (returns || !choice.ended.is_empty()).then_some(Decision {
        circuit: rollout.circuit,
        generation: rollout.generation,
        action: Action::FollowRelease(choice),
    })
}

#[cfg(test)]
mod tests {
    use brama_core::ClusterTime;
    use brama_core::deployment::Process;

    use super::*;

    /// The id of the release that applies after `seconds`, if it is another one. Each release has
    /// its instances, and whether it can have more. The last one is the newest.
    fn returns(releases: &[(&[u64], bool)], connected: &[u64], seconds: u64) -> Option<u64> {
        let release = |(id, (instances, has_unlisted)): (u64, &(&[u64], bool))| Release {
            id,
            policy: Default::default(),
            started_at: ClusterTime::from_micros(id),
            instances: instances.to_vec(),
            has_unlisted: *has_unlisted,
        };
        let rollout = Rollout {
            circuit: CircuitId(0),
            generation: 1,
            name: CircuitName::new(None, "pay").unwrap(),
            newest: Process::default(),
            releases: (0..).zip(releases).map(release).collect(),
        };
        let running = Running {
            all: connected.iter().copied().collect(),
            by_circuit: [(rollout.name.clone(), connected.to_vec())].into(),
        };
        match decision(&rollout, &running.choice(&rollout)?, Duration::from_secs(seconds))?.action {
            Action::FollowRelease(choice) => Some(choice.release),
            _ => None,
        }
    }

    #[test]
    fn the_newest_release_with_a_process_returns() {
        let listed: [(&[u64], bool); 3] = [(&[1], false), (&[2], false), (&[3, 4], false)];
        assert_eq!(returns(&listed, &[1, 2], 20), Some(1));
        assert_eq!(returns(&listed, &[1, 2], 19), None);
        assert_eq!(returns(&listed, &[1, 2, 4], 20), None);
        assert_eq!(returns(&listed, &[], 1000), None);
        assert_eq!(
            returns(&listed, &[9], 1000),
            None,
            "a client that has declared nothing"
        );
    }

    #[test]
    fn an_unlisted_process_can_belong_to_each_release_that_has_such() {
        assert_eq!(returns(&[(&[1], true), (&[2], false)], &[9], 20), Some(0));
        assert_eq!(returns(&[(&[1], false), (&[2], true)], &[1, 9], 20), None);
    }
}
