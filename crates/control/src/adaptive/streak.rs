//! Measures what a dependency serves while it refuses many calls, and no limit applies yet.

use brama_core::ClusterTime;

use super::check::RECENT;
use super::numbers::{PAUSE, SETTLING};
use super::refusals::Refusal;
use super::seconds;
use super::tally::Tally;
use crate::Rule;
use crate::tuning::REPORT_TIME;

/// The fewest refusals that begin a limit. A measurement needs `4 * MEASURED` calls.
pub(super) const MEASURED: f64 = 20.0;

/// The calls since refusals of one kind have become frequent.
#[derive(Debug)]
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
        let (rule, streak) = match self.of(Refusal::Throttled) {
            Some(streak) => (Rule::Throttled, streak),
            None => (Rule::Collapse, self.of(Refusal::Failures)?),
        };
        streak.is_measured().then_some((rule, streak.calls))
    }

    /// Counts the calls of a report. `lag`: the seconds for which reports still have calls from
    /// before the streak.
    pub(super) fn count(&mut self, new: &Tally, lag: f64, at: ClusterTime) {
        for refusal in [Refusal::Throttled, Refusal::Failures] {
            let (place, refused) = (&mut self.0[refusal as usize], refusal.count(new));
            // An idle time would lower the measured rates.
            place.take_if(|_| new.time > RECENT);
            if refused > 0.0 {
                place.get_or_insert_with(|| {
                    Box::new(Streak {
                        since: at,
                        calls: Tally::default(),
                        longest_gap: REPORT_TIME,
                        incomplete_for: 0.0,
                    })
                });
            }
            let Some(Streak {
                since,
                calls,
                longest_gap,
                incomplete_for,
            }) = place.as_deref_mut()
            else {
                continue;
            };
            let gap = new.time.min(seconds(*since, at));
            *incomplete_for = if gap > 2.0 * *longest_gap {
                PAUSE
            } else {
                *incomplete_for - gap
            };
            *longest_gap = longest_gap.max(gap);
            if seconds(*since, at) - new.time >= lag {
                calls.add((-(refused / (8.0 * MEASURED)).min(new.time / 2.0)).exp(), new);
            }
            if refusal.count(calls) + 2.0 < refusal.many() * (calls.successes + calls.failures) {
                *place = None;
            }
        }
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.0.iter().flatten().count() * size_of::<Streak>()
    }
}
