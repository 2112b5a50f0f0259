//! Bulk commands for many circuits: they change them in steps, between other commands.

use brama_core::circuit::StateName;
use brama_core::command::Due;
use brama_core::command::bulk::{Bulk, BulkAction, BulkStatus};
use brama_core::command::reply::{Refusal, Reply};
use brama_core::format::codec::encode_command;
use brama_core::format::snapshot::Frozen;
use brama_core::limits::{MAX_BULK_COMMANDS, MAX_BULK_STEP, MAX_FIRE};
use brama_core::policy::{Policy, PolicyOption};
use brama_core::selector::Selector;
use brama_core::status::mode::Mode;
use brama_core::{Command, FeatureLevel, Machine};

use crate::size::size;
use crate::support::{Driver, TERM, item, register, session_report, unregister};

/// The circuits of each scope. They need at least five steps.
fn circuits() -> u64 {
    size(2500, 10_000)
}

fn shop(n: u64) -> String {
    format!("shop/{n:05}")
}

fn driver() -> Driver {
    driver_at(FeatureLevel::NEWEST)
}

/// Half of the circuits are in the scope `shop`.
fn driver_at(level: FeatureLevel) -> Driver {
    let mut driver = Driver::new();
    driver.ok(Command::RaiseFeatureLevel { level });
    for n in 0..circuits() {
        driver.ok(register(&shop(n), Policy::default()));
        driver.ok(register(&format!("web/{n:05}"), Policy::default()));
    }
    driver
}

fn force_open(id: u128) -> Bulk {
    Bulk {
        id,
        selector: Selector {
            scope: Some("shop".into()),
            ..Selector::default()
        },
        action: BulkAction::SetMode {
            mode: Mode::ForcedOpen,
            duration_ms: Some(60_000),
        },
        reason: Some("maintenance".into()),
        caller: Default::default(),
        manual_only: false,
    }
}

fn start(driver: &mut Driver, bulk: Bulk) -> BulkStatus {
    match driver.ok(Command::Bulk(Box::new(bulk))) {
        Reply::Bulk(status) => status,
        other => panic!("a bulk command was answered with {other:?}"),
    }
}

/// Applies the next step.
fn step(driver: &mut Driver) {
    assert_eq!(driver.machine.next_due(), Some(driver.machine.time()));
    let due = driver.machine.due(driver.now(), 1);
    assert_eq!(due, [Due::Bulk]);
    driver.ok(Command::Fire { term: TERM, due });
}

#[test]
fn all_circuits_change_in_short_steps_between_reports_and_across_leaders() {
    change_all_circuits(FeatureLevel::FIFTH, MAX_FIRE);
    change_all_circuits(FeatureLevel::SIXTH, MAX_BULK_STEP);
}

#[test]
fn a_command_for_one_identifier_has_one_step_from_level_14() {
    for (level, has_one_step) in [
        (FeatureLevel::THIRTEENTH, false),
        (FeatureLevel::FOURTEENTH, true),
    ] {
        let mut driver = driver_at(level);
        let selector = Selector {
            identifier: Some("01234*".into()),
            ..Selector::default()
        };
        let mut status = start(
            &mut driver,
            Bulk {
                selector,
                ..force_open(1)
            },
        );
        assert_eq!(status.is_done, has_one_step);
        while !status.is_done {
            step(&mut driver);
            status = driver.machine.bulk_status(1).unwrap();
        }
        assert_eq!((status.matched, status.changed), (2, 2));
    }
}

#[test]
fn many_circuits_are_removed_in_short_steps_and_across_leaders() {
    let mut driver = driver();
    driver.ok(crate::support::open(&shop(circuits() / 2)));
    let bulk = Bulk {
        action: BulkAction::Unregister { force: false },
        ..force_open(1)
    };
    let mut status = start(&mut driver, bulk);
    // The next step begins after a name that no longer exists.
    let mut snapshot = Vec::new();
    driver.machine.freeze().write_to(&mut snapshot).unwrap();
    driver.machine = Machine::thaw(Frozen::read_from(&mut &snapshot[..]).unwrap());
    driver.ok(register("shop/later", Policy::default()));
    while !status.is_done {
        let before = driver.machine.circuit_count();
        step(&mut driver);
        assert!(before - driver.machine.circuit_count() <= MAX_BULK_STEP as u64);
        status = driver.machine.bulk_status(1).unwrap();
    }
    assert_eq!(
        (status.matched, status.changed, status.refused),
        (circuits(), circuits() - 1, 1)
    );
    assert_eq!(driver.machine.circuit_count(), circuits() + 2);
}

