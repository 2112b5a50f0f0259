//! Changes of the cluster's policy while many circuits are open.

use brama_core::command::Due;
use brama_core::limits::MAX_FIRE;
use brama_core::policy::{Expiry, Policy};
use brama_core::{Command, FeatureLevel, Machine};

use crate::size::size;
use crate::support::{Driver, TERM, configure, open, register};

/// The open ones need at least four steps.
fn circuits() -> u64 {
    size(7500, 25_000)
}

fn expiry(ms: u64) -> Policy {
    Policy {
        expiry: Some(Expiry::Ms(ms)),
        ..Policy::default()
    }
}

fn name(n: u64) -> String {
    format!("circuit-{n:05}")
}

/// Every fifth circuit is open, with the expiry of the cluster's policy.
fn driver() -> Driver {
    let mut driver = Driver::new();
    driver.ok(Command::RaiseFeatureLevel {
        level: FeatureLevel::NEWEST,
    });
    for n in 0..circuits() {
        driver.ok(register(&name(n), Policy::default()));
        if n % 5 == 0 {
            driver.ok(open(&name(n)));
        }
    }
    driver
}

#[test]
fn a_change_of_the_clusters_policy_updates_open_circuits_in_short_steps() {
    let mut driver = driver();
    driver.ok(configure(None, expiry(5000)));
    let mut steps = 0;
    while driver.machine.due(driver.now(), 1) == [Due::Openings] {
        let before = driver.machine.revision();
        let due = vec![Due::Openings];
        driver.ok(Command::Fire { term: TERM, due });
        assert!(driver.machine.revision() - before <= MAX_FIRE as u64);
        steps += 1;
        if steps == 3 {
            // Another leader, which installed a snapshot, continues with the next step.
            driver.machine = Machine::thaw(driver.machine.freeze());
        }
    }
    assert_eq!(steps, circuits() / 5 / MAX_FIRE as u64 + 1);
    for n in (0..circuits()).step_by(5) {
        assert_eq!(
            driver.status(&name(n)).expires_at,
            Some(driver.now().plus_ms(5000))
        );
    }
    assert_eq!(driver.machine.next_due(), Some(driver.now().plus_ms(5000)));
}

#[test]
fn a_second_change_during_the_steps_applies_to_all_circuits() {
    let mut driver = driver();
    driver.ok(configure(None, expiry(5000)));
    let due = vec![Due::Openings];
    driver.ok(Command::Fire { term: TERM, due });
    driver.ok(configure(None, expiry(7000)));
    driver.fire_due();
    for n in (0..circuits()).step_by(5) {
        assert_eq!(
            driver.status(&name(n)).expires_at,
            Some(driver.now().plus_ms(7000))
        );
    }
}
