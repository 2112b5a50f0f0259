//! Ends an append stream that makes no progress.
//!
//! Pings only detect a dead connection. A follower or a proxy can answer them and still leave a
//! request without a response, and openraft waits for that response without a limit.
//!
//! The leader cannot tell such a stream from a slow link or disk. So each expiry doubles the
//! timeout, until a request has enough time. It is short again when the follower has caught up.

use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::Duration;

use futures::{FutureExt, Stream, StreamExt};
use openraft::errors::NetworkError;
use openraft::raft::AppendResult;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::types::{AppendRequest, RpcError, TypeConfig};

/// The first timeout. Pings need as long to detect a dead connection.
pub(crate) const SHORTEST: Duration = Duration::from_secs(5);

type Response = Result<AppendResult<TypeConfig>, RpcError>;

/// How long the streams to one follower may be silent while a request is pending.
pub(crate) struct AppendTimeout {
    shortest: Duration,
    current: Mutex<Duration>,
}

impl AppendTimeout {
    pub(crate) fn new(shortest: Duration) -> Self {
        Self {
            shortest,
            current: Mutex::new(shortest),
        }
    }

    /// The timeout, if it has expired since the follower last caught up.
    pub(crate) fn raised(&self) -> Option<Duration> {
        Some(*self.current.lock()).filter(|current| *current > self.shortest)
    }

    /// Passes `responses` on. If the timeout expires, it calls `on_expiry` with its length, and
    /// the stream ends with an error.
    pub(crate) fn limit(
        &self,
        mut responses: impl Stream<Item = Response> + Unpin,
        pending: PendingRequests,
        on_expiry: impl Fn(Duration),
    ) -> impl Stream<Item = Response> {
        // Requests and responses do not move the timer. It checks them when it fires.
        let mut timer = Box::pin(tokio::time::sleep(self.shortest));
        let mut has_expired = false;
        futures::stream::poll_fn(move |context| {
            if has_expired {
                return Poll::Ready(None);
            }
            if let Poll::Ready(response) = responses.poll_next_unpin(context) {
                if matches!(response, Some(Ok(Ok(_)))) && pending.on_acknowledged() {
                    *self.current.lock() = self.shortest;
                }
                return Poll::Ready(response);
            }
            loop {
                ready!(timer.poll_unpin(context));
                let timeout = *self.current.lock();
                let left = timeout.saturating_sub(pending.silence());
                if left.is_zero() {
                    has_expired = true;
                    *self.current.lock() = timeout.saturating_mul(2);
                    on_expiry(timeout);
                    let error = NetworkError::from_string(format!("no response within {timeout:?}"));
                    return Poll::Ready(Some(Err(error.into())));
                }
                timer.as_mut().reset(Instant::now() + left.min(self.shortest));
            }
        })
    }
}

/// The requests of one stream that have no response yet. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct PendingRequests(Arc<Mutex<Pending>>);

#[derive(Default)]
struct Pending {
    count: usize,
    /// The time of the newest response, or of the oldest pending request if that is later. `None`
    /// if no request is pending.
    silent_since: Option<Instant>,
    has_sent_entries: bool,
}

impl PendingRequests {
    /// Call for each request that is sent.
    pub(crate) fn on_request(&self, request: &AppendRequest) {
        let mut pending = self.0.lock();
        pending.count += 1;
        pending.silent_since.get_or_insert_with(Instant::now);
        pending.has_sent_entries |= !request.entries.is_empty();
    }

    /// Returns whether the follower has caught up. A stream without entries does not show that:
    /// its requests are quick even on a slow link.
    fn on_acknowledged(&self) -> bool {
        let mut pending = self.0.lock();
        pending.count = pending.count.saturating_sub(1);
        pending.silent_since = (pending.count > 0).then(Instant::now);
        pending.count == 0 && pending.has_sent_entries
    }

    fn silence(&self) -> Duration {
        let since = self.0.lock().silent_since;
        since.map_or(Duration::ZERO, |since| since.elapsed())
    }
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;
    use openraft::vote::RaftLeaderId as _;

    use super::*;
    use crate::types::{Entry, LeaderId, Vote, log_id_from_pair};

    const NEVER: u64 = 1_000_000;

    fn request(entries: u64) -> AppendRequest {
        let entry = |index| Entry {
            log_id: log_id_from_pair(1, index),
            payload: EntryPayload::Blank,
        };
        AppendRequest {
            vote: Vote {
                leader_id: LeaderId::new(1, 1),
                committed: true,
            },
            prev_log_id: None,
            entries: (0..entries).map(entry).collect(),
            leader_commit: None,
        }
    }

    /// Sends one request with `entries` for each of `delays`, the seconds between the responses.
    /// Returns after how many seconds the stream fails, if it does.
    async fn run(timeout: &AppendTimeout, entries: u64, delays: &[u64]) -> Option<u64> {
        let (pending, began) = (PendingRequests::default(), Instant::now());
        delays.iter().for_each(|_| pending.on_request(&request(entries)));
        let responses = futures::stream::iter(delays).then(async |seconds| {
            tokio::time::sleep(Duration::from_secs(*seconds)).await;
            Ok(Ok(None))
        });
        let results: Vec<_> = timeout.limit(Box::pin(responses), pending, drop).collect().await;
        let has_failed = results.iter().any(Result::is_err);
        has_failed.then(|| began.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn the_timeout_counts_from_the_newest_response() {
        let timeout = AppendTimeout::new(SHORTEST);
        assert_eq!(run(&timeout, 1, &[4; 100]).await, None);
        assert_eq!(run(&timeout, 1, &[4, 4, NEVER]).await, Some(13));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_follower_gets_more_time_until_it_has_caught_up() {
        let timeout = AppendTimeout::new(SHORTEST);
        for expected in [5, 10, 20] {
            assert_eq!(run(&timeout, 1, &[30]).await, Some(expected));
            assert_eq!(run(&timeout, 0, &[0]).await, None);
        }
        assert_eq!(run(&timeout, 1, &[30, 0, 30]).await, None);
        assert_eq!(timeout.raised(), None);
        assert_eq!(run(&timeout, 1, &[NEVER]).await, Some(5));
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_stream_stays_open() {
        let (timeout, pending) = (AppendTimeout::new(SHORTEST), PendingRequests::default());
        let mut results = timeout.limit(futures::stream::pending(), pending.clone(), drop);
        let idle = tokio::time::timeout(Duration::from_secs(3602), results.next());
        idle.await.unwrap_err();

        let began = Instant::now();
        pending.on_request(&request(1));
        results.next().await.unwrap().unwrap_err();
        assert_eq!(began.elapsed().as_secs(), 5);
    }
}
