//! A task of the leader that switches a circuit to the policy of a service's running release, after
//! a deployment or a rollback.
//!
//! A circuit lists the [releases](brama_core::layers::deployment::Release) of its service. The
//! leader asks all nodes which processes are connected, and chooses the newest release that has
//! one.
//!
//! A job that starts again and again always seems to have a process, but none that has
//! [settled](SETTLED_MS). So from level 10 on, a release with a settled process comes first.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use brama_core::command::CircuitId;
use brama_core::controller::decision::{Action, Decision};
use brama_core::layers::deployment::{Release, ReleaseChoice, Rollout, SETTLED_MS};
use brama_core::{CircuitName, Machine, Name};
use brama_proto::{convert, v1};
use brama_raft::Replica;

use brama_server::blocking;

/// The time between two reviews.
const INTERVAL: Duration = Duration::from_secs(5);
/// A release returns when the current one has had no process for this long. Clients that have lost
/// their node connect to another one meanwhile.
const RETURN_AFTER: Duration = Duration::from_secs(20);
/// A release returns when the processes of the current one have had this long to settle.
const TIME_TO_SETTLE: Duration = Duration::from_millis(SETTLED_MS + 10_000);
/// Until a release without processes is forgotten, it returns if they were only disconnected.
const FORGET_AFTER: Duration = Duration::from_secs(600);
/// The decisions in one command.
const MAX_DECISIONS: usize = 100;

/// The hashes of the instances of a service that are connected.
#[derive(Default)]
struct Running {
    all: HashSet<u64>,
    /// The instances that have settled. Empty below level 10.
    settled: HashSet<u64>,
    by_circuit: HashMap<CircuitName, Vec<u64>>,
}

/// What the last review has found for one circuit.
struct Review {
    choice: ReleaseChoice,
    /// Since when all reviews have made that choice.
    since: Instant,
    /// The id of the current release, and since when it has had no settled process.
    unsettled: Option<(u64, Instant)>,
}

type Reviews = HashMap<CircuitId, Review>;

/// The task of a node that follows the rollouts.
pub(crate) struct Rollouts<A> {
    pub(crate) replica: Replica,
    /// Asks all nodes for their clients, until a deadline. `None`: this node cannot answer.
    pub(crate) ask_all_nodes: A,
}

impl<A, F> Rollouts<A>
where
    A: Fn(v1::NodeClientsRequest, Instant) -> F,
    F: Future<Output = Option<(v1::NodeClientsResponse, v1::Coverage)>>,
{
    /// Never ends.
    pub(crate) async fn follow(self) {
        let (mut reviews, mut applied) = (Reviews::new(), self.replica.applied());
        loop {
            sleep(INTERVAL).await;
            let term = self.replica.leadership().borrow().term;
            let earlier = std::mem::take(&mut reviews);
            let Some(term) = term.filter(|_| self.replica.has_quorum()) else {
                continue;
            };
            applied.mark_unchanged();
            let frozen = self.replica.read(Machine::freeze);
            match blocking::run(move || frozen.reader().rollouts()).await {
                Ok(all) if !all.is_empty() => reviews = self.review_rollouts(term, all, &earlier).await,
                // The search reads all circuits, and only a log entry can begin a rollout.
                Ok(_) => _ = applied.changed().await,
                Err(_) => {}
            }
        }
    }

    async fn review_rollouts(&self, term: u64, rollouts: Vec<Rollout>, earlier: &Reviews) -> Reviews {
        let mut by_service: BTreeMap<Name, Vec<Rollout>> = BTreeMap::new();
        for rollout in rollouts {
            by_service
                .entry(rollout.newest.service.clone())
                .or_default()
                .push(rollout);
        }
        let (mut reviews, mut decisions) = (Reviews::new(), Vec::new());
        for (service, rollouts) in by_service {
            let Some(running) = self.running(&service).await else {
                continue;
            };
            for rollout in rollouts {
                let now = Instant::now();
                let Some(review) = running.review(&rollout, earlier.get(&rollout.circuit), now) else {
                    continue;
                };
                decisions.extend(review.decision(&rollout, now));
                reviews.insert(rollout.circuit, review);
                tokio::task::consume_budget().await;
            }
        }
        for part in decisions.chunks(MAX_DECISIONS) {
            if let Err(error) = self.replica.decide(term, part.to_vec()).await {
                tracing::debug!(term, %error, "cannot follow the running processes; retrying");
                break;
            }
        }
        reviews
    }

    /// `None`: some processes may be missing. Those of a node that is away connect to another one.
    async fn running(&self, service: &Name) -> Option<Running> {
        let question = v1::NodeClientsRequest {
            service: Some(service.to_string()),
            by_circuit: true,
            by_instance: true,
            ..Default::default()
        };
        let (known, coverage) = (self.ask_all_nodes)(question, Instant::now() + INTERVAL).await?;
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
        if self
            .replica
            .read(Machine::feature_level)
            .remembers_lost_releases()
        {
            running.settled.extend(known.settled_instances);
        }
        for used in known.uses {
            let name = convert::circuit_name(used.name.as_ref()).ok()?;
            running.by_circuit.entry(name).or_default().extend(used.clients);
        }
        Some(running)
    }
}

