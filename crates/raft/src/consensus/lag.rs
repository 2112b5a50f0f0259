//! How old the state of this node can be.
//!
//! The node regularly asks the leader for a read index. Once it has applied that index, its state
//! has everything that was committed when it *asked*. So a late answer makes the state look older,
//! never newer. Heartbeats cannot show this: on a thin link, their commit index is as late as the
//! entries. In an idle cluster, or one that commits slowly, the index stays and nobody lags:
//! [`progress`](super::progress) finds the latter.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The time between two requests for the read index.
pub(crate) const PROBE_EVERY: Duration = Duration::from_millis(500);
/// A node with an older state is behind.
pub(crate) const MAX_AGE: Duration = Duration::from_secs(2);
/// A node that is behind has caught up at this age. The distance to [`MAX_AGE`] keeps a node near
/// the limit from taking clients and sending them away in turn.
const CAUGHT_UP_AGE: Duration = Duration::from_secs(1);
/// Older answers are dropped: they are far beyond [`MAX_AGE`].
const MAX_UNAPPLIED: usize = 32;

/// How far the state of a node is from that of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lag {
    /// The state has everything that was committed this long ago. Up to half a second on a node
    /// that keeps up. `None` until the node has caught up for the first time.
    pub age: Option<Duration>,
    /// Whether the state is too old for clients, or the node cannot find that out.
    pub is_behind: bool,
}

/// Computes the [`Lag`] from the answers of the leader.
#[derive(Debug)]
pub(crate) struct LagTracker {
    /// Replaces [`MAX_AGE`] while the node knows of no entry that it lacks.
    max_silence: Duration,
    /// Read indexes that are not applied yet, with the time of their request. The oldest is first.
    unapplied: VecDeque<(Instant, u64)>,
    /// The state has everything that was committed at this time.
    current_at: Option<Instant>,
    is_behind: bool,
}

impl LagTracker {
    /// A leader may be silent for `election_timeout`, the longest one.
    pub(crate) fn new(election_timeout: Duration) -> Self {
        Self {
            max_silence: MAX_AGE.max(election_timeout + PROBE_EVERY),
            unapplied: VecDeque::new(),
            current_at: None,
            is_behind: true,
        }
    }

    /// Records the answer to a request that began at `asked_at`.
    pub(crate) fn record(&mut self, asked_at: Instant, read_index: u64) {
        if self.unapplied.len() == MAX_UNAPPLIED {
            self.unapplied.pop_front();
        }
        self.unapplied.push_back((asked_at, read_index));
    }

    /// `applied` is the newest applied index. A node that accepts no entries is behind as soon as
    /// it lacks one. If no node accepts entries, none are committed, and no node is behind.
    pub(crate) fn update(&mut self, applied: u64, accepts_entries: bool, now: Instant) -> Lag {
        if let Some(newest) = self.unapplied.iter().rposition(|(_, index)| *index <= applied) {
            self.current_at = Some(self.unapplied[newest].0);
            self.unapplied.drain(..=newest);
        }
        let age = self.current_at.map(|at| now.saturating_duration_since(at));
        let lacks_entries = !self.unapplied.is_empty();
        let limit = match (self.is_behind, lacks_entries) {
            (true, _) => CAUGHT_UP_AGE,
            (false, true) => MAX_AGE,
            (false, false) => self.max_silence,
        };
        self.is_behind = age.is_none_or(|age| age > limit) || (lacks_entries && !accepts_entries);
        Lag {
            age,
            is_behind: self.is_behind,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node that was current at 0 ms, with entry 10.
    struct Node {
        tracker: LagTracker,
        start: Instant,
    }

    impl Node {
        fn new(election_ms: u64) -> Self {
            let mut node = Self {
                tracker: LagTracker::new(Duration::from_millis(election_ms)),
                start: Instant::now(),
            };
            assert!(node.is_behind(0, 10), "it has not asked yet");
            node.asked(0, 10);
            assert!(!node.is_behind(0, 10));
            node
        }

        fn asked(&mut self, ms: u64, read_index: u64) {
            self.tracker
                .record(self.start + Duration::from_millis(ms), read_index);
        }

        fn is_behind(&mut self, ms: u64, applied: u64) -> bool {
            let now = self.start + Duration::from_millis(ms);
            self.tracker.update(applied, true, now).is_behind
        }
    }

    #[test]
    fn a_steady_lag_below_the_limit_sends_nobody_away() {
        let mut node = Node::new(1000);
        // Each answer is applied 1.5 s after its request.
        for step in 1..100_u64 {
            assert!(!node.is_behind(step * 500 - 1, 10 + step.saturating_sub(4)));
            node.asked(step * 500, 10 + step);
        }
    }

    #[test]
    fn a_node_is_behind_after_two_seconds_and_until_it_is_close_again() {
        let mut node = Node::new(1000);
        (1..=4).for_each(|step| node.asked(step * 500, 10 + step));
        assert!(!node.is_behind(2000, 10));
        assert!(node.is_behind(2001, 10));
        assert!(node.is_behind(2100, 12), "1.1 s old");
        assert!(!node.is_behind(2100, 13), "0.6 s old");
    }

    #[test]
    fn a_late_answer_counts_from_its_request() {
        let mut node = Node::new(1000);
        node.asked(500, 10);
        assert!(node.is_behind(3000, 10));
    }

    #[test]
    fn a_long_election_timeout_excuses_silence_but_no_missing_entry() {
        let mut node = Node::new(6000);
        assert!(!node.is_behind(6000, 10));
        node.asked(6000, 11);
        assert!(node.is_behind(6000, 10));
        assert!(Node::new(6000).is_behind(7000, 10));
    }

    #[test]
    fn a_full_disk_counts_once_the_others_commit() {
        let mut node = Node::new(1000);
        node.asked(0, 10);
        assert!(!node.tracker.update(10, false, node.start).is_behind);
        node.asked(0, 11);
        assert!(node.tracker.update(10, false, node.start).is_behind);
    }

    #[test]
    fn a_node_that_applies_nothing_keeps_few_answers() {
        let mut node = Node::new(1000);
        (1..=1000).for_each(|step| node.asked(step * 500, 10 + step));
        assert_eq!(node.tracker.unapplied.len(), MAX_UNAPPLIED);
        assert!(!node.is_behind(500_000, 1010));
    }
}
