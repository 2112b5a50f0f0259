//! Measures how long circuits stay open, with the clock of the test.
//!
//! A circuit opens between the request and its acknowledgement, so each duration is known as an
//! interval. If a limit lies within that interval, the check has no result.

use std::ops::Range;

use super::*;
use crate::ledger::Ledger;
use crate::speed::SLACK;

/// The number of circuits that [`Setup::open_periods`] adds.
pub(crate) const OPENED_CIRCUITS: usize = 48;
const OPEN_INTERVAL: Duration = Duration::from_millis(300);
/// Cluster time may be faster than the clock of the test by 1/1000.
const MAX_CLOCK_ERROR: u64 = 1000;

/// An acknowledged opening of a circuit.
#[derive(Clone, Debug)]
pub(crate) struct OpenPeriod {
    /// The circuit right after it opened.
    pub(super) circuit: v1::Circuit,
    /// The requested duration.
    pub(crate) duration: Micros,
    pub(crate) sent: Micros,
    pub(crate) acknowledged: Micros,
}

/// The expected and the measured duration of an open period.
#[derive(Clone, Copy, Debug)]
struct MeasuredPeriod {
    expected: Micros,
    /// The shortest and the longest possible duration; `None` if the period has not ended.
    actual: Option<(Micros, Micros)>,
}

/// How late open periods may end.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MaxDelay {
    /// The limit for each period.
    pub(crate) each: Micros,
    /// The limit for the most punctual period. A busy machine delays some periods, a wrong clock
    /// delays all.
    pub(crate) first: Micros,
}

impl MaxDelay {
    /// With a leader.
    pub(crate) const ON_TIME: Self = Self {
        each: 1_000_000,
        first: 50_000,
    };

    /// The same limit for all periods.
    pub(crate) const fn all(each: Micros) -> Self {
        Self { each, first: each }
    }
}

impl OpenPeriod {
    /// When the first subscriber received the end of the period, if it has ended.
    pub(crate) fn ended(&self, ledger: &Ledger) -> Option<Micros> {
        let ended = ledger.find_after(self.circuit.revision, |event| {
            event.r#type() == v1::EventType::CircuitHalfOpened && event.name == self.circuit.name
        });
        ended.map(|seen| seen.arrived)
    }

    /// The latest time at which the period must end.
    pub(crate) fn due(&self) -> Micros {
        self.acknowledged + self.duration
    }
}

impl TestCluster {
    /// Opens these circuits through all nodes. A `pause` after each keeps one disturbance from
    /// affecting all periods.
    pub(crate) async fn open_all(
        &self,
        circuits: Range<usize>,
        duration: Duration,
        pause: Duration,
    ) -> Result<Vec<OpenPeriod>> {
        let mut opened = Vec::new();
        for circuit in circuits {
            opened.push(self.calls.open(circuit % 3, circuit, duration).await?);
            sleep(pause).await;
        }
        Ok(opened)
    }

    /// Adds a load that opens the last circuits in turn. A circuit that is still open is left out.
    pub(super) fn open_in_turn(&self, duration: Duration) {
        let (calls, ledger, opened) = (self.calls.clone(), self.ledger.clone(), self.opened.clone());
        let first = self.circuits.len() - OPENED_CIRCUITS;
        self.load.spawn(async move |stop| {
            let mut last: Vec<Option<OpenPeriod>> = vec![None; OPENED_CIRCUITS];
            for n in (0..OPENED_CIRCUITS).cycle().take_while(|_| !stop.is_cancelled()) {
                if last[n].iter().all(|period| period.ended(&ledger).is_some()) {
                    last[n] = calls.open_once(n % 3, first + n, duration).await.ok();
                    opened.lock().extend(last[n].clone());
                }
                sleep(OPEN_INTERVAL).await;
            }
        });
    }

    /// A request can wait for seconds in a slow node. Its circuit still opens after each write that
    /// precedes it in the log was sent.
    fn earliest_start(&self, period: &OpenPeriod) -> Micros {
        if period.acknowledged - period.sent < MaxDelay::ON_TIME.each {
            return period.sent;
        }
        let writes = self
            .history
            .ops()
            .into_iter()
            .filter(|op| op.is_acknowledged_write());
        writes
            .filter(|op| {
                op.answer()
                    .is_some_and(|answer| (1..period.circuit.revision).contains(&answer.newest()))
            })
            .fold(period.sent, |start, op| start.max(op.started))
    }

