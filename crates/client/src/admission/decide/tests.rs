//! Tests of the decision about a call, above all while a circuit is half-open. They use the fixture
//! of [`crate::admission::tests`].

use brama_core::policy::Policy;
use brama_core::report::Outcome;

use super::*;
use crate::admission::Follows;
use crate::admission::offline_breaker::OfflineBreaker;
use crate::admission::tests::{Test, closed, status, view};
use crate::admission::{Ending, Outcomes, Registration, Source};

fn half_open() -> Test {
    let mut circuit = closed(1, 1);
    circuit.on_status(&status(StateName::HalfOpen, 3, 3));
    circuit
}

/// Begins a call that must ask for a permit. Returns its wait and the permit's id.
#[track_caller]
fn request(circuit: &mut Test) -> (Wait, PermitId) {
    let mut wait = circuit.wait();
    match circuit.poll(&mut wait) {
        Next::Acquire { permit, .. } => (wait, permit),
        other => panic!("{other:?}"),
    }
}

#[track_caller]
fn verdict(next: Next) -> Verdict {
    match next {
        Next::Decided(verdict) => verdict,
        other => panic!("{other:?}"),
    }
}

/// Admits a probe, of the cluster or of the offline breaker.
fn probe(circuit: &mut Test) -> Ticket {
    if circuit.gate.phase == Phase::Offline {
        return circuit.admit();
    }
    let (mut wait, permit) = request(circuit);
    verdict(circuit.answer(&mut wait, Some(permit))).unwrap()
}

/// Decides about a call beside the probe. If the call asks for a permit, the cluster refuses.
fn other_call(circuit: &mut Test, wait: &mut Wait) -> Next {
    match circuit.poll(wait) {
        Next::Acquire { .. } => circuit.answer(wait, None),
        next => next,
    }
}

/// Reports the waiting outcomes, and waits out the pause after a refused permit.
fn report(circuit: &mut Test) {
    circuit.take_items();
    circuit.gate.on_batch_done();
    circuit.pass(2000);
}

#[test]
fn each_state_has_its_decision() {
    let mut circuit = Test::new(OnUnreachable::default());
    assert!(matches!(circuit.poll(&mut circuit.wait()), Next::Wait(_)));
    circuit.on_status(&status(StateName::Closed, 1, 1));
    circuit.admit();
    circuit.on_status(&status(StateName::Open, 2, 2));
    let rejection = circuit.reject();
    assert_eq!(
        (rejection.state, rejection.generation, rejection.reason.as_deref()),
        (StateName::Open, 2, Some("boom"))
    );
    circuit.on_status(&status(StateName::HalfOpen, 3, 3));
    assert!(circuit.decide().is_none());
    request(&mut circuit);
    circuit.on_missing(4);
    assert!(matches!(circuit.poll(&mut circuit.wait()), Next::Register { .. }));
}

#[test]
fn an_offline_client_decides_as_configured_and_reports_later() {
    let offline = |on_unreachable, state| {
        let mut circuit = Test::new(on_unreachable);
        circuit.on_status(&status(state, 2, 1));
        circuit.gate.go_offline(circuit.now);
        circuit
    };
    offline(OnUnreachable::Allow, StateName::Open).call(Outcome::Success);
    offline(OnUnreachable::Reject, StateName::Closed).reject();

    let mut breaker = offline(OnUnreachable::LocalBreaker, StateName::Closed);
    for _ in 0..5 {
        breaker.call(Outcome::Failure);
    }
    assert_eq!(breaker.reject().state, StateName::Open);
    // The cluster is back. Then a call ends that was admitted in generation 2.
    breaker.on_status(&status(StateName::Closed, 2, 1));
    breaker.end(Ticket::untimed(2), Outcome::Success);
    // The offline breaker opened and has not closed since, so its failures count in the cluster.
    let items = breaker.take_items();
    assert_eq!(
        (items[0].generation, items[0].summary.longest_failures),
        (Some(2), 5)
    );
    breaker.admit();
}

