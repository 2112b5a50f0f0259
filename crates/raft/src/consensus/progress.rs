//! Whether the cluster still decides. A majority can answer heartbeats and commit nothing, for
//! example with full disks. An open circuit would then stay open for ever.
//!
//! While any timer is set, the leader writes an entry at least once a second. So each node sees by
//! itself whether entries are committed, whatever the cause and whatever the version of the leader.
//! It compares only times of its own clock, and only cluster times of the log.

use std::fmt;
use std::time::{Duration, Instant};

/// The time between two samples, and the same during a stall.
pub(crate) const SAMPLE_EVERY: Duration = Duration::from_millis(200);
pub(crate) const STALLED_SAMPLE_EVERY: Duration = Duration::from_millis(50);
/// An entry or a timer that waits for longer is no progress. Clients wait as long for a permit.
pub(crate) const MAX_WAIT: Duration = Duration::from_secs(1);
/// The cluster is stalled after this time without progress. An idle one needs a second of it, and
/// the rest allows for a pause of a disk.
const PATIENCE: Duration = Duration::from_secs(3);

/// Why the cluster cannot decide.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Stall {
    /// Log entries are not committed, or take longer than a second.
    Commits,
    /// Log entries are committed, but the leader fires no timers that are due.
    Timers,
}

impl fmt::Display for Stall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the cluster is stalled, so clients decide alone: ")?;
        f.write_str(match self {
            Self::Commits => {
                "it commits no writes, or needs over a second for each. Check the disks and the load of all nodes, and the links between them"
            }
            Self::Timers => {
                "its leader fires no timers. Check the load of the leader, or run `brama cluster transfer-leader`"
            }
        })
    }
}

/// What a node has at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sample {
    /// The newest index in its log, and the newest applied one.
    pub(crate) last_index: u64,
    pub(crate) applied: u64,
    pub(crate) reaches_majority: bool,
    /// How long the oldest timer had been due at the last applied entry. `None`: no timer is set.
    pub(crate) timer_overdue: Option<Duration>,
    /// The number of applied commands that fire timers.
    pub(crate) fired: u64,
}

/// Finds a [`Stall`] in the samples of one node.
#[derive(Debug)]
pub(crate) struct ProgressTracker {
    /// [`Sample::applied`] and [`Sample::fired`] of the last sample.
    applied: u64,
    fired: u64,
    /// An index that is not applied yet, and the time of its first sample.
    waiting: Option<(u64, Instant)>,
    /// The last samples that showed progress of commits, and of timers.
    committed_at: Instant,
    fired_at: Instant,
}

impl ProgressTracker {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            applied: 0,
            fired: 0,
            waiting: None,
            committed_at: now,
            fired_at: now,
        }
    }

    pub(crate) fn record(&mut self, sample: Sample, now: Instant) {
        let has_applied = std::mem::replace(&mut self.applied, sample.applied) < sample.applied;
        let has_fired = std::mem::replace(&mut self.fired, sample.fired) != sample.fired;
        // An entry that is applied beyond the waiting one began after it, and was quick.
        let is_late =
            (self.waiting).is_some_and(|(index, since)| now > since + MAX_WAIT && sample.applied <= index);
        // The time of an election says nothing about the next leader.
        self.waiting.take_if(|(index, _)| {
            !sample.reaches_majority || (*index).min(sample.last_index) <= sample.applied
        });
        if sample.reaches_majority && sample.last_index > sample.applied {
            self.waiting.get_or_insert((sample.last_index, now));
        }
        if sample.timer_overdue.is_none() || (has_applied && !is_late) {
            self.committed_at = now;
        }
        if has_fired || sample.timer_overdue.is_none_or(|overdue| overdue <= MAX_WAIT) {
            self.fired_at = now;
        }
    }

    /// The time also runs while no sample is recorded.
    pub(crate) fn stall(&self, now: Instant) -> Option<Stall> {
        if now > self.committed_at + PATIENCE {
            return Some(Stall::Commits);
        }
        (now > self.fired_at + PATIENCE).then_some(Stall::Timers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The times of the samples with a stall in 20 s, in milliseconds. The leader has one entry in
    /// flight, and begins one at least each second. `commit_ms`: the duration of one by its start.
    fn stalled_ms(commit_ms: impl Fn(u64) -> u64, change: impl Fn(u64, &mut Sample)) -> Vec<(u64, Stall)> {
        let start = Instant::now();
        let mut tracker = ProgressTracker::new(start);
        let (mut index, mut began_ms, mut ends_ms) = (1, 0, commit_ms(0));
        let sample = |ms: u64| {
            if ms >= ends_ms.max(began_ms + 1000) {
                (index, began_ms, ends_ms) = (index + 1, ms, ms + commit_ms(ms));
            }
            let mut sample = Sample {
                last_index: index,
                applied: index - u64::from(ms < ends_ms),
                reaches_majority: true,
                timer_overdue: Some(Duration::ZERO),
                fired: 0,
            };
            change(ms, &mut sample);
            let now = start + Duration::from_millis(ms);
            tracker.record(sample, now);
            Some((ms, tracker.stall(now)?))
        };
        (0..20_000).step_by(200).filter_map(sample).collect()
    }

    fn first_and_last(stalled: &[(u64, Stall)]) -> (u64, u64) {
        (stalled[0].0, stalled[stalled.len() - 1].0)
    }

    #[test]
    fn slow_links_and_a_short_pause_are_no_stall() {
        for usual_ms in [0, 400, 800] {
            assert_eq!(stalled_ms(|_| usual_ms, |_, _| {}), []);
        }
        assert_eq!(stalled_ms(|ms| if ms == 5000 { 1800 } else { 0 }, |_, _| {}), []);
    }

    #[test]
    fn a_stall_lasts_until_an_entry_is_quick_again() {
        let hanging = stalled_ms(|ms| if ms == 5000 { 8000 } else { 10 }, |_, _| {});
        assert_eq!(
            (first_and_last(&hanging), hanging[0].1),
            ((7400, 13_000), Stall::Commits)
        );
        let slow = stalled_ms(|ms| if ms >= 5000 { 1400 } else { 0 }, |_, _| {});
        assert_eq!((first_and_last(&slow), slow.len()), ((7200, 19_800), 64));
    }

    #[test]
    fn a_leader_that_appends_nothing_is_stalled_unless_no_timer_is_set() {
        let stop = |_, sample: &mut Sample| (sample.last_index, sample.applied) = (1, 1);
        assert_eq!(first_and_last(&stalled_ms(|_| 0, stop)), (3200, 19_800));
        let without_timers = |ms, sample: &mut Sample| {
            stop(ms, sample);
            sample.timer_overdue = None;
        };
        assert_eq!(stalled_ms(|_| 0, without_timers), []);
    }

    #[test]
    fn overdue_timers_are_a_stall_only_if_none_fires() {
        let overdue = |ms, sample: &mut Sample| sample.timer_overdue = Some(Duration::from_millis(ms));
        assert_eq!(stalled_ms(|_| 0, overdue)[0], (4200, Stall::Timers));
        let backlog = |ms, sample: &mut Sample| {
            overdue(ms, sample);
            sample.fired = ms / 1000;
        };
        assert_eq!(stalled_ms(|_| 0, backlog), []);
    }

    #[test]
    fn the_first_entry_after_a_lost_majority_ends_the_stall() {
        let lost = |ms, sample: &mut Sample| sample.reaches_majority = !(6000..13_000).contains(&ms);
        let stalled = stalled_ms(|ms| if ms == 5000 { 8000 } else { 10 }, lost);
        assert_eq!(first_and_last(&stalled).1, 12_800);
    }
}
