//! The times in which clients could not report, because the cluster took no writes.
//!
//! The silence of a client says nothing during such a time. So the cleanup and the controller ask
//! [`Stalls::deadline`] when a silence is long enough.
//!
//! For example, the cluster has no leader for 40 s. Afterwards every client has been silent for
//! 40 s, although none has left. Such a time is a *stall*, and does not count as silence.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::types::time::ClusterTime;

/// The cluster has stalled if it has applied no entry for this many milliseconds. While it has a
/// circuit, its leader writes one each second.
pub const MIN_STALL_MS: u64 = 2000;
/// The milliseconds after a stall in which clients find a node again. They try once a second.
const RECONNECT_MS: u64 = 2000;
/// The number of stalls that are remembered: the newest, and the longest others.
const MAX_STALLS: usize = 8;

/// The time from the last entry before a stall until clients have found a node again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Stall {
    from: ClusterTime,
    until: ClusterTime,
}

/// The stalls of a cluster, in their order and without overlaps. Empty below feature level 12.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stalls(Vec<Stall>);

impl Stalls {
    /// When clients have been able to report for `ms` milliseconds since `from`.
    pub fn deadline(&self, from: ClusterTime, ms: u64) -> ClusterTime {
        (self.0.iter()).fold(from.plus_ms(ms), |end, stall| match stall.from < end {
            true => end.plus_ms(stall.from.max(from).ms_until(stall.until)),
            false => end,
        })
    }

    /// The milliseconds between two times in which clients could report.
    pub fn ms_between(&self, from: ClusterTime, to: ClusterTime) -> u64 {
        let lost = (self.0.iter()).map(|stall| stall.from.max(from).ms_until(stall.until.min(to)));
        from.ms_until(to).saturating_sub(lost.sum())
    }

    /// Each stall, from its start until clients could report again. The oldest is first.
    pub fn iter(&self) -> impl Iterator<Item = Range<ClusterTime>> {
        self.0.iter().map(|stall| stall.from..stall.until)
    }

    /// When clients could report again after the last stall. `None`: there was none.
    pub fn last_end(&self) -> Option<ClusterTime> {
        self.0.last().map(|stall| stall.until)
    }

    /// Adds a stall that began at `from`, and whose first entry is applied at `now`.
    pub(crate) fn add(&mut self, from: ClusterTime, now: ClusterTime) {
        let until = now.plus_ms(RECONNECT_MS);
        if let Some(last) = self.0.last_mut().filter(|last| from <= last.until) {
            last.until = until;
            return;
        }
        if self.0.len() >= MAX_STALLS
            && let Some(shortest) = (0..self.0.len()).min_by_key(|at| self.0[*at].length_ms())
        {
            self.0.remove(shortest);
        }
        self.0.push(Stall {
            from: from.min(now),
            until,
        });
    }
}

impl Stall {
    fn length_ms(self) -> u64 {
        self.from.ms_until(self.until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> ClusterTime {
        ClusterTime::ZERO.plus_ms(1000 * second)
    }

    #[test]
    fn a_deadline_leaves_out_the_stalls_and_the_time_to_reconnect() {
        let mut stalls = Stalls::default();
        for (from, to) in [(10, 15), (16, 18), (30, 38)] {
            stalls.add(at(from), at(to));
        }
        for (from, seconds, end) in [(5, 5, 10), (5, 6, 21), (12, 1, 21), (5, 16, 41), (40, 3, 43)] {
            assert_eq!(stalls.deadline(at(from), 1000 * seconds), at(end));
            assert_eq!(stalls.ms_between(at(from), at(end)), 1000 * seconds);
        }
    }

    #[test]
    fn elections_do_not_displace_a_long_outage() {
        let mut stalls = Stalls::default();
        stalls.add(at(0), at(1000));
        (1..100).for_each(|n| stalls.add(at(1000 + 10 * n), at(1001 + 10 * n)));
        assert_eq!(stalls.0.len(), MAX_STALLS);
        assert_eq!(stalls.deadline(at(0), 1000), at(1003));
        assert_eq!(stalls.last_end(), Some(at(1993)));
    }
}
