//! Tests that Brama does not have the defects of the Elixir library that it replaces.
//!
//! The migration guide in `docs` lists the defects, and each test has the number of its defect.
//! Defects that concern nodes or clients are tested in their crates.

use crate::support::{
    Driver, acquire, close, configure, configure_global, item, name, open, register, reset, unregister,
};
use brama_core::circuit::StateName;
use brama_core::command::reply::{ItemReply, Refusal};
use brama_core::command::{Register, ReportItem};
use brama_core::event::event_log::KeptEvent;
use brama_core::event::{EventKind, EventSelector};
use brama_core::policy::{Expiry, ExpiryStrategy, GlobalOptions, Policy};
use brama_core::{CircuitName, ClusterTime, Command, Summary};

fn attempts(max_attempts: u32) -> Policy {
    Policy {
        max_attempts: Some(max_attempts),
        ..Policy::default()
    }
}

fn lasting(expiry_ms: u64) -> Policy {
    Policy {
        expiry: Some(Expiry::Ms(expiry_ms)),
        ..attempts(1)
    }
}

fn progressive(expiry_ms: u64) -> Policy {
    Policy {
        expiry_strategy: Some(ExpiryStrategy::Progressive),
        ..lasting(expiry_ms)
    }
}

/// The length of the current open period, in milliseconds.
fn opening_ms(driver: &Driver, circuit: &str) -> u64 {
    let status = driver.status(circuit);
    status.opened_at.unwrap().ms_until(status.expires_at.unwrap())
}

fn half_opened(policy: Policy) -> Driver {
    let mut driver = Driver::new();
    driver.ok(register("a", policy));
    driver.outcomes("a", "F");
    driver.run(60_000);
    assert_eq!(driver.status("a").state, StateName::HalfOpen);
    driver
}

fn events(driver: &Driver) -> Vec<KeptEvent> {
    driver.machine.events_after(0, usize::MAX).unwrap()
}

fn field_of(refused: Refusal) -> String {
    match refused {
        Refusal::InvalidArgument { field, .. } => field,
        other => panic!("unexpected refusal: {other}"),
    }
}

#[test]
fn defect_02_a_configured_cleanup_interval_is_used() {
    let mut driver = Driver::new();
    driver.ok(configure_global(GlobalOptions {
        inactive_threshold_ms: Some(100),
        cleanup_interval_ms: Some(50_000),
        configured_inactive_threshold_ms: None,
    }));
    driver.ok(register("a", Policy::default()));
    driver.run(1000);
    assert_eq!(driver.machine.circuit_count(), 0, "removed by the first cleanup");
    driver.ok(register("b", Policy::default()));
    driver.run(40_000);
    assert_eq!(driver.machine.circuit_count(), 1, "too early for the second");
    driver.run(10_000);
    assert_eq!(driver.machine.circuit_count(), 0);
}

#[test]
fn defect_03_a_circuit_without_reports_is_not_removed_at_once() {
    let mut driver = Driver::new();
    driver.ok(configure_global(GlobalOptions {
        inactive_threshold_ms: Some(60_000),
        cleanup_interval_ms: Some(10),
        configured_inactive_threshold_ms: None,
    }));
    driver.ok(register("a", Policy::default()));
    driver.run(59_999);
    assert_eq!(driver.machine.circuit_count(), 1);
    driver.run(1);
    assert_eq!(driver.machine.circuit_count(), 0);
}

#[test]
fn defect_04_a_circuit_half_opens_at_its_deadline_not_at_the_next_cleanup() {
    let mut driver = Driver::new();
    driver.ok(register("a", lasting(777)));
    driver.outcomes("a", "F");
    driver.run(776);
    assert_eq!(driver.status("a").state, StateName::Open, "never early");
    driver.run(1);
    assert_eq!(driver.status("a").state, StateName::HalfOpen);
}

