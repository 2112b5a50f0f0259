//! Large fleets, and a client's own failures.

use std::time::Duration;

use brama_client::{CallError, Circuit, Client, Decision, Mode, OnUnreachable, Policy};
use futures::future::join_all;

use crate::support::{Cluster, within};

/// Returns whether the call was admitted.
async fn call(circuit: &Circuit, fails: bool) -> bool {
    let result = if fails {
        Err(std::io::Error::other("reset"))
    } else {
        Ok(())
    };
    !matches!(
        circuit.call(async { result }).await,
        Err(CallError::Rejected { .. })
    )
}

async fn watched(client: &Client) -> Circuit {
    let circuit = client.circuit("a");
    circuit.register_with(Policy::new()).await.unwrap();
    within("the client watches", async {
        while client.health().mode != Mode::Connected {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
    circuit
}

async fn admitted_failures(circuit: &Circuit) -> u64 {
    let mut admitted = 0;
    for _ in 0..1000 {
        admitted += u64::from(call(circuit, true).await);
    }
    admitted
}

#[tokio::test(flavor = "multi_thread")]
async fn instant_failures_stop_at_max_attempts() {
    let cluster = Cluster::start().await;
    let circuit = watched(&cluster.client(0)).await;
    assert_eq!(admitted_failures(&circuit).await, 5);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_an_answer_to_its_failures_a_client_decides_as_if_offline() {
    let cluster = Cluster::start().await;
    let mut circuits = Vec::new();
    for (decision, admitted) in [
        (OnUnreachable::LocalBreaker, 5),
        (OnUnreachable::Reject, 5),
        (OnUnreachable::Allow, 1000),
    ] {
        let settings = cluster.settings(0).on_unreachable(decision);
        let client = settings
            .acquire_timeout(Duration::from_millis(100))
            .connect_lazy()
            .unwrap();
        circuits.push((watched(&client).await, admitted));
    }
    cluster.link(0).freeze();
    for (circuit, admitted) in circuits {
        assert_eq!(admitted_failures(&circuit).await, admitted);
    }
    cluster.link(0).thaw();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_fleet_ignores_stray_failures_and_finds_an_outage() {
    let cluster = Cluster::start().await;
    let clients: Vec<_> = (0..24).map(|_| cluster.client(0)).collect();
    let circuits = join_all(clients.iter().map(watched)).await;
    for round in 0..100 {
        for (replica, circuit) in circuits.iter().enumerate() {
            assert!(call(circuit, round == 4 * replica).await, "a wrong opening");
        }
        tokio::time::sleep(Duration::from_millis(30)).await;
    }
    let mut failures = 24;
    within("all replicas reject", async {
        while !circuits
            .iter()
            .all(|circuit| matches!(circuit.decide(), Decision::Reject(_)))
        {
            for circuit in &circuits {
                failures += u64::from(call(circuit, true).await);
            }
            tokio::time::sleep(Duration::from_millis(30)).await;
        }
    })
    .await;
    assert!(
        join_all(clients.iter().map(Client::flush))
            .await
            .iter()
            .all(Result::is_ok)
    );
    let totals = circuits[0].status().await.unwrap().totals;
    assert_eq!((totals.successes, totals.failures), (24 * 99, failures));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn many_new_circuits_open_few_streams_and_wait_for_none() {
    const CIRCUITS: usize = 300;
    let cluster = Cluster::start().await;
    // The node must not count streams of this client.
    let operator = cluster.settings(0).stream(false).connect_lazy().unwrap();
    let circuits: Vec<_> = (0..CIRCUITS).map(|n| operator.circuit(format!("c{n}"))).collect();
    let opened = circuits.iter().map(async |circuit| {
        circuit.register_with(Policy::new()).await.unwrap();
        circuit.open(None, None).await.unwrap();
    });
    join_all(opened).await;

    let (client, began) = (cluster.client(0), std::time::Instant::now());
    for n in 0..CIRCUITS {
        assert!(
            !call(&client.circuit(format!("c{n}")), false).await,
            "c{n} is open"
        );
    }
    // From the 50th circuit on, a stream lasts for 100 ms or more.
    let streams = cluster.ended_watches(0).await;
    let most = 50 + began.elapsed().as_millis() as u64 / 100;
    assert!((1..=most).contains(&streams), "{streams} streams, at most {most}");

    let last = client.circuit(format!("c{}", CIRCUITS - 1));
    circuits[CIRCUITS - 1].close(None).await.unwrap();
    within("a stream has the last circuit", async {
        while !matches!(last.decide(), Decision::Pass(_)) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
    cluster.stop().await;
}
