//! The waits for a ready circuit. The conformance scenarios test the rule with real nodes.

use std::time::Duration;

use brama_client::testing::FakeCluster;
use brama_client::{Circuit, Client, Expiry, Policy, StateName, blocking};
use futures::FutureExt;
use tokio::time::Instant;

use crate::support::{LONG, TIMEOUT};

fn opens_at_once(open_ms: u64) -> Policy {
    Policy::new().max_attempts(1).expiry(Expiry::Ms(open_ms))
}

/// An open circuit of a standalone client.
async fn open_for_a_minute() -> (Client, Circuit) {
    let client = Client::builder().standalone(true).connect_lazy().unwrap();
    let circuit = client.circuit("a");
    circuit.register(opens_at_once(60_000)).await.unwrap();
    assert_eq!(circuit.wait_ready(Duration::ZERO).now_or_never(), Some(true));
    circuit.try_acquire().await.unwrap().failure("boom");
    (client, circuit)
}

#[tokio::test(start_paused = true)]
async fn a_wait_ends_by_its_deadline_or_with_the_open_period() {
    let (client, _circuit) = open_for_a_minute().await;
    let (another_handle, began) = (client.circuit("a"), Instant::now());
    assert_eq!(another_handle.ready_in().as_secs(), 60);
    assert!(!another_handle.wait_ready(Duration::from_secs(10)).await);
    assert_eq!(began.elapsed().as_secs(), 10);
    assert!(another_handle.wait_ready(Duration::MAX).await);
    assert_eq!(began.elapsed().as_secs(), 60);
    assert!(another_handle.try_acquire().await.unwrap().is_probe());
}

#[tokio::test(start_paused = true)]
async fn closing_the_client_ends_each_wait() {
    let ((client, circuit), began) = (open_for_a_minute().await, Instant::now());
    let (is_ready, _) = tokio::join!(circuit.wait_ready(LONG), client.close());
    assert!(!is_ready && !circuit.wait_ready(LONG).await);
    assert!(began.elapsed() < TIMEOUT && !circuit.ready_in().is_zero());
}

#[tokio::test(start_paused = true)]
async fn a_view_of_the_fake_cluster_ends_a_wait() {
    let cluster = FakeCluster::start().await.unwrap();
    let circuit = cluster.client().unwrap().circuit("a");
    circuit.register(opens_at_once(600_000)).await.unwrap();
    cluster.set_state(&circuit, StateName::Open).await.unwrap();
    let began = Instant::now();
    assert!(circuit.ready_in() > TIMEOUT);
    let (is_ready, _) = tokio::join!(
        circuit.wait_ready(LONG),
        cluster.set_state(&circuit, StateName::Closed)
    );
    assert!(is_ready && began.elapsed() < TIMEOUT);
}

#[test]
fn the_blocking_client_waits_too() {
    let client = blocking::Client::connect_lazy(Client::builder().standalone(true)).unwrap();
    for (name, open_ms, timeout, expected) in [
        ("a", 600_000, Duration::from_millis(5), false),
        ("b", 20, LONG, true),
    ] {
        let circuit = client.circuit(name);
        circuit.register_with(opens_at_once(open_ms)).unwrap();
        circuit.try_acquire().unwrap().failure("boom");
        assert_eq!(circuit.wait_ready(timeout), expected);
        assert_eq!(circuit.ready_in().is_zero(), expected);
    }
}