#[test]
fn defect_05_backoff_applies_to_automatic_openings() {
    let mut driver = Driver::new();
    driver.ok(register("a", progressive(1000)));
    driver.outcomes("a", "F");
    let mut lengths = Vec::new();
    for _ in 0..5 {
        let length = opening_ms(&driver, "a");
        lengths.push(length);
        driver.run(length);
        driver.outcomes("a", "F");
    }
    assert_eq!(
        lengths,
        [1000, 2000, 4000, 8000, 10_000],
        "the last is limited by max_expiry"
    );
}

#[test]
fn defect_06_the_first_open_period_lasts_initial_expiry_for_any_number_of_failures() {
    let mut driver = Driver::new();
    let policy = Policy {
        initial_expiry_ms: Some(5000),
        max_attempts: Some(7),
        ..progressive(60_000)
    };
    driver.ok(register("a", policy));
    driver.outcomes("a", "FFFFFFF");
    assert_eq!(opening_ms(&driver, "a"), 5000);
}

#[test]
fn defect_07_initial_and_max_expiry_follow_the_circuits_own_expiry() {
    let mut driver = Driver::new();
    driver.ok(register("a", progressive(1000)));
    let policy = driver.status("a").policy;
    assert_eq!(
        (policy.initial_expiry_ms, policy.max_expiry_ms),
        (Some(1000), Some(10_000))
    );
}

#[test]
fn defect_08_the_expiry_of_open_circuit_applies_to_one_open_period_only() {
    let mut driver = Driver::new();
    driver.ok(register("a", lasting(1000)));
    driver.ok(Command::Open {
        name: name("a"),
        expiry: Some(Expiry::Ms(7)),
        reason: None,
        caller: Default::default(),
    });
    assert_eq!(opening_ms(&driver, "a"), 7);
    driver.ok(reset("a"));
    assert_eq!(driver.status("a").policy.expiry, Expiry::Ms(1000));
    driver.outcomes("a", "F");
    assert_eq!(opening_ms(&driver, "a"), 1000);
}

#[test]
fn defect_10_configuring_one_option_keeps_the_others() {
    let mut driver = Driver::new();
    driver.ok(register("a", progressive(1000)));
    driver.ok(configure(Some("a"), attempts(7)));
    let policy = driver.status("a").policy;
    assert_eq!(policy.max_attempts, 7);
    assert_eq!(policy.expiry, Expiry::Ms(1000));
    assert_eq!(policy.expiry_strategy, ExpiryStrategy::Progressive);
}

#[test]
fn defect_11_global_options_apply_to_existing_circuits_and_keep_their_state() {
    let mut driver = Driver::new();
    driver.ok(register("a", Policy::default()));
    driver.ok(register("own", attempts(9)));
    driver.outcomes("a", "F");
    driver.ok(configure(None, attempts(2)));
    assert_eq!(driver.status("a").policy.max_attempts, 2);
    assert_eq!(driver.status("own").policy.max_attempts, 9, "its own value wins");
    assert_eq!(driver.status("a").failure_count, 1);
    driver.outcomes("a", "F");
    assert_eq!(driver.status("a").state, StateName::Open);
}

#[test]
fn defect_12_errors_name_the_field_of_an_invalid_value_and_nothing_changes() {
    let mut driver = Driver::new();
    driver.ok(register("a", Policy::default()));
    let before = driver.status("a");
    let empty = Policy::default;
    let bad = [
        ("policy.max_attempts", attempts(0)),
        ("policy.expiry", lasting(0)),
        ("policy.expiry", lasting(u64::MAX)),
        (
            "policy.backoff_factor",
            Policy {
                backoff_factor: Some(f64::NAN),
                ..empty()
            },
        ),
        (
            "policy.half_open_max_probes",
            Policy {
                half_open_max_probes: Some(0),
                ..empty()
            },
        ),
        (
            "policy.initial_expiry_ms",
            Policy {
                initial_expiry_ms: Some(2000),
                max_expiry_ms: Some(1000),
                ..empty()
            },
        ),
        (
            "policy.probe_timeout_ms",
            Policy {
                probe_timeout_ms: Some(0),
                ..empty()
            },
        ),
    ];
    for (field, policy) in bad {
        for command in [configure(Some("a"), policy.clone()), register("b", policy)] {
            assert_eq!(field_of(driver.machine.precheck(&command).unwrap_err()), field);
            assert_eq!(field_of(driver.apply(command).unwrap_err()), field);
        }
    }
    assert_eq!(driver.status("a"), before);
    assert_eq!(driver.machine.circuit_count(), 1);
    assert_eq!(driver.event_names(), ["registration"]);
}

