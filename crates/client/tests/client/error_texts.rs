//! With default settings, no node gets the text of an error.

use std::error::Error;
use std::io;
use std::time::Duration;

use brama_client::{
    Circuit, Classified, Client, Failure, GrpcStatus, HttpStatus, Policy, blocking, circuit_breaker,
};
use brama_harness::ports::Port;
use reqwest::Response;
use tower::{ServiceExt, service_fn};

use crate::support::{Cluster, LONG, TIMEOUT};

/// It has the form of an error code, and no pattern finds it.
const MARKER: &str = "MARKER_4711";

/// A node behind a link that loses and counts each request with the marker.
struct Test {
    cluster: Cluster,
    client: Client,
    circuit: Circuit,
}

impl Test {
    async fn start(policy: Policy) -> Self {
        let cluster = Cluster::start().await;
        cluster.link(0).lose_requests_with(MARKER);
        let client = Self::settings(&cluster).connect_lazy().unwrap();
        let circuit = client.circuit("bank");
        circuit.register(policy).await.unwrap();
        Self {
            cluster,
            client,
            circuit,
        }
    }

    fn settings(cluster: &Cluster) -> brama_client::ClientBuilder {
        let settings = Client::builder().endpoints([cluster.link(0).address().to_string()]);
        settings
            .timeout(TIMEOUT)
            .acquire_timeout(TIMEOUT)
            .unreachable_after(LONG)
    }

    /// The reason of the failure of this call.
    async fn reason_of(&self, call: impl Future) -> String {
        let before = self.circuit.status().await.unwrap().totals.failures;
        call.await;
        let flushed = self.client.flush().await;
        assert_eq!(self.cluster.link(0).lost_requests(), 0, "the marker was sent");
        flushed.unwrap();
        let status = self.circuit.status().await.unwrap();
        assert_eq!(status.totals.failures, before + 1);
        status.last_reason.unwrap().to_string()
    }

    async fn reason_of_error(&self, error: impl Error) -> String {
        let call = async { Err::<(), _>(error) };
        self.reason_of(self.circuit.call_with(call, Classified::from_result))
            .await
    }
}

fn never_opens() -> Policy {
    Policy::new().max_attempts(100)
}

#[derive(Debug, thiserror::Error)]
enum PoolError {
    #[error("all connections of {MARKER} are in use")]
    Exhausted,
}

