//! The counters of what a machine has applied.

use brama_core::command::query::Totals;
use brama_core::command::{PermitId, SetMode};
use brama_core::event::{Cause, EventKind, RuleKind};
use brama_core::policy::{Expiry, Policy};
use brama_core::status::mode::Mode;
use brama_core::{Batch, Command, FeatureLevel, Machine};

use crate::support::{Driver, START, TERM, acquire, close, item, name, open, register, session_report};

fn events(machine: &Machine, kind: EventKind) -> u64 {
    let mut events = machine.apply_counters().events();
    events.find(|(of, _)| *of == kind).unwrap().1
}

/// Transitions that happened at least once.
fn transitions(machine: &Machine) -> Vec<(&'static str, &'static str, u64)> {
    let transitions = machine.apply_counters().transitions();
    let shown = transitions.map(|(kind, cause, count)| (kind.name(), cause.name(), count));
    shown.filter(|(.., count)| *count > 0).collect()
}

/// How often a command succeeded, and how often it was refused.
fn commands(machine: &Machine, name: &str) -> (u64, u64) {
    let mut commands = machine.apply_counters().commands();
    let (_, succeeded, refused) = commands.find(|(of, ..)| *of == name).unwrap();
    (succeeded, refused)
}

/// With a circuit that opens for 10 seconds at the second failure. Probes time out after 5 seconds.
fn driver() -> Driver {
    let mut driver = Driver::new();
    driver.ok(register(
        "a",
        Policy {
            max_attempts: Some(2),
            expiry: Some(Expiry::Ms(10_000)),
            probe_timeout_ms: Some(5000),
            ..Policy::default()
        },
    ));
    driver
}

#[test]
fn every_transition_is_counted_with_its_cause() {
    let mut driver = driver();
    driver.outcomes("a", "FF");
    driver.run(10_000);
    driver.acquire("a", 1);
    let mut probe = item("a", "S");
    probe.permit = Some(PermitId(1));
    driver.report(probe);
    driver.ok(open("a"));
    driver.ok(close("a"));

    assert_eq!(
        transitions(&driver.machine),
        [
            ("circuit_opened", "threshold", 1),
            ("circuit_opened", "manual", 1),
            ("circuit_half_opened", "expiry", 1),
            ("circuit_closed", "probe", 1),
            ("circuit_closed", "manual", 1),
        ]
    );
    assert_eq!(events(&driver.machine, EventKind::ProbeGranted), 1);
    let all: u64 = driver
        .machine
        .apply_counters()
        .events()
        .map(|(_, count)| count)
        .sum();
    assert_eq!(all, driver.machine.revision(), "each event must be counted once");
}

#[test]
fn reports_are_counted_by_outcome_and_by_result() {
    let mut driver = driver();
    driver.outcomes("a", "SFSI");
    driver.outcomes("unknown", "FFF");
    let mut late = item("a", "FF");
    late.generation = Some(99);
    driver.report(late);
    let mut rejected = item("a", "S");
    rejected.summary.rejected = 5;
    driver.ok(session_report(1, 1, vec![rejected.clone()]));
    // A retry changes nothing. Its outcomes are not counted again.
    driver.ok(session_report(1, 1, vec![rejected.clone()]));
    // This session does not exist.
    driver.apply(session_report(2, 9, vec![rejected])).unwrap_err();

    let counters = driver.machine.apply_counters();
    let outcomes = Totals {
        successes: 3,
        failures: 3,
        ignored: 1,
        rejected: 5,
    };
    assert_eq!(counters.outcomes(), outcomes);
    let items: Vec<_> = counters.items().collect();
    assert_eq!(items, [("counted", 2), ("late", 1), ("not_found", 1)]);
    assert_eq!(counters.repeated(), 1);
    assert_eq!(commands(&driver.machine, "report"), (5, 1));
    assert_eq!(commands(&driver.machine, "register"), (1, 0));
}

#[test]
fn expired_deadlines_are_those_of_the_last_entry() {
    let mut driver = driver();
    driver.outcomes("a", "FF");
    let opened = driver.now();
    // The leader fires the timer 30 ms late.
    driver.advance(10_030);
    let due = driver.machine.due(driver.now(), 10);
    let fire = Command::Fire { term: TERM, due };
    driver.ok(fire.clone());
    assert_eq!(driver.machine.expired_deadlines(), [opened.plus_ms(10_000)]);
    // A stale timer has no effect.
    driver.ok(fire);
    assert!(driver.machine.expired_deadlines().is_empty());

    driver.acquire("a", 1);
    let granted = driver.now();
    driver.advance(5000);
    driver.fire_due();
    assert_eq!(driver.machine.expired_deadlines(), [granted.plus_ms(5000)]);
    driver.ok(acquire("a", 2));
    assert!(driver.machine.expired_deadlines().is_empty());
}

/// The node did not apply the entries that the snapshot covers.
#[test]
fn snapshots_contain_no_counters() {
    let mut driver = driver();
    driver.outcomes("a", "F");
    let mut installed = Machine::thaw(driver.machine.freeze());
    assert_eq!(installed.apply_counters().outcomes(), Totals::default());

    // The new machine continues the counters of the one that it replaces.
    let mut replaced = Driver::new();
    replaced.ok(register("b", Policy::default()));
    replaced.outcomes("b", "S");
    installed.continue_apply_counters(&replaced.machine);
    let batch = Batch {
        time: START,
        commands: vec![Command::Report(brama_core::command::ReportBatch {
            session: None,
            items: vec![item("a", "S")],
            is_deciding: false,
            client: None,
        })],
        random: 0,
    };
    installed.apply(TERM, &batch);
    assert_eq!(installed.apply_counters().outcomes().successes, 2);
    assert_eq!(events(&installed, EventKind::Registration), 1);
    assert_eq!(
        installed
            .apply_counters()
            .transitions()
            .filter(|(_, cause, _)| *cause == Cause::Threshold)
            .count(),
        4,
        "transitions with a count of 0 are included"
    );
}

#[test]
fn openings_are_counted_by_rule_and_slow_calls_are_counted() {
    let mut driver = Driver::newest();
    driver.ok(register("a", Policy::new().max_attempts(2)));
    driver.outcomes("a", "FF");
    let mut slow = item("a", "");
    slow.summary.slow = 3;
    driver.report(slow);
    let counters = driver.machine.apply_counters();
    let openings = counters.openings().filter(|(_, count)| *count > 0);
    assert_eq!(openings.collect::<Vec<_>>(), [(RuleKind::MaxAttempts, 1)]);
    assert_eq!(counters.slow_calls(), 3);
}

/// An alert for open circuits must not notice a policy that is only tried.
#[test]
fn transitions_that_clients_do_not_obey_are_counted_apart() {
    let mut driver = driver();
    driver.ok(Command::RaiseFeatureLevel {
        level: FeatureLevel::NEWEST,
    });
    driver.ok(Command::SetMode(Box::new(SetMode {
        name: name("a"),
        mode: Mode::MetricsOnly,
        duration_ms: None,
        reason: None,
        caller: Default::default(),
    })));
    driver.outcomes("a", "FF");
    assert_eq!(transitions(&driver.machine), [("circuit_closed", "manual", 1)]);
    let events = driver.machine.apply_counters().events();
    let counted: Vec<_> = events
        .filter(|(kind, count)| kind.is_added() && *count > 0)
        .collect();
    let expected = [
        EventKind::ClusterUpgraded,
        EventKind::ModeChanged,
        EventKind::ShadowOpened,
    ];
    assert_eq!(counted, expected.map(|kind| (kind, 1)));
}
