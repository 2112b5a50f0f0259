//! HTTP calls that end with the body of their response.

use std::error::Error;
use std::time::Duration;

use brama_client::CallOutcome::{Failure, Success};
use brama_client::testing::FakeCluster;
use brama_client::{Circuit, Elapsed, Policy, StateName};
use futures::TryFutureExt;
use http_body::Body;
use http_body_util::BodyExt;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tower::{ServiceBuilder, ServiceExt};

use crate::support::{Outcomes, patient, within};

type Fallible = Result<(), Box<dyn Error + Send + Sync>>;

const WHOLE: &str = "HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nhello";
const HALF: &str = "HTTP/1.1 200 OK\r\ncontent-length: 10\r\n\r\nhello";

/// The URL of a server that sends this to one request. Then it closes the connection, or hangs.
async fn serve(response: &'static str, hangs: bool) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    tokio::spawn(async move {
        let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
        while lines
            .next_line()
            .await
            .unwrap()
            .is_some_and(|line| !line.is_empty())
        {}
        lines.get_mut().write_all(response.as_bytes()).await.unwrap();
        if hangs {
            let _ = lines.next_line().await;
        }
    });
    url
}

async fn start() -> (FakeCluster, Circuit, Outcomes, reqwest::Client) {
    let (cluster, outcomes) = (FakeCluster::start().await.unwrap(), Outcomes::default());
    let circuit = cluster
        .client_with(outcomes.of(patient()))
        .unwrap()
        .circuit("upstream");
    circuit.register(Policy::new()).await.unwrap();
    let web = reqwest::Client::builder().no_proxy().build().unwrap();
    (cluster, circuit, outcomes, web)
}

#[tokio::test]
async fn a_whole_body_is_a_success_and_a_cut_one_a_failure() -> Fallible {
    let (_cluster, upstream, outcomes, web) = start().await;
    let url = serve(WHOLE, false).await;
    let request = web.get(&url).send().map_ok(http::Response::from);
    let response = upstream.call_http(Duration::from_secs(5), request).await?;
    let body = response.into_body().collect().await?.to_bytes();
    assert_eq!((&body[..], outcomes.take()), (&b"hello"[..], vec![Success]));

    let request = web.get(serve(HALF, false).await).send();
    let response = upstream
        .call_http(None, request.map_ok(http::Response::from))
        .await?;
    assert_eq!(
        (response.body().size_hint().exact(), outcomes.take()),
        (Some(10), vec![])
    );
    assert!(
        response
            .into_body()
            .collect()
            .await
            .unwrap_err()
            .is::<reqwest::Error>()
    );
    assert_eq!(outcomes.take(), [Failure]);
    Ok(())
}

#[tokio::test]
async fn a_body_that_hangs_behind_the_layer_is_a_timeout() -> Fallible {
    let (_cluster, upstream, outcomes, web) = start().await;
    let service = ServiceBuilder::new()
        .layer(upstream.http_layer(Some(Duration::from_secs(600))))
        .map_response(http::Response::<reqwest::Body>::from)
        .service(web.clone());
    let request = web.get(serve(HALF, true).await).build()?;
    let mut body = service.oneshot(request).await?.into_body();
    let frame = within("the first half", body.frame()).await.unwrap()?;
    assert_eq!(frame.into_data().unwrap(), "hello");
    assert!(futures::poll!(body.frame()).is_pending());
    assert_eq!(outcomes.take(), []);

    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(601)).await;
    assert!(body.frame().await.unwrap().unwrap_err().is::<Elapsed>());
    assert_eq!(outcomes.take(), [Failure]);
    Ok(())
}

#[tokio::test]
async fn an_error_status_or_an_empty_body_counts_at_the_headers() -> Fallible {
    let (_cluster, upstream, outcomes, web) = start().await;
    for (head, expected) in [
        ("HTTP/1.1 503 Down\r\ncontent-length: 9\r\n\r\n", Failure),
        ("HTTP/1.1 404 Not Found\r\ncontent-length: 9\r\n\r\n", Success),
        ("HTTP/1.1 204 No Content\r\n\r\n", Success),
    ] {
        let request = web.get(serve(head, true).await).send();
        let response = upstream
            .call_http(None, request.map_ok(http::Response::from))
            .await?;
        assert_eq!(outcomes.take(), [expected], "{head}");
        drop(response);
        assert_eq!(outcomes.take(), []);
    }
    Ok(())
}

#[tokio::test]
async fn a_probe_whose_caller_reads_only_the_status_closes_the_circuit() -> Fallible {
    let (cluster, upstream, outcomes, web) = start().await;
    cluster.set_state(&upstream, StateName::HalfOpen).await?;
    let request = web
        .get(serve(HALF, true).await)
        .send()
        .map_ok(http::Response::from);
    assert_eq!(upstream.call_http(None, request).await?.status(), 200);
    cluster.settle().await;
    assert_eq!(
        (upstream.known_state(), outcomes.take()),
        (Some(StateName::Closed), vec![Success])
    );
    Ok(())
}