#[test]
fn defect_13_an_invalid_request_affects_no_circuit() {
    let mut driver = Driver::new();
    driver.ok(register("a", lasting(1000)));
    // An invalid name that was not created by `CircuitName::new`.
    let unchecked = CircuitName {
        scope: Some("".into()),
        identifier: "x\0".into(),
    };
    for command in [
        Command::Acquire {
            name: unchecked.clone(),
            permit: brama_core::command::PermitId(1),
            session: None,
        },
        Command::Unregister {
            name: unchecked,
            reason: None,
            caller: Default::default(),
        },
        open("unknown"),
        acquire("unknown", 1),
    ] {
        assert!(driver.apply(command).is_err());
    }
    driver.ok(open("a"));
    assert_eq!(driver.status("a").state, StateName::Open);
}

#[test]
fn defect_14_a_name_is_a_pair_not_a_joined_string() {
    let mut driver = Driver::new();
    let pairs = [(Some("a:b"), "c"), (Some("a"), "b:c"), (None, "a:b:c")];
    let names = pairs.map(|(scope, identifier)| CircuitName::new(scope, identifier).unwrap());
    for name in &names {
        driver.ok(Command::Register(Box::new(Register {
            policy: attempts(1),
            ..Register::new(name.clone())
        })));
    }
    driver.report(ReportItem {
        name: names[0].clone(),
        ..item("a", "F")
    });
    let states = names.map(|name| driver.machine.status(&name).unwrap().state);
    assert_eq!(states, [StateName::Open, StateName::Closed, StateName::Closed]);
}

#[test]
fn defect_15_half_open_allows_at_most_half_open_max_probes() {
    let mut driver = half_opened(Policy {
        half_open_max_probes: Some(2),
        ..lasting(60_000)
    });
    let admitted = (1..=1000)
        .filter(|permit| driver.acquire("a", *permit).admitted)
        .count();
    assert_eq!(admitted, 2);
}

#[test]
fn defect_16_a_success_of_a_call_before_the_opening_does_not_close() {
    let mut driver = Driver::new();
    driver.ok(register("a", lasting(60_000)));
    let admitted_at = driver.status("a").generation;
    driver.outcomes("a", "F");
    driver.run(60_000);
    let reply = driver.report(ReportItem {
        generation: Some(admitted_at),
        ..item("a", "S")
    });
    assert!(matches!(reply, ItemReply::Counted { late: true, .. }));
    assert_eq!(driver.status("a").state, StateName::HalfOpen);
    assert_eq!(
        driver.status("a").totals.successes,
        1,
        "late reports are added to the totals"
    );
}

#[test]
fn defect_17_a_failure_while_open_does_not_extend_the_open_period() {
    let mut driver = Driver::new();
    driver.ok(register("a", lasting(1000)));
    driver.outcomes("a", "F");
    let before = driver.status("a");
    driver.run(500);
    driver.outcomes("a", "FFF");
    let after = driver.status("a");
    assert_eq!(
        (after.opened_at, after.expires_at),
        (before.opened_at, before.expires_at)
    );
    assert_eq!(after.generation, before.generation);
    let openings = events(&driver)
        .iter()
        .filter(|event| event.kind == EventKind::CircuitOpened)
        .count();
    assert_eq!(openings, 1);
}

