//! Clients follow the views of the fake cluster.

use brama_core::policy::Policy;

use super::*;
use crate::{CallError, Decision};

async fn start(policy: Policy) -> (FakeCluster, Circuit) {
    let cluster = FakeCluster::start().await.unwrap();
    let settings = Client::builder().report_interval(Duration::from_secs(600));
    let circuit = cluster
        .client_with(settings.reasons(crate::Reasons::Text))
        .unwrap()
        .circuit("a");
    circuit.register_with(policy).await.unwrap();
    cluster.settle().await;
    (cluster, circuit)
}

async fn within(what: &str, wait: impl Future<Output = ()>) {
    tokio::time::timeout(SETTLE_TIMEOUT, wait).await.expect(what);
}

async fn fail(circuit: &Circuit) {
    let result = circuit.call(async { Err::<(), _>(std::io::Error::other("boom")) });
    assert!(matches!(result.await, Err(CallError::Inner(_))));
}

fn rejection(circuit: &Circuit) -> crate::Rejection {
    match circuit.decide() {
        Decision::Reject(rejection) => rejection,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_circuit_opens_recovers_obeys_a_mode_and_is_unregistered() {
    let (cluster, circuit) = start(Policy::new().max_attempts(2)).await;
    // Nothing is reported meanwhile, and no call waits.
    for _ in 0..4 {
        fail(&circuit).await;
    }
    cluster.settle().await;
    let opened = rejection(&circuit);
    assert_eq!(opened.reason.as_deref(), Some("boom"));
    assert_eq!(
        opened.opened_at,
        cluster.status(circuit.name()).unwrap().opened_at
    );
    assert!(opened.retry_after.unwrap() > Duration::from_secs(50));

    cluster.set_mode(&circuit, CircuitMode::ForcedOpen).await.unwrap();
    let forced = rejection(&circuit);
    assert_eq!(
        (forced.reason.as_deref(), forced.retry_after),
        (Some(SET_BY_TEST), None)
    );
    cluster.set_mode(&circuit, CircuitMode::Normal).await.unwrap();
    assert_eq!(rejection(&circuit).reason.as_deref(), Some("boom"));

    cluster.advance(Duration::from_secs(60)).await;
    assert_eq!(circuit.known_state(), Some(StateName::HalfOpen));
    circuit.try_acquire().await.unwrap().success();
    cluster.settle().await;
    assert_eq!(circuit.known_state(), Some(StateName::Closed));

    let other = cluster.client().unwrap().circuit("a");
    assert!(other.unregister(None).await.unwrap());
    cluster.settle().await;
    fail(&circuit).await;
    fail(&circuit).await;
    cluster.settle().await;
    assert!(
        circuit.try_acquire().await.is_err(),
        "the offline breaker has the declared policy"
    );
    assert!(matches!(circuit.status().await, Err(Error::NotFound { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_suspect_stops_and_the_circuit_stays_closed() {
    let (cluster, circuit) = start(Policy::new().max_attempts(2).min_reporters(2)).await;
    fail(&circuit).await;
    fail(&circuit).await;
    cluster.settle().await;
    assert_eq!(rejection(&circuit).state, StateName::Open);
    assert_eq!(cluster.status(circuit.name()).unwrap().state, StateName::Closed);
}

#[tokio::test(start_paused = true)]
async fn a_new_policy_changes_how_often_the_client_reports() {
    let (cluster, circuit) = start(Policy::new()).await;
    let other = cluster.client().unwrap().circuit("a");
    let set = Policy::new()
        .failure_rate_threshold(0.5)
        .window(crate::Window::Ms(1000));
    other
        .configure(crate::Configure {
            set,
            clear: Vec::new(),
        })
        .await
        .unwrap();
    let short_interval = &circuit.cached().unwrap().client().short_interval;
    within("successes are reported without a flush", async {
        while cluster.status(circuit.name()).unwrap().totals.successes == 0 {
            circuit.try_acquire().await.unwrap().success();
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
    let set = Policy::new().failure_rate_threshold(0.0);
    other
        .configure(crate::Configure {
            set,
            clear: Vec::new(),
        })
        .await
        .unwrap();
    within("reports slow down again", async {
        while short_interval.interval().is_some() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_response_to_a_report_has_the_suspension() {
    let cluster = FakeCluster::start().await.unwrap();
    let client = cluster.client().unwrap();
    let policy = Policy::new().max_attempts(2).min_reporters(2);
    let registered = cluster
        .client()
        .unwrap()
        .circuit("a")
        .register_with(policy)
        .await
        .unwrap();
    // This does not start the task that watches.
    let cached = client.registry().get_or_insert(&registered.circuit.name).unwrap();
    cached.update_from_response(&registered.circuit);
    for _ in 0..2 {
        crate::Permit::new(&cached, cached.admit_if_closed().unwrap()).failure("");
    }
    client.reports().flush(Duration::from_secs(10)).await.unwrap();
    assert!(!cached.read(|gate| gate.is_known()));
    assert!(
        cached
            .change(|gate, now| gate.try_decide(crate::admission::Inside::Nothing, now))
            .unwrap()
            .is_err()
    );
}
