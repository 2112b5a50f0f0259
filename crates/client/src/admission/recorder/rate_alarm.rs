//! Sends the regular report early when this client's own failure rate reaches the policy's
//! threshold.
//!
//! The cluster computes rates only from regular reports, which come about once per second. Without
//! this alarm, a dead dependency would get calls for longer than with a breaker in the process. See
//! "When to report" in docs/internals/protocol.md.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use brama_core::report::Summary;
use brama_proto::v1;

/// The shortest time between the reports that the rate causes.
const MIN_INTERVAL: Duration = Duration::from_millis(100);
/// The window is divided into this many buckets. Old calls leave it one bucket at a time.
const BUCKETS: u32 = 10;

#[derive(Debug, Default)]
pub(in crate::admission) struct RateAlarm {
    /// `None`: no rate opens the circuit.
    rules: Option<v1::OfflineRules>,
    generation: u64,
    /// Oldest first.
    buckets: VecDeque<Bucket>,
    reported_at: Option<Instant>,
    /// Whether the next report must be a regular one, even if it goes out early.
    pub(in crate::admission) is_due: bool,
}

#[derive(Debug)]
struct Bucket {
    began: Instant,
    calls: u64,
    failures: u64,
}

impl RateAlarm {
    /// Sets the rules and the generation. If either has changed, the calls so far are forgotten.
    pub(in crate::admission) fn set_rules(&mut self, rules: Option<v1::OfflineRules>, generation: u64) {
        let rules = rules.filter(|rules| rules.rate > 0.0);
        if (rules, generation) != (self.rules, self.generation) {
            *self = Self {
                rules,
                generation,
                ..Self::default()
            };
        }
    }

    pub(in crate::admission) fn add(&mut self, generation: Option<u64>, summary: &Summary, now: Instant) {
        let Some(rules) = self.rules.filter(|_| generation == Some(self.generation)) else {
            return;
        };
        let window = Duration::from_millis(rules.window_ms);
        self.buckets.retain(|bucket| now - bucket.began < window);
        let (calls, failures) = (summary.successes + summary.failures, summary.failures);
        match self.buckets.back_mut() {
            Some(last) if now - last.began < window / BUCKETS => {
                last.calls += calls;
                last.failures += failures;
            }
            _ => self.buckets.push_back(Bucket {
                began: now,
                calls,
                failures,
            }),
        }
    }

    /// Returns whether a regular report becomes due now.
    pub(in crate::admission) fn check(&mut self, now: Instant) -> bool {
        let Some(rules) = self.rules else { return false };
        let calls: u64 = self.buckets.iter().map(|bucket| bucket.calls).sum();
        let failures: u64 = self.buckets.iter().map(|bucket| bucket.failures).sum();
        let becomes_due = calls >= u64::from(rules.min_calls.max(1))
            && failures as f64 / calls as f64 >= rules.rate
            && self.reported_at.is_none_or(|at| now - at >= MIN_INTERVAL);
        if becomes_due {
            (self.is_due, self.reported_at) = (true, Some(now));
        }
        becomes_due
    }
}

#[cfg(test)]
mod tests {
    use brama_core::circuit::StateName;
    use brama_core::report::Outcome;

    use super::*;
    use crate::admission::tests::{closed, start, status, view};
    use crate::admission::{ReportKind, Source};

    #[test]
    fn the_calls_that_reach_the_rate_are_reported_at_once_and_count_for_it() {
        let mut circuit = closed(1, 1);
        let message = v1::CircuitView {
            admit: v1::Admit::All.into(),
            generation: 1,
            revision: 2,
            report: Some(v1::Reporting {
                rates: true,
                ..Default::default()
            }),
            offline: Some(v1::OfflineRules {
                rate: 0.5,
                min_calls: 4,
                window_ms: 600_000,
                ..Default::default()
            }),
            ..Default::default()
        };
        let mut view = view(&status(StateName::Closed, 1, 2));
        view.message = message;
        circuit.update(view, Source::Stream);
        for outcome in [
            Outcome::Success,
            Outcome::Success,
            Outcome::Failure,
            Outcome::Failure,
        ] {
            assert!(!circuit.take_urgent());
            circuit.call(outcome);
        }
        assert!(circuit.take_urgent());
        let items = circuit.report(ReportKind::Early);
        // Without a `sample`, all calls of the summary count for rates, as in a regular report.
        let sample = items[0].details.as_ref().and_then(|details| details.sample);
        assert_eq!(
            (items[0].summary.calls(), sample),
            (4, None),
            "the summary is the sample"
        );
    }

    #[test]
    fn a_report_is_due_at_the_rate_and_then_after_each_interval() {
        let rules = v1::OfflineRules {
            rate: 0.5,
            min_calls: 3,
            window_ms: 1000,
            ..Default::default()
        };
        let mut rate = RateAlarm::default();
        rate.set_rules(Some(rules), 1);
        let began = start();
        let mut fail = |generation, after| {
            rate.add(Some(generation), &Summary::of_failures(1), began + after);
            rate.check(began + after)
        };
        // The failure of generation 0 does not count, and the fifth comes too soon after a report.
        let is_due = [1, 0, 1, 1, 1].map(|generation| fail(generation, Duration::ZERO));
        assert_eq!(is_due, [false, false, false, true, false]);
        assert!(fail(1, MIN_INTERVAL));
        assert!(
            !fail(1, MIN_INTERVAL + Duration::from_secs(1)),
            "the others have left the window"
        );
    }
}
