//! Measures what a dependency serves while it refuses many calls, and no limit applies yet.

use brama_core::ClusterTime;

use super::check::RECENT;
use super::numbers::{PAUSE, SETTLING};
use super::refusals::Refusal::{self, Failures, Throttled};
use super::refusals::{MANY_FAILURES, MANY_THROTTLED};
use super::seconds;
use super::tally::Tally;
use crate::Rule;
use crate::tuning::REPORT_TIME;

/// The fewest refusals that begin a limit. A measurement needs `4 * MEASURED` calls.
pub(super) const MEASURED: f64 = 20.0;

/// The calls since refusals of one kind have become frequent.
#[derive(Debug, Default)]
pub(super) struct Streak {
    pub(super) since: ClusterTime,
    /// The calls of the streak. They decay exponentially, with a memory of `8 * MEASURED` refusals
    /// and of at least 2 s.
    pub(super) calls: Tally,
    /// The longest time between two reports, in seconds.
    longest_gap: f64,
    /// After an unusual gap, as in an election, reports lack calls for this many further seconds.
    incomplete_for: f64,
}

impl Streak {
    /// Whether the streak has enough calls to show what the dependency serves without a limit. In
    /// less than a second, only the clients with failures have reported.
    pub(super) fn is_measured(&self) -> bool {
        self.incomplete_for <= 0.0
            && self.calls.time >= SETTLING
            && self.calls.successes + self.calls.failures >= 4.0 * MEASURED
    }
}

/// The streak of each kind of refusal. `None`: such refusals are rare.
#[derive(Debug, Default)]
pub(super) struct Streaks([Option<Box<Streak>>; 2]);

impl Streaks {
    pub(super) fn of(&self, refusal: Refusal) -> Option<&Streak> {
        self.0[refusal as usize].as_deref()
    }

    /// The calls of a measured streak, and the rule that begins a limit for it.
    pub(super) fn measured(&self) -> Option<(Rule, Tally)> {
        let (rule, streak) = match self.of(Throttled) {
            Some(streak) => (Rule::Throttled, streak),
            None => (Rule::Collapse, self.of(Failures)?),
        };
        streak.is_measured().then_some((rule, streak.calls))
    }

    /// Counts the calls of a report. `lag`: the seconds for which reports still have calls from
    /// before the streak.
    pub(super) fn count(&mut self, new: &Tally, lag: f64, at: ClusterTime) {
        for (refusal, many) in [(Throttled, MANY_THROTTLED), (Failures, MANY_FAILURES)] {
            let (index, refused) = (&mut self.0[refusal as usize], refusal.count(new));
            // An idle time would lower the measured rates.
            index.take_if(|_| new.time > RECENT);
            if refused > 0.0 && index.is_none() {
                index.insert(Box::default()).since = at;
            }
            let Some(streak) = index else { continue };
            let (age, calls) = (seconds(streak.since, at), &mut streak.calls);
            let gap = new.time.min(age);
            let is_unusual = gap > 2.0 * streak.longest_gap.max(REPORT_TIME);
            streak.incomplete_for = if is_unusual {
                PAUSE
            } else {
                streak.incomplete_for - gap
            };
            streak.longest_gap = streak.longest_gap.max(gap);
            if age - new.time >= lag {
                calls.add((-(refused / (8.0 * MEASURED)).min(new.time / 2.0)).exp(), new);
            }
            if refusal.count(calls) + 2.0 < many * (calls.successes + calls.failures) {
                *index = None;
            }
        }
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.0.iter().flatten().count() * size_of::<Streak>()
    }
}
