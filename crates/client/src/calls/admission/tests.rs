use std::sync::atomic::Ordering;

use brama_core::CircuitName;
use brama_core::policy::Policy;
use brama_core::report::Outcome;

use super::*;
use crate::cache::client_state::ClientState;
use crate::cache::tests::{circuit, clock, closed, end, status, take_items};

fn allowed(cached: &CachedCircuit) -> AdmittedCall {
    match decide(cached) {
        CachedDecision::Allowed(call) => call,
        other => panic!("{other:?}"),
    }
}

fn rejected(cached: &CachedCircuit) -> Rejection {
    match decide(cached) {
        CachedDecision::Rejected(rejection) => rejection,
        other => panic!("{other:?}"),
    }
}

#[test]
fn each_state_has_its_decision() {
    let cached = circuit(OnUnreachable::default());
    assert!(matches!(decide(&cached), CachedDecision::Unknown));
    cached.update_from_status(&status(StateName::Closed, 1, 1), &clock());
    allowed(&cached);
    cached.update_from_status(&status(StateName::Open, 2, 2), &clock());
    let rejection = rejected(&cached);
    assert_eq!(
        (rejection.state, rejection.generation, rejection.reason.as_deref()),
        (StateName::Open, 2, Some("boom"))
    );
    cached.update_from_status(&status(StateName::HalfOpen, 3, 3), &clock());
    assert!(matches!(decide(&cached), CachedDecision::NeedsPermit));
    cached.update_not_registered(4, false);
    assert!(matches!(decide(&cached), CachedDecision::NotRegistered));
}

#[test]
fn a_degraded_client_decides_as_configured_and_reports_later() {
    let allow = circuit(OnUnreachable::Allow);
    allow.update_from_status(&status(StateName::Open, 2, 1), &clock());
    allow.enter_degraded_mode();
    end(&allow, allowed(&allow), Outcome::Success);
    let reject = circuit(OnUnreachable::Reject);
    reject.update_from_status(&status(StateName::Closed, 2, 1), &clock());
    reject.enter_degraded_mode();
    rejected(&reject);

    let breaker = closed(2, 1);
    breaker.enter_degraded_mode();
    for _ in 0..5 {
        end(&breaker, allowed(&breaker), Outcome::Failure);
    }
    assert_eq!(rejected(&breaker).state, StateName::Open);
    let late = AdmittedCall::without_permit(breaker.packed_state());
    breaker.update_from_status(&status(StateName::Closed, 2, 1), &clock());
    end(&breaker, late, Outcome::Success);
    // The local breaker opened and has not closed since, so its failures count in the cluster.
    let items = take_items(&breaker);
    assert_eq!(
        (items[0].0.generation, items[0].0.summary.longest_failures),
        (Some(2), 5)
    );
    allowed(&breaker);
}

#[tokio::test(start_paused = true)]
async fn a_held_call_is_decided_when_an_empty_cluster_answers() {
    let mut state = ClientState::new(OnUnreachable::LocalBreaker);
    state.has_holds.store(true, Ordering::Relaxed);
    state.acquire_timeout = Duration::from_secs(60);
    let cached = CachedCircuit::new(CircuitName::new(None, "payment_api").unwrap(), Arc::new(state));
    cached.begin_registration(Policy::new().into(), false).confirm();
    cached.update_from_status(&status(StateName::Closed, 2, 9), &clock());
    for _ in 0..5 {
        end(&cached, allowed(&cached), Outcome::Failure);
    }
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let client = Client::builder().endpoints([silent.local_addr().unwrap().to_string()]);
    let client = client.connect_lazy().unwrap();
    let mut call = std::pin::pin!(ask_cluster(&client, &cached, None));
    assert!(call.as_mut().now_or_never().is_none(), "the call is held");

    cached.accept_any_revision();
    cached.update_not_registered(1, false);
    let result = call.await;
    assert!(!matches!(result, Err(CallError::Cluster(_))), "{result:?}");
}
