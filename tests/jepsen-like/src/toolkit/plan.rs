//! A scenario as data: start a cluster with its load, inject one fault after the other, and check.

use std::ops::Range;

use super::*;

/// A whole scenario. The checks of [`TestCluster::finish`] always apply, and all checkers if the
/// clients use all operations.
pub(crate) struct Plan {
    pub(crate) setup: Setup,
    /// The time without a fault before each fault and after the last one, in milliseconds.
    pub(crate) rest_ms: Range<u64>,
    pub(crate) steps: Vec<Step>,
    pub(crate) checks: &'static [Check],
}

/// A fault, and the nodes that it hits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Step {
    fault: Fault,
    target: Target,
    max_gap: Option<Micros>,
}

/// The nodes that a fault hits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    Leader,
    Follower,
    /// The leader and a follower.
    Majority,
    All,
    /// One node after the other.
    Each(Order),
}

/// A fault that has ended.
pub(super) struct Played {
    pub(super) what: String,
    pub(super) time: Range<Micros>,
    /// The longest time without a write, and its limit.
    pub(super) gap: Option<(Micros, Micros)>,
}

impl Fault {
    pub(crate) fn of(self, target: Target) -> Step {
        Step {
            fault: self,
            target,
            max_gap: None,
        }
    }
}

impl Step {
    /// Limits the time without a write (G12). The setup needs a writer.
    pub(crate) fn max_gap(mut self, limit: Micros) -> Self {
        self.max_gap = Some(limit);
        self
    }

    async fn play(
        self,
        cluster: &TestCluster,
        nodes: &[usize],
        rng: &mut StdRng,
        findings: &mut Findings,
    ) -> Result<Played> {
        let (from, what) = (cluster.clock.now(), self.name());
        self.fault.inject(cluster, nodes, rng, findings).await?;
        let mut gap = None;
        if let Some(limit) = self.max_gap {
            // Nodes that the fault has stopped are still down.
            gap = Some((cluster.write_gap(from).await?, limit));
        }
        self.fault.recover(cluster, nodes, findings).await?;
        let time = from..cluster.clock.now();
        Ok(Played { what, time, gap })
    }

    fn name(self) -> String {
        format!("{:?} of {:?}", self.fault, self.target)
    }
}

impl Plan {
    pub(crate) async fn run(self) -> Result<Findings> {
        let mut findings = Findings::default();
        let mut rng = StdRng::seed_from_u64(self.setup.seed);
        let rest = |rng: &mut StdRng| sleep(Duration::from_millis(rng.random_range(self.rest_ms.clone())));
        let uses_everything = matches!(self.setup.clients, Some((_, Mix::Everything, _)));
        let cluster = self.setup.start().await?;
        let mut played = Vec::new();
        rest(&mut rng).await;
        for (number, step) in (1..).zip(&self.steps) {
            progress::step(format!("{number} of {}: {}", self.steps.len(), step.name()));
            let mut waiting = ALL.to_vec();
            while !waiting.is_empty() {
                let nodes = step.target.choose(cluster.leader().await?, &mut waiting);
                match step.play(&cluster, &nodes, &mut rng, &mut findings).await {
                    Ok(one) => played.push(one),
                    Err(error) => {
                        findings.broken(
                            step.fault.guarantee(nodes.len()),
                            format!("{}: {error:#}", step.name()),
                        );
                        return cluster.close(findings);
                    }
                }
                rest(&mut rng).await;
                // In a planned restart, the start must not stop writes either.
                if matches!(step.fault, Fault::Terminate { .. })
                    && let Some(Played {
                        time,
                        gap: Some((gap, _)),
                        ..
                    }) = played.last_mut()
                {
                    *gap = cluster.write_gap(time.start).await?;
                }
            }
        }
        cluster.load.stop().await;
        check_gaps(&played, &mut findings);
        for check in self.checks {
            check.apply(&cluster, &played, &mut findings).await?;
        }
        if uses_everything {
            cluster.finish_with_all_checks(findings).await
        } else {
            cluster.finish(findings).await
        }
    }
}

impl Target {
    /// The nodes to hit now. Leaves those in `waiting` that are hit later.
    fn choose(self, leader: usize, waiting: &mut Vec<usize>) -> Vec<usize> {
        let (candidates, [follower, _]) = (std::mem::take(waiting), others(leader));
        match self {
            Self::Leader => vec![leader],
            Self::Follower => vec![follower],
            Self::Majority => vec![leader, follower],
            Self::All => candidates,
            Self::Each(order) => {
                let node = next_node(&candidates, leader, order);
                waiting.extend(candidates.into_iter().filter(|other| *other != node));
                vec![node]
            }
        }
    }
}

/// The order in which the nodes restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    LeaderFirst,
    LeaderLast,
}

/// The next node to restart.
pub(crate) fn next_node(waiting: &[usize], leader: usize, order: Order) -> usize {
    let others = || waiting.iter().copied().find(|node| *node != leader);
    let chosen = match order {
        Order::LeaderFirst => waiting
            .iter()
            .copied()
            .find(|node| *node == leader)
            .or_else(others),
        Order::LeaderLast => others(),
    };
    chosen.unwrap_or(leader)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_leader_is_first_or_last() {
        assert_eq!(next_node(&[0, 1, 2], 1, Order::LeaderFirst), 1);
        assert_eq!(
            next_node(&[0, 2], 1, Order::LeaderFirst),
            0,
            "the leader was restarted before"
        );
        assert_eq!(next_node(&[0, 1, 2], 0, Order::LeaderLast), 1);
        assert_eq!(next_node(&[0], 0, Order::LeaderLast), 0);
    }
}
