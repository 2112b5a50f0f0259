//! The short open periods of a fleet, with real nodes and their controllers.

use std::time::{Duration, Instant};

use brama_client::{CallError, Circuit, Policy};

use crate::support::{Cluster, within};

/// Each client makes a call. Returns how many were admitted.
async fn round(circuits: &[Circuit], result: Result<(), &str>) -> usize {
    let mut admitted = 0;
    for circuit in circuits {
        let result = circuit.call(async { result }).await;
        admitted += usize::from(!matches!(result, Err(CallError::Rejected { .. })));
    }
    tokio::time::sleep(Duration::from_millis(200)).await;
    admitted
}

/// Returns the admitted calls. A period of a minute would take longer than the limit of [`within`].
async fn fail_until_opening(circuits: &[Circuit], number: u32) -> usize {
    within("the circuit opens", async {
        let mut admitted = 0;
        while !circuits[0]
            .status()
            .await
            .is_ok_and(|status| status.openings_in_a_row >= number)
        {
            admitted += round(circuits, Err("refused")).await;
        }
        admitted
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_continues_the_short_periods_of_an_outage() {
    let mut cluster = Cluster::with_elections().await;
    let circuits: Vec<_> = (0..6).map(|i| cluster.client(i % 3).circuit("a")).collect();
    circuits[0].register_with(Policy::new()).await.unwrap();
    // Only time makes a fleet established. It counts from the reports of all clients.
    within("the clients report", async {
        while !circuits[0]
            .status()
            .await
            .is_ok_and(|status| status.totals.successes > 12)
        {
            round(&circuits, Ok(())).await;
        }
    })
    .await;
    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(6) {
        round(&circuits, Ok(())).await;
    }
    fail_until_opening(&circuits, 2).await;

    cluster.down(cluster.leader().await).await;
    let admitted = fail_until_opening(&circuits, 4).await;
    assert!(admitted <= circuits.len(), "{admitted} calls");
    within("the clients return", async {
        while round(&circuits, Ok(())).await < circuits.len() {}
    })
    .await;
    cluster.stop().await;
}
