//! A node in the mode `migrate` shows the clients that `required` would refuse.

use std::time::Duration;

use brama_proto::authorization::{Authorized, BearerToken};
use brama_proto::v1;
use tonic::Code;
use tonic::transport::Endpoint;
use v1::cluster_client::ClusterClient;

use super::requests::{bearer, read_until};
use super::{SecureCluster, call};
use crate::common::within;

#[tokio::test(flavor = "multi_thread")]
async fn status_and_metrics_show_callers_without_encryption_or_token() {
    let cluster = SecureCluster::three("migrate").await;
    let shop = cluster
        .new_token(0, r#""name":"shop","role":"report","scopes":["shop"]"#)
        .await;
    let plain = Endpoint::from_shared(format!("http://{}", cluster.cluster.address(0))).unwrap();
    let plain = Authorized::new(plain.connect().await.unwrap(), BearerToken::new(&shop));
    for path in [
        "/brama.v1.Circuits/List",
        "/brama.v1.Circuits/List",
        "/grpc.health.v1.Health/Check",
    ] {
        assert_eq!(call(plain.clone(), path).await.code(), Code::Ok);
    }
    let mut stream = cluster
        .begin(0, "Authorization: Basic YTpi", "GET /v1/events")
        .await;
    read_until(&mut stream, "event: progress").await;
    cluster.send(0, "", "GET /livez").await.expect(200);

    let status = ClusterClient::new(cluster.admin(0).await)
        .status(v1::ClusterStatusRequest {})
        .await;
    let callers = status.unwrap().into_inner().unprotected_callers;
    let shown = callers.iter().map(|caller| {
        assert_eq!(
            (caller.address.as_str(), caller.open_connections),
            ("127.0.0.1", 1)
        );
        (
            caller.encrypted,
            caller.token.as_deref(),
            caller.probe,
            caller.calls,
        )
    });
    assert_eq!(
        shown.collect::<Vec<_>>(),
        [
            (false, None, true, 1),
            (false, Some("shop"), false, 2),
            (true, None, false, 1)
        ]
    );
    for i in 0..2 {
        // The list lacks the callers of a node that needs more than a second to respond.
        within("the list has the callers", async {
            while !cluster
                .must(i, "GET /v1/nodes")
                .await
                .body
                .contains("open_connections")
            {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        })
        .await;
        let limited = cluster.send(i, &bearer(&shop), "GET /v1/nodes").await.expect(200);
        assert!(!limited.body.contains("open_connections"), "{limited:?}");
    }
    for (series, value) in [
        ("brama_calls_plain_total", 2),
        ("brama_probes_plain_total", 1),
        ("brama_calls_without_token_total", 1),
        ("brama_connections_plain", 1),
        ("brama_connections_without_token", 1),
    ] {
        assert_eq!(cluster.metric(series).await, value, "{series}");
    }
    drop((plain, stream));
    within("the connections end", async {
        for series in ["brama_connections_plain", "brama_connections_without_token"] {
            while cluster.metric(series).await > 0 {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
    })
    .await;
    cluster.cluster.stop().await;
}
