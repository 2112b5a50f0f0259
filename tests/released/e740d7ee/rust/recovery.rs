//! A half-open circuit closes, however the program combines its calls.

use std::time::Duration;

use brama_client::testing::FakeCluster;
use brama_client::{CallError, Circuit, Client, NotMade, Policy, StateName};
use tokio::time::sleep;

/// Runs `request` against a half-open circuit of a cluster, and against one without a cluster.
/// It must fail at most once.
async fn recovers(request: impl AsyncFn(&Circuit) -> bool) {
    let cluster = FakeCluster::start().await.unwrap();
    let standalone = Client::builder().standalone(true).connect().await.unwrap();
    for client in [cluster.client().unwrap(), standalone] {
        let (circuit, expiry) = (client.circuit("bank"), Duration::from_secs(60));
        circuit
            .register(Policy::new().max_attempts(1).expiry(expiry))
            .await
            .unwrap();
        circuit.call(async { Err::<(), _>("down") }).await.unwrap_err();
        cluster.settle().await;
        cluster.advance(expiry).await;
        sleep(expiry).await;
        assert_eq!(circuit.known_state(), Some(StateName::HalfOpen));
        request(&circuit).await;
        cluster.settle().await;
        sleep(Duration::from_secs(2)).await;
        assert!(request(&circuit).await);
        cluster.settle().await;
        assert_eq!(circuit.known_state(), Some(StateName::Closed));
    }
}

async fn takes(seconds: u64) -> Result<(), String> {
    sleep(Duration::from_secs(seconds)).await;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn with_parallel_calls_that_cancel_each_other() {
    recovers(async |circuit| {
        let call = || circuit.call(takes(5));
        tokio::try_join!(call(), call(), call()).is_ok()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn with_a_nested_call_in_another_task() {
    recovers(async |circuit| {
        let inner = circuit.clone();
        let work = async {
            let spawned = tokio::spawn(async move { inner.call(async { Ok::<_, NotMade>(()) }).await });
            spawned.await.unwrap().map_err(CallError::flatten)
        };
        circuit.call(work).await.is_ok()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn with_calls_that_take_longer_than_the_probe_timeout() {
    let client = Client::builder().standalone(true).connect().await.unwrap();
    let (circuit, expiry) = (client.circuit("bank"), Duration::from_secs(1));
    circuit
        .register(Policy::new().max_attempts(1).expiry(expiry))
        .await
        .unwrap();
    circuit.call(async { Err::<(), _>("down") }).await.unwrap_err();
    sleep(expiry).await;
    circuit.call(takes(35)).await.unwrap();
    assert_eq!(circuit.known_state(), Some(StateName::Closed));
}
