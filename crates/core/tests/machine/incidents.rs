//! Incidents, and the backlogs of webhooks.

mod outages;
mod receivers;

use crate::support::{Driver, close, item, name, open, register, unregister};
use brama_core::command::{Caller, SetMode};
use brama_core::event::incident::Incident;
use brama_core::format::snapshot::Frozen;
use brama_core::policy::{Expiry, Policy};
use brama_core::selector::{Pattern, Selector};
use brama_core::status::mode::Mode;
use brama_core::webhook::{
    Action, Format, MAX_WEBHOOKS, Receiver, Settings, Step, Subject, Webhook, WebhookCommand,
};
use brama_core::{Command, FeatureLevel, Machine};

fn policy() -> Policy {
    Policy {
        max_attempts: Some(3),
        expiry: Some(Expiry::Ms(1000)),
        ..Policy::default()
    }
}

fn with_circuits(circuits: &[&str]) -> Driver {
    let mut driver = Driver::newest();
    for circuit in circuits {
        driver.ok(register(circuit, policy()));
    }
    driver
}

/// Those of all events.
fn incidents(driver: &Driver) -> Vec<Incident> {
    let details = driver
        .machine
        .kept_events_after(0)
        .filter_map(|event| event.details.as_ref());
    details
        .filter_map(|details| details.incident.as_deref().cloned())
        .collect()
}

fn set_mode(circuit: &str, mode: Mode) -> Command {
    Command::SetMode(Box::new(SetMode {
        name: name(circuit),
        mode,
        duration_ms: None,
        reason: None,
        caller: Caller::default(),
    }))
}

fn command(name: &str, action: Action) -> Command {
    let (name, caller) = (name.into(), Caller::default());
    Command::Webhook(Box::new(WebhookCommand { name, action, caller }))
}

fn add(name: &str, scope: Option<&str>) -> Command {
    let settings = Settings {
        receiver: Receiver {
            url: "https://example.com/secret".into(),
            key: [1; 32],
            routing_key: None,
        },
        format: Format::Json,
        min_duration_ms: 0,
        resolve_after_ms: None,
        selector: Selector {
            scope: scope.map(Pattern::new),
            ..Selector::default()
        },
    };
    command(name, Action::Add(settings))
}

fn webhook(driver: &Driver) -> Webhook {
    driver.machine.webhooks().get("w").unwrap().clone()
}

/// The step of a leader that has read the current state.
fn step(driver: &Driver, step: Step) -> Command {
    let Webhook { id, sequence, .. } = webhook(driver);
    command("w", Action::Progress { id, sequence, step })
}

fn restored(driver: &Driver) -> Machine {
    let mut snapshot = Vec::new();
    driver.machine.freeze().write_to(&mut snapshot).unwrap();
    Machine::thaw(Frozen::read_from(&mut snapshot.as_slice()).unwrap())
}

#[test]
fn an_incident_outlasts_failed_probes_and_counts_its_calls() {
    let mut driver = with_circuits(&["a"]);
    driver.outcomes("a", "FSFF");
    assert_eq!(driver.status("a").incident, None);
    let started_at = driver.now();
    let mut opening = item("a", "FF");
    opening.reason = Some("refused".into());
    driver.report(opening);
    for _ in 0..3 {
        let mut rejected = item("a", "");
        rejected.summary.rejected = 100;
        driver.report(rejected);
        driver.run(1000);
        driver.outcomes("a", "F");
        driver.machine = restored(&driver);
    }
    let ongoing = *driver.status("a").incident.unwrap();
    assert_eq!((ongoing.started_at, ongoing.ended_at), (started_at, None));
    assert_eq!(
        (ongoing.trigger.name(), ongoing.reason.as_deref()),
        ("max_attempts", Some("refused"))
    );
    assert_eq!((ongoing.failures, ongoing.rejected), (7, 300));

    driver.run(1000);
    driver.outcomes("a", "S");
    assert_eq!(driver.status("a").incident, None);
    let [start, end] = &incidents(&driver)[..] else {
        panic!("{:?}", incidents(&driver))
    };
    assert_eq!((start.id, start.failures, start.ended_at), (ongoing.id, 4, None));
    let ended_at = Some(driver.now());
    assert_eq!(*end, Incident { ended_at, ..ongoing });
}

#[test]
fn one_report_can_end_an_incident_and_begin_another_which_the_removal_ends() {
    let mut driver = with_circuits(&["a"]);
    driver.ok(open("a"));
    driver.run(1000);
    driver.outcomes("a", "SFFF");
    driver.ok(unregister("a"));
    let found: Vec<_> = incidents(&driver)
        .iter()
        .map(|incident| (incident.trigger.name(), incident.ended_at.is_some()))
        .collect();
    assert_eq!(
        found,
        [
            ("manual", false),
            ("manual", true),
            ("max_attempts", false),
            ("max_attempts", true)
        ]
    );
}

