//! An adaptive circuit with real nodes and several clients.

use std::time::Duration;

use brama_client::{CallError, Circuit, CircuitStatus, Policy};

use crate::support::{Cluster, within};

/// Each client makes five calls. Returns the share that was admitted.
async fn round(circuits: &[Circuit], fails: bool) -> f64 {
    let mut admitted = 0;
    for circuit in circuits.iter().cycle().take(5 * circuits.len()) {
        let result = circuit
            .call(async { if fails { Err("refused") } else { Ok(()) } })
            .await;
        admitted += usize::from(!matches!(result, Err(CallError::Rejected { .. })));
    }
    tokio::time::sleep(Duration::from_millis(50)).await;
    admitted as f64 / (5 * circuits.len()) as f64
}

async fn call_until(
    circuits: &[Circuit],
    fails: bool,
    holds: impl Fn(&CircuitStatus) -> bool,
) -> CircuitStatus {
    let calls = async {
        loop {
            round(circuits, fails).await;
            if let Some(status) = circuits[0].status().await.ok().filter(&holds) {
                return status;
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(60), calls)
        .await
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_continues_the_shedding_and_its_incident() {
    let mut cluster = Cluster::with_elections().await;
    let mut circuits = Vec::new();
    for i in 0..4 {
        let circuit = cluster.client(i % 3).circuit("a");
        circuit.register_with(Policy::new().adaptive(true)).await.unwrap();
        circuits.push(circuit);
    }
    call_until(&circuits, false, |status| status.totals.successes > 200).await;
    let is_stopped = |status: &CircuitStatus| status.shedding.is_some_and(|shedding| shedding.share() <= 0.2);
    let incident = call_until(&circuits, true, is_stopped).await.incident.unwrap();
    assert_eq!(incident.trigger.name(), "adaptive");
    within("the clients obey", async {
        while round(&circuits, true).await > 0.2 {}
    })
    .await;

    cluster.down(cluster.leader().await).await;
    let mut admitted = 0.0;
    for _ in 0..30 {
        admitted += round(&circuits, true).await / 30.0;
    }
    assert!(admitted < 0.35, "{admitted}");

    let admits_all = |status: &CircuitStatus| status.obeyed_shedding().is_none();
    let recovered = call_until(&circuits, false, admits_all).await;
    assert!(recovered.incident.is_none_or(|lasting| lasting.id == incident.id));
    within("the clients return", async {
        while round(&circuits, false).await < 1.0 {}
    })
    .await;
    let ended = call_until(&circuits, false, |status| status.incident.is_none()).await;
    assert_eq!((ended.shedding, ended.openings_in_a_row), (None, 0));
    cluster.stop().await;
}
