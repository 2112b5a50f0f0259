//! Tests of the decision about a call, above all while a circuit is half-open.
//!
//! Each test drives one circuit with a clock that it moves: `pass(100)` lets 100 ms go by. The test
//! plays the cluster. `closed(1, 1)` is a closed circuit, and `status(state, 3, 3)` is a new state
//! from the cluster. Their numbers are the generation, which rises with each change of the state,
//! and the revision, which orders the cluster's messages. `admit` and `reject` begin a call, and
//! assert that decision. `poll` says what a waiting call does next. A *verdict* is the final
//! decision about a call.
//!
//! Terms:
//!
//! - A *probe* is a call that a half-open circuit admits to test the dependency. A *permit* is the
//!   cluster's permission for one probe.
//! - A *sibling* is a call that begins before a probe is 100 ms old. Some programs start several
//!   calls together, and cancel all if one fails, as `try_join!` does. The rejection of a sibling
//!   then cancels each probe, and the circuit never closes. So if a program cancels a probe within
//!   250 ms after such a rejection, later siblings wait for their probe instead. In the tests,
//!   `Ending::Dropped` is such a cancellation.
//! - The *offline breaker* is a circuit breaker in this process. It decides while the client is
//!   *offline*, which means that it cannot reach a working cluster.

use brama_core::policy::Policy;
use brama_core::report::Outcome;

use super::*;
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

/// Reports the waiting outcomes. Then lets 2 s go by, so that the client's pause after a refused
/// permit is over.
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
    // `decide` gives `None` for a call that cannot be decided at once. This one needs a permit.
    assert!(circuit.decide().is_none());
    request(&mut circuit);
    // At revision 4, the cluster no longer has the circuit.
    circuit.on_missing(4);
    assert!(matches!(circuit.poll(&mut circuit.wait()), Next::NotRegistered));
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

    // The built-in policy opens a circuit after five failures in a row.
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
    // The program has registered the circuit. Five failures would open it, so new calls are *held*:
    // they wait for the cluster's answer to the report of those failures.
    let mut circuit = Test::new(OnUnreachable::LocalBreaker);
    let begin = |registration: &mut Registration| registration.begin(Arc::new(Policy::new().into()), false);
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
    // The call is woken and tries to register the circuit. That gets no answer here, so the client
    // admits the call by itself.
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
        // A call that begins 100 ms after the probe is no sibling, but one after 99 ms is. So only
        // the second cancelled probe makes siblings wait.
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
        // A sibling is *overdue* after a quarter of its timeout, which is 1 s of the 4 s of
        // `hasty`. The first 8 overdue siblings of a probe pass without a permit. The ninth waits,
        // and is rejected when its timeout has passed.
        circuit.pass(1000);
        for mut overdue in [hasty; 8] {
            // The call is no probe. Its generation 0 makes it count only in the statistics.
            // `shares` says what a call inside this one gets. With `Inside::Probe`, that call
            // passes too, because its rejection would also make the program cancel the probe.
            let passed = verdict(other_call(&mut circuit, &mut overdue)).unwrap();
            assert_eq!(
                (passed.is_probe(), passed.generation(), passed.shares()),
                (false, 0, Inside::Probe)
            );
        }
        assert!(matches!(other_call(&mut circuit, &mut hasty), Next::Wait(_)));
        circuit.pass(4000);
        // A new call is too late to be a sibling, so it is rejected at once.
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

/// Runs one probe beside `siblings` other calls, and ends it after `ms`. Returns how many of the
/// other calls have waited.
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
        // The numbers say after how many milliseconds the program cancels each probe. Over 250 ms
        // after a sibling's rejection, the cause is unsure, and the probe is a *late round*. After
        // three late rounds, the client tries whether waiting helps: the siblings of the fourth
        // probe wait. That probe is cancelled too, so the siblings of the fifth are rejected again.
        // The fifth is cancelled within 250 ms, so all later siblings wait.
        let waiting =
            [251, 700, 700, 700, 250, 700, 700].map(|ms| round(&mut circuit, siblings, ms, Ending::Dropped));
        assert_eq!(waiting, [0, 0, 0, siblings, 0, siblings, siblings]);
    }
}

#[test]
fn late_rounds_count_across_openings_but_not_closings() {
    for (between, waiting) in [(StateName::Open, 2), (StateName::Closed, 0)] {
        let mut circuit = half_open();
        // A probe that is cancelled after 700 ms is a late round, as in the previous test. With
        // this limit it also counts as a failure, so the state changes after each round. Only if
        // the client remembers all three rounds do the 2 siblings of the next probe wait.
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
fn advice_grows_after_the_open_period_and_delays_no_admission() {
    // A rejection says when to retry. While the circuit is open, that is the rest of its *open
    // period*. After that period, the client gives *advice*: 0.5 s plus twice the time since the
    // first such rejection, and at most 20 s, times a random factor from 1 to 1.5.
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
        // Each pair has the time that passes, and the least advice after it. For example, the
        // second rejection here is 2 s after the first one of all: 0.5 + 2 × 2 = 4.5 s. The last
        // one comes over a second after all advised times, so the advice begins again.
        for (pause, least) in [
            (500, 1500),
            (1500, 4500),
            (4500, 13_500),
            (13_500, 20_000),
            (32_000, 500),
        ] {
            circuit.pass(pause);
            let mut wait = circuit.wait();
            let advice = ms(verdict(other_call(&mut circuit, &mut wait)).unwrap_err());
            assert!((least..least * 3 / 2).contains(&advice), "{advice}");
        }
    }
}

#[test]
fn offline_an_adaptive_circuit_opens_for_no_404() {
    // An adaptive circuit takes a 404 for a wrong request, which shows no outage. A 400 can also
    // mean a revoked key, which fails all calls, so it counts like a 503. A 404 counts too if the
    // user has set `max_attempts`, or if the circuit is not adaptive.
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
fn all_calls_pass_beside_a_probe_once_one_has_failed_by_its_own_circuit() {
    let mut circuit = half_open();
    // A probe can make a call of its own circuit on another task, where the client cannot recognize
    // it. `Ending::Rejected` says that a probe has failed because a call inside it was rejected.
    // The first time, another circuit has rejected that call, which changes nothing. The second
    // time, this circuit has.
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
    // A call beside the probe now passes. Generation 0 makes it count only in the statistics. A new
    // state ends that treatment.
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
    // After 3 s without an answer, the offline breaker decides. Calls then only ask for requests in
    // the background, which are at least a second apart.
    (0..3).for_each(|_| miss_answer(&mut circuit, NoAnswer::NotApplied));
    // This call is a probe of the offline breaker, and opens it. `wants_permit` is how the circuit
    // asks the client to send a request in the background.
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
    // One cancelled request does not make the circuit offline. A second one does, because no
    // request has been answered for over 3 s by then.
    miss_answer(&mut circuit, NoAnswer::Cancelled);
    circuit.pass(5000);
    miss_answer(&mut circuit, NoAnswer::Cancelled);
    assert!(circuit.admit().is_probe());
    circuit.on_status(&status(StateName::HalfOpen, 4, 4));
    assert!(circuit.decide().is_none(), "another generation ends it");
}