#[test]
fn a_held_call_is_decided_when_an_empty_cluster_answers() {
    // Five failures begin a hold.
    let mut circuit = Test::new(OnUnreachable::LocalBreaker);
    let begin =
        |registration: &mut Registration| registration.begin(Arc::new(Policy::new().into()), Follows::No);
    circuit.gate.change_registration(begin, circuit.now);
    circuit.update(view(&status(StateName::Closed, 2, 9)), Source::Stream);
    for _ in 0..5 {
        circuit.call(Outcome::Failure);
    }
    let mut wait = circuit.wait();
    assert!(
        matches!(circuit.poll(&mut wait), Next::Wait(_)),
        "the call is held"
    );

    // The cluster is replaced by one that does not have the circuit.
    circuit.gate.take_effects();
    circuit.gate.accept_any_revision();
    circuit.on_missing(1);
    assert!(circuit.gate.take_effects().wakes);
    // The registration gets no answer, so the client admits the call by itself.
    assert!(matches!(circuit.poll(&mut wait), Next::Register { .. }));
    verdict(circuit.poll(&mut wait)).unwrap();
}

#[test]
fn a_late_permit_goes_to_the_next_call_or_back_to_the_cluster() {
    for is_taken in [true, false] {
        let mut circuit = half_open();
        let (_, permit) = request(&mut circuit);
        circuit
            .gate
            .on_late_permit(&circuit.admission(Some(permit)), Duration::ZERO, circuit.now);
        // The client keeps a permit whose call has left for 1 s, and then gives it back.
        circuit.pass(if is_taken { 999 } else { 1000 });
        assert_eq!(
            circuit.decide().is_some_and(|call| call.unwrap().is_probe()),
            is_taken
        );
        let returned = circuit.take_items().first().and_then(|item| item.permit);
        assert_eq!(returned, (!is_taken).then_some(permit));
    }
}

#[test]
fn siblings_wait_for_a_probe_once_their_rejection_has_cancelled_one() {
    for is_offline in [false, true] {
        let mut circuit = half_open();
        if is_offline {
            circuit.gate.go_offline(circuit.now);
        }
        // Only a call within 100 ms is a sibling, so only the second rejection counts as a cause.
        for age_ms in [100, 99] {
            let cancelled = probe(&mut circuit);
            circuit.pass(age_ms);
            let mut wait = circuit.wait();
            verdict(other_call(&mut circuit, &mut wait)).unwrap_err();
            circuit.finish(cancelled, Ending::Dropped);
            report(&mut circuit);
        }

        let slow = probe(&mut circuit);
        let (mut sibling, mut hasty) = (
            circuit.wait(),
            Wait::new(Some(Duration::from_secs(4)), circuit.now),
        );
        for wait in [&mut sibling, &mut hasty] {
            assert!(matches!(other_call(&mut circuit, wait), Next::Wait(_)));
        }
        // `hasty` is overdue after 1 s. The first 8 overdue siblings pass, and the ninth waits on.
        circuit.pass(1000);
        for mut overdue in [hasty; 8] {
            // Calls inside it pass too, because their rejection would also cancel the probe.
            let passed = verdict(other_call(&mut circuit, &mut overdue)).unwrap();
            assert_eq!(
                (passed.is_probe(), passed.generation(), passed.shares()),
                (false, 0, Inside::Probe)
            );
        }
        assert!(matches!(other_call(&mut circuit, &mut hasty), Next::Wait(_)));
        circuit.pass(4000);
        for wait in [&mut circuit.wait(), &mut hasty] {
            verdict(other_call(&mut circuit, wait)).unwrap_err();
        }
        circuit.end(slow, Outcome::Success);
        if !is_offline {
            assert!(
                matches!(circuit.poll(&mut sibling), Next::Wait(_)),
                "for the answer"
            );
            circuit.on_status(&status(StateName::Closed, 4, 4));
        }
        assert!(!verdict(circuit.poll(&mut sibling)).unwrap().is_probe());
    }
}

/// Runs one probe for `ms` beside `siblings` other calls. Returns how many of them have waited.
fn round(circuit: &mut Test, siblings: usize, ms: u64, ending: Ending<Outcomes>) -> usize {
    let (call, wait) = (probe(circuit), circuit.wait());
    let waiting = (0..siblings)
        .filter(|_| matches!(other_call(circuit, &mut { wait }), Next::Wait(_)))
        .count();
    circuit.pass(ms);
    circuit.finish(call, ending);
    report(circuit);
    waiting
}

