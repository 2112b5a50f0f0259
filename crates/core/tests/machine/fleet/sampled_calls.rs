//! What the reports of large fleets need: sampled calls, shared events, and older changes.

use brama_core::circuit::StateName;
use brama_core::command::{Bootstrap, ReportItem};
use brama_core::event::{Event, EventKind};
use brama_core::format::snapshot::Frozen;
use brama_core::limits::{Limits, MAX_OLDER_CHANGE_BYTES};
use brama_core::policy::Policy;
use brama_core::report::ReportDetails;
use brama_core::{Batch, Command, FeatureLevel, Machine, Summary};
use proptest::prelude::*;

use crate::support::{
    Driver, TERM, close, item, name, open, outcomes, register, reset, session_report, unregister,
};

fn driver(feature_level: FeatureLevel, max_events: u64) -> Driver {
    let mut driver = Driver::new();
    let limits = Limits {
        max_events,
        ..Limits::default()
    };
    driver.ok(Command::Bootstrap(Box::new(Bootstrap {
        feature_level,
        limits,
        ..Bootstrap::default()
    })));
    for circuit in ["a", "b"] {
        driver.ok(register(circuit, Policy::new()));
    }
    driver
}

fn sampled(circuit: &str, all: &str, sampled: &str, shares_events: bool) -> ReportItem {
    let details = ReportDetails {
        consecutive: Some(Summary::of_all(outcomes(sampled))),
        shares_events,
        ..ReportDetails::default()
    };
    ReportItem {
        details: details.boxed(),
        ..item(circuit, all)
    }
}

/// Applies the commands as one entry, and returns its events.
fn entry(driver: &mut Driver, commands: Vec<Command>) -> Vec<Event> {
    let (before, time) = (driver.machine.revision(), driver.now());
    assert!(
        driver
            .machine
            .apply(
                TERM,
                &Batch {
                    time,
                    random: 0,
                    commands
                }
            )
            .iter()
            .all(Result::is_ok)
    );
    driver
        .machine
        .events_after(before, usize::MAX)
        .unwrap()
        .iter()
        .map(|event| Event::clone(event))
        .collect()
}

fn through_snapshot(machine: &Machine) -> Machine {
    let mut bytes = Vec::new();
    machine.freeze().write_to(&mut bytes).unwrap();
    Machine::thaw(Frozen::read_from(&mut bytes.as_slice()).unwrap())
}

#[test]
fn only_sampled_calls_continue_or_end_a_run() {
    let mut driver = driver(FeatureLevel::NEWEST, 1000);
    for (all, calls, run) in [
        ("FFFFFF", "", 0),
        ("SSF", "F", 1),
        ("SSS", "", 1),
        ("SF", "S", 0),
        ("FSFSFSF", "FFFF", 4),
    ] {
        driver.report(sampled("a", all, calls, false));
        assert_eq!(driver.status("a").failure_count, run, "{all}");
    }
    driver.report(sampled("a", "SSF", "F", false));
    let status = driver.status("a");
    assert_eq!(
        (status.state, status.totals.successes, status.totals.failures),
        (StateName::Open, 11, 13)
    );
}

#[test]
fn a_hundred_clients_share_two_events_and_a_repeated_batch_counts_once() {
    let mut driver = driver(FeatureLevel::NEWEST, 1000);
    let reports = (0..200).map(|n| session_report(1 + n % 100, 1, vec![sampled("a", "SSF", "", true)]));
    let events: Vec<_> = entry(&mut driver, reports.collect())
        .iter()
        .map(|event| (event.kind, event.count))
        .collect();
    assert_eq!(events, [(EventKind::Success, 200), (EventKind::Failure, 100)]);
}

/// A line for each failure and each other event of a circuit, and the successes up to the latter.
fn story(events: &[Event], circuit: &str) -> Vec<String> {
    let (mut lines, mut successes) = (Vec::new(), 0);
    for event in events.iter().filter(|event| event.name == Some(name(circuit))) {
        let line = format!(
            "{:?}",
            (event.kind, &event.reason, &event.metadata, event.generation)
        );
        match event.counts_as() {
            EventKind::Success => successes += event.count,
            EventKind::Failure => lines.extend(vec![line; event.count as usize]),
            _ => lines.push(format!("{line} after {successes}")),
        }
    }
    lines.push(successes.to_string());
    lines
}

