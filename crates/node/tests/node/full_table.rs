//! A program with a circuit for each host takes no place that another service needs.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::{Value, json};

use crate::common::http::{get, send_json};
use crate::common::{TestCluster, name, within};

/// Registers these circuits, and reports the outcomes for each. Returns whether all are shared.
async fn call(node: SocketAddr, service: &str, circuits: &[String], outcomes: &[&str]) -> bool {
    let wanted = |name| json!({"name": {"identifier": name}, "register": {"policy": {"max_attempts": 3}}});
    let item = |name| json!({"name": {"identifier": name}, "outcomes": outcomes});
    let body = json!({
        "client": {"instance": service, "service": service},
        "circuits": Vec::from_iter(circuits.iter().map(wanted)),
        "items": Vec::from_iter(circuits.iter().map(item)),
    });
    let answer = send_json(node, "POST", "/v1/client/sync", &body).await.json();
    let views = answer["views"].as_array().unwrap_or_else(|| panic!("{answer}"));
    views.iter().all(|view| view["admit"] != "missing")
}

fn hosts(numbers: std::ops::Range<usize>) -> Vec<String> {
    numbers.map(|number| format!("host-{number}")).collect()
}

async fn problems(node: SocketAddr) -> Vec<Value> {
    let status = get(node, "/v1/cluster").await.json();
    status["problems"].as_array().unwrap().clone()
}

async fn until(what: &str, holds: impl AsyncFn() -> bool) {
    within(what, async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_name_the_crawler_and_the_outage_of_another_service_is_an_incident() {
    let cluster = TestCluster::three(&[("limits.max_circuits", "50")]).await;
    let first = cluster.address(0);
    assert!(call(first, "billing", &["nightly".into()], &["success"]).await);
    assert!(call(first, "crawler", &hosts(0..38), &["success"]).await);
    assert_eq!(problems(first).await, [json!(null); 0]);
    assert!(call(first, "crawler", &hosts(38..40), &["success"]).await);
    for node in (0..3).map(|node| cluster.address(node)) {
        until("the warning", async || !problems(node).await.is_empty()).await;
        let warning = &problems(node).await[0];
        assert_eq!(
            [&warning["kind"], &warning["subject"]],
            ["circuits_near_limit", "crawler"]
        );
    }

    let replica = cluster.node(0).replica();
    until("an offer", async || {
        replica.read(|machine| machine.eviction_candidate_count() > 0)
    })
    .await;
    call(first, "crawler", &hosts(40..500), &["success"]).await;
    for node in 0..3 {
        let circuit = format!("pay-{node}");
        assert!(
            call(
                cluster.address(node),
                "shop",
                std::slice::from_ref(&circuit),
                &["failure"; 3]
            )
            .await
        );
        until("the incident", async || {
            cluster.status(0, &name(&circuit)).await.incident.is_some()
        })
        .await;
    }
    cluster.status(0, &name("nightly")).await;
    assert_eq!(replica.read(|machine| machine.circuit_count()), 50);
    cluster.stop().await;
}
