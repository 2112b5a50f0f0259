//! An adaptive circuit with real nodes and several clients.

use std::time::{Duration, Instant};

use brama_client::{
    CallError, Circuit, CircuitStatus, Condition, Failure, Policy, SheddingCause, SheddingRejectionCause,
};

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

    let rejected = within("the rejection of a stop", async {
        loop {
            round(&circuits, true).await;
            let is_down = circuits[0].status().await.unwrap().condition == Some(Condition::Down);
            match circuits[0].try_acquire().await {
                Err(
                    error @ CallError::Rejected {
                        retry_after: Some(after),
                        ..
                    },
                ) if is_down && after.as_secs() >= 1 => break error,
                _ => {}
            }
        }
    })
    .await;
    assert!(matches!(&rejected, CallError::Rejected { reason: Some(reason), .. } if &**reason == "refused"));
    assert!(rejected.to_string().ends_with(SheddingCause::Outage.reason()));
    assert_eq!(
        rejected.shedding_cause().map(|cause| cause.name()),
        Some("outage")
    );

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

/// The clients call in turn. After 300 calls, the dependency answers half as many a second as it
/// has got so far, and the others with 429. Returns the status once the circuit has a limit, and
/// each client has rejected a call for it.
async fn exceed_a_quota(circuits: &[Circuit]) -> CircuitStatus {
    let (mut counted_at, mut obeys) = (Instant::now(), vec![false; circuits.len()]);
    let (mut call, mut quota, mut tokens) = (0, None, 0.0);
    loop {
        call += 1;
        if call == 300 {
            quota = Some(150.0 / counted_at.elapsed().as_secs_f64());
        }
        if let Some(quota) = quota {
            let since = std::mem::replace(&mut counted_at, Instant::now());
            tokens = f64::min(tokens + quota * since.elapsed().as_secs_f64(), 5.0);
        }
        let client = call % circuits.len();
        match circuits[client].try_acquire().await {
            Ok(permit) if quota.is_none() => permit.success(),
            Ok(permit) if tokens >= 1.0 => {
                tokens -= 1.0;
                permit.success();
            }
            Ok(permit) => permit.failed(Failure::new("too many requests").class("429")),
            Err(error @ CallError::Rejected { .. }) => {
                obeys[client] |= error.shedding_cause() == Some(SheddingRejectionCause::Quota)
                    && error.to_string().ends_with(SheddingCause::Throttling.reason());
            }
            Err(error) => panic!("{error}"),
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
        if !obeys.contains(&false) {
            let status = circuits[0].status().await.unwrap();
            if status.limit.is_some() {
                return status;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_obey_the_limit_of_a_quota_and_abandoned_calls_free_their_places() {
    let cluster = Cluster::start().await;
    let mut circuits = Vec::new();
    for _ in 0..3 {
        let circuit = cluster.client(0).circuit("a");
        circuit.register_with(Policy::new().adaptive(true)).await.unwrap();
        circuits.push(circuit);
    }
    let status = within("a limit", exceed_a_quota(&circuits)).await;
    assert_eq!(status.shedding.unwrap().cause, SheddingCause::Overload);
    assert!(
        cluster
            .page(0, "/metrics/circuits")
            .await
            .contains("brama_circuit_running_limit{")
    );

    // A share would admit half of these attempts. They are few, because no call succeeds meanwhile,
    // and the cluster soon ends such a limit.
    let mut running = Vec::new();
    for _ in 0..600 {
        running.extend(circuits[0].try_acquire().await.ok());
    }
    assert!(running.len() < 150, "{}", running.len());
    drop(running);
    within("a free place", async {
        while circuits[0].try_acquire().await.is_err() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
    cluster.stop().await;
}
