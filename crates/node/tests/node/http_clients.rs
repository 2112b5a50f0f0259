//! What HTTP libraries and load balancers do: they keep connections, and write `null`.

use std::time::Duration;

use brama_proto::v1;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::common::http::{get, send, send_json};
use crate::common::{TestCluster, name, within};

#[tokio::test(flavor = "multi_thread")]
async fn no_idle_timer_runs_during_a_request() {
    let cluster = TestCluster::start_with(&[("http.idle_timeout", "4s")]).await;
    let address = cluster.node(0).client_address();
    cluster.register(0, &name("a"), v1::Policy::default()).await;
    // Sends a second request with a pause. The response is read until the connection is idle.
    let second = async |begin: &str, rest: &str| {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream
            .write_all(b"OPTIONS /readyz HTTP/1.1\r\nHost: localhost\r\n\r\n")
            .await
            .unwrap();
        let mut first = Vec::new();
        while !first.ends_with(b"readyz check passed\n") {
            assert!(stream.read_buf(&mut first).await.unwrap() > 0);
        }
        stream.write_all(begin.as_bytes()).await.unwrap();
        tokio::time::sleep(Duration::from_secs(5)).await;
        stream.write_all(rest.as_bytes()).await.unwrap();
        let mut response = String::new();
        within("the connection ends", stream.read_to_string(&mut response))
            .await
            .unwrap();
        response.split(' ').nth(1).unwrap_or_default().to_owned()
    };
    let post = "POST /v1/circuits/a/success HTTP/1.1\r\nHost: localhost\r\n\
                Content-Type: application/json\r\nContent-Length: 2\r\n\r\n";
    let statuses = tokio::join!(
        second("GET /livez HT", "TP/1.1\r\nHost: localhost\r\n\r\n"),
        second(post, "{}"),
        second(post, "{"),
        second(
            "GET /v1/policy?consistency=at_least:99999 HTTP/1.1\r\nHost: localhost\r\n\r\n",
            ""
        ),
    );
    assert_eq!(<[String; 4]>::from(statuses), ["200", "200", "408", "503"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn null_is_unset_unless_that_widens_a_change() {
    let cluster = TestCluster::start().await;
    let address = cluster.node(0).client_address();
    let item = json!({
        "name": { "scope": null, "identifier": "a" }, "outcomes": ["failure"], "summary": null,
        "generation": null, "classes": null, "metadata": { "region": null },
    });
    for (path, body) in [
        (
            "circuits",
            json!({ "name": { "identifier": "a" }, "metadata": null }),
        ),
        ("circuits/a/reset", json!({ "reason": null })),
        (
            "circuits/a/failure",
            json!({ "generation": null, "permit_id": null, "retry_after_ms": null }),
        ),
        ("reports", json!({ "session": null, "items": [item] })),
    ] {
        let page = send_json(address, "POST", &format!("/v1/{path}"), &body).await;
        assert_eq!(page.status, 200, "{page:?}");
    }
    let headers = [("Content-Type", "application/json"), ("Idempotency-Key", "k")];
    let marked = send(
        address,
        "POST",
        "/v1/circuits/a/failure",
        &headers,
        "\u{feff}{\"session\":null}",
    )
    .await;
    assert_eq!(marked.json()["failure_count"], 3, "{marked:?}");

    let bulk = |selector| ("POST", "bulk", json!({ "selector": selector, "open": {} }));
    for (verb, path, body) in [
        bulk(json!(null)),
        bulk(json!({ "scope": null })),
        bulk(json!({ "metadata": null })),
        bulk(json!({ "metadata": { "team": null } })),
        (
            "POST",
            "circuits",
            json!({ "name": { "scope": null, "identifier": "b" } }),
        ),
        (
            "POST",
            "circuits/a/mode",
            json!({ "mode": "forced_open", "duration_ms": null }),
        ),
        (
            "POST",
            "tokens",
            json!({ "name": "t", "role": "admin", "scopes": null }),
        ),
        (
            "POST",
            "tokens",
            json!({ "name": "t", "role": "admin", "expires_in_ms": null }),
        ),
        (
            "PATCH",
            "policy",
            json!({ "policy": { "max_attempts": 1 }, "if_revision": null }),
        ),
    ] {
        let page = send_json(address, verb, &format!("/v1/{path}"), &body).await;
        assert_eq!(page.status, 400, "{body}: {page:?}");
    }
    assert_eq!(
        get(address, "/v1/circuits/a").await.json()["circuit"]["state"],
        "closed"
    );
    cluster.stop().await;
}
