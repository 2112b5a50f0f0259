//! A dependency that hangs opens its circuit, also if the caller gives up before the call ends.

use std::future::pending;
use std::time::Duration;

use brama_client::testing::FakeCluster;
use brama_client::{
    CallError, Circuit, Client, Elapsed, NotMade, Policy, StateName, WithinError, circuit_breaker,
};
use tokio::time::timeout;
use tower::{ServiceBuilder, ServiceExt, service_fn};

const LIMIT: Duration = Duration::from_millis(20);
/// Also longer than [`LIMIT`] if the call begins late.
const LONGER: Duration = Duration::from_millis(250);

async fn hangs() -> Result<u32, std::io::Error> {
    pending().await
}

async fn start(settings: brama_client::ClientBuilder) -> (FakeCluster, Client, Circuit) {
    let cluster = FakeCluster::start().await.unwrap();
    let client = cluster.client_with(settings).unwrap();
    let circuit = client.circuit("bank");
    circuit.register(Policy::new().max_attempts(2)).await.unwrap();
    (cluster, client, circuit)
}

#[tokio::test(start_paused = true)]
async fn a_call_without_a_result_within_its_limit_fails() {
    let (cluster, _client, circuit) = start(Client::builder()).await;
    let works = circuit.call_within(LONGER * 1000, async { Ok::<_, String>(7) });
    assert_eq!(works.await.unwrap(), 7);
    let fails = circuit.call_within(LONGER * 1000, async { Err::<u32, _>("http://a:b@bank/?c") });
    let error = fails.await.unwrap_err();
    assert!(
        matches!(error, CallError::Inner(WithinError::Inner(_))),
        "{error:?}"
    );
    cluster.settle().await;
    let status = cluster.status(circuit.name()).unwrap();
    assert_eq!(status.last_reason.as_deref(), Some("str"));

    let error = circuit.call_within(LIMIT, hangs()).await.unwrap_err();
    assert_eq!(error.to_string(), "no result within 20ms");
    cluster.settle().await;
    let status = cluster.status(circuit.name()).unwrap();
    assert_eq!(
        (status.state, status.last_reason.as_deref()),
        (StateName::Open, Some("no result within 20ms"))
    );
    let error = circuit.call_within(LIMIT, hangs()).await.unwrap_err();
    assert!(error.is_rejected());

    // `?` with errors that are no `std::error::Error`.
    let hangs = async || -> anyhow::Result<u32> { Ok(hangs().await?) };
    let call = async || -> anyhow::Result<u32> {
        let called = circuit.call_within(LIMIT, hangs()).await;
        called.map_err(|error| error.flatten().flatten())
    };
    assert!(call().await.unwrap_err().is::<NotMade>());
    cluster.set_state(&circuit, StateName::Closed).await.unwrap();
    assert_eq!(
        call().await.unwrap_err().downcast::<Elapsed>().unwrap().limit,
        LIMIT
    );
}

/// Makes calls that something outside ends. Returns how many count as failures, and as ignored.
async fn end_calls_from_outside(cluster: &FakeCluster, circuit: &Circuit) -> (u64, u64) {
    cluster.set_state(circuit, StateName::Closed).await.unwrap();
    let before = cluster.status(circuit.name()).unwrap().totals;
    timeout(LONGER, circuit.call(hangs())).await.unwrap_err();
    let layers = ServiceBuilder::new().timeout(LONGER).layer(circuit.layer());
    let error = layers.service(service_fn(|()| hangs())).oneshot(()).await;
    assert!(error.unwrap_err().is::<tower::timeout::error::Elapsed>());
    cluster.set_state(circuit, StateName::Closed).await.unwrap();
    // The caller of a server disconnects.
    let disconnected = circuit.clone();
    let handler = tokio::spawn(async move { disconnected.call(hangs()).await });
    tokio::time::sleep(LONGER).await;
    handler.abort();
    handler.await.unwrap_err();
    drop(circuit.try_acquire().await.unwrap());
    cluster.settle().await;
    let totals = cluster.status(circuit.name()).unwrap().totals;
    (totals.failures - before.failures, totals.ignored - before.ignored)
}