impl Running {
    /// Chooses the newest release with a settled process, or else with any process. `last`: the
    /// review before. `None`: no process runs.
    fn review(&self, rollout: &Rollout, last: Option<&Review>, now: Instant) -> Option<Review> {
        let releases = &rollout.releases;
        let listed: HashSet<_> = releases.iter().flat_map(|release| &release.instances).collect();
        let users = self.by_circuit.get(&rollout.name).into_iter().flatten();
        let unlisted: Vec<_> = users.filter(|instance| !listed.contains(instance)).collect();
        let has_one_of = |release: &Release, processes: &HashSet<u64>| {
            let unlisted = unlisted.iter().copied().filter(|_| release.has_unlisted);
            (release.instances.iter().chain(unlisted)).any(|instance| processes.contains(instance))
        };
        let (running, ended): (Vec<_>, Vec<_>) = releases
            .iter()
            .partition(|release| has_one_of(release, &self.all));
        let mut ended: Vec<_> = ended.iter().map(|release| release.id).collect();
        ended.sort_unstable();
        let rank = |release: &&&Release| match has_one_of(release, &self.settled) {
            true => (2, release.started_at),
            false => (u8::from(!release.has_lost), release.started_at),
        };
        let release = running.iter().max_by_key(rank)?.id;
        let same = last.filter(|last| (last.choice.release, &last.choice.ended) == (release, &ended));
        let unsettled = releases
            .last()
            .filter(|current| !has_one_of(current, &self.settled));
        let since = |id| last.and_then(|last| last.unsettled).filter(|last| last.0 == id);
        Some(Review {
            since: same.map_or(now, |same| same.since),
            unsettled: unsettled.map(|current| since(current.id).unwrap_or((current.id, now))),
            choice: ReleaseChoice {
                newest_start: rollout.newest.started_at,
                release,
                ended,
            },
        })
    }
}

impl Review {
    /// What follows from the choice by now.
    fn decision(&self, rollout: &Rollout, now: Instant) -> Option<Decision> {
        let (current, mut choice) = (rollout.releases.last()?, self.choice.clone());
        let chosen = rollout
            .releases
            .iter()
            .find(|release| release.id == choice.release)?;
        let is_due = if choice.ended.contains(&current.id) {
            now >= self.since + RETURN_AFTER
        } else {
            chosen.started_at > current.started_at
                || self
                    .unsettled
                    .is_some_and(|(_, since)| now >= since + TIME_TO_SETTLE)
        };
        let returns = chosen.id != current.id && is_due;
        choice.ended.retain(|_| now >= self.since + FORGET_AFTER);
        (returns || !choice.ended.is_empty()).then_some(Decision {
            circuit: rollout.circuit,
            generation: rollout.generation,
            action: Action::FollowRelease(choice),
        })
    }
}

#[cfg(test)]
mod tests {
    use brama_core::ClusterTime;
    use brama_core::layers::deployment::Process;

    use super::*;

    /// Each release has its instances, and whether it can have more. The last one is the newest.
    fn rollout(releases: &[(&[u64], bool)]) -> Rollout {
        let release = |(id, (instances, has_unlisted)): (u64, &(&[u64], bool))| Release {
            id,
            policy: Default::default(),
            started_at: ClusterTime::from_micros(id),
            instances: instances.to_vec(),
            has_unlisted: *has_unlisted,
            has_lost: false,
        };
        Rollout {
            circuit: CircuitId(0),
            generation: 1,
            name: CircuitName::new(None, "pay").unwrap(),
            newest: Process::default(),
            releases: (0..).zip(releases).map(release).collect(),
        }
    }

    /// The id of the release that applies after `seconds`, if it is another one.
    fn chosen(rollout: &Rollout, connected: &[u64], settled: &[u64], seconds: u64) -> Option<u64> {
        let running = Running {
            all: connected.iter().copied().collect(),
            settled: settled.iter().copied().collect(),
            by_circuit: [(rollout.name.clone(), connected.to_vec())].into(),
        };
        let began = Instant::now();
        let review = running.review(rollout, None, began)?;
        match review
            .decision(rollout, began + Duration::from_secs(seconds))?
            .action
        {
            Action::FollowRelease(choice) => Some(choice.release),
            _ => None,
        }
    }

    fn returns(releases: &[(&[u64], bool)], connected: &[u64], seconds: u64) -> Option<u64> {
        chosen(&rollout(releases), connected, &[], seconds)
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

    #[test]
    fn a_release_whose_processes_never_settle_loses() {
        let with_job = rollout(&[(&[1], false), (&[2, 3], false)]);
        assert_eq!(chosen(&with_job, &[1, 3], &[1], 69), None);
        assert_eq!(chosen(&with_job, &[1, 3], &[1], 70), Some(0));
        assert_eq!(chosen(&with_job, &[1, 3], &[1, 3], 500), None);
        assert_eq!(chosen(&with_job, &[1, 3], &[], 500), None);
    }

    #[test]
    fn a_release_that_has_lost_returns_with_a_settled_process_or_if_no_other_runs() {
        let mut lost = rollout(&[(&[1], false), (&[2], false)]);
        lost.releases[1].has_lost = true;
        lost.releases.reverse();
        assert_eq!(chosen(&lost, &[1, 2], &[1], 500), None);
        assert_eq!(chosen(&lost, &[1, 2], &[], 500), None, "all nodes have restarted");
        assert_eq!(chosen(&lost, &[1, 2], &[1, 2], 0), Some(1));
        assert_eq!(chosen(&lost, &[2], &[], 20), Some(1));
    }
}
