//! Calls that their callers drop, in real time. `admission/throttle.rs` tests the exact bounds.

use std::future::pending;
use std::time::Duration;

use brama_client::{CallError, Circuit, Policy};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::support::Cluster;

/// Waits can differ by a tenth, which leaves room for a busy machine.
const CALLER_TIMEOUT: Duration = Duration::from_secs(2);

/// Begins a call that hangs every 100 ms, until one is rejected. Returns the text of that.
async fn hang_until_rejected(circuit: &Circuit) -> String {
    let mut calls = JoinSet::new();
    loop {
        let circuit = circuit.clone();
        calls.spawn(
            async move { timeout(CALLER_TIMEOUT, circuit.call(pending::<Result<(), String>>())).await },
        );
        sleep(Duration::from_millis(100)).await;
        while let Some(end) = calls.try_join_next() {
            if let Ok(Err(rejected @ CallError::Rejected { .. })) = end.unwrap() {
                return rejected.to_string();
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hang_under_an_outer_timeout_is_throttled_and_no_failure() {
    let cluster = Cluster::start().await;
    let client = cluster.client(0);
    let of_policy = [false, true].map(async |is_adaptive| {
        let circuit = client.circuit(format!("hung-{is_adaptive}"));
        circuit
            .register(Policy::new().adaptive(is_adaptive))
            .await
            .unwrap();
        let rejection = timeout(Duration::from_secs(60), hang_until_rejected(&circuit))
            .await
            .unwrap();
        assert!(
            rejection.contains("(unanswered)") && rejection.contains("forced_closed"),
            "{rejection}"
        );
        // An answer ends the throttle.
        while circuit.call(async { Ok::<_, String>(()) }).await.is_err() {
            sleep(Duration::from_millis(100)).await;
        }
        let _running = [
            circuit.try_acquire().await.unwrap(),
            circuit.try_acquire().await.unwrap(),
        ];
        client.flush().await.unwrap();
        assert_eq!(circuit.status().await.unwrap().totals.failures, 0);
    });
    futures::future::join_all(of_policy).await;
    cluster.stop().await;
}
