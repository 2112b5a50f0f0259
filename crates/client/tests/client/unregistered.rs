//! Calls are made while the cluster does not have their circuit.

use std::time::{Duration, Instant};

use brama_client::testing::FakeCluster;
use brama_client::{CallError, Client, Error, Mode, NotMade, Policy, StateName, circuit_breaker};
use brama_harness::in_process::{Cluster, Options};
use brama_harness::within;
use futures::future::join_all;

use crate::support::patient;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
struct Failed(String);

impl From<NotMade> for Failed {
    fn from(not_made: NotMade) -> Self {
        Self(not_made.to_string())
    }
}

/// The program starts without the cluster, which has no room for the circuit when it comes back.
#[tokio::test(flavor = "multi_thread")]
async fn a_circuit_that_the_cluster_refuses_later_has_a_local_breaker() {
    let options = Options {
        links: true,
        ..Options::default()
    };
    let cluster = Cluster::start(options.with(&[("limits.max_circuits", "1")])).await;
    let client = patient()
        .endpoints([cluster.address(0).to_string()])
        .unreachable_after(Duration::from_secs(1))
        .connect()
        .await
        .unwrap();
    let policy = Policy::new().max_attempts(3);
    client
        .circuit("first")
        .register_with(policy.clone())
        .await
        .unwrap();
    cluster.link(0).down();
    within("the client is degraded", async {
        while client.health().mode != Mode::Degraded {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    })
    .await;
    let second = client.with_timeout(Duration::from_millis(100)).circuit("second");
    let error = second.register_with(policy).await.unwrap_err();
    assert!(!matches!(error, Error::LimitReached { .. }), "{error:?}");
    let works = async || second.call(async { Ok::<_, String>(()) }).await;
    works().await.unwrap();
    cluster.link(0).up();
    within("the client is connected", async {
        while client.health().mode != Mode::Connected {
            works().await.unwrap();
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    })
    .await;
    let connected_at = Instant::now();
    while connected_at.elapsed() < Duration::from_secs(1) {
        works().await.unwrap();
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    for _ in 0..3 {
        let result = second.call(async { Err::<(), _>("boom") }).await;
        assert!(matches!(result, Err(CallError::Inner("boom"))), "{result:?}");
    }
    assert!(works().await.unwrap_err().is_rejected());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_circuit_beyond_the_capacity_keeps_the_policy_of_its_program() {
    let cluster = Cluster::start(Options::default().with(&[("limits.max_circuits", "1")])).await;
    let settings = patient().endpoints([cluster.address(0).to_string()]);
    let client = settings.connect().await.unwrap();
    let [first, second] = ["first", "second"].map(|name| client.circuit(name));
    let policy = Policy::new().max_attempts(2);
    first.register_with(policy.clone()).await.unwrap();
    let error = second.register_with(policy).await.unwrap_err();
    assert!(matches!(error, Error::LimitReached { .. }), "{error:?}");
    assert_eq!([first.is_refused(), second.is_refused()], [false, true]);
    for is_rejected in [false, false, true] {
        let error = second.call(async { Err::<(), _>("boom") }).await.unwrap_err();
        assert_eq!(error.is_rejected(), is_rejected, "{error:?}");
    }
    cluster.stop().await;
}

/// Such a function cannot wait for the cluster in the only thread of a runtime.
#[tokio::test(start_paused = true)]
async fn functions_that_are_not_async_are_called_before_their_circuit_is_registered() {
    #[circuit_breaker("new", client = client, policy = Policy::new().max_attempts(2))]
    fn guarded(client: &Client) -> Result<(), Failed> {
        Ok(())
    }
    let cluster = FakeCluster::start().await.unwrap();
    let settings = Client::builder().report_interval(Duration::from_secs(60));
    let client = cluster.client_with(settings).unwrap();
    // Meanwhile the client finds out that the cluster does not have the circuit.
    for _ in 0..100 {
        assert_eq!(guarded(&client), Ok(()));
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    client.flush().await.unwrap();
    let totals = cluster.status(client.circuit("new").name()).unwrap().totals;
    assert_eq!(totals.successes, 100);
}

/// The clients register them one after the other, while their outcomes are reported together.
#[tokio::test(flavor = "multi_thread")]
async fn outcomes_of_many_circuits_count_after_a_start_without_the_cluster() {
    let cluster = FakeCluster::start().await.unwrap();
    cluster.cut_off();
    let settings = patient().acquire_timeout(Duration::from_millis(10));
    let clients = [(); 3].map(|()| cluster.client_with(settings.clone()).unwrap());
    let names: Vec<_> = (0..30).map(|n| format!("late-{n}")).collect();
    for client in &clients {
        let start = names.iter().map(async |name| {
            let circuit = client.with_timeout(Duration::from_millis(10)).circuit(name);
            circuit.register_with(Policy::new()).await.unwrap_err();
            circuit.call(async { Ok::<_, String>(()) }).await.unwrap();
        });
        join_all(start).await;
    }
    cluster.reconnect();
    for client in &clients {
        client.flush().await.unwrap();
        let stats = client.report_stats();
        assert_eq!((stats.acknowledged, stats.not_found), (30, 0), "{stats:?}");
    }
    for name in &names {
        let status = cluster.status(clients[0].circuit(name).name()).unwrap();
        assert_eq!(status.totals.successes, 3, "{name}");
    }
}

/// The client asks the new cluster for a permit before it knows that the circuit is gone.
#[tokio::test]
async fn calls_are_made_or_rejected_while_an_empty_cluster_replaces_that_of_a_half_open_circuit() {
    let cluster = FakeCluster::start().await.unwrap();
    let client = cluster.client_with(patient()).unwrap();
    let circuit = client.circuit("payment_api");
    circuit.register_with(Policy::new()).await.unwrap();
    cluster.set_state(&circuit, StateName::HalfOpen).await.unwrap();
    let calls = async {
        for _ in 0..50 {
            let result = circuit.call(async { Ok::<_, String>(()) }).await;
            assert!(
                result.is_ok() || result.as_ref().is_err_and(CallError::is_rejected),
                "{result:?}"
            );
            tokio::task::yield_now().await;
        }
    };
    tokio::join!(cluster.replace(), calls);
}

#[tokio::test(start_paused = true)]
async fn the_first_call_registers_a_circuit_and_an_unregistered_one_has_the_offline_breaker() {
    let cluster = FakeCluster::start().await.unwrap();
    let client = cluster.client().unwrap();
    let circuit = client.circuit("new");
    let fail = async || circuit.call(async { Err::<(), _>("boom") }).await.unwrap_err();
    assert!(matches!(fail().await, CallError::Inner(_)));
    client.flush().await.unwrap();
    assert_eq!(circuit.status().await.unwrap().totals.failures, 1);

    let operator = cluster.client().unwrap().circuit("new");
    assert!(operator.unregister(None).await.unwrap());
    cluster.settle().await;
    for _ in 0..5 {
        assert!(matches!(fail().await, CallError::Inner(_)));
    }
    assert!(fail().await.is_rejected());
    client.flush().await.unwrap();
    assert!(matches!(circuit.status().await, Err(Error::NotFound { .. })));
}