    /// Waits for the ends of these periods. None may end early, or later than allowed.
    pub(crate) async fn check_periods(
        &self,
        what: &str,
        periods: &[OpenPeriod],
        limit: MaxDelay,
    ) -> Findings {
        let mut measured = Vec::new();
        for period in periods {
            let deadline = period.due() + limit.each + SLACK;
            while period.ended(&self.ledger).is_none() && self.clock.now() < deadline {
                sleep(POLL_INTERVAL).await;
            }
            let began = self.earliest_start(period);
            // The period may end before it is acknowledged; then the shortest duration is 0.
            let durations = |ended: Micros| {
                (
                    ended.saturating_sub(period.acknowledged),
                    ended.saturating_sub(began),
                )
            };
            measured.push(MeasuredPeriod {
                expected: period.duration,
                actual: period.ended(&self.ledger).map(durations),
            });
        }
        check_periods(what, &measured, limit)
    }
}

fn check_periods(what: &str, measured: &[MeasuredPeriod], max_delay: MaxDelay) -> Findings {
    let mut findings = Findings::default();
    if measured.is_empty() {
        findings.missed(format!("{what}: no opening was acknowledged"));
        return findings;
    }
    let (mut at_least, mut at_most) = (Vec::new(), Vec::new());
    for &MeasuredPeriod { expected, actual } in measured {
        let opening = format!("{what}: an opening of {}", show_ms(expected));
        let Some((least, most)) = actual else {
            findings.broken("G5", format!("{opening} never ended"));
            continue;
        };
        findings.require(most >= expected - expected / MAX_CLOCK_ERROR, "G4", || {
            format!("{opening} ended {} early", show_ms(expected - most))
        });
        at_least.push(least.saturating_sub(expected));
        at_most.push(most.saturating_sub(expected));
    }
    at_least.sort_unstable();
    findings.figure(format!("{what}: late by at most"), distribution(&mut at_most));
    for (which, percent, limit) in [("best", 0, max_delay.first), ("worst", 100, max_delay.each)] {
        let (least, most) = (percentile(&at_least, percent), percentile(&at_most, percent));
        findings.limit("G5", &format!("{what}: {which} delay"), least, limit);
        if (least..most).contains(&limit) {
            findings.missed(format!(
                "{what}: acknowledgements took too long to measure delays"
            ));
        }
    }
    findings.checked(
        "G4",
        format!("{what}: {} openings ended, none early", at_most.len()),
    );
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX_DELAY: MaxDelay = MaxDelay {
        each: 500_000,
        first: 50_000,
    };

    /// Periods of 10 s, each known to 3 ms, that lasted longer by these times.
    fn verdict(more_us: &[Option<i64>]) -> Verdict {
        let measured = |more: &Option<i64>| MeasuredPeriod {
            expected: 10_000_000,
            actual: more.map(|more| {
                let least = 10_000_000_u64.saturating_add_signed(more);
                (least, least + 3_000)
            }),
        };
        let all: Vec<MeasuredPeriod> = more_us.iter().map(measured).collect();
        check_periods("a sample", &all, MAX_DELAY).verdict()
    }

    #[test]
    fn on_time_holds_and_nothing_measured_is_unknown() {
        assert_eq!(verdict(&[Some(0), Some(400_000), Some(-10_000)]), Verdict::Holds);
        assert_eq!(verdict(&[]), Verdict::Unknown);
    }

    #[test]
    fn early_late_and_never_are_found() {
        assert_eq!(verdict(&[Some(0), Some(-14_000)]), Verdict::Broken, "early");
        assert_eq!(verdict(&[Some(0), Some(501_000)]), Verdict::Broken, "one is late");
        assert_eq!(
            verdict(&[Some(51_000), Some(60_000)]),
            Verdict::Broken,
            "all are late"
        );
        assert_eq!(verdict(&[Some(0), None]), Verdict::Broken, "one never ends");
    }

    #[test]
    fn an_imprecise_measurement_has_no_result() {
        assert_eq!(verdict(&[Some(0), Some(499_000)]), Verdict::Unknown);
        assert_eq!(verdict(&[Some(48_000), Some(60_000)]), Verdict::Unknown);
    }
}