proptest! {
    #[test]
    fn shared_events_say_the_same_as_separate_ones(
        steps in prop::collection::vec(("[ab]", "[SF]{1,4}", 0..3_usize, "[xy]", 0..12), 1..40),
    ) {
        let run = |shares: bool| {
            let mut driver = driver(FeatureLevel::NEWEST, 1000);
            let commands = steps.iter().zip(1..).map(|((circuit, all, skipped, reason, variant), id)| {
                let calls = all.get(*skipped..).unwrap_or_default();
                let mut item = sampled(circuit, all, calls, shares && *variant != 0);
                item.reason = all.contains('F').then(|| reason.as_str().into());
                match variant {
                    1 => return reset(circuit),
                    2 => item.metadata = [("zone", "eu")].into_iter().collect(),
                    3 => item.generation = Some(0),
                    _ => {}
                }
                session_report(id, 1, vec![item])
            });
            let events = entry(&mut driver, commands.collect());
            ["a", "b"].map(|circuit| {
                let status = driver.status(circuit);
                (story(&events, circuit), status.state, status.failure_count, status.totals)
            })
        };
        prop_assert_eq!(run(true), run(false));
    }
}

#[test]
fn changes_outlive_reports_from_level_7_on() {
    let mut driver = driver(FeatureLevel::SIXTH, 4);
    let flood = |driver: &mut Driver| (0..10).for_each(|_| _ = driver.outcomes("a", "S"));
    flood(&mut driver);
    let restarted = through_snapshot(&driver.machine);
    let mut drivers = [
        driver,
        Driver {
            machine: restarted,
            ..Driver::new()
        },
    ];
    for driver in &mut drivers {
        driver.ok(Command::RaiseFeatureLevel {
            level: FeatureLevel::NEWEST,
        });
        let cursor = driver.machine.revision();
        for command in [open("a"), close("a"), unregister("b")] {
            driver.ok(command);
            flood(driver);
        }
        for machine in [&driver.machine, &through_snapshot(&driver.machine)] {
            assert!(machine.events_after(cursor, 9).is_err() && machine.changes_after(0, 9).is_err());
            let changes = machine.changes_after(cursor, 9).unwrap();
            let names: Vec<_> = changes.iter().map(|event| event.type_name()).collect();
            assert_eq!(
                names,
                ["circuit_opened", "circuit_closed", "connection_unregistered"]
            );
            assert_eq!(machine.unregistered_at(&name("b")), Some(changes[2].revision));
            assert_eq!(machine.changes_after(changes[2].revision, 9).unwrap().len(), 4);
        }
    }
    let [one, other] = drivers.map(|driver| driver.machine.freeze().content_hash());
    assert_eq!(one, other);
}

#[test]
fn an_unregistration_outlives_other_changes() {
    let mut driver = driver(FeatureLevel::NEWEST, 4);
    driver.ok(unregister("b"));
    let revision = driver.machine.revision();
    while driver.machine.audited_after(revision - 1, 1)[0].revision == revision {
        driver.ok(open("a"));
    }
    assert_eq!(driver.machine.unregistered_at(&name("b")), Some(revision));
}

#[test]
fn older_changes_have_a_limit_and_no_silent_gap() {
    let mut driver = driver(FeatureLevel::NEWEST, 4);
    let Command::Register(mut large) = register("large", Policy::new()) else {
        unreachable!()
    };
    large.metadata = (0..32).map(|key| (key.to_string(), "x".repeat(1024))).collect();
    driver.ok(Command::Register(large));
    (0..600).for_each(|_| _ = driver.ok(open("large")));
    let oldest = driver.machine.changes_after(0, 1).unwrap_err().oldest;
    let kept = driver.machine.changes_after(oldest - 1, usize::MAX).unwrap();
    assert!(
        kept.iter()
            .map(|event| event.revision)
            .eq(oldest..driver.machine.oldest_revision())
    );
    let bytes: u64 = kept.iter().map(|event| event.cost_bytes()).sum();
    assert!(MAX_OLDER_CHANGE_BYTES - bytes < kept[0].cost_bytes());
}