#[test]
fn after_three_late_cancellations_siblings_wait_for_one_probe() {
    for (is_offline, siblings) in [(false, 2), (false, 49), (true, 2), (true, 49)] {
        let mut circuit = half_open();
        if is_offline {
            circuit.gate.go_offline(circuit.now);
        }
        // The probes are cancelled after so many milliseconds: three late rounds, a failed trial,
        // and then a cancellation within 250 ms, which the rejection has caused.
        let waiting =
            [251, 700, 700, 700, 250, 700, 700].map(|ms| round(&mut circuit, siblings, ms, Ending::Dropped));
        assert_eq!(waiting, [0, 0, 0, siblings, 0, siblings, siblings]);
    }
}

#[test]
fn late_rounds_count_across_openings_but_not_closings() {
    for (between, waiting) in [(StateName::Open, 2), (StateName::Closed, 0)] {
        let mut circuit = half_open();
        // With this limit, each late round is a failure, and changes the state.
        circuit.gate.settings.drop_limit = Some(Duration::from_millis(500));
        for generation in [4, 6, 8] {
            assert_eq!(round(&mut circuit, 2, 700, Ending::Dropped), 0);
            circuit.on_status(&status(between, generation, generation));
            circuit.on_status(&status(StateName::HalfOpen, generation + 1, generation + 1));
        }
        // A policy can need several successful probes. So siblings keep waiting after the first.
        for _ in 0..2 {
            assert_eq!(round(&mut circuit, 2, 400, Ending::Success), waiting);
        }
    }
}

#[test]
fn the_retry_delay_grows_after_the_open_period_and_delays_no_admission() {
    let ms = |rejection: Rejection| u64::try_from(rejection.retry_after.unwrap().as_millis()).unwrap();
    let mut circuit = closed(1, 1);
    for generation in [2, 4] {
        circuit.on_status(&status(StateName::Open, generation, generation));
        let rest = ms(circuit.reject());
        circuit.pass(rest - 7);
        assert_eq!(ms(circuit.reject()), 7);
        circuit.pass(7);
        assert!((500..750).contains(&ms(circuit.reject())));
        circuit.on_status(&status(StateName::HalfOpen, generation + 1, generation + 1));
        probe(&mut circuit);
        // The time that passes, and the shortest delay after it. With the last, it starts over.
        for (pause, least) in [
            (500, 1500),
            (1500, 4500),
            (4500, 13_500),
            (13_500, 20_000),
            (32_000, 500),
        ] {
            circuit.pass(pause);
            let mut wait = circuit.wait();
            let delay = ms(verdict(other_call(&mut circuit, &mut wait)).unwrap_err());
            assert!((least..least * 3 / 2).contains(&delay), "{delay}");
        }
    }
}

#[test]
fn offline_an_adaptive_circuit_opens_for_no_404() {
    // A 404 shows no outage. A 400 can be a revoked key, which fails all calls.
    let adaptive = || Policy::new().adaptive(true);
    for (policy, class, opens) in [
        (adaptive(), "404", false),
        (adaptive(), "400", true),
        (adaptive(), "503", true),
        (adaptive().max_attempts(5), "404", true),
        (Policy::new(), "404", true),
    ] {
        let mut circuit = Test::new(OnUnreachable::LocalBreaker);
        // This breaker only stands in for the cluster, to make a status with the policy.
        let mut machine = OfflineBreaker::new(
            &circuit.gate.name,
            &Default::default(),
            Some(&policy),
            None,
            1,
            circuit.now,
        );
        circuit.update(view(&machine.status().unwrap()), Source::Stream);
        circuit.gate.go_offline(circuit.now);
        for _ in 0..5 {
            let call = circuit.admit();
            circuit.fail(call, Outcomes::failure("", Some(class.into()), None));
        }
        assert_eq!(circuit.decide().unwrap().is_err(), opens, "{class} {policy:?}");
    }
}

