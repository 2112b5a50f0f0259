//! Hashes of the whole state. All nodes compute them after the same log entries.
//!
//! A frozen state that waits to be hashed uses memory, because everything that is applied meanwhile
//! exists twice. While a node starts, it applies its whole log in moments, so a frozen state could
//! cost as much as a second one. So no state is frozen before the node has recovered, or while
//! another one is hashed. Nothing is compared at a skipped entry, and the next hash follows within
//! a period.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use brama_core::ClusterTime;
use brama_core::format::snapshot::Frozen;

use crate::storage::threads::Threads;

/// Number of hashes that are kept. A node that is some periods behind still finds a common one.
const KEPT: usize = 8;

/// Content hashes of this node, by log index. Cheap to clone.
#[derive(Clone)]
pub(crate) struct StateHashes {
    period: Duration,
    shared: Arc<Mutex<Shared>>,
    submitted: Arc<Notify>,
}

#[derive(Default)]
struct Shared {
    enabled: bool,
    /// A state that is not hashed yet.
    waiting: Option<(u64, Frozen)>,
    is_hashing: bool,
    /// Log index and hash, the newest last.
    hashes: VecDeque<(u64, u64)>,
    /// How often a snapshot replaced the state. Hashes of earlier states are discarded.
    replaced: u64,
}

impl StateHashes {
    /// The state is hashed each time that cluster time enters a new `period`.
    pub(crate) fn new(period: Duration) -> Self {
        Self {
            period,
            shared: Arc::default(),
            submitted: Arc::default(),
        }
    }

    /// Whether the state is hashed after an entry that changes cluster time from `before` to
    /// `after`. The result is the same on all nodes.
    pub(crate) fn is_due(&self, before: ClusterTime, after: ClusterTime) -> bool {
        let period = u64::try_from(self.period.as_micros()).unwrap_or(u64::MAX).max(1);
        before.as_micros() / period != after.as_micros() / period
    }

    /// Call when the node has started.
    pub(crate) fn enable(&self) {
        self.shared.lock().enabled = true;
    }

    /// Whether a state can be submitted now.
    pub(crate) fn is_ready(&self) -> bool {
        let shared = self.shared.lock();
        shared.enabled && shared.waiting.is_none() && !shared.is_hashing
    }

    /// Submits the state after the entry at `index` to [`StateHashes::run`].
    pub(crate) fn submit(&self, index: u64, state: Frozen) {
        let skipped = self.shared.lock().waiting.replace((index, state));
        self.submitted.notify_one();
        drop(skipped);
    }

    /// Call when a snapshot has replaced the state.
    pub(crate) fn clear(&self) {
        let mut shared = self.shared.lock();
        shared.waiting = None;
        shared.hashes.clear();
        shared.replaced += 1;
    }

    /// Index and hash of the newest hashed state.
    pub(crate) fn newest(&self) -> Option<(u64, u64)> {
        self.shared.lock().hashes.back().copied()
    }

    /// The hash after the entry at `index`. `None` if it does not exist, yet or any more.
    pub(crate) fn at(&self, index: u64) -> Option<u64> {
        let shared = self.shared.lock();
        let found = shared.hashes.iter().find(|(hashed, _)| *hashed == index);
        found.map(|(_, hash)| *hash)
    }

    /// Hashes submitted states on a separate thread, one at a time, until `stop` is cancelled.
    pub(crate) async fn run(self, threads: Arc<dyn Threads>, stop: CancellationToken) {
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                () = self.submitted.notified() => {}
            }
            let (taken, replaced) = {
                let mut shared = self.shared.lock();
                shared.is_hashing = shared.waiting.is_some();
                (shared.waiting.take(), shared.replaced)
            };
            let Some((index, state)) = taken else { continue };
            let started = Instant::now();
            let hashed = threads.blocking(move || state.content_hash()).await;
            let mut shared = self.shared.lock();
            shared.is_hashing = false;
            let Ok(hash) = hashed else {
                tracing::error!(index, "could not hash the state");
                continue;
            };
            tracing::debug!(index, took = ?started.elapsed(), "hashed the whole state");
            if shared.replaced == replaced {
                if shared.hashes.len() == KEPT {
                    shared.hashes.pop_front();
                }
                shared.hashes.push_back((index, hash));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use brama_core::Machine;

    use super::*;
    use crate::storage::threads::SystemThreads;

    #[test]
    fn a_hash_is_due_when_time_enters_a_new_period() {
        let hashes = StateHashes::new(Duration::from_secs(60));
        let at = |seconds: u64| ClusterTime::from_micros(seconds * 1_000_000);
        let entries = [
            (0, 0),
            (0, 59),
            (59, 60),
            (60, 119),
            (119, 121),
            (121, 900),
            (900, 900),
        ];
        let due = entries.map(|(before, after)| hashes.is_due(at(before), at(after)));
        assert_eq!(due, [false, false, true, false, true, true, false]);
    }

    #[tokio::test]
    async fn hashes_of_a_replaced_state_are_discarded() {
        let hashes = StateHashes::new(Duration::from_secs(60));
        hashes.enable();
        let stop = CancellationToken::new();
        let task = tokio::spawn(hashes.clone().run(Arc::new(SystemThreads), stop.clone()));
        for index in 1..=KEPT as u64 + 2 {
            hashes.submit(index, Machine::new().freeze());
            while hashes.newest().is_none_or(|(newest, _)| newest != index) {
                tokio::task::yield_now().await;
            }
        }
        let hash = Machine::new().freeze().content_hash();
        assert_eq!(
            [2, 3, 10].map(|index| hashes.at(index)),
            [None, Some(hash), Some(hash)]
        );
        hashes.clear();
        assert_eq!((hashes.newest(), hashes.at(10)), (None, None));
        stop.cancel();
        task.await.unwrap();
    }

    #[tokio::test]
    async fn no_state_is_accepted_before_the_start_or_beside_another_one() {
        let hashes = StateHashes::new(Duration::from_secs(60));
        assert!(!hashes.is_ready(), "the node has not started");
        hashes.enable();
        assert!(hashes.is_ready());
        hashes.submit(1, Machine::new().freeze());
        assert!(!hashes.is_ready(), "another state waits");
        let stop = CancellationToken::new();
        let task = tokio::spawn(hashes.clone().run(Arc::new(SystemThreads), stop.clone()));
        while hashes.newest().is_none() {
            tokio::task::yield_now().await;
        }
        assert!(hashes.is_ready());
        stop.cancel();
        task.await.unwrap();
    }
}
