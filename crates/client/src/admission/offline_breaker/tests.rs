//! Tests of the offline breaker. Most build one from a status, and add to `breaker.now`.

use brama_core::report::Outcome;

use super::*;
use crate::admission::tests::{start, status, view};

fn known(state: StateName, policy: EffectivePolicy) -> CircuitStatus {
    CircuitStatus {
        policy,
        ..status(state, 7, 1)
    }
}

/// A policy that opens the circuit for 40 ms after three failures in a row.
fn quick() -> EffectivePolicy {
    EffectivePolicy {
        max_attempts: 3,
        expiry: Expiry::Ms(40),
        initial_expiry_ms: Some(40),
        max_expiry_ms: Some(400),
        ..EffectivePolicy::default()
    }
}

fn offline_breaker(status: &CircuitStatus) -> OfflineBreaker {
    let now = start();
    OfflineBreaker::new(
        &status.name,
        &CachedView::of(&view(status), now),
        None,
        None,
        1,
        now,
    )
}

#[test]
fn a_circuit_without_failures_for_days_still_opens() {
    let mut breaker = offline_breaker(&known(StateName::Closed, quick()));
    // A cluster would remove a circuit that is idle for so long.
    breaker.start_time = breaker.start_time.plus_ms(3 * 24 * 3600 * 1000);
    for _ in 0..3 {
        let call = breaker.acquire().unwrap();
        breaker.report(Outcome::Failure.into(), call.generation, None);
    }
    assert_eq!(breaker.state(), StateName::Open);
}

/// Three failures open the breaker. The cluster had counted two, so one more is enough.
#[test]
fn it_continues_from_the_last_known_state_and_recovers_by_its_own_clock() {
    let closed = CircuitStatus {
        failure_count: 2,
        ..known(StateName::Closed, quick())
    };
    let mut breaker = offline_breaker(&closed);
    let call = breaker.acquire().unwrap();
    assert!(call.admitted);
    let transition = breaker.report(Outcomes::failure("boom", None, None), call.generation, None);
    assert_eq!(
        (transition, breaker.state()),
        (Transition::Opened, StateName::Open)
    );
    let rejected = breaker.acquire().unwrap();
    assert_eq!(
        (rejected.admitted, rejected.reason.as_deref()),
        (false, Some("boom"))
    );

    breaker.now += Duration::from_millis(50);
    let probe = breaker.acquire().unwrap();
    assert!(probe.admitted && probe.permit.is_some());
    assert!(!breaker.acquire().unwrap().admitted, "one probe at a time");
    // The late result of a call from before the opening changes nothing.
    assert_eq!(
        breaker.report(Outcome::Success.into(), call.generation, None),
        Transition::None
    );
    let permit = probe.permit.map(|(id, _)| id);
    let transition = breaker.report(Outcome::Success.into(), probe.generation, permit);
    assert_eq!(
        (transition, breaker.state()),
        (Transition::Closed, StateName::Closed)
    );
    assert!(breaker.closed.is_some_and(|closed| closed.skips_successes));
}

#[test]
fn an_opening_keeps_its_remaining_time() {
    let open = CircuitStatus {
        openings_in_a_row: 1,
        // The cluster's clock is at 1 s in these tests, so 60 ms of the opening are left.
        expires_at: Some(ClusterTime::from_micros(1_060_000)),
        last_reason: Some("open for long".into()),
        ..known(StateName::Open, quick())
    };
    let mut breaker = offline_breaker(&open);
    let rejected = breaker.acquire().unwrap();
    assert_eq!(rejected.reason.as_deref(), Some("open for long"));
    assert!(rejected.retry_after_ms.unwrap() <= 60);
    breaker.now += Duration::from_millis(70);
    assert!(breaker.acquire().unwrap().admitted);

    // An opening without an end stays, and a half-open circuit admits a probe at once.
    let without_expiry = CircuitStatus {
        expires_at: None,
        ..known(StateName::Open, quick())
    };
    let rejected = offline_breaker(&without_expiry).acquire().unwrap();
    assert_eq!((rejected.admitted, rejected.retry_after_ms), (false, None));

    let half_open = CircuitStatus {
        openings_in_a_row: 3,
        ..known(StateName::HalfOpen, quick())
    };
    let probe = offline_breaker(&half_open).acquire().unwrap();
    assert!(probe.admitted && probe.permit.is_some());
}

