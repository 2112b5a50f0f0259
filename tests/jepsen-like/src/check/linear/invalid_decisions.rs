//! Invalid decisions by the rules of a policy, each with a similar valid one. The check must refute
//! only the invalid one.

use brama_proto::v1::{Cause, DecidingRule, Event, EventType, RuleKind, State};

use super::check;
use crate::check::outcomes::summary;
use crate::check::samples::{Sample, outcome, shown, timestamp};
use crate::findings::Verdict;
use crate::history::{
    Action, Answer, Details, ItemAnswer, Level, OpResult, ShownCircuit, ShownCounts, Totals, WindowFigures,
};
use crate::rules::{AddedOptions, Class, ClassRule, ClassRules, Lasts, Window};

const CLOSED: i32 = 1;
const OPEN: i32 = 2;

/// A circuit that opens for 1,000 ms by the rules of a test, and not by consecutive failures unless
/// the test says so. The operations run one after the other.
struct Decisions {
    sample: Sample,
    now: u64,
}

/// A report of one item.
#[derive(Clone, Copy)]
struct Report<'a> {
    /// The cluster time, in milliseconds.
    ms: i64,
    session: &'a str,
    outcomes: &'a str,
    details: Details,
    /// Consecutive failures in the answer.
    failures: u32,
    /// The rule in the event of the opening; `None` if the circuit stays closed.
    opened_by: Option<(RuleKind, f64, f64, u64)>,
    /// How long the opening lasts, in milliseconds.
    lasts_ms: i64,
    reporters: u32,
    class: Option<Class>,
}

const REPORT: Report<'_> = Report {
    ms: 0,
    session: "1-1",
    outcomes: "F",
    details: Details {
        classes: [0; 3],
        sample: None,
        retry_after_ms: None,
        picked: None,
        by_sync: false,
    },
    failures: 1,
    opened_by: None,
    lasts_ms: 1000,
    reporters: 0,
    class: None,
};

impl Decisions {
    fn new(max_attempts: u32, rules: AddedOptions) -> Self {
        let mut sample = Sample::new(1);
        sample.register(0);
        if let Action::Register { policy, .. } = &mut sample.last_op().action {
            policy.max_attempts = Some(max_attempts);
            policy.expiry = Some(Lasts::Ms(1000));
            policy.added = rules.if_any();
        }
        Self { sample, now: 10 }
    }

    fn report(&mut self, report: Report<'_>) {
        let batch = self.sample.report(report.outcomes, None);
        let is_open = report.opened_by.is_some();
        let failures = report.outcomes.matches('F').count() as u64;
        let kind = if failures > 0 {
            EventType::Failure
        } else {
            EventType::Success
        };
        let count = failures.max(report.outcomes.matches('S').count() as u64);
        let event = Event {
            time: Some(timestamp(report.ms)),
            summary: report.outcomes.contains('L').then(|| summary(report.outcomes)),
            ..outcome(kind, count, &batch)
        };
        self.sample.event(event.clone());
        if let Some((kind, figure, threshold, calls)) = report.opened_by {
            self.sample.event(Event {
                r#type: EventType::CircuitOpened.into(),
                cause: Cause::Threshold.into(),
                new_state: State::Open.into(),
                generation: 2,
                expires_at: Some(timestamp(report.ms + report.lasts_ms)),
                rule: Some(DecidingRule {
                    kind: kind.into(),
                    class: report.class.map(|class| class.name().to_owned()),
                    figure,
                    threshold,
                    calls,
                }),
                reporters: report.reporters,
                ..event
            });
        }
        let revision = self.sample.evidence().events.len() as u64;
        let started = self.now;
        self.now += 10;
        let op = self.sample.last_op();
        (op.started, op.ended) = (started, started + 5);
        if let Action::Report { items, session, .. } = &mut op.action {
            items[0].details = report.details;
            session.clone_from(&report.session.to_owned());
        }
        op.outcome = OpResult::Ok(Answer::Reported {
            revision,
            items: vec![ItemAnswer {
                result: 1,
                state: if is_open { OPEN } else { CLOSED },
                generation: if is_open { 2 } else { 1 },
                failure_count: report.failures,
            }],
        });
    }

