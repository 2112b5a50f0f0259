//! Measures how many calls a dependency still serves while it refuses many others, before a limit
//! applies.

use brama_core::ClusterTime;

use super::numbers::{OWN_PAUSE_TIME, REGULAR_REPORT_TIME};
use super::refusals::Refusal::{self, Failures, Throttled};
use super::refusals::{MANY_FAILURES_SHARE, MANY_THROTTLED_SHARE, MIN_REFUSALS};
use super::seconds;
use super::tally::Tally;
use crate::Rule;
use crate::tuning::REPORT_TIME;

/// The fewest calls of a streak that show what the dependency serves without a limit.
const MEASURED_CALLS: f64 = 80.0;
/// The seconds of 429s that show a quota with fewer calls. A quota serves a fixed rate, so its
/// successes vary little.
const MEASURED_QUOTA_TIME: f64 = 10.0;
/// The calls of a streak decay with a memory of this many refusals.
const MEMORY_REFUSALS: f64 = 160.0;
/// The memory of a streak is at least this many seconds, however many refusals they have.
const MIN_MEMORY_TIME: f64 = 2.0;
/// A streak ends after this many seconds without a report. An idle time would lower its rates.
const IDLE_STREAK_TIME: f64 = 20.0;
/// A streak ends when it lacks more than this many refusals for its share. So its first successes
/// do not end it.
const MISSING_REFUSALS: f64 = 2.0;
/// A gap between two reports is unusual from this multiple of the longest earlier one on.
const UNUSUAL_GAP_FACTOR: f64 = 2.0;
/// The seconds for which reports lack calls after an unusual gap, as in an election.
const INCOMPLETE_TIME: f64 = OWN_PAUSE_TIME;

/// The calls since refusals of one kind have become frequent.
#[derive(Debug, Default)]
pub(super) struct Streak {
    pub(super) since: ClusterTime,
    /// The calls of the streak. They decay exponentially: see [`MEMORY_REFUSALS`].
    pub(super) calls: Tally,
    /// The longest time between two reports, in seconds.
    longest_gap: f64,
    /// After an unusual gap, reports lack calls for this many further seconds.
    incomplete_for: f64,
}

impl Streak {
    /// Whether the streak has enough calls to show what the dependency serves without a limit. In
    /// less than a second, only the clients with failures have reported.
    pub(super) fn is_measured(&self) -> bool {
        let calls = &self.calls;
        let shows_quota = calls.time >= MEASURED_QUOTA_TIME && calls.throttled >= MIN_REFUSALS;
        self.incomplete_for <= 0.0
            && calls.time >= REGULAR_REPORT_TIME
            && (calls.successes + calls.failures >= MEASURED_CALLS || shows_quota)
    }

    /// Counts the calls of a report, of which `refused` are refusals of the streak's kind.
    fn count(&mut self, new: &Tally, refused: f64, lag: f64, at: ClusterTime) {
        let age = seconds(self.since, at);
        let gap = new.time.min(age);
        self.incomplete_for = match gap > UNUSUAL_GAP_FACTOR * self.longest_gap.max(REPORT_TIME) {
            true => INCOMPLETE_TIME,
            false => self.incomplete_for - gap,
        };
        self.longest_gap = self.longest_gap.max(gap);
        if age - new.time >= lag {
            let kept = (-(refused / MEMORY_REFUSALS).min(new.time / MIN_MEMORY_TIME)).exp();
            self.calls.add(kept, new);
        }
    }
}

/// The streak of each kind of refusal. `None`: such refusals are rare.
#[derive(Debug, Default)]
pub(super) struct Streaks([Option<Box<Streak>>; 2]);

impl Streaks {
    pub(super) fn of(&self, refusal: Refusal) -> Option<&Streak> {
        self.0[refusal as usize].as_deref()
    }

    /// Whether refusals of all kinds are rare.
    pub(super) fn are_none(&self) -> bool {
        self.0.iter().all(Option::is_none)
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
        for (refusal, least_share) in [(Throttled, MANY_THROTTLED_SHARE), (Failures, MANY_FAILURES_SHARE)] {
            let entry = &mut self.0[refusal as usize];
            let refused = refusal.count(new);
            if new.time > IDLE_STREAK_TIME {
                *entry = None;
            }
            if refused > 0.0 && entry.is_none() {
                *entry = Some(Box::new(Streak {
                    since: at,
                    ..Streak::default()
                }));
            }
            let Some(streak) = entry else { continue };
            streak.count(new, refused, lag, at);
            let calls = &streak.calls;
            if refusal.count(calls) + MISSING_REFUSALS < least_share * (calls.successes + calls.failures) {
                *entry = None;
            }
        }
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.0.iter().flatten().count() * size_of::<Streak>()
    }
}