/// Later levels refuse an `initial_expiry` above `max_expiry`.
#[test]
fn it_accepts_a_policy_of_feature_level_1() {
    let policy = EffectivePolicy {
        initial_expiry_ms: Some(900),
        max_expiry_ms: Some(400),
        ..quick()
    };
    let mut breaker = offline_breaker(&known(StateName::Closed, policy));
    for expected in [StateName::Closed, StateName::Closed, StateName::Open] {
        let call = breaker.acquire().unwrap();
        breaker.report(Outcome::Failure.into(), call.generation, None);
        assert_eq!(breaker.state(), expected);
    }
}

/// A success is irrelevant if no failure precedes it and no rule counts successes.
#[test]
fn irrelevant_successes_are_skipped_and_an_unknown_circuit_has_the_built_in_policy() {
    let mut breaker = OfflineBreaker::new(
        &CircuitName::new(None, "alone").unwrap(),
        &CachedView::default(),
        None,
        None,
        1,
        start(),
    );
    let revision = breaker.machine.revision();
    for _ in 0..1000 {
        let call = breaker.acquire().unwrap();
        breaker.report(Outcome::Success.into(), call.generation, None);
    }
    assert_eq!(breaker.machine.revision(), revision, "no report");
    for _ in 0..5 {
        let call = breaker.acquire().unwrap();
        breaker.report(Outcome::Failure.into(), call.generation, None);
    }
    assert_eq!(breaker.state(), StateName::Open);
}

#[test]
fn the_policy_of_the_program_applies_with_the_defaults_of_the_cluster() {
    let own = Policy {
        max_attempts: Some(2),
        expiry: Some(Expiry::Ms(40)),
        ..Policy::default()
    };
    let defaults = EffectivePolicy {
        max_attempts: 9,
        half_open_successes: 2,
        ..EffectivePolicy::default()
    };
    let name = CircuitName::new(None, "alone").unwrap();
    let unknown = CachedView::default();
    let breaker = OfflineBreaker::new(&name, &unknown, Some(&own), Some(&defaults), 1, start());
    // Nobody has set `initial_expiry`, so it follows the program's `expiry`.
    let policy = breaker.machine.status(&name).unwrap().policy;
    assert_eq!((policy.max_attempts, policy.expiry), (2, Expiry::Ms(40)));
    assert_eq!(
        (policy.half_open_successes, policy.initial_expiry_ms),
        (2, Some(40))
    );

    // The program registers the circuit after it has used it: the state stays.
    let mut breaker = OfflineBreaker::new(&name, &unknown, None, Some(&defaults), 1, start());
    for _ in 0..2 {
        let call = breaker.acquire().unwrap();
        breaker.report(Outcome::Failure.into(), call.generation, None);
    }
    assert_eq!(breaker.state(), StateName::Closed);
    breaker.set_policy(&own);
    let call = breaker.acquire().unwrap();
    breaker.report(Outcome::Failure.into(), call.generation, None);
    assert_eq!(breaker.state(), StateName::Open);
}

/// Reports outcomes one by one, until the breaker opens. Returns how many it took.
fn calls_until_open(breaker: &mut OfflineBreaker, outcomes: impl IntoIterator<Item = Outcomes>) -> usize {
    for (n, outcomes) in outcomes.into_iter().enumerate() {
        let call = breaker.acquire().unwrap();
        if !call.admitted {
            return n;
        }
        breaker.report(outcomes, call.generation, None);
    }
    panic!("it is still closed")
}