    fn read(&mut self, circuit: ShownCircuit) {
        let action = Action::Status {
            circuit: 0,
            level: Level::Linearizable,
        };
        let at = self.sample.evidence().events.len() as u64;
        let shown = ShownCircuit {
            at,
            revision: at,
            ..circuit
        };
        self.sample.op(action, OpResult::Ok(Answer::Status(shown)));
        let started = self.now;
        self.now += 10;
        let op = self.sample.last_op();
        (op.started, op.ended) = (started, started + 5);
    }

    /// Whether the check accepts the history.
    fn holds(&self) -> bool {
        let findings = check(&self.sample.evidence());
        assert_ne!(findings.verdict(), Verdict::Unknown, "{findings}");
        findings.verdict() == Verdict::Holds
    }
}

const OFF: u32 = u32::MAX;

fn three_in_a_second() -> AddedOptions {
    AddedOptions {
        window: Some(Window::Ms(1000)),
        failure_count: Some(3),
        ..AddedOptions::default()
    }
}

#[test]
fn a_call_leaves_the_window_after_its_length() {
    let third = |ms, opens: bool| {
        let mut history = Decisions::new(OFF, three_in_a_second());
        history.report(REPORT);
        history.report(Report {
            ms: 500,
            failures: 2,
            ..REPORT
        });
        history.report(Report {
            ms,
            failures: 3,
            opened_by: opens.then_some((RuleKind::FailureCount, 3.0, 3.0, 3)),
            ..REPORT
        });
        history.holds()
    };
    assert!(third(999, true) && third(1000, false));
    assert!(!third(999, false), "a rule is overlooked");
    assert!(!third(1000, true), "the window never expires");
}

#[test]
fn the_event_of_an_opening_has_the_exact_figures() {
    let opened = |rule| {
        let rate = AddedOptions {
            window: Some(Window::Calls(10)),
            minimum_calls: Some(5),
            failure_rate: Some(500),
            ..AddedOptions::default()
        };
        let mut history = Decisions::new(OFF, rate);
        history.report(Report {
            outcomes: "SS",
            failures: 0,
            ..REPORT
        });
        history.report(Report {
            outcomes: "FFF",
            failures: 3,
            opened_by: Some(rule),
            ..REPORT
        });
        history.holds()
    };
    assert!(opened((RuleKind::FailureRate, 0.6, 0.5, 5)));
    assert!(!opened((RuleKind::FailureRate, 0.5, 0.5, 5)), "another rate");
    assert!(!opened((RuleKind::FailureRate, 0.6, 0.5, 4)), "other calls");
    assert!(!opened((RuleKind::FailureCount, 0.6, 0.5, 5)), "another rule");
}

#[test]
fn rates_wait_for_the_reports_of_all_clients() {
    let opened = |ms, opens: bool| {
        let rate = AddedOptions {
            window: Some(Window::Ms(1000)),
            minimum_calls: Some(2),
            failure_rate: Some(500),
            ..AddedOptions::default()
        };
        let mut history = Decisions::new(OFF, rate);
        history.report(REPORT);
        history.report(Report {
            ms,
            failures: 2,
            opened_by: opens.then_some((RuleKind::FailureRate, 1.0, 0.5, 2)),
            ..REPORT
        });
        history.holds()
    };
    assert!(opened(89, false) && opened(90, true));
    assert!(!opened(89, true) && !opened(90, false));
}

#[test]
fn a_class_with_its_own_rule_does_not_count_generally() {
    let second = |class: Class, opened_by: Option<(RuleKind, f64, f64, u64)>| {
        let classes = ClassRules::default()
            .with(Class::Timeout, ClassRule::MaxAttempts(3))
            .with(Class::NotFound, ClassRule::MaxAttempts(2));
        let rules = AddedOptions {
            classes: Some(classes),
            ..AddedOptions::default()
        };
        let mut details = Details::default();
        details.classes[class as usize] = 1;
        let mut history = Decisions::new(2, rules);
        history.report(Report { details, ..REPORT });
        history.report(Report {
            details,
            failures: 2,
            opened_by,
            class: Some(class)
                .filter(|_| opened_by.is_some_and(|(kind, ..)| kind == RuleKind::ClassMaxAttempts)),
            ..REPORT
        });
        history.holds()
    };
    let general = Some((RuleKind::MaxAttempts, 2.0, 2.0, 0));
    let of_class = Some((RuleKind::ClassMaxAttempts, 2.0, 2.0, 0));
    assert!(second(Class::Timeout, None));
    assert!(!second(Class::Timeout, general), "counted generally");
    assert!(second(Class::NotFound, of_class));
    assert!(!second(Class::NotFound, general), "the wrong rule is named");
    assert!(second(Class::Unavailable, general), "it has no rule");
}

