//! A client that writes at a fixed interval without waiting for earlier writes. It shows when the
//! cluster accepts writes, and when it does not.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use super::*;

/// It also limits the number of pending writes.
const WRITE_TIMEOUT: Duration = Duration::from_secs(3);
/// The limit on a slow machine, where more writes would make all of them time out.
const MAX_PENDING: usize = 4;

/// Reports successes of the first circuit.
pub(crate) struct SteadyWriter {
    /// With the positions of the nodes that receive the writes, in turn.
    targets: Mutex<(Caller, Vec<usize>)>,
    /// Runs once, when the next write is acknowledged.
    pub(crate) on_next_ack: Mutex<Option<Box<dyn FnOnce() + Send>>>,
    /// The start and the end of each acknowledged write, sorted by the end.
    acknowledged: Mutex<Vec<(Micros, Micros)>>,
}

impl SteadyWriter {
    pub(super) fn new(calls: Caller) -> Self {
        Self {
            targets: Mutex::new((calls, ALL.into())),
            on_next_ack: Mutex::default(),
            acknowledged: Mutex::default(),
        }
    }

    /// The number of acknowledged writes that were sent at `moment` or later.
    pub(crate) fn count_since(&self, moment: Micros) -> usize {
        let all = self.acknowledged.lock();
        all.iter().filter(|(started, _)| *started >= moment).count()
    }

    pub(super) async fn run(self: Arc<Self>, interval: Duration, stop: CancellationToken) {
        let mut ticks = tokio::time::interval(interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut writes = JoinSet::new();
        while stop.run_until_cancelled(ticks.tick()).await.is_some() {
            while writes.try_join_next().is_some() {}
            if writes.len() >= MAX_PENDING && !crate::speed::is_judged() {
                continue;
            }
            let (calls, positions) = &mut *self.targets.lock();
            positions.rotate_left(1);
            writes.spawn(self.clone().write(calls.clone(), positions[0]));
        }
        writes.join_all().await;
    }

    async fn write(self: Arc<Self>, calls: Caller, node: usize) {
        let started = calls.history.now();
        if calls.write_once(node, WRITE_TIMEOUT).await.is_ok() {
            if let Some(callback) = self.on_next_ack.lock().take() {
                callback();
            }
            self.acknowledged.lock().push((started, calls.history.now()));
        }
    }
}

impl TestCluster {
    /// Lets the writer use all running nodes except these, if any is left.
    pub(crate) fn write_around(&self, avoided: &[usize]) {
        let mut positions = self.running();
        positions.retain(|position| !avoided.contains(position));
        if !positions.is_empty() {
            *self.writer.targets.lock() = (self.calls.clone(), positions);
        }
    }

    /// Waits until the writer has sent another write, and that is acknowledged.
    pub(crate) async fn wait_for_write(&self) -> Result<()> {
        let now = self.clock.now();
        wait("writes continue", async || self.writer.count_since(now) > 0).await
    }

    /// The longest time without a write since `from`. Waits for the end of the current gap.
    pub(crate) async fn write_gap(&self, from: Micros) -> Result<Micros> {
        self.wait_for_write().await?;
        Ok(longest_gap(&self.writer.acknowledged.lock(), from))
    }
}

fn longest_gap(writes: &[(Micros, Micros)], from: Micros) -> Micros {
    let mut previous = from;
    let later = writes.iter().filter(|(started, _)| *started >= from);
    let gaps = later.map(|(_, ended)| ended - std::mem::replace(&mut previous, *ended));
    gaps.max().unwrap_or(Micros::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_write_that_was_sent_after_the_fault_ends_a_gap() {
        let writes = [(1, 2), (9, 30), (11, 50), (51, 52), (53, 70)];
        assert_eq!(longest_gap(&writes, 10), 40);
        assert_eq!(longest_gap(&writes, 51), 18);
        assert_eq!(longest_gap(&writes, 60), Micros::MAX);
    }
}