#[test]
fn the_third_probe_in_a_row_that_returns_a_query_is_a_success() {
    use crate::outcome::ending::CallOutcome::{Ignored, Success};
    let mut circuit = closed(1, 1);
    for _ in 0..4 {
        let call = circuit.admit();
        assert_eq!(circuit.finish(call, Ending::Unrun), Ignored);
    }
    let mut circuit = half_open();
    let endings = [
        Ending::Unrun,
        Ending::Ignored,
        Ending::Unrun,
        Ending::Unrun,
        Ending::Unrun,
    ];
    let outcomes = endings.map(|ending| {
        let call = probe(&mut circuit);
        circuit.finish(call, ending)
    });
    assert_eq!(outcomes, [Ignored, Ignored, Ignored, Ignored, Success]);
}

#[test]
fn all_calls_pass_beside_a_probe_once_one_has_failed_by_its_own_circuit() {
    let mut circuit = half_open();
    // A call inside the probe is rejected: first by another circuit, and then by this one.
    for is_own in [false, true] {
        let outer = probe(&mut circuit);
        assert!(circuit.decide().is_none());
        if is_own {
            let mut wait = circuit.wait();
            verdict(other_call(&mut circuit, &mut wait)).unwrap_err();
        }
        circuit.finish(outer, Ending::Rejected);
        report(&mut circuit);
    }
    assert!(circuit.decide().is_none(), "no probe runs");
    probe(&mut circuit);
    // A call beside the probe passes, and counts only in the totals.
    assert_eq!(circuit.admit().generation(), 0);
    circuit.on_status(&status(StateName::HalfOpen, 5, 5));
    assert!(circuit.decide().is_none());
}

/// A call asks for a permit, and its request ends without an answer after a second. With
/// `NotApplied`, the request has failed. With `Cancelled`, the program has cancelled the call.
fn miss_answer(circuit: &mut Test, why: NoAnswer) {
    let Next::Acquire { permit, .. } = circuit.poll(&mut circuit.wait()) else {
        panic!("the call does not ask");
    };
    circuit.pass(1000);
    circuit.gate.on_no_answer(permit, why, circuit.now);
}

#[test]
fn a_circuit_is_offline_while_its_requests_get_no_answer() {
    let (mut circuit, half_open) = (closed(1, 1), status(StateName::HalfOpen, 2, 2));
    circuit.on_status(&half_open);
    // After 3 s without an answer, the offline breaker decides.
    (0..3).for_each(|_| miss_answer(&mut circuit, NoAnswer::NotApplied));
    // This probe of the offline breaker opens it.
    circuit.call(Outcome::Failure);
    assert!(!circuit.gate.take_effects().wants_permit, "it pauses");
    circuit.pass(1000);
    assert!(
        circuit.gate.request_in_background(circuit.now).is_none(),
        "only calls ask"
    );
    circuit.on_status(&half_open);
    assert_eq!(circuit.reject().cause, RejectionCause::Offline);
    assert!(circuit.gate.take_effects().wants_permit);
    let (permit, _) = circuit.gate.request_in_background(circuit.now).unwrap();
    circuit.pass(4000);
    circuit.call(Outcome::Success);
    assert!(!circuit.gate.take_effects().wants_permit, "one at a time");

    let granted = circuit.admission(Some(permit));
    circuit.gate.on_late_permit(&granted, Duration::ZERO, circuit.now);
    assert_eq!(circuit.admit().permit, HeldPermit::Cluster(permit));
    assert!(circuit.decide().is_none(), "the cluster decides again");
}

#[test]
fn dropped_requests_count_as_unanswered_only_if_they_go_on() {
    let mut circuit = closed(1, 1);
    circuit.on_status(&status(StateName::HalfOpen, 2, 2));
    // A cancelled request counts only if no request has been answered for 3 s.
    miss_answer(&mut circuit, NoAnswer::Cancelled);
    circuit.pass(5000);
    miss_answer(&mut circuit, NoAnswer::Cancelled);
    assert!(circuit.admit().is_probe());
    circuit.on_status(&status(StateName::HalfOpen, 4, 4));
    assert!(circuit.decide().is_none(), "another generation ends it");
}