#[test]
fn it_has_all_rules_of_the_cluster() {
    let only = |change: &dyn Fn(&mut EffectivePolicy)| {
        let mut policy = quick();
        policy.max_attempts = u32::MAX;
        (policy.expiry, policy.max_expiry_ms) = (Expiry::Ms(5000), Some(5000));
        // A window of time would need time to pass before a rate can open the circuit.
        policy.window = Window::Calls(100);
        // The breaker has only one client, so it must ignore this.
        policy.min_reporters = 2;
        change(&mut policy);
        offline_breaker(&known(StateName::Closed, policy))
    };
    let every_second_fails = || {
        let outcomes = [Outcome::Success, Outcome::Failure].into_iter().cycle();
        outcomes.map(Outcomes::from)
    };
    let slow = || std::iter::repeat_with(|| Outcomes::slow(Duration::from_secs(1)));
    // A rate needs 20 calls by default.
    let mut rate = only(&|policy| policy.failure_rate_threshold = 0.5);
    assert_eq!(calls_until_open(&mut rate, every_second_fails()), 20);
    // Every second call fails, so the 7th failure is the 14th call.
    let mut count = only(&|policy| policy.failure_count_threshold = 7);
    assert_eq!(calls_until_open(&mut count, every_second_fails()), 14);
    let mut slow_rate = only(&|policy| policy.slow_call_duration_ms = 1000);
    assert_eq!(slow_rate.slow_call_duration(), Some(Duration::from_secs(1)));
    assert_eq!(calls_until_open(&mut slow_rate, slow()), 20);
    // Failures of the class `timeout` have their own count. The third one is the fifth call.
    let mut class = only(&|policy| {
        policy.classes.insert("timeout".into(), ClassRule::MaxAttempts(3));
    });
    let failures = ["503", "timeout", "503", "timeout", "timeout"];
    let failures = failures.map(|class| Outcomes::failure("", Some(class.into()), None));
    let then_successes = std::iter::repeat_with(|| Outcome::Success.into());
    let outcomes = failures.into_iter().chain(then_successes);
    assert_eq!(calls_until_open(&mut class, outcomes), 5);
    // One failure that states a time to retry opens the circuit for that time.
    let mut retry_after = only(&|policy| policy.honor_retry_after = true);
    let asks = Outcomes::failure("busy", None, Some(Duration::from_secs(4)));
    assert_eq!(
        calls_until_open(&mut retry_after, [asks, Outcome::Success.into()]),
        1
    );
    let rejected = retry_after.acquire().unwrap();
    assert!((3000..=4000).contains(&rejected.retry_after_ms.unwrap()));
}

/// If the 45 earlier failures counted in the window, they would exceed its threshold at once.
#[test]
fn failures_before_degraded_mode_count_in_no_window() {
    let policy = EffectivePolicy {
        max_attempts: 50,
        failure_count_threshold: 20,
        failure_rate_threshold: 0.5,
        expiry: Expiry::Ms(5000),
        ..quick()
    };
    let closed = CircuitStatus {
        failure_count: 45,
        ..known(StateName::Closed, policy)
    };
    let failures = || std::iter::repeat_with(|| Outcome::Failure.into());
    assert_eq!(calls_until_open(&mut offline_breaker(&closed), failures()), 5);
}

#[test]
fn half_open_options_and_the_ramp_apply() {
    let policy = EffectivePolicy {
        half_open_failures: 2,
        half_open_timeout_ms: 40,
        half_open_timeout_to: StateName::Closed,
        ramp_duration_ms: 60_000,
        ramp_min: 0.001,
        ..quick()
    };
    let half_open = CircuitStatus {
        openings_in_a_row: 1,
        ..known(StateName::HalfOpen, policy)
    };
    let mut breaker = offline_breaker(&half_open);
    let probe = breaker.acquire().unwrap();
    let permit = probe.permit.map(|(id, _)| id);
    breaker.report(Outcome::Failure.into(), probe.generation, permit);
    // One failed probe is not enough, because `half_open_failures` is 2.
    assert_eq!(breaker.state(), StateName::HalfOpen);
    // After 40 ms in half-open, the breaker closes. Its ramp begins with 0.1 % of the calls.
    breaker.now += Duration::from_millis(50);
    let admitted = (0..1000).filter(|_| breaker.acquire().unwrap().admitted).count();
    assert_eq!(breaker.state(), StateName::Closed);
    assert!(admitted < 50, "{admitted}");
}
