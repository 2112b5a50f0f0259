//! Tests that Brama does not have the bugs of other circuit breakers. Each test begins with the
//! name of the library that has the bug.
//!
//! Bugs that concern clients are tested in their crates.

use brama_core::Machine;
use brama_core::circuit::StateName;
use brama_core::command::reply::ItemReply;
use brama_core::command::{PermitId, ReportItem};
use brama_core::format::snapshot::Frozen;
use brama_core::policy::{Expiry, Policy, Window};

use crate::support::{Driver, item, register};

const OPEN_MS: u64 = 10_000;

fn policy() -> Policy {
    Policy {
        max_attempts: Some(1),
        expiry: Some(Expiry::Ms(OPEN_MS)),
        probe_timeout_ms: Some(5000),
        ..Policy::default()
    }
}

/// A half-open circuit, and the generation in which it was closed.
fn half_opened(policy: Policy) -> (Driver, u64) {
    let mut driver = Driver::newest();
    driver.ok(register("a", policy));
    let closed = driver.status("a").generation;
    driver.outcomes("a", "F");
    driver.run(OPEN_MS);
    assert_eq!(driver.status("a").state, StateName::HalfOpen);
    (driver, closed)
}

/// Reports outcomes of calls that were admitted in this generation.
fn report_of(driver: &mut Driver, generation: u64, outcomes: &str) -> ItemReply {
    driver.report(ReportItem {
        generation: Some(generation),
        ..item("a", outcomes)
    })
}

fn report_probe(driver: &mut Driver, permit: u128, outcomes: &str) {
    driver.report(ReportItem {
        permit: Some(PermitId(permit)),
        ..item("a", outcomes)
    });
}

/// The number of permits that the circuit grants now.
fn granted(driver: &mut Driver) -> usize {
    let permits = (1000..1100).filter(|permit| driver.acquire("a", *permit).permit.is_some());
    permits.count()
}

/// `onSuccess` counts in the current state: two late successes closed a half-open circuit whose
/// probe had not answered.
#[test]
fn resilience4j_late_successes_do_not_close_a_half_open_circuit() {
    let (mut driver, closed) = half_opened(policy());
    assert!(driver.acquire("a", 1).admitted);
    for _ in 0..2 {
        let reply = report_of(&mut driver, closed, "S");
        assert!(matches!(reply, ItemReply::Counted { late: true, .. }));
    }
    assert_eq!(driver.status("a").state, StateName::HalfOpen);
    assert_eq!(driver.status("a").probe_successes, 0);
}

/// `releasePermission` always adds one: after ten ignored late errors, 11 permits were granted
/// instead of 1.
#[test]
fn resilience4j_late_ignored_errors_add_no_permits() {
    let (mut driver, closed) = half_opened(policy());
    for _ in 0..10 {
        report_of(&mut driver, closed, "I");
    }
    assert_eq!(granted(&mut driver), 1);
}

/// By default, a circuit whose probe is lost stays half-open for ever.
#[test]
fn resilience4j_a_lost_probe_does_not_keep_the_circuit_half_open() {
    let (mut driver, _) = half_opened(policy());
    assert!(driver.acquire("a", 1).admitted);
    driver.run(4999);
    assert!(!driver.acquire("a", 2).admitted);
    driver.run(1);
    assert!(driver.acquire("a", 2).admitted);
    report_probe(&mut driver, 2, "S");
    assert_eq!(driver.status("a").state, StateName::Closed);
}

/// The timer of the open period reads the wall clock. Here a leader with an earlier clock takes
/// over.
#[test]
fn resilience4j_a_step_of_the_wall_clock_does_not_change_the_open_period() {
    let mut driver = Driver::newest();
    driver.ok(register("a", policy()));
    driver.run(60_000);
    driver.outcomes("a", "F");
    let expires_at = driver.status("a").expires_at;
    driver.ms -= 50_000;
    driver.outcomes("a", "F");
    assert_eq!(driver.status("a").expires_at, expires_at);
    driver.ms += 50_000;
    driver.run(OPEN_MS - 1);
    assert_eq!(driver.status("a").state, StateName::Open);
    driver.run(1);
    assert_eq!(driver.status("a").state, StateName::HalfOpen);
}

/// Every late result adds a permit: of a capacity of 10, 18 were granted.
#[test]
fn failsafe_go_late_results_add_no_permits() {
    let (mut driver, closed) = half_opened(Policy {
        half_open_max_probes: Some(10),
        half_open_successes: Some(100),
        half_open_failures: Some(100),
        ..policy()
    });
    for outcome in ["S", "F", "I"].iter().cycle().take(8) {
        report_of(&mut driver, closed, outcome);
    }
    assert_eq!(granted(&mut driver), 10);
}

/// Three late successes closed a circuit that needs three successful probes.
#[test]
fn failsafe_go_late_successes_do_not_count_as_probes() {
    let (mut driver, closed) = half_opened(Policy {
        half_open_successes: Some(3),
        ..policy()
    });
    report_of(&mut driver, closed, "SSS");
    assert_eq!(driver.status("a").state, StateName::HalfOpen);
}

