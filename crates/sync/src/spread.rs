//! Gives a cluster of any size the load of a cluster of three nodes.
//!
//! Every node applies every report. If each node had budgets of its own, four times the nodes would
//! ask for four times the [samples](crate::sampling), and cost 16 times as much. So the budgets of
//! this crate are those of one node in three, and a node of a larger cluster divides them by a
//! *spread*:
//!
//! - [`of_cluster`] is the spread if all nodes have the same traffic. With 12 nodes, it is 4.
//! - [`Spread`] is that of one circuit. It is lower if this node has more than an even part of the
//!   circuit's calls. So a service that uses only three of the 12 nodes keeps all its samples.
//!
//! A wrong count on another node can raise a circuit's spread only to that of the cluster.

use std::time::Duration;

use tokio::time::Instant;

use brama_core::Summary;
use brama_core::report::Totals;

use crate::sampling::Rate;

/// The number of nodes that have a whole budget each.
const BUDGETS: f64 = 3.0;
/// The time constant of the averages. It covers many regular reports, which sum up to 20 s each.
const MEMORY: Duration = Duration::from_secs(10);

/// The spread of a cluster with this many nodes. At least 1.
pub(crate) fn of_cluster(nodes: usize) -> f64 {
    (nodes as f64 / BUDGETS).max(1.0)
}

/// Compares the calls of a circuit on this node with those in the whole cluster. Both include the
/// rejected calls, and neither depends on a share.
#[derive(Debug)]
pub(crate) struct Spread {
    own: Rate,
    all: Rate,
    /// The sum of the circuit's totals when this node last got an item.
    total: Option<u64>,
}

impl Spread {
    pub(crate) fn new(now: Instant) -> Self {
        let rate = Rate::new(MEMORY, now);
        Self {
            own: rate,
            all: rate,
            total: None,
        }
    }

    /// Counts an item of a client of this node. `totals` are the circuit's replicated ones.
    pub(crate) fn count(&mut self, item: &Summary, totals: Totals, now: Instant) {
        let counts = [totals.successes, totals.failures, totals.ignored, totals.rejected];
        let total = counts.into_iter().fold(0, u64::saturating_add);
        // The totals fall if the circuit is registered again.
        let new = total.saturating_sub(self.total.replace(total).unwrap_or(total));
        self.all.add(new as f64, now);
        (self.own).add(item.calls().saturating_add(item.rejected) as f64, now);
    }

    /// The spread of the circuit: from 1 to `of_cluster`.
    pub(crate) fn at(&self, of_cluster: f64, now: Instant) -> f64 {
        match self.own.at(now) {
            own if own > 0.0 => (self.all.at(now) / (BUDGETS * own)).clamp(1.0, of_cluster),
            _ => 1.0,
        }
    }
}