fn change_all_circuits(level: FeatureLevel, max_step: usize) {
    let mut driver = driver_at(level);
    let bulk = force_open(1);
    let entry = encode_command(FeatureLevel::NEWEST, &Command::Bulk(Box::new(bulk.clone())));
    assert!(entry.len() < 100, "{} bytes", entry.len());

    let mut status = start(&mut driver, bulk);
    let last = shop(circuits() - 1);
    let mut steps = 1;
    while !status.is_done {
        let before = driver.machine.revision();
        driver.advance(5);
        step(&mut driver);
        assert!(driver.machine.revision() - before <= max_step as u64);
        status = driver.machine.bulk_status(1).unwrap();
        steps += 1;
        match steps {
            3 => {
                // Another leader, which installed a snapshot, continues with the next step.
                let mut snapshot = Vec::new();
                driver.machine.freeze().write_to(&mut snapshot).unwrap();
                driver.machine = Machine::thaw(Frozen::read_from(&mut &snapshot[..]).unwrap());
            }
            4 => {
                driver.ok(register("shop/00000a", Policy::default()));
                driver.ok(register(&format!("{last}a"), Policy::default()));
                driver.ok(unregister(&shop(circuits() / 10 * 9)));
            }
            _ => {
                // A circuit that has not had its turn, and one that has.
                driver.ok(session_report(
                    steps,
                    1,
                    vec![item(&last, "S"), item("shop/00000", "S")],
                ));
            }
        }
    }
    assert_eq!(steps, u128::from(circuits()) / max_step as u128);
    assert_eq!(
        (status.matched, status.changed, status.refused),
        (circuits() - 1, circuits() - 1, 0)
    );
    assert_eq!(driver.machine.circuit_counts().forced_open, circuits() - 1);
    assert_eq!(
        driver.status(&format!("{last}a")).state,
        StateName::Closed,
        "registered later"
    );
    assert_eq!(driver.status("web/00001").state, StateName::Closed);
    // The end is counted from the command, also for the last circuits.
    let ends_at = crate::support::START.plus_ms(60_000);
    for n in [0, circuits() / 2, circuits() - 1] {
        let status = driver.status(&shop(n));
        assert_eq!(
            (status.state, status.expires_at),
            (StateName::Open, Some(ends_at))
        );
    }
    assert_eq!(driver.machine.next_due(), Some(ends_at));
    driver.run(60_000);
    assert_eq!(driver.machine.circuit_counts().open, 0);
    assert_eq!(driver.machine.circuit_counts().forced_open, 0);
}

#[test]
fn commands_are_applied_one_after_the_other_and_a_limited_number_waits() {
    let mut driver = driver();
    let limit = MAX_BULK_COMMANDS as u128;
    for id in 1..=limit {
        assert!(!start(&mut driver, force_open(id)).is_done);
    }
    let refused = driver.apply(Command::Bulk(Box::new(force_open(99)))).unwrap_err();
    assert_eq!(refused, Refusal::TooManyBulkCommands { limit: limit as u64 });
    // A retry is no new command.
    assert!(!start(&mut driver, force_open(limit)).is_done);
    while !driver.machine.bulk_status(1).unwrap().is_done {
        assert_eq!(driver.machine.bulk_status(2).unwrap().matched, 0);
        step(&mut driver);
    }
    assert!(!start(&mut driver, force_open(99)).is_done);
    driver.fire_due();
    for id in (1..=limit).chain([99]) {
        let status = driver.machine.bulk_status(id).unwrap();
        assert!(status.is_done && status.changed == circuits(), "{status:?}");
    }
}

#[test]
fn the_results_of_the_last_64_commands_are_kept() {
    let mut driver = Driver::newest();
    for id in 1..=65 {
        assert!(start(&mut driver, force_open(id)).is_done);
    }
    assert_eq!(driver.machine.bulk_status(1), None);
    assert!(driver.machine.bulk_status(2).unwrap().is_done);
}

#[test]
fn no_circuit_returns_with_the_old_value_while_an_undo_runs() {
    let mut driver = Driver::newest();
    let configure = |id, max_attempts: Option<u32>| Bulk {
        action: BulkAction::Configure {
            set: Box::new(Policy {
                max_attempts,
                ..Policy::default()
            }),
            clear: Vec::from_iter(max_attempts.is_none().then_some(PolicyOption::MaxAttempts)),
        },
        ..force_open(id)
    };
    let names = 1000;
    (0..names).for_each(|n| _ = driver.ok(register(&shop(n), Policy::default())));
    start(&mut driver, configure(1, Some(99)));
    driver.run(40 * 24 * 3600 * 1000);
    assert_eq!(
        (driver.machine.circuit_count(), driver.machine.kept_use().0),
        (0, names)
    );
    let in_shop = configure(2, None).selector;
    assert_eq!(driver.machine.count_kept(&in_shop, driver.now()).0, names);

    let mut status = start(&mut driver, configure(2, None));
    let mut returned = Vec::new();
    while !status.is_done {
        // One name that the command has passed, and one that it has not reached.
        for n in [returned.len() as u64, names - 1 - returned.len() as u64] {
            driver.ok(register(&shop(n), Policy::default()));
            returned.push(n);
        }
        step(&mut driver);
        status = driver.machine.bulk_status(2).unwrap();
    }
    assert!(returned.len() > 4, "the command needs several steps");
    assert!(
        returned
            .iter()
            .all(|n| driver.status(&shop(*n)).policy.max_attempts == 5)
    );
    assert_eq!((status.matched, status.kept.changed), (0, names));
    assert_eq!(
        (driver.machine.circuit_count(), driver.machine.kept_use().0),
        (returned.len() as u64, 0)
    );
}