#[derive(Debug, thiserror::Error)]
enum ShopError {
    #[error("could not pay for {MARKER}")]
    Payment(#[source] reqwest::Error),
    #[error("could not load {MARKER}")]
    Pool(#[source] PoolError),
}

#[circuit_breaker("bank", client = client)]
async fn guarded(client: &Client, error: anyhow::Error) -> anyhow::Result<()> {
    Err(error)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_reason_names_a_refused_connection_without_its_url() {
    let test = Test::start(never_opens()).await;
    let (circuit, port) = (&test.circuit, Port::reserve().unwrap());
    let web = reqwest::Client::builder().no_proxy().build().unwrap();
    let url = format!("http://{}/bot{MARKER}/send", port.address());
    let send = || web.get(&url).send();
    let refused = "reqwest::error::Error: ConnectionRefused";

    let by_status = circuit.call_with(send(), HttpStatus::of_result(Response::status));
    assert_eq!(test.reason_of(by_status).await, refused);
    let classifier = HttpStatus::with_headers(Response::status, Response::headers);
    assert_eq!(
        test.reason_of(circuit.call_classified(send(), classifier)).await,
        refused
    );
    let service = circuit.wrap(web.clone()).classify(classifier);
    assert_eq!(
        test.reason_of(service.oneshot(web.get(&url).build().unwrap()))
            .await,
        refused
    );
    let by_permit = async {
        let permit = circuit.try_acquire().await.unwrap();
        permit.complete(Classified::from_result(&send().await));
    };
    assert_eq!(test.reason_of(by_permit).await, refused);

    // These calls see no causes.
    let without_cause = "reqwest::error::Error: RequestError";
    assert_eq!(test.reason_of(circuit.call(send())).await, without_cause);
    assert_eq!(
        test.reason_of(circuit.call_within(LONG, send())).await,
        without_cause
    );
    let service = circuit.wrap(service_fn(|()| send()));
    assert_eq!(test.reason_of(service.oneshot(())).await, without_cause);

    let wrapped = || async { ShopError::Payment(send().await.unwrap_err()) };
    let reason = test.reason_of_error(wrapped().await).await;
    assert!(
        reason.ends_with("::ShopError::Payment: ConnectionRefused"),
        "{reason}"
    );
    let in_context = || async { anyhow::Error::from(wrapped().await).context(MARKER) };
    let by_text = circuit.call(async { Err::<(), _>(in_context().await) });
    assert_eq!(test.reason_of(by_text).await, "anyhow::Error: ConnectionRefused");
    let by_attribute = guarded(&test.client, in_context().await);
    assert_eq!(
        test.reason_of(by_attribute).await,
        "anyhow::Error: ConnectionRefused"
    );

    let cause = send().await.unwrap_err();
    let mut status = tonic::Status::unavailable(MARKER);
    status.set_source(std::sync::Arc::new(cause));
    let by_code = circuit.call_classified(async { Err::<(), _>(status) }, GrpcStatus);
    assert_eq!(
        test.reason_of(by_code).await,
        "tonic::status::Status: UNAVAILABLE, ConnectionRefused"
    );
    test.cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_way_to_end_a_call_sends_the_text_of_its_error() {
    let test = Test::start(never_opens()).await;
    let circuit = &test.circuit;
    let reason = test.reason_of_error(ShopError::Pool(PoolError::Exhausted)).await;
    assert!(
        reason.ends_with("::ShopError::Pool: caused by Exhausted"),
        "{reason}"
    );
    let by_attribute = guarded(&test.client, anyhow::anyhow!(MARKER));
    assert_eq!(test.reason_of(by_attribute).await, "anyhow::Error");

    let copies = |result: &Result<(), &str>| Classified::Failure(result.unwrap_err().to_owned());
    assert_eq!(
        test.reason_of(circuit.call_with(async { Err(MARKER) }, copies))
            .await,
        "str"
    );
    let inner = async { Ok::<_, io::Error>(Err::<(), _>(io::Error::other(MARKER))) };
    let of_inner = circuit.call_with(inner, |result| Classified::from_result(result.as_ref().unwrap()));
    assert_eq!(test.reason_of(of_inner).await, "core::io::error::Error");

    let classify = || Classified::from_error(&io::Error::other(MARKER));
    let of_other_thread = std::thread::spawn(classify).join().unwrap();
    let by_permit = async { circuit.try_acquire().await.unwrap().complete(of_other_thread) };
    assert_eq!(test.reason_of(by_permit).await, "failure");

    let settings = Test::settings(&test.cluster);
    let by_blocking = async {
        let call = move || {
            let client = blocking::Client::connect(settings).unwrap();
            client
                .circuit("bank")
                .call(|| Err::<(), _>(format!("no key: {MARKER}")))
                .unwrap_err();
            client.close()
        };
        tokio::task::spawn_blocking(call).await.unwrap()
    };
    assert_eq!(test.reason_of(by_blocking).await, "alloc::string::String");
    test.cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stated_reason_is_sent() {
    let test = Test::start(never_opens()).await;
    let circuit = &test.circuit;
    let by_permit = async {
        circuit
            .try_acquire()
            .await
            .unwrap()
            .failure("over the quota, token=a")
    };
    assert_eq!(test.reason_of(by_permit).await, "over the quota, token=***");
    assert_eq!(
        test.reason_of(circuit.failure("by hand, token=a")).await,
        "by hand, token=***"
    );
    let works = async { Ok::<_, io::Error>(()) };
    let of_answer = circuit.call_with(works, |_| Classified::Failure("no stock".to_owned()));
    assert_eq!(test.reason_of(of_answer).await, "no stock");
    let response = async { http::Response::builder().status(503).body(()) };
    assert_eq!(
        test.reason_of(circuit.call_classified(response, HttpStatus))
            .await,
        "503 Service Unavailable"
    );

    // The link finds the marker.
    circuit.try_acquire().await.unwrap().failed(Failure::new(MARKER));
    let sent = async {
        while test.cluster.link(0).lost_requests() == 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    crate::support::within("a request with the marker", sent).await;
    test.cluster.stop().await;
}

#[derive(Debug, thiserror::Error)]
#[error("the card of {MARKER} is refused")]
struct SdkError {
    status: u16,
    code: &'static str,
}

#[tokio::test(flavor = "multi_thread")]
async fn failures_keep_their_meanings() {
    let test = Test::start(Policy::new().adaptive(true)).await;
    let sdk = |status, code| Box::new(SdkError { status, code }) as Box<dyn Error>;
    let duplicate = format!("db error: ERROR: duplicate key value violates unique constraint \"{MARKER}\"");
    let throttled = format!("service error: ThrottlingException: {MARKER}");
    for (error, parts, meaning) in [
        (
            sdk(402, "expired_card"),
            "HTTP status 402, expired_card",
            "wrong_request",
        ),
        (sdk(400, "SlowDown"), "HTTP status 400, SlowDown", "throttled"),
        (duplicate.into(), "SQLSTATE 23505", "wrong_request"),
        (throttled.into(), "ThrottlingException", "throttled"),
    ] {
        let permit = test.circuit.try_acquire().await.unwrap();
        let reason = test
            .reason_of(async { permit.complete(Classified::from_error(&*error)) })
            .await;
        assert_eq!(reason, format!("core::error::Error: {parts}"));
        let finding = test.circuit.status().await.unwrap().last_finding.unwrap();
        assert_eq!(finding.meaning.name(), meaning, "{reason}");
    }
    test.cluster.stop().await;
}
