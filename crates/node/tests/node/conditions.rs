//! The condition of a circuit in the answers of a node. `tests/operations/dashboard` follows it
//! with real clients.

use std::time::Duration;

use brama_proto::v1;
use serde_json::{Value, json};

use crate::common::http::get;
use crate::common::scrape::Scrape;
use crate::common::{Subscriber, TestCluster, name, within};
use crate::sick_clients::{Replica, calls};

/// Reads a page until it has this property.
async fn page_with(cluster: &TestCluster, path: &str, holds: impl Fn(&str) -> bool) -> String {
    within(path, async {
        loop {
            let body = get(cluster.address(0), path).await.body;
            if holds(&body) {
                return body;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_and_metrics_have_each_condition() {
    let cluster = TestCluster::start().await;
    for circuit in ["a", "b", "c", "d"] {
        cluster.register(0, &name(circuit), v1::Policy::default()).await;
    }
    cluster.fail(0, &name("b")).await;
    assert_eq!(cluster.open(0, &name("c")).await.condition(), v1::Condition::Down);
    let forced = v1::SetModeRequest {
        name: Some(name("d")),
        mode: v1::Mode::ForcedClosed.into(),
        ..Default::default()
    };
    cluster.control(0).set_mode(forced).await.unwrap();
    for (circuit, condition) in [("a", "healthy"), ("b", "failing"), ("c", "down"), ("d", "forced")] {
        let path = format!("/v1/circuits?conditions={condition}&page_size=1");
        let page = get(cluster.address(0), &path).await.json();
        let found = &page["circuits"][0];
        assert_eq!(
            (&found["name"]["identifier"], &found["condition"]),
            (&json!(circuit), &json!(condition))
        );
        assert_eq!(page["next_page_token"], "");
        let series =
            format!(r#"brama_circuit_condition{{scope="",circuit="{circuit}",condition="{condition}"}} 1"#);
        page_with(&cluster, "/metrics/circuits", |page| page.contains(&series)).await;
    }
    let series = |condition| format!(r#"brama_circuits_by_condition{{condition="{condition}"}}"#);
    page_with(&cluster, "/metrics", |page| {
        page.contains(&(series("failing") + " 1"))
    })
    .await;
    let scrape = Scrape::of(cluster.address(0)).await;
    let counts = ["healthy", "limited", "down", "forced"].map(|condition| scrape.value(&series(condition)));
    assert_eq!(counts, [1.0, 0.0, 1.0, 1.0]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_fleet_is_down_until_a_success() {
    let cluster = TestCluster::start().await;
    let adaptive = v1::Policy {
        adaptive: Some(true),
        ..Default::default()
    };
    cluster.register(0, &name("a"), adaptive).await;
    let request = v1::SubscribeRequest {
        events: vec!["condition_change".to_owned()],
        ..Default::default()
    };
    let of_0_14 = v1::SubscribeRequest {
        vocabulary: 5,
        ..request.clone()
    };
    let mut subscriber = Subscriber::new(cluster.events(0), request).await.unwrap();
    let mut old_client = Subscriber::new(cluster.events(0), of_0_14).await.unwrap();
    let mut replicas: Vec<_> = (1..=6).map(Replica::new).collect();
    for replica in &mut replicas {
        replica.report(&cluster, 0, calls("success", 10)).await;
    }
    let stop = async {
        loop {
            for replica in &mut replicas {
                let view: Value = replica.report(&cluster, 0, calls("failure", 1)).await;
                if view["rejection"]["down"] == true {
                    return view;
                }
            }
        }
    };
    let view = within("a stop", stop).await;
    assert_eq!(view["rejection"]["reason"], "no route");
    assert!(
        view["rejection"]["retry_after_ms"].as_u64() >= Some(1000),
        "{view}"
    );
    let mut event = subscriber.event().await.unwrap();
    assert_eq!(
        (event.r#type(), event.subtype(), event.condition()),
        (
            v1::EventType::SheddingStarted,
            "shedding_started",
            v1::Condition::Down
        )
    );
    // A client of 0.14.0 does not know that type, and would skip the event.
    event.set_type(v1::EventType::Configured);
    assert_eq!(old_client.event().await.unwrap(), event);
    let status = cluster.status(0, &name("a")).await;
    assert_eq!(
        (status.state(), status.condition()),
        (v1::State::Closed, v1::Condition::Down)
    );

    // A program that asks first gets a no after each failure, and a yes when the next call is due.
    let ask = async || {
        let request = v1::AvailableRequest {
            name: Some(name("a")),
            ..Default::default()
        };
        cluster.circuits(0).available(request).await.unwrap().into_inner()
    };
    within("a no and a yes", async {
        while ask().await.available {
            replicas[0].report(&cluster, 0, calls("failure", 1)).await;
        }
        while !ask().await.available {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    })
    .await;
    assert_eq!(ask().await.condition(), v1::Condition::Down);

    let recovery = async {
        while cluster.status(0, &name("a")).await.incident.is_some() {
            for replica in &mut replicas {
                replica.report(&cluster, 0, calls("success", 1)).await;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    within("the recovery", recovery).await;
    assert_eq!(
        subscriber.event().await.unwrap().condition(),
        v1::Condition::Healthy
    );
    cluster.stop().await;
}
