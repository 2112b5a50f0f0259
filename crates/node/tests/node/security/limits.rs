//! One scope cannot use up the cluster: the limits of tokens, and those of the cluster.

use brama_proto::v1;
use brama_proto::v1::events_client::EventsClient;
use brama_proto::v1::fleet_client::FleetClient;
use serde_json::json;
use tonic::{Code, Status};

use super::SecureCluster;
use super::requests::bearer;
use crate::common::{ApiError, next, within};

fn register(scope: &str, identifier: &str) -> String {
    format!(r#"POST /v1/circuits {{"name":{{"scope":"{scope}","identifier":"{identifier}"}}}}"#)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_registers_no_more_than_its_limit_through_any_node() {
    const JOBS: &str = r#""name":"jobs","role":"report","scopes":["batch*"],"max_circuits":3"#;
    let cluster = SecureCluster::three("required").await;
    let jobs = bearer(&cluster.new_token(0, JOBS).await);
    let requests: Vec<_> = (0..12).map(|n| register(&format!("batch-{n}"), "a")).collect();
    let sent = requests.iter().enumerate();
    let answers =
        futures::future::join_all(sent.map(|(n, request)| cluster.send(n % 3, &jobs, request))).await;
    let refused: Vec<_> = answers
        .into_iter()
        .filter(|answer| answer.status != 200)
        .collect();
    assert_eq!(refused.len(), 9, "{refused:?}");
    for answer in refused {
        let problem = answer.expect(429).json();
        assert_eq!(problem["reason"], "TOO_MANY_CIRCUITS");
        assert_eq!(problem["metadata"], json!({ "limit": "3", "token": "jobs" }));
    }
    let listed = cluster.must(1, "GET /v1/tokens").await.json();
    assert_eq!(listed["tokens"][1]["circuits"], 3, "{listed}");
    cluster.must(0, &register("shop", "a")).await;

    // Deciding clients register with `Sync`, and state an actor of their own.
    let sync = json!({
        "client": { "service": "first" },
        "circuits": [{ "name": { "scope": "batch", "identifier": "b" }, "register": {} }],
    });
    let synced = cluster
        .send(1, &jobs, &format!("POST /v1/client/sync {sync}"))
        .await;
    let synced = synced.expect(200).json();
    assert_eq!(
        synced["views"][0]["error"]["reason"], "TOO_MANY_CIRCUITS",
        "{synced}"
    );

    // Only administrators create tokens, and they have no limits to escape.
    let child = r#"POST /v1/tokens {"name":"child","role":"report","scopes":["batch"]}"#;
    cluster.send(0, &jobs, child).await.expect(403);
    let boss = r#"POST /v1/tokens {"name":"boss","role":"admin","max_circuits":3}"#;
    let refused = cluster.send(0, &cluster.admin_header(), boss).await.expect(400);
    assert_eq!(refused.json()["metadata"]["field"], "max_circuits");
    cluster.must(0, "DELETE /v1/tokens/jobs").await;
    let jobs = bearer(&cluster.new_token(0, JOBS).await);
    cluster.send(0, &jobs, &register("batch", "b")).await.expect(429);

    // An operator of these scopes makes room.
    let operator = r#""name":"operator","role":"operate","scopes":["batch*"]"#;
    let operator = bearer(&cluster.new_token(0, operator).await);
    let unregister = r#"POST /v1/bulk {"selector":{"scope":"batch*"},"unregister":{}}"#;
    cluster.send(0, &jobs, unregister).await.expect(403);
    let of_all = r#"POST /v1/bulk {"selector":{},"unregister":{}}"#;
    cluster.send(0, &operator, of_all).await.expect(403);
    let removed = cluster.send(0, &operator, unregister).await.expect(200);
    assert_eq!(removed.json()["changed"], 3);
    cluster.send(0, &jobs, &register("batch", "b")).await.expect(200);
    cluster.cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_streams_of_a_token_neither_exclude_nor_slow_others() {
    let cluster = SecureCluster::one_node("required", "[limits]\nmax_subscribers = 4").await;
    let fields = r#""name":"idle","role":"observe","scopes":["batch"],"max_streams":3"#;
    let token = cluster.new_token(0, fields).await;
    let channel = cluster.channel(0, &token).await;
    let (mut events, mut fleet) = (EventsClient::new(channel.clone()), FleetClient::new(channel));
    let _subscription = events.subscribe(v1::SubscribeRequest::default()).await.unwrap();
    let _watch = events.watch(v1::WatchRequest::default()).await.unwrap();
    let views = fleet.watch(v1::SyncRequest::default()).await.unwrap();

    let check = |status: Status| {
        let expected = ApiError::new(Code::ResourceExhausted, "TOO_MANY_SUBSCRIBERS", None);
        assert_eq!(ApiError::from_status(&status), expected);
        assert!(
            status
                .message()
                .contains(r#""idle" has reached its limit of 3 streams"#),
            "{status:?}"
        );
    };
    check(
        events
            .subscribe(v1::SubscribeRequest::default())
            .await
            .unwrap_err(),
    );
    check(events.watch(v1::WatchRequest::default()).await.unwrap_err());
    // As many streams would no longer be a small fleet.
    for _ in 0..20 {
        check(fleet.watch(v1::SyncRequest::default()).await.unwrap_err());
    }
    for request in ["GET /v1/events", "GET /v1/watch", "POST /v1/client/watch {}"] {
        let problem = cluster.send(0, &bearer(&token), request).await.expect(429).json();
        assert_eq!(problem["metadata"], json!({ "limit": "3", "token": "idle" }));
    }

    // Other tokens change nothing about the count.
    let other = cluster.new_token(0, r#""name":"other","role":"observe""#).await;
    let mut other = FleetClient::new(cluster.channel(0, &other).await);
    let mut of_other = other
        .watch(v1::SyncRequest::default())
        .await
        .unwrap()
        .into_inner();
    assert_eq!(next(&mut of_other).await.unwrap().pace.unwrap().report_ms, 0);
    check(fleet.watch(v1::SyncRequest::default()).await.unwrap_err());

    drop(views);
    within("a closed stream makes room", async {
        while fleet.watch(v1::SyncRequest::default()).await.is_err() {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    })
    .await;
    cluster.cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_administrator_of_all_scopes_raises_the_limits_of_the_cluster() {
    let cluster = SecureCluster::one_node("required", "[limits]\nmax_circuits = 1").await;
    let admin = cluster.admin_header();
    cluster.must(0, &register("shop", "a")).await;
    cluster.send(0, &admin, &register("shop", "b")).await.expect(429);
    let raise = r#"PATCH /v1/limits {"max_circuits":3}"#;
    for fields in [
        r#""name":"operator","role":"operate""#,
        r#""name":"of-shop","role":"admin","scopes":["shop"]"#,
    ] {
        let token = bearer(&cluster.new_token(0, fields).await);
        cluster.send(0, &token, raise).await.expect(403);
    }
    cluster.must(0, raise).await;
    cluster.must(0, &register("shop", "b")).await;
    assert_eq!(
        cluster.must(0, "GET /v1/policy").await.json()["limits"]["max_circuits"],
        3
    );
    assert_eq!(
        cluster.metric(r#"brama_cluster_limit{limit="circuits"}"#).await,
        3
    );
    let events = cluster.events(0, &admin, "").await;
    let changed = events
        .iter()
        .find(|event| event["type"] == "cluster_changed")
        .unwrap();
    assert_eq!(changed["reason"], "change max_circuits from 1 to 3");
    assert_eq!(changed["actor"], "first");
    cluster.cluster.stop().await;
}
