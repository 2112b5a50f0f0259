//! Decides whether a call that its caller has dropped is a timeout, if the program has no
//! `drop_limit`. See "Abandoned calls" in docs/internals/mechanisms.md.

use std::time::{Duration, Instant};

use super::gate::Gate;
use super::ticket::Ticket;
use crate::base::lost_time::{Stalled, TICK};

/// A call that is dropped within this time is no timeout.
const MIN_AGE: Duration = Duration::from_millis(250);
/// Calls that are dropped within this time count once.
const TOGETHER: Duration = Duration::from_millis(50);
/// Calls with the same timeout differ in their ages by this, and by a tenth.
const JITTER: Duration = Duration::from_millis(100);
/// The longest success is remembered for one or two periods.
const PERIOD: Duration = Duration::from_secs(600);

/// How long the calls of one circuit normally take in this process.
#[derive(Debug, Default)]
pub(super) struct Abandonment {
    /// The longest success of the current period, and of the one before.
    longest: [Duration; 2],
    /// Only a success begins a period, so an outage erases nothing.
    period_began: Option<Instant>,
    last_success: Option<Instant>,
    /// The longest abandoned call, and when it was dropped. A later success makes it void.
    patience: Option<(Duration, Instant)>,
    last_counted: Option<Instant>,
    /// A program that ends drops its calls, whatever the dependency does.
    is_closed: bool,
}

impl Gate {
    /// Notes a success that has taken `took`, and has ended at `at`.
    pub(crate) fn time_success(&mut self, took: Duration, at: Instant) {
        let known = &mut self.abandonment;
        if known.period_began.is_none_or(|began| at >= began + PERIOD) {
            (known.longest, known.period_began) = ([Duration::ZERO, known.longest[0]], Some(at));
        }
        known.longest[0] = known.longest[0].max(took);
        known.last_success = known.last_success.max(Some(at));
    }

    /// The program closes its client.
    pub(crate) fn close(&mut self, now: Instant) {
        self.abandonment.is_closed = true;
        self.return_spare_permit(now);
    }

    /// The reason of the timeout that a dropped call is. `None`: it is ignored.
    pub(super) fn reason_of_drop(
        &mut self,
        call: Ticket,
        stalled: impl Fn() -> Stalled,
        now: Instant,
    ) -> Option<String> {
        if call.permit.counts_only_in_totals() {
            return None;
        }
        if let Some(limit) = self.settings.drop_limit {
            let is_late = call.age(now) >= Some(limit);
            return is_late.then(|| format!("dropped after more than {limit:?} without a result"));
        }
        let known = &mut self.abandonment;
        // The client does not see whether a stream still flows.
        if self.settings.ignores_deadlines || known.is_closed || call.has_delivered {
            return None;
        }
        // A call of the fast path began up to a tick after the start of its span.
        let span = call.age(now).unwrap_or_else(|| stalled().span);
        let age = call.age(now).unwrap_or(span.saturating_sub(TICK));
        let began = now.checked_sub(span)?;
        let (normal, least) = match known.last_success {
            Some(at) if at > began => return None,
            Some(_) => {
                let normal = known.longest[0].max(known.longest[1]);
                (normal, normal - normal / 10)
            }
            None => self.load.time_limit().map(|limit| (limit / 2, limit))?,
        };
        if age <= least.max(MIN_AGE) || (call.is_probe() && self.probes.is_blamed(began, now)) {
            return None;
        }
        let is_timeout = known.looks_like_timeout(age, normal, now);
        if !is_timeout || known.last_counted.is_some_and(|at| now < at + TOGETHER) {
            return None;
        }
        known.last_counted = Some(now);
        Some(format!("abandoned after {:.3} s", age.as_secs_f64()))
    }
}

