//! Counts the requests that a follower forwards to the leader, for metrics.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::forwarder::ForwardError;

/// Kinds of forwarded requests, as the metrics name them.
const REQUESTS: [&str; 2] = ["command", "read_index"];
pub(crate) const COMMAND: usize = 0;
pub(crate) const READ_INDEX: usize = 1;

/// Their results, as the metrics name them. `answered`: the leader applied the request, whatever
/// the reply is. `abandoned`: the deadline of the caller passed first.
const RESULTS: [&str; 5] = ["answered", "not_leader", "refused", "unknown", "abandoned"];
const ABANDONED: usize = 4;

/// Counts the requests that this node forwards to the leader.
#[derive(Debug, Default)]
pub(crate) struct ForwardCounters {
    counts: [[AtomicU64; RESULTS.len()]; REQUESTS.len()],
}

impl ForwardCounters {
    /// Begins to count `number` requests. Those without a result when the guard is dropped count as
    /// abandoned.
    pub(crate) fn begin(&self, request: usize, number: usize) -> ForwardGuard<'_> {
        ForwardGuard {
            results: &self.counts[request],
            pending: number as u64,
        }
    }

    /// Request, result and count of all combinations.
    pub(crate) fn read(&self) -> Vec<(&'static str, &'static str, u64)> {
        let rows = REQUESTS.into_iter().zip(&self.counts);
        let cells = rows.flat_map(|(request, counts)| {
            let named = RESULTS.into_iter().zip(counts);
            named.map(move |(result, count)| (request, result, count.load(Relaxed)))
        });
        cells.collect()
    }
}

/// See [`ForwardCounters::begin`].
pub(crate) struct ForwardGuard<'a> {
    results: &'a [AtomicU64; RESULTS.len()],
    pending: u64,
}

impl ForwardGuard<'_> {
    /// Counts the result of one request.
    pub(crate) fn record<T>(&mut self, result: &Result<T, ForwardError>) {
        let result = match result {
            Ok(_) => 0,
            Err(ForwardError::NotLeader) => 1,
            Err(ForwardError::Rejected(_)) => 2,
            Err(ForwardError::Unknown(_)) => 3,
        };
        self.results[result].fetch_add(1, Relaxed);
        self.pending = self.pending.saturating_sub(1);
    }
}

impl Drop for ForwardGuard<'_> {
    fn drop(&mut self) {
        self.results[ABANDONED].fetch_add(self.pending, Relaxed);
    }
}