#[test]
fn a_circuit_that_opened_before_the_upgrade_gets_an_incident_with_its_next_opening() {
    let mut driver = Driver::new();
    let raise = |level| Command::RaiseFeatureLevel { level };
    driver.ok(raise(FeatureLevel::SIXTH));
    driver.ok(register("a", policy()));
    driver.outcomes("a", "FFF");
    driver.apply(add("w", None)).unwrap_err();
    driver.ok(raise(FeatureLevel::SEVENTH));
    driver.run(1000);
    assert_eq!(incidents(&driver), []);
    driver.outcomes("a", "F");
    assert_eq!(driver.status("a").incident.unwrap().trigger.name(), "unknown");
}

#[test]
fn a_sealed_message_stays_the_same_until_it_is_delivered() {
    let mut driver = with_circuits(&["shop/a", "mail/a"]);
    driver.ok(add("w", Some("shop")));
    for circuit in ["shop/a", "mail/a"] {
        driver.ok(set_mode(circuit, Mode::MetricsOnly));
        driver.outcomes(circuit, "FFF");
    }
    let seal = step(&driver, Step::Seal);
    driver.ok(seal.clone());
    let first = webhook(&driver).message.unwrap();
    let subjects: Vec<_> = first
        .changes
        .iter()
        .map(|change| (&change.subject, change.mode))
        .collect();
    assert!(matches!(
        subjects[..],
        [(Subject::Mode(_), _), (Subject::Incident(_), Mode::MetricsOnly)]
    ));

    driver.ok(close("shop/a"));
    driver.ok(step(&driver, Step::Seal));
    driver.ok(step(&driver, Step::Failed("down".into())));
    driver.machine = restored(&driver);
    assert_eq!(
        (webhook(&driver).message, webhook(&driver).backlog()),
        (Some(first), 3)
    );

    // A former leader repeats its steps.
    let delivered = step(&driver, Step::Delivered);
    driver.ok(delivered.clone());
    driver.ok(seal);
    assert_eq!((webhook(&driver).message, webhook(&driver).failing), (None, None));
    driver.ok(step(&driver, Step::Seal));
    driver.ok(delivered);
    assert_eq!((webhook(&driver).sequence, webhook(&driver).backlog()), (2, 1));
}

#[test]
fn at_level_7_a_full_backlog_becomes_a_gap_and_fits_into_a_snapshot() {
    let circuit = "a".repeat(255);
    let mut driver = Driver::new();
    driver.ok(Command::RaiseFeatureLevel {
        level: FeatureLevel::SEVENTH,
    });
    driver.ok(register(&circuit, policy()));
    driver.ok(add("w", None));
    let from = driver.now();
    for change in 0..3000 {
        let mut command = if change % 2 == 0 {
            open(&circuit)
        } else {
            close(&circuit)
        };
        if let Command::Open { reason, .. } | Command::Close { reason, .. } = &mut command {
            *reason = Some("r".repeat(1024).into());
        }
        driver.ok(command);
        driver.advance(1);
    }
    let missed = webhook(&driver).missed;
    assert!(missed > 0);
    driver.ok(step(&driver, Step::Seal));
    driver.machine = restored(&driver);
    let message = webhook(&driver).message.unwrap();
    let gap = message.gap.unwrap();
    assert_eq!(
        (gap.missed, gap.from, gap.to),
        (missed, from, from.plus_ms(missed - 1))
    );
    assert_eq!(message.changes[0].time, from.plus_ms(missed));
    assert_eq!(webhook(&driver).backlog() as u64 + missed, 3000);

    driver.ok(command("w", Action::Resume { drop_backlog: true }));
    driver.ok(step(&driver, Step::Seal));
    let message = webhook(&driver).message.unwrap();
    assert_eq!((message.gap.unwrap().missed, message.changes.len()), (3000, 0));
}

#[test]
fn paused_webhooks_keep_their_changes_until_they_are_resumed() {
    let mut driver = with_circuits(&["a"]);
    driver.ok(add("w", None));
    let state = driver.machine.freeze();
    driver.machine = Machine::thaw(state.restored(brama_core::command::ClusterId(2), driver.machine.time()));
    driver.machine = restored(&driver);
    driver.ok(open("a"));
    assert_eq!(
        (webhook(&driver).is_due(), webhook(&driver).backlog()),
        (false, 1)
    );
    driver.ok(command("w", Action::Resume { drop_backlog: false }));
    assert!(webhook(&driver).is_due());
}

#[test]
fn webhooks_are_limited_and_show_no_url() {
    let mut driver = Driver::newest();
    for number in 0..MAX_WEBHOOKS {
        driver.ok(add(&number.to_string(), None));
    }
    for (name, problem) in [("0", "exists"), ("w", "limit"), ("a b", "letters")] {
        let refusal = driver.apply(add(name, None)).unwrap_err().to_string();
        assert!(refusal.contains(problem), "{refusal}");
    }
    assert!(!format!("{:?} {:?}", driver.machine, add("w", None)).contains("example.com"));
}