#[test]
fn one_session_does_not_open_a_circuit_that_needs_two() {
    let second = |session, reporters| {
        let rules = AddedOptions {
            min_reporters: Some(2),
            ..AddedOptions::default()
        };
        let mut history = Decisions::new(2, rules);
        history.report(REPORT);
        history.report(Report {
            session,
            failures: 2,
            opened_by: Some((RuleKind::MaxAttempts, 2.0, 2.0, 0)),
            reporters,
            ..REPORT
        });
        history.holds()
    };
    assert!(second("2-1", 2));
    assert!(!second("2-1", 1), "the event has another number");
    assert!(!second("1-1", 1), "min_reporters is ignored");
}

#[test]
fn an_opening_lasts_as_long_as_the_dependency_asked() {
    let opened = |lasts_ms| {
        let rules = AddedOptions {
            honor_retry_after: Some(true),
            ..AddedOptions::default()
        };
        let mut history = Decisions::new(OFF, rules);
        history.report(Report {
            details: Details {
                retry_after_ms: Some(700),
                ..Details::default()
            },
            // Ten times the expiry is the longest opening.
            opened_by: Some((RuleKind::RetryAfter, 700.0, 10_000.0, 0)),
            lasts_ms,
            ..REPORT
        });
        history.holds()
    };
    assert!(opened(700));
    assert!(!opened(1000), "the expiry of the policy");
}

#[test]
fn jitter_is_drawn_once_for_each_opening() {
    let read = |event_ms: i64, shown_ms: u64| {
        let rules = AddedOptions {
            jitter: Some(500),
            ..AddedOptions::default()
        };
        let mut history = Decisions::new(1, rules);
        history.report(Report {
            opened_by: Some((RuleKind::MaxAttempts, 1.0, 1.0, 0)),
            lasts_ms: event_ms,
            ..REPORT
        });
        history.read(ShownCircuit {
            failure_count: 1,
            openings_in_a_row: 1,
            opening_us: Some(shown_ms * 1000),
            totals: failures(1),
            ..shown(OPEN, 2)
        });
        history.holds()
    };
    assert!(read(1000, 1000) && read(1400, 1400));
    assert!(!read(1400, 1300), "another length");
    assert!(!read(999, 999), "shorter than the expiry");
    assert!(!read(1501, 1501), "longer than the jitter allows");
}

/// A read has no event, so its state can be as old as the last event or nearly as new as the next.
#[test]
fn a_read_shows_the_window_at_a_possible_time() {
    let read = |calls, next_ms| {
        let mut history = Decisions::new(OFF, three_in_a_second());
        history.report(REPORT);
        history.report(Report {
            ms: 500,
            failures: 2,
            ..REPORT
        });
        history.read(ShownCircuit {
            failure_count: 2,
            totals: failures(2),
            counts: ShownCounts {
                window: Some(WindowFigures {
                    calls,
                    failures: calls,
                    slow: 0,
                    reported_failures: calls,
                }),
                ..ShownCounts::default()
            },
            ..shown(CLOSED, 1)
        });
        history.report(Report {
            ms: next_ms,
            outcomes: "S",
            failures: 0,
            ..REPORT
        });
        history.holds()
    };
    // The first failure leaves the window after 1,000 ms, the second after 1,500 ms.
    assert_eq!([2, 1, 0].map(|calls| read(calls, 999)), [true, false, false]);
    assert_eq!([2, 1, 0].map(|calls| read(calls, 1499)), [true, true, false]);
    assert_eq!([2, 1, 0].map(|calls| read(calls, 1500)), [true; 3]);
    assert!(!read(3, 1500));
}

fn failures(failures: u64) -> Totals {
    Totals {
        failures,
        ..Totals::default()
    }
}