#[tokio::test(start_paused = true)]
async fn a_call_that_is_dropped_after_the_limit_fails() {
    let (cluster, client, circuit) = start(Client::builder()).await;
    assert_eq!(end_calls_from_outside(&cluster, &circuit).await, (0, 4));
    circuit.set_drop_limit(Some(LIMIT)).unwrap();
    assert_eq!(end_calls_from_outside(&cluster, &circuit).await, (3, 1));
    // All handles of a client have the same setting.
    client.circuit("bank").set_drop_limit(None).unwrap();
    assert_eq!(end_calls_from_outside(&cluster, &circuit).await, (0, 4));

    let (cluster, client, circuit) = start(Client::builder().drop_limit(LIMIT)).await;
    assert_eq!(end_calls_from_outside(&cluster, &circuit).await, (3, 1));
    for _ in 0..2 {
        timeout(LONGER, circuit.call(hangs())).await.unwrap_err();
    }
    cluster.settle().await;
    let status = cluster.status(circuit.name()).unwrap();
    assert_eq!(
        (status.state, status.last_reason.as_deref()),
        (
            StateName::Open,
            Some("dropped after more than 20ms without a result")
        )
    );
    let stats = client.report_stats();
    assert_eq!((stats.waiting, stats.dropped), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn only_a_dropped_call_is_affected_by_the_limit() {
    let (cluster, _client, circuit) = start(Client::builder().drop_limit(Duration::ZERO)).await;
    for _ in 0..3 {
        circuit.call(async { Ok::<_, String>(()) }).await.unwrap();
        circuit.try_acquire().await.unwrap().ignore();
        circuit.try_acquire_owned().await.unwrap().ignore();
        circuit.try_acquire_owned().await.unwrap().success();
    }
    // A panic says nothing about the dependency.
    let panicking = circuit.clone();
    let panicked = tokio::spawn(async move {
        let work = async { panic!("on purpose") as Result<(), String> };
        panicking.call(work).await
    });
    assert!(panicked.await.unwrap_err().is_panic());
    cluster.settle().await;
    let totals = cluster.status(circuit.name()).unwrap().totals;
    assert_eq!((totals.successes, totals.failures, totals.ignored), (6, 0, 7));

    // A probe that hangs opens the circuit again.
    cluster.set_state(&circuit, StateName::HalfOpen).await.unwrap();
    let probe = circuit.try_acquire().await.unwrap();
    assert!(probe.is_probe());
    drop(probe);
    cluster.settle().await;
    assert_eq!(circuit.known_state(), Some(StateName::Open));
}

#[tokio::test(start_paused = true)]
async fn the_limit_applies_to_the_local_breaker() {
    let settings = Client::builder().drop_limit(LIMIT);
    let settings = settings.unreachable_after(Duration::from_secs(1));
    let (cluster, client, circuit) = start(settings).await;
    circuit.call(async { Ok::<_, String>(()) }).await.unwrap();
    cluster.cut_off();
    while client.health().mode != brama_client::Mode::Degraded {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    for _ in 0..2 {
        timeout(LONGER, circuit.call(hangs())).await.unwrap_err();
    }
    assert!(circuit.try_acquire().await.unwrap_err().is_rejected());
}

#[derive(Debug, thiserror::Error)]
enum Failed {
    #[error(transparent)]
    NotMade(#[from] NotMade),
    #[error(transparent)]
    Late(#[from] Elapsed),
}

#[circuit_breaker("bank", client = client, timeout = LIMIT)]
async fn balance(client: &Client, hangs: bool) -> Result<u32, Failed> {
    if hangs { pending().await } else { Ok(7) }
}

#[circuit_breaker("bank", client = client, timeout = LIMIT)]
async fn balance_as_io(client: &Client) -> anyhow::Result<u32> {
    Ok(hangs().await?)
}

#[tokio::test(start_paused = true)]
async fn a_guarded_function_has_a_timeout() {
    let (cluster, client, circuit) = start(Client::builder()).await;
    assert_eq!(balance(&client, false).await.unwrap(), 7);
    let error = balance(&client, true).await.unwrap_err();
    assert!(
        matches!(error, Failed::Late(Elapsed { limit: LIMIT, .. })),
        "{error:?}"
    );
    assert!(balance_as_io(&client).await.unwrap_err().is::<Elapsed>());
    cluster.settle().await;
    let error = balance(&client, false).await.unwrap_err();
    assert!(matches!(error, Failed::NotMade(_)), "{error:?}");
    let status = cluster.status(circuit.name()).unwrap();
    assert_eq!(status.last_reason.as_deref(), Some("no result within 20ms"));
}