/// A probe that panics is never reported, and keeps the circuit half-open for ever. Clients report
/// panics, but a process can also end.
#[test]
fn failsafe_go_a_probe_that_panics_does_not_keep_the_circuit_half_open() {
    let (mut driver, _) = half_opened(Policy {
        half_open_timeout_ms: Some(60_000),
        ..policy()
    });
    for permit in 1..=11 {
        assert!(driver.acquire("a", permit).admitted, "permit {permit}");
        driver.run(5000);
    }
    // With a timeout, it also opens again if no probe is ever reported.
    driver.run(5000);
    assert_eq!(driver.status("a").state, StateName::Open);
}

/// An outcome that is not handled closes a half-open circuit, for example a call that the caller
/// cancelled.
#[test]
fn polly_a_cancelled_probe_does_not_close_the_circuit() {
    let (mut driver, _) = half_opened(policy());
    assert!(driver.acquire("a", 1).admitted);
    report_probe(&mut driver, 1, "I");
    assert_eq!(driver.status("a").state, StateName::HalfOpen);
}

/// In an earlier version, such an outcome kept the permit, and no other probe was possible.
#[test]
fn polly_a_cancelled_probe_ends_its_permit() {
    let (mut driver, _) = half_opened(policy());
    assert!(driver.acquire("a", 1).admitted);
    report_probe(&mut driver, 1, "I");
    assert!(driver.acquire("a", 2).admitted);
}

/// The exported state has the time at which the breaker was created, not that of the opening. So a
/// restored circuit half-opens too early.
#[test]
fn opossum_a_restored_circuit_half_opens_when_the_original_would() {
    let mut driver = Driver::newest();
    driver.ok(register("a", policy()));
    driver.run(OPEN_MS - 1000);
    driver.outcomes("a", "F");
    driver.run(2000);
    let mut snapshot = Vec::new();
    driver.machine.freeze().write_to(&mut snapshot).unwrap();
    driver.machine = Machine::thaw(Frozen::read_from(&mut &snapshot[..]).unwrap());
    driver.run(OPEN_MS - 2001);
    assert_eq!(driver.status("a").state, StateName::Open);
    driver.run(1);
    assert_eq!(driver.status("a").state, StateName::HalfOpen);
}

/// A success of a call that began before the opening closes the half-open circuit.
#[test]
fn opossum_a_late_success_does_not_close_a_half_open_circuit() {
    let (mut driver, closed) = half_opened(policy());
    report_of(&mut driver, closed, "S");
    assert_eq!(driver.status("a").state, StateName::HalfOpen);
}

/// With `timeout: false`, a probe that hangs keeps the circuit half-open for ever. When it succeeds
/// after all, that counts.
#[test]
fn opossum_a_hanging_probe_does_not_keep_the_circuit_half_open() {
    let (mut driver, _) = half_opened(policy());
    let hanging = driver.acquire("a", 1);
    driver.run(5000);
    assert!(driver.acquire("a", 2).admitted);
    let reply = driver.report(ReportItem {
        permit: Some(PermitId(1)),
        generation: Some(hanging.generation),
        ..item("a", "S")
    });
    assert!(matches!(reply, ItemReply::Counted { late: false, .. }));
    assert_eq!(driver.status("a").state, StateName::Closed);
}

/// A half-open circuit lets all calls in: 64 of 64 with a limit of 10.
#[test]
fn recloser_half_open_admits_only_its_probes() {
    let (mut driver, _) = half_opened(Policy {
        half_open_max_probes: Some(10),
        ..policy()
    });
    let admitted = (1..=64).filter(|permit| driver.acquire("a", *permit).admitted);
    assert_eq!(admitted.count(), 10);
}

/// 1,000 of 1,000 permits were granted.
#[test]
fn failsafe_rs_half_open_admits_only_its_probes() {
    let (mut driver, _) = half_opened(policy());
    let admitted = (1..=1000).filter(|permit| driver.acquire("a", *permit).admitted);
    assert_eq!(admitted.count(), 1);
}

/// A window of 10 calls never moves: after 1,000 successes, it took 1,000 failures to open the
/// circuit at a rate of 50 %.
#[test]
fn tower_resilience_a_window_of_calls_moves() {
    let mut driver = Driver::newest();
    driver.ok(register(
        "a",
        Policy {
            max_attempts: Some(u32::MAX),
            window: Some(Window::Calls(10)),
            failure_rate_threshold: Some(0.5),
            ..policy()
        },
    ));
    for _ in 0..1000 {
        driver.outcomes("a", "S");
    }
    let mut failures = 0;
    while driver.status("a").state == StateName::Closed {
        driver.outcomes("a", "F");
        failures += 1;
    }
    assert_eq!(failures, 5);
}