impl Abandonment {
    /// A timeout repeats at the same age. If callers wait longer and longer, the calls may only be
    /// long.
    fn looks_like_timeout(&mut self, age: Duration, normal: Duration, now: Instant) -> bool {
        let earlier = self.patience.filter(|(_, at)| self.last_success < Some(*at));
        match earlier {
            Some((patience, at)) if age <= patience + patience / 10 + JITTER => {
                now >= at + age && age > patience / 2
            }
            _ => {
                self.patience = Some((age, now));
                earlier.is_none() && age > normal.saturating_mul(2)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use brama_core::report::Outcome;

    use super::*;
    use crate::admission::Ending;
    use crate::admission::tests::{Test, closed};
    use crate::outcome::ending::CallOutcome::{self, Failure, Ignored};

    fn succeed(circuit: &mut Test, ms: u64) {
        let call = circuit.admit();
        circuit.pass(ms);
        circuit.end(call, Outcome::Success);
    }

    fn drop_after(circuit: &mut Test, ms: u64) -> CallOutcome {
        let call = circuit.admit();
        circuit.pass(ms);
        circuit.finish(call, Ending::Dropped)
    }

    #[test]
    fn a_call_is_a_timeout_long_after_calls_normally_end() {
        for (normal, age, expected) in [
            (20, 250, Ignored),
            (20, 251, Failure),
            (900, 1800, Ignored),
            (900, 1801, Failure),
        ] {
            let mut circuit = closed(1, 1);
            succeed(&mut circuit, normal);
            succeed(&mut circuit, 1);
            assert_eq!(drop_after(&mut circuit, age), expected, "{normal}, {age}");
        }
        let mut circuit = closed(1, 1);
        succeed(&mut circuit, 20);
        drop_after(&mut circuit, 1002);
        let item = circuit.take_items().remove(0);
        assert_eq!(item.reason.as_deref(), Some("abandoned after 1.002 s"));
        assert_eq!(item.details.unwrap().classes, [("timeout".into(), 1)]);
    }

    #[test]
    fn without_a_success_only_the_timeout_is_a_measure() {
        let mut circuit = closed(1, 1);
        let call = circuit.admit();
        circuit.finish(call, Ending::ClientError(404));
        assert_eq!(drop_after(&mut circuit, 60_000), Ignored);
        circuit.gate.on_time_limit(Some(Duration::from_secs(2)));
        assert_eq!(
            [2000, 2001].map(|ms| drop_after(&mut circuit, ms)),
            [Ignored, Failure]
        );
    }

    #[test]
    fn a_long_success_is_forgotten_only_after_two_periods_with_successes() {
        let mut circuit = closed(1, 1);
        succeed(&mut circuit, 5000);
        for expected in [Ignored, Failure] {
            circuit.pass(3_600_000);
            assert_eq!(drop_after(&mut circuit, 1000), Ignored);
            succeed(&mut circuit, 1);
            assert_eq!(drop_after(&mut circuit, 1000), expected);
        }
    }

    #[test]
    fn a_hedged_call_is_ignored_and_a_group_counts_once() {
        let mut circuit = closed(1, 1);
        let loser = circuit.admit();
        circuit.pass(1000);
        succeed(&mut circuit, 20);
        assert_eq!(circuit.finish(loser, Ending::Dropped), Ignored);
        // The first group overlaps its first call. The second one only repeats the timeout.
        for (apart, expected) in [(100, Ignored), (20, Failure)] {
            let group = [(); 4].map(|()| circuit.admit());
            circuit.pass(1000);
            let outcomes = group.map(|call| {
                circuit.pass(apart);
                circuit.finish(call, Ending::Dropped)
            });
            assert_eq!(outcomes, [Failure, Ignored, Ignored, expected]);
        }
    }

    #[test]
    fn a_timeout_that_repeats_counts_also_after_a_long_success() {
        let mut circuit = closed(1, 1);
        for _ in 0..2 {
            succeed(&mut circuit, 700);
            let outcomes = [600, 1000, 1010, 990, 1300, 640].map(|ms| drop_after(&mut circuit, ms));
            assert_eq!(outcomes, [Ignored, Ignored, Failure, Failure, Ignored, Ignored]);
        }
    }

    #[test]
    fn a_stream_a_stall_a_limit_and_the_end_of_the_program_excuse_a_call() {
        let excuses: [fn(&mut Test, &mut Ticket); 4] = [
            |circuit, call| *call = circuit.gate.stop_timing(*call, Stalled::default, circuit.now),
            |circuit, _| circuit.stalled.total = Duration::from_millis(600),
            |circuit, _| circuit.gate.settings.drop_limit = Some(Duration::from_secs(2)),
            |circuit, _| circuit.gate.close(circuit.now),
        ];
        for (number, excuse) in excuses.into_iter().enumerate() {
            let mut circuit = closed(1, 1);
            succeed(&mut circuit, 20);
            let mut call = circuit.admit();
            excuse(&mut circuit, &mut call);
            circuit.pass(1000);
            assert_eq!(circuit.finish(call, Ending::Dropped), Ignored, "{number}");
        }
    }
}