#[test]
fn defect_18_a_success_while_open_does_not_reset_the_failure_count() {
    let mut driver = Driver::new();
    driver.ok(register("a", attempts(3)));
    driver.outcomes("a", "FFF");
    driver.outcomes("a", "S");
    assert_eq!(driver.status("a").failure_count, 3);
    assert_eq!(driver.status("a").state, StateName::Open);
}

/// This behaviour is intended and documented: after closing manually, the next failure opens the
/// circuit again. A success resets the failure count, also at the start of a batch.
#[test]
fn defect_19_after_closing_manually_a_failure_opens_and_a_success_resets() {
    let closed_manually = || {
        let mut driver = Driver::new();
        driver.ok(register("a", attempts(3)));
        driver.outcomes("a", "FFF");
        driver.ok(close("a"));
        assert_eq!(driver.status("a").failure_count, 3);
        driver
    };
    let mut driver = closed_manually();
    driver.outcomes("a", "F");
    assert_eq!(
        (driver.status("a").state, driver.status("a").failure_count),
        (StateName::Open, 4)
    );
    let mut driver = closed_manually();
    driver.outcomes("a", "SF");
    assert_eq!(
        (driver.status("a").state, driver.status("a").failure_count),
        (StateName::Closed, 1)
    );
    let mut driver = closed_manually();
    driver.ok(reset("a"));
    driver.outcomes("a", "FF");
    assert_eq!(driver.status("a").state, StateName::Closed);
}

#[test]
fn defect_20_an_earlier_time_changes_no_deadline() {
    let mut driver = Driver::new();
    driver.ok(register("a", lasting(1000)));
    driver.run(5000);
    driver.outcomes("a", "F");
    let expires_at = driver.status("a").expires_at;
    let reached = driver.machine.time();
    driver.ms = 0;
    driver.outcomes("a", "F");
    assert_eq!(
        driver.machine.time(),
        reached,
        "an entry with an earlier time must not change it"
    );
    assert_eq!(driver.status("a").expires_at, expires_at);
    driver.ms = 6000;
    driver.fire_due();
    assert_eq!(driver.status("a").state, StateName::HalfOpen);
}

#[test]
fn defect_21_every_event_name_selects_its_events() {
    let mut driver = half_opened(lasting(60_000));
    driver.outcomes("a", "S");
    let selected = |text: &str| {
        let name = EventSelector::parse(text).unwrap();
        let kinds = events(&driver).into_iter().filter(|event| name.selects(event));
        kinds.map(|event| event.kind.name()).collect::<Vec<_>>()
    };
    assert_eq!(
        selected("state_change"),
        ["circuit_opened", "circuit_half_opened", "circuit_closed"]
    );
    assert_eq!(selected("expiry"), ["circuit_half_opened"]);
    assert_eq!(selected("connection_registered"), ["registration"]);
    let change = events(&driver)
        .into_iter()
        .find(|event| event.changes_state())
        .unwrap();
    assert_eq!(
        (change.previous_state, change.new_state),
        (Some(StateName::Closed), Some(StateName::Open))
    );
}

#[test]
fn defect_24_events_are_ordered_have_a_cluster_time_and_can_be_read_again() {
    let mut driver = half_opened(lasting(60_000));
    driver.outcomes("a", "S");
    let all = events(&driver);
    assert!(
        all.iter()
            .zip(1..)
            .all(|(event, revision)| event.revision == revision)
    );
    assert!(all.is_sorted_by_key(|event| event.time));
    assert!(all.iter().all(|event| event.time > ClusterTime::ZERO));
    assert_eq!(driver.machine.events_after(2, usize::MAX).unwrap(), all[2..]);
}

