//! Rates over the calls of a fleet of clients. They must not depend on when each client reports.
//!
//! The clients report like the Rust client: failures at once, with an empty sample, and the calls
//! of the whole interval once in each interval, which is a tenth of the window.

mod sampled_calls;

use brama_core::Summary;
use brama_core::circuit::StateName;
use brama_core::command::ReportItem;
use brama_core::event::{EventKind, RuleKind};
use brama_core::policy::{Policy, Window};
use brama_core::report::{Outcome, ReportDetails, Sample};

use crate::support::{Driver, item, register};

const CLIENTS: u64 = 100;
const CALLS_PER_SECOND: u64 = 100;
const STEP_MS: u64 = 10;

struct Fleet {
    driver: Driver,
    interval_ms: u64,
    /// The time of each client's next regular report.
    next_report: Vec<u64>,
}

impl Fleet {
    /// The regular reports of the clients begin one after the other, from client `first` on.
    fn new(window_ms: u64, failure_rate: f64, first: u64) -> Self {
        let mut driver = Driver::newest();
        let policy = Policy::new()
            .max_attempts(u32::MAX)
            .failure_rate_threshold(failure_rate);
        driver.ok(register(
            "a",
            Policy {
                window: Some(Window::Ms(window_ms)),
                ..policy
            },
        ));
        let interval_ms = window_ms / 10;
        let offset = |client| (client + CLIENTS - first) % CLIENTS * interval_ms / CLIENTS;
        Self {
            next_report: (0..CLIENTS).map(|client| interval_ms + offset(client)).collect(),
            driver,
            interval_ms,
        }
    }

    /// Runs until the circuit opens, at most this long. Returns the time in milliseconds.
    /// `failures`: how many of 100 calls of a client fail.
    fn run(&mut self, ms: u64, failures: impl Fn(u64) -> u64) -> Option<u64> {
        let began = self.driver.ms;
        while self.driver.ms < began + ms {
            self.driver.advance(STEP_MS);
            for client in 0..CLIENTS {
                let calls = CALLS_PER_SECOND * self.interval_ms / 1000;
                let failed = calls * failures(client) / 100;
                if self.next_report[client as usize] <= self.driver.ms {
                    self.next_report[client as usize] += self.interval_ms;
                    let sample = Sample {
                        calls,
                        failures: failed,
                        slow: 0,
                    };
                    self.report(Outcome::Success, calls - failed, sample);
                } else if failed > 0 && (self.driver.ms + client) % 100 < STEP_MS {
                    self.report(Outcome::Failure, 1, Sample::default());
                }
            }
            if self.driver.status("a").state == StateName::Open {
                return Some(self.driver.ms - began);
            }
        }
        None
    }

    fn report(&mut self, outcome: Outcome, n: u64, sample: Sample) {
        self.driver.report(ReportItem {
            summary: Summary::of_all(std::iter::repeat_n(outcome, n as usize)),
            details: Some(Box::new(ReportDetails {
                sample: Some(sample),
                ..ReportDetails::default()
            })),
            ..item("a", "")
        });
    }
}

/// Whichever client reports first.
#[test]
fn one_failing_client_of_100_never_opens_the_circuit_for_all() {
    for window_ms in [10_000, 1000] {
        for first in [0, 1, 50, 99] {
            let mut fleet = Fleet::new(window_ms, 0.5, first);
            let opened = fleet.run(3 * window_ms, |client| if client == 0 { 100 } else { 0 });
            assert_eq!(opened, None, "client {first} reports first");
            // The circuit also stays closed after a time without calls.
            let pause = 2 * window_ms;
            fleet.driver.advance(pause);
            fleet.next_report.iter_mut().for_each(|at| *at += pause);
            let opened = fleet.run(window_ms, |client| if client == 0 { 100 } else { 0 });
            assert_eq!(opened, None, "client {first} reports first");
        }
    }
}

/// Exactly: after four fifths of the window, half of the calls in it are two fifths of all.
#[test]
fn the_circuit_opens_when_the_rate_is_reached() {
    for (window_ms, expected) in [(10_000, 7000..=9000), (1000, 0..=2000)] {
        let mut fleet = Fleet::new(window_ms, 0.4, 0);
        assert_eq!(fleet.run(2 * window_ms, |_| 0), None);
        let opened = fleet.run(2 * window_ms, |_| 50).unwrap();
        assert!(expected.contains(&opened), "after {opened} ms");
        let events = fleet.driver.machine.events_after(0, usize::MAX).unwrap();
        let opening = events
            .iter()
            .find(|event| event.kind == EventKind::CircuitOpened)
            .unwrap();
        let rule = opening.details.as_ref().unwrap().rule.as_ref().unwrap();
        assert_eq!(rule.kind, RuleKind::FailureRate);
    }
}
