//! Reasons of failures, which the whole fleet gets.

use std::io;
use std::sync::Arc;

use brama_client::testing::FakeCluster;
use brama_client::{
    Circuit, Classified, Client, GrpcStatus, HttpStatus, NotMade, Policy, StateName, blocking,
    circuit_breaker,
};
use reqwest::Response;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tower::{ServiceExt, service_fn};

use crate::support::patient;

#[derive(Debug, thiserror::Error)]
#[error("could not pay at https://me:SECRET@bank/pay?key=SECRET")]
struct Failed(#[source] io::Error);

fn fails() -> Result<(), Failed> {
    Err(Failed(io::Error::other("refused (http://proxy/#SECRET)")))
}

const TEXT: &str = "could not pay at https://bank/pay";
const WITH_CAUSES: &str = "could not pay at https://bank/pay: refused (http://proxy/)";

struct Test {
    cluster: FakeCluster,
    client: Client,
    circuit: Circuit,
}

impl Test {
    async fn start() -> Self {
        let cluster = FakeCluster::start().await.unwrap();
        let client = cluster.client_with(patient()).unwrap();
        let circuit = client.circuit("bank");
        circuit.register(Policy::new().max_attempts(100)).await.unwrap();
        Self {
            cluster,
            client,
            circuit,
        }
    }

    /// The reason of the last failure.
    async fn reason(&self) -> Arc<str> {
        self.cluster.settle().await;
        let status = self.cluster.status(self.circuit.name()).unwrap();
        status.last_reason.unwrap()
    }
}

macro_rules! guarded {
    ($name:ident, $error:ty) => {
        #[circuit_breaker("bank", client = client)]
        async fn $name(client: &Client, error: $error) -> Result<(), $error> {
            Err(error)
        }
    };
}
guarded!(with_anyhow, anyhow::Error);
guarded!(with_box, Box<dyn std::error::Error + Send + Sync>);

#[derive(Debug)]
struct OnlyText(String);

impl std::fmt::Display for OnlyText {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl From<NotMade> for OnlyText {
    fn from(error: NotMade) -> Self {
        Self(error.to_string())
    }
}
guarded!(with_text, OnlyText);

#[circuit_breaker("bank", client = client)]
async fn with_any<E: std::fmt::Display + From<NotMade>>(client: &Client, error: E) -> Result<(), E> {
    Err(error)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reason_has_causes_but_no_secrets_of_urls() {
    let test = Test::start().await;
    let (client, circuit) = (&test.client, &test.circuit);
    circuit.call(async { fails() }).await.unwrap_err();
    assert_eq!(&*test.reason().await, TEXT);
    let with_causes = circuit.call_with(async { fails() }, Classified::from_result);
    with_causes.await.unwrap_err();
    assert_eq!(&*test.reason().await, WITH_CAUSES);
    let anyhow = circuit.call(async { Ok::<(), anyhow::Error>(fails()?) });
    anyhow.await.unwrap_err();
    assert_eq!(&*test.reason().await, WITH_CAUSES);

    with_text(client, OnlyText("http://a/?b".to_owned()))
        .await
        .unwrap_err();
    assert_eq!(&*test.reason().await, "http://a/");
    with_anyhow(client, fails().unwrap_err().into())
        .await
        .unwrap_err();
    assert_eq!(&*test.reason().await, WITH_CAUSES);
    with_any(client, OnlyText("http://a/?c".to_owned()))
        .await
        .unwrap_err();
    assert_eq!(&*test.reason().await, "http://a/");
    with_box(client, fails().unwrap_err().into()).await.unwrap_err();
    assert_eq!(&*test.reason().await, WITH_CAUSES);

    let layer = circuit.wrap(service_fn(|()| async { fails() }));
    layer.oneshot(()).await.unwrap_err();
    assert_eq!(&*test.reason().await, TEXT);
    let status = tonic::Status::unavailable("at http://a:b@c/");
    assert_eq!(
        GrpcStatus::of(&status),
        Classified::Failure("Unavailable: at http://c/".to_owned())
    );

    let settings = patient().endpoints([test.cluster.address()]);
    tokio::task::spawn_blocking(move || {
        let client = blocking::Client::connect(settings).unwrap();
        let circuit = client.circuit("bank");
        circuit
            .call(|| Err::<(), _>("blocking http://a:b@c/"))
            .unwrap_err();
        assert!(client.close());
    })
    .await
    .unwrap();
    assert_eq!(&*test.reason().await, "blocking http://c/");

    // What the program writes itself loses its secrets, too.
    let permit = circuit.try_acquire().await.unwrap();
    permit.failure("see https://wiki/?page=bank");
    assert_eq!(&*test.reason().await, "see https://wiki/");

    // Others do not print it.
    test.cluster.set_state(circuit, StateName::Open).await.unwrap();
    let error = circuit.call(async { Ok::<_, io::Error>(()) }).await.unwrap_err();
    assert_eq!(format!("{:#}", anyhow::Error::from(error)), "the circuit is open");
}

/// Answers each request with this status.
async fn serve(status: &'static str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut connection, _)) = listener.accept().await {
            let _ = connection.read(&mut [0; 4096]).await;
            let response = format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
            let _ = connection.write_all(response.as_bytes()).await;
        }
    });
    format!("http://{address}/x?key=SECRET")
}

#[tokio::test]
async fn responses_of_reqwest_count_by_their_status() {
    let test = Test::start().await;
    let web = reqwest::Client::builder().no_proxy().build().unwrap();
    let service = test
        .circuit
        .wrap(web.clone())
        .classify(HttpStatus::by(Response::status));
    for (status, failures) in [
        ("200 OK", 0),
        ("404 Not Found", 0),
        ("500 Internal Server Error", 2),
    ] {
        let url = serve(status).await;
        let before = test.cluster.status(test.circuit.name()).unwrap().totals.failures;
        let call = test
            .circuit
            .call_with(web.get(&url).send(), HttpStatus::of_result(Response::status));
        assert!(status.starts_with(call.await.unwrap().status().as_str()));
        let request = web.get(&url).build().unwrap();
        assert!(status.starts_with(service.clone().oneshot(request).await.unwrap().status().as_str()));
        test.cluster.settle().await;
        let after = test.cluster.status(test.circuit.name()).unwrap().totals.failures;
        assert_eq!(after - before, failures, "{status}");
    }

    // A server that does not respond.
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let host = silent.local_addr().unwrap();
    let request = web.get(format!("http://{host}/x?key=SECRET"));
    let request = request.timeout(std::time::Duration::from_millis(50)).send();
    let call = test
        .circuit
        .call_with(request, HttpStatus::of_result(Response::status));
    call.await.unwrap_err();
    let expected = format!("error sending request for url (http://{host}/x): operation timed out");
    assert_eq!(*test.reason().await, expected);
}