#[test]
fn defect_25_cleanup_events_name_only_removed_circuits() {
    let mut driver = Driver::new();
    driver.ok(configure_global(GlobalOptions {
        inactive_threshold_ms: Some(1000),
        cleanup_interval_ms: Some(10),
        configured_inactive_threshold_ms: None,
    }));
    for circuit in ["idle", "failing", "open", "busy"] {
        driver.ok(register(circuit, attempts(2)));
    }
    driver.outcomes("failing", "F");
    driver.outcomes("open", "FF");
    driver.run(900);
    driver.outcomes("busy", "S");
    driver.run(200);
    let cleanup = EventSelector::parse("cleanup").unwrap();
    let removed: Vec<_> = events(&driver)
        .iter()
        .filter(|event| cleanup.selects(event))
        .filter_map(|event| event.name.clone())
        .collect();
    assert_eq!(removed, [name("idle")]);
    assert_eq!(driver.machine.circuit_count(), 3);
}

#[test]
fn defect_26_events_contain_metadata_and_the_status_contains_the_reason() {
    let mut driver = Driver::new();
    driver.ok(register("a", attempts(1)));
    driver.report(ReportItem {
        reason: Some("timeout".into()),
        metadata: [("host", "h1")].into(),
        ..item("a", "F")
    });
    assert_eq!(driver.status("a").last_reason.as_deref(), Some("timeout"));
    assert_eq!(driver.acquire("a", 1).reason.as_deref(), Some("timeout"));
    for event in events(&driver)
        .iter()
        .filter(|event| event.kind != EventKind::Registration)
    {
        assert_eq!(event.metadata.get("host"), Some("h1"), "{:?}", event.kind);
        assert_eq!(event.reason.as_deref(), Some("timeout"), "{:?}", event.kind);
    }
}

#[test]
fn defect_28_an_empty_report_adds_no_failures() {
    let mut driver = Driver::new();
    driver.ok(register("a", attempts(1)));
    driver.report(ReportItem {
        summary: Summary::default(),
        ..item("a", "")
    });
    let status = driver.status("a");
    assert_eq!(
        (status.state, status.failure_count, status.totals.failures),
        (StateName::Closed, 0, 0)
    );
    assert_eq!(driver.event_names(), ["registration"]);
}

/// The Elixir library documents `set_expiry!`, `disable_expiry!` and totals, but does not have
/// them.
#[test]
fn defect_29_the_expiry_can_be_set_and_disabled_and_the_status_has_totals() {
    let mut driver = Driver::new();
    driver.ok(register("a", lasting(1000)));
    let expiry = |expiry| Policy {
        expiry: Some(expiry),
        ..Policy::default()
    };
    driver.ok(configure(Some("a"), expiry(Expiry::Never)));
    driver.outcomes("a", "SF");
    assert_eq!(driver.status("a").expires_at, None);
    driver.advance(40 * 86_400_000);
    driver.fire_due();
    assert_eq!(driver.status("a").state, StateName::Open);
    driver.ok(reset("a"));
    driver.ok(configure(Some("a"), expiry(Expiry::Ms(2000))));
    driver.outcomes("a", "F");
    assert_eq!(opening_ms(&driver, "a"), 2000);
    let totals = driver.status("a").totals;
    assert_eq!((totals.successes, totals.failures), (1, 2));
}

/// Not a defect of the library. Otherwise a late report could count for a circuit that was
/// registered again.
#[test]
fn a_circuit_that_is_registered_again_gets_a_new_generation() {
    let mut driver = Driver::new();
    driver.ok(register("a", attempts(1)));
    let old = driver.status("a").generation;
    driver.ok(unregister("a"));
    driver.ok(register("a", attempts(1)));
    let reply = driver.report(ReportItem {
        generation: Some(old),
        ..item("a", "F")
    });
    assert!(matches!(reply, ItemReply::Counted { late: true, .. }));
    assert_eq!(driver.status("a").state, StateName::Closed);
}
