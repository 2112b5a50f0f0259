//! What the circuit learns from the proxy, and what a caller learns from the circuit.

use std::time::{Duration, Instant};

use brama_client::{
    Circuit, CircuitMode, ClassRule, Client, ClientBuilder, Configure, Error, Policy, StateName,
};
use brama_harness::in_process::{Cluster, Options};
use brama_harness::ports::Port;
use brama_harness::{TIMEOUT, within};

use crate::support::{CHUNKED, GET, OK, Test, header, json, pass};

const SECRET_REQUEST: &str = "GET /secret?secret HTTP/1.1\nHost: localhost\nAuthorization: secret\n\n";

fn client_of(cluster: &Cluster) -> ClientBuilder {
    let client = Client::builder().endpoints([cluster.address(0).to_string()]);
    client
        .timeout(TIMEOUT)
        .acquire_timeout(TIMEOUT)
        .unreachable_after(10 * TIMEOUT)
}

/// The proxy's circuit, once its client has a view of it.
async fn circuit_of(test: &Test) -> Circuit {
    let circuit = test.client.scoped("shop", "bank");
    until(|| circuit.known_state().is_some()).await;
    circuit
}

async fn until(holds: impl Fn() -> bool) {
    within("a condition", async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
}

/// Makes a call to which the upstream answers with this status, these headers and this body.
async fn answer(test: &Test, head: &str, body: &[u8]) {
    let (mut caller, mut upstream) = test.begin(SECRET_REQUEST).await;
    let length = body.len();
    upstream
        .send(&format!(
            "HTTP/1.1 {head}\nConnection: close\nContent-Length: {length}\n\n"
        ))
        .await;
    upstream.send_bytes(body).await;
    assert!(
        caller
            .message()
            .await
            .starts_with(&format!("HTTP/1.1 {}", &head[..3]))
    );
}

#[tokio::test]
async fn a_node_gets_the_facts_that_a_client_would_report_and_no_secret() {
    let cluster = Cluster::start(Options::default()).await;
    let test = Test::with(client_of(&cluster), |_| {}).await;
    let circuit = circuit_of(&test).await;
    let own = circuit.config().await.unwrap().own;
    assert_eq!(
        own,
        Policy::new().adaptive(true),
        "the cluster chooses the open periods"
    );
    // The controller would otherwise reject some of these calls.
    circuit
        .set_mode(CircuitMode::MetricsOnly, None, None)
        .await
        .unwrap();
    let long = format!(
        r#"{{"error":{{"code":"insufficient_quota","message":"{}"}}}}"#,
        "secret".repeat(9000)
    );
    let gzip = b"\x1f\x8b\x08\0\0\0\0\0\0\x03\x01\x13\0\xec\xff{\"code\":\"SlowDown\"}";
    let mut failures = 0;
    for (head, body, expected) in [
        ("500 secret", &b"secret"[..], Some("failure")),
        ("503 Busy\nRetry-After: 1", b"", Some("throttled")),
        ("429 Slow", b"{\"code\":\"secret value\"}", Some("throttled")),
        ("429 Slow", long.as_bytes(), Some("failure insufficient_quota")),
        (
            "400 Bad",
            b"{\"__type\":\"a.b#ThrottlingException\"}",
            Some("throttled ThrottlingException"),
        ),
        (
            "400 Bad\nContent-Encoding: gzip",
            gzip,
            Some("throttled SlowDown"),
        ),
        ("403 No\nRetry-After: 1", b"", Some("throttled")),
        ("403 No", b"", None),
        (
            "400 Bad\nRetry-After: 1",
            b"{\"__type\":\"ValidationException\"}",
            None,
        ),
        ("401 Who", b"{\"error\":{\"code\":\"invalid_api_key\"}}", None),
        ("200 OK", b"{\"code\":\"ThrottlingException\"}", None),
        (
            "200 OK\nContent-Type: text/event-stream",
            b"data: {\"error\":{\"code\":\"secret\",\"type\":\"rate_limit_error\"}}\n\n",
            Some("throttled rate_limit_error"),
        ),
    ] {
        answer(&test, head, body).await;
        test.client.flush().await.unwrap();
        let status = circuit.status().await.unwrap();
        failures += u64::from(expected.is_some());
        assert_eq!(status.totals.failures, failures, "{head}");
        assert!(!format!("{status:?}").contains("secret"), "{status:?}");
        let finding = status.last_finding.unwrap();
        let found = format!("{} {}", finding.meaning.name(), finding.code.unwrap_or_default());
        assert!(
            expected.is_none_or(|expected| expected == found.trim()),
            "{head}: {found}"
        );
    }
}

#[tokio::test]
async fn no_request_to_a_node_has_a_word_of_the_upstream_or_of_an_error() {
    let cluster = Cluster::start(Options {
        links: true,
        ..Options::default()
    })
    .await;
    cluster.link(0).lose_requests_with("secret");
    let last_reason = async |test: &Test| {
        test.await_outcomes([0, 1, 0]).await;
        let flushed = test.client.flush().await;
        assert_eq!(cluster.link(0).lost_requests(), 0);
        flushed.unwrap();
        circuit_of(test)
            .await
            .status()
            .await
            .unwrap()
            .last_reason
            .unwrap()
    };
    let test = Test::with(client_of(&cluster), |_| {}).await;
    answer(
        &test,
        "500 secret",
        br#"{"error":"secret","reason":"see order #secret"}"#,
    )
    .await;
    assert_eq!(&*last_reason(&test).await, "500 Internal Server Error");

    let port = Port::reserve().unwrap();
    let closed = format!("http://{}", port.address()).parse().unwrap();
    let test = Test::with(client_of(&cluster), |settings| settings.upstream = closed).await;
    assert_eq!(
        test.call(SECRET_REQUEST).await.error().await,
        "502 upstream_unreachable"
    );
    assert_eq!(&*last_reason(&test).await, "ConnectionRefused");
}

#[tokio::test]
async fn a_rejection_says_so_and_sends_nothing() {
    let cluster = Cluster::start(Options::default()).await;
    let test = Test::with(client_of(&cluster), |_| {}).await;
    let circuit = circuit_of(&test).await;
    circuit
        .set_mode(CircuitMode::ForcedOpen, None, Some("secret"))
        .await
        .unwrap();
    until(|| !circuit.ready_in().is_zero()).await;
    let mut caller = test
        .call("PUT / HTTP/1.1\nHost: localhost\nContent-Length: 2\n\nok")
        .await;
    let response = caller.message().await;
    assert!(response.starts_with("HTTP/1.1 503") && !response.contains("secret"));
    let names = [
        "retry-after",
        "brama-rejected",
        "x-should-retry",
        "stripe-should-retry",
        "connection",
    ];
    assert_eq!(
        names.map(|name| header(&response, name).unwrap_or("-")),
        ["5", "forced", "false", "false", "-"]
    );
    assert_eq!(json(&response)["error"]["type"], "brama_rejected");
    assert_eq!(header(&response, "brama-circuit"), Some("shop / bank"));
    assert!(
        json(&response)["error"]["message"]
            .as_str()
            .unwrap()
            .starts_with("shop / bank: ")
    );

    caller
        .send("PUT / HTTP/1.1\nHost: localhost\nContent-Length: 16777216\n\n")
        .await;
    caller.send_bytes(&vec![0; 16 << 20]).await;
    let response = caller.rest().await;
    assert!(response.starts_with("HTTP/1.1 503") && header(&response, "connection") == Some("close"));
    let mut asking = test
        .call("PUT / HTTP/1.1\nHost: localhost\nExpect: 100-continue\nContent-Length: 2\n\n")
        .await;
    assert!(asking.rest().await.starts_with("HTTP/1.1 503"));
    assert!(!test.has_connection());
    test.await_metric("calls_total", ",outcome=\"rejected\"", 3).await;
    test.await_metric("cluster_connected", "", 1).await;
    assert!(test.admin_page("/healthz").await.starts_with("HTTP/1.0 200"));
}

#[tokio::test]
async fn a_long_mode_advises_at_most_a_minute() {
    let cluster = Cluster::start(Options::default()).await;
    let test = Test::with(client_of(&cluster), |_| {}).await;
    let (circuit, hours) = (circuit_of(&test).await, Duration::from_secs(7200));
    circuit
        .set_mode(CircuitMode::ForcedOpen, Some(hours), None)
        .await
        .unwrap();
    until(|| !circuit.ready_in().is_zero()).await;
    assert_eq!(
        header(&test.call(GET).await.message().await, "retry-after"),
        Some("60")
    );
}

#[tokio::test]
async fn an_unregistered_circuit_has_the_offline_breaker() {
    let cluster = Cluster::start(Options::default()).await;
    let test = Test::with(client_of(&cluster), |_| {}).await;
    let circuit = circuit_of(&test).await;
    let operator = client_of(&cluster).connect_lazy().unwrap().scoped("shop", "bank");
    operator.unregister(None).await.unwrap();
    until(|| circuit.known_state().is_none()).await;
    answer(&test, "200 OK", b"").await;
    let began = Instant::now();
    while circuit.ready_in().is_zero() {
        assert!(began.elapsed() < TIMEOUT);
        answer(&test, "500 Oops", b"").await;
    }
    assert!(matches!(operator.status().await, Err(Error::NotFound { .. })));
}

#[tokio::test]
async fn a_401_is_a_success_that_the_node_can_tell_apart_until_a_rule_counts_it() {
    let cluster = Cluster::start(Options::default()).await;
    let test = Test::with(client_of(&cluster), |_| {}).await;
    let circuit = circuit_of(&test).await;
    let status_after_401 = async || {
        answer(&test, "401 Who", b"").await;
        test.client.flush().await.unwrap();
        circuit.status().await.unwrap()
    };
    let status = status_after_401().await;
    assert_eq!((status.totals.successes, status.totals.failures), (1, 0));
    assert_eq!(status.client_errors.iter().collect::<Vec<_>>(), [(401, 1)]);
    let by_hand = Configure {
        set: Policy::new().class("401", ClassRule::MaxAttempts(3)),
        ..Configure::default()
    };
    circuit.configure(by_hand).await.unwrap();
    within("a failure", async {
        while status_after_401().await.totals.failures == 0 {}
    })
    .await;
}

#[tokio::test]
async fn it_starts_serves_and_guards_without_its_cluster() {
    let port = Port::reserve().unwrap();
    let test = Test::with(Client::builder().endpoints([port.address().to_string()]), |_| {}).await;
    answer(&test, "200 OK", b"").await;
    let (circuit, began) = (test.client.scoped("shop", "bank"), Instant::now());
    while circuit.ready_in().is_zero() {
        assert!(began.elapsed() < TIMEOUT);
        answer(&test, "500 Oops", b"").await;
    }
    assert_eq!(
        header(&test.call(GET).await.message().await, "brama-rejected"),
        Some("offline")
    );
    test.await_metric("cluster_connected", "", 0).await;
    assert!(test.admin_page("/healthz").await.starts_with("HTTP/1.0 200"));
}

#[tokio::test(start_paused = true)]
async fn a_long_stream_is_not_slow_and_does_not_keep_a_circuit_half_open() {
    let test = Test::start().await;
    let circuit = test.client.scoped("shop", "bank");
    circuit
        .register(
            Policy::new()
                .max_attempts(1)
                .slow_call_duration(Duration::from_millis(500)),
        )
        .await
        .unwrap();
    answer(&test, "500 Oops", b"").await;
    let rejection = test.call(GET).await.message().await;
    assert_eq!(header(&rejection, "retry-after"), Some("60"));
    pass(Duration::from_secs(61)).await;
    let (mut probe, mut upstream) = test.begin(GET).await;
    upstream.send(&format!("{CHUNKED}1\na\n")).await;
    probe.until("\na\n").await;
    assert_eq!(
        header(&test.call(GET).await.message().await, "brama-rejected"),
        Some("half_open")
    );
    pass(Duration::from_secs(4)).await;
    upstream.send("1\nb\n").await;
    probe.until("\nb\n").await;
    test.client.flush().await.unwrap();
    assert_eq!(circuit.known_state(), Some(StateName::Closed));
    let (mut caller, mut upstream) = test.begin(GET).await;
    upstream.send(OK).await;
    assert!(caller.message().await.ends_with("ok"));
}
