//! Calls that their callers drop, in real time. `admission/abandoned.rs` tests the exact bounds.

use std::future::pending;
use std::time::Duration;

use brama_client::{Circuit, Client, Policy};
use futures::future::{join_all, select};
use tokio::time::{sleep, timeout};

use crate::support::Cluster;

/// Far over twice the normal duration, also on a busy machine.
const PATIENCE: Duration = Duration::from_secs(2);

async fn work(circuit: &Circuit, takes: Duration) {
    let work = async {
        sleep(takes).await;
        Ok::<_, String>(())
    };
    circuit.call(work).await.unwrap();
}

async fn hang(circuit: &Circuit) {
    circuit.call(pending::<Result<(), String>>()).await.unwrap();
}

/// Runs `load` after quick successes, with the built-in policy and with `adaptive`. Returns the
/// failures and the ignored calls of each.
async fn counts(client: &Client, name: &str, load: impl AsyncFn(&Circuit)) -> Vec<(u64, u64)> {
    let of_policy = [false, true].map(async |is_adaptive| {
        let circuit = client.circuit(format!("{name}-{is_adaptive}"));
        circuit
            .register(Policy::new().adaptive(is_adaptive))
            .await
            .unwrap();
        for _ in 0..3 {
            work(&circuit, Duration::ZERO).await;
        }
        // The fast path knows the time of a success only roughly.
        sleep(Duration::from_millis(300)).await;
        load(&circuit).await;
        client.flush().await.unwrap();
        let totals = circuit.status().await.unwrap().totals;
        (totals.failures, totals.ignored)
    });
    join_all(of_policy).await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_hang_under_an_outer_timeout_is_a_failure() {
    let cluster = Cluster::start().await;
    let client = cluster.client(0);
    let leave = async |circuit: &Circuit| {
        timeout(PATIENCE, hang(circuit)).await.unwrap_err();
    };
    let (hung, group, hedged, long, unlimited) = tokio::join!(
        counts(&client, "hung", leave),
        counts(&client, "group", async |circuit| {
            let calls = join_all([(); 4].map(|()| hang(circuit)));
            timeout(PATIENCE, calls).await.unwrap_err();
        }),
        counts(&client, "hedged", async |circuit| {
            let second = async {
                sleep(PATIENCE).await;
                work(circuit, Duration::ZERO).await;
            };
            select(Box::pin(hang(circuit)), Box::pin(second)).await;
        }),
        counts(&client, "long", async |circuit| {
            work(circuit, 2 * PATIENCE).await;
            leave(circuit).await;
        }),
        counts(&client, "unlimited", async |circuit| {
            circuit.set_drop_limit(None).unwrap();
            leave(circuit).await;
        }),
    );
    assert_eq!(hung, [(1, 0); 2]);
    assert_eq!(group, [(1, 3); 2]);
    assert_eq!([hedged, long, unlimited], [[(0, 1); 2]; 3]);
    let status = client.circuit("hung-false").status().await.unwrap();
    assert!(format!("{status:?}").contains("abandoned after "), "{status:?}");
    cluster.stop().await;
}
