//! Which rejected requests go to a fallback, and what it sees of them.

use std::time::Duration;

use brama_client::{CircuitName, Policy};
use brama_harness::within;
use brama_proxy::{Fallback, Settings, StartError};
use http::HeaderName;
use tokio::net::TcpListener;

use crate::support::{ANY_PORT, CHUNKED, GET, OK, Peer, Test, config, header, pass, settings, sorted};
use crate::timeouts::wait;

const SECOND: Duration = Duration::from_secs(1);
const LAST: &str = "HTTP/1.1 200 OK\nContent-Length: 2\nConnection: close\n\nok";
const WITH_KEYS: &str = "POST /chat HTTP/1.1\nHost: localhost\nAuthorization: secret\nX-Key: secret\n\
    Cookie: session=secret\nX-Version: 7\nContent-Type: text/plain\nContent-Length: 2\n\nhi";

/// Another dependency. Its upstream differs from the first one only in its port and base path.
struct Backup {
    upstream: TcpListener,
    settings: Settings,
}

impl Backup {
    async fn new(name: &str) -> Self {
        let upstream = TcpListener::bind(ANY_PORT).await.unwrap();
        let mut settings = settings(&format!("http://{}/v2", upstream.local_addr().unwrap()));
        settings.circuit = CircuitName::new(Some("shop"), name).unwrap();
        Self { upstream, settings }
    }

    async fn accept(&self) -> Peer {
        Peer::of(within("a connection", self.upstream.accept()).await.unwrap().0)
    }

    /// The head of the request as this upstream gets it, and the response as the caller gets it.
    async fn serve(&self, test: &Test, request: &str, response: &str) -> (String, String) {
        let (mut caller, mut upstream) = (test.call(request).await, self.accept().await);
        let head = upstream.head().await;
        upstream.send(response).await;
        (head, caller.message().await)
    }

    /// A fallback to this dependency that allows these headers.
    fn allowing(&self, headers: &[&'static str]) -> Option<Fallback> {
        Some(Fallback {
            dependency: self.settings.circuit.clone(),
            allowed_headers: headers.iter().copied().map(HeaderName::from_static).collect(),
            allows_query: false,
        })
    }
}

async fn load(test: &mut Test, backups: &[&Backup]) {
    let mut all = vec![test.settings.clone()];
    all.extend(backups.iter().map(|backup| backup.settings.clone()));
    test.reloader.reload(config(all)).await.unwrap();
}

/// Opens a circuit for so many seconds.
async fn open(test: &Test, name: &str, seconds: u32) {
    let circuit = test.client.scoped("shop", name);
    let policy = Policy::new().max_attempts(1).expiry(seconds * SECOND);
    circuit.register(policy).await.unwrap();
    circuit.try_acquire().await.unwrap().failure("down");
}

/// Closes the first circuit with a probe.
async fn recover(test: &Test) {
    wait(test, 61 * SECOND).await;
    let circuit = test.client.scoped("shop", "bank");
    circuit.try_acquire().await.unwrap().success();
}

/// A proxy whose first circuit is open, and its fallback.
async fn failed_over() -> (Test, Backup) {
    let (mut test, backup) = (Test::start().await, Backup::new("backup").await);
    test.settings.fallback = backup.allowing(&[]);
    load(&mut test, &[&backup]).await;
    open(&test, "bank", 60).await;
    (test, backup)
}

/// The headers of a head, without `Host`.
fn headers(head: &str) -> String {
    let host = header(head, "host").unwrap();
    sorted(&head.replace(&format!("Host: {host}\n"), ""))
}

#[tokio::test(start_paused = true)]
async fn a_dead_upstream_costs_only_the_calls_before_the_opening_and_the_probes() {
    let (mut test, backup) = (Test::start().await, Backup::new("backup").await);
    test.settings.fallback = backup.allowing(&[]);
    load(&mut test, &[&backup]).await;
    let circuit = test.client.scoped("shop", "bank");
    circuit.register(Policy::new().adaptive(false)).await.unwrap();
    for failures in [5, 1] {
        for _ in 0..failures {
            let (mut caller, _) = test.begin(GET).await;
            let response = caller.message().await;
            assert_eq!(header(&response, "brama-error"), Some("upstream_failed"));
            assert_eq!(header(&response, "brama-upstream"), Some("shop / bank"));
        }
        for _ in 0..10 {
            let (_, response) = backup.serve(&test, GET, LAST).await;
            assert_eq!(header(&response, "brama-upstream"), Some("shop / backup"));
        }
        assert!(!test.has_connection());
        pass(61 * SECOND).await;
    }
    // The next request goes to the fallback while the probe runs, and its success brings all back.
    let (mut probe, mut upstream) = test.begin(GET).await;
    backup.serve(&test, GET, LAST).await;
    upstream.send(LAST).await;
    probe.message().await;
    test.await_outcomes([1, 6, 0]).await;
    let _back = [test.begin(GET).await, test.begin(GET).await];
    test.await_metric("fallbacks_total", ",upstream=\"shop / backup\"", 21)
        .await;
    let served = "calls_total{circuit=\"backup\",scope=\"shop\",outcome=\"success\"} 21\n";
    assert!(test.admin_page("/metrics").await.contains(served));
}

#[tokio::test(start_paused = true)]
async fn another_host_gets_the_content_and_its_own_key_and_no_other() {
    let (mut test, mut backup) = failed_over().await;
    test.settings.upstream = format!("http://{}/secret", test.host()).parse().unwrap();
    test.settings.headers = vec![("x-own".parse().unwrap(), "secret".parse().unwrap())];
    backup.settings.headers = vec![("authorization".parse().unwrap(), "Bearer b".parse().unwrap())];
    load(&mut test, &[&backup]).await;
    let (mut caller, mut upstream) = (test.call(WITH_KEYS).await, backup.accept().await);
    let request = upstream.message().await;
    assert!(
        request.starts_with("POST /v2/chat ") && request.ends_with("\n\nhi"),
        "{request}"
    );
    let expected = "Content-Length: 2|Content-Type: text/plain|authorization: Bearer b|hi";
    assert_eq!(headers(&request), expected);
    upstream
        .send(&OK.replace("OK\n", "OK\nBrama-Upstream: forged\n"))
        .await;
    assert_eq!(
        header(&caller.message().await, "brama-upstream"),
        Some("shop / backup")
    );

    // The connection has returned to the pool of the fallback.
    let chunked = "PUT / HTTP/1.1\nHost: localhost\nTransfer-Encoding: chunked\nTrailer: X-Key\n\n";
    caller
        .send(&format!("{chunked}2\nhi\n0\nX-Key: secret\n\n"))
        .await;
    let request = upstream.head().await + &upstream.until("\n\n").await;
    assert!(
        request.ends_with("hi\n0\n\n") && !request.contains("X-Key"),
        "{request}"
    );
    upstream.send(OK).await;
    caller.message().await;

    recover(&test).await;
    caller.send(WITH_KEYS).await;
    let request = test.accept().await.head().await;
    assert!(request.contains("Authorization: secret\n") && request.contains("x-own: secret\n"));
    assert!(!request.contains("Bearer"), "{request}");
}

#[tokio::test(start_paused = true)]
async fn the_same_host_gets_the_query_and_all_headers_but_those_that_it_sets() {
    let (mut test, mut backup) = failed_over().await;
    backup.settings.upstream = format!("http://{}/v2", test.host()).parse().unwrap();
    backup.settings.headers = vec![("x-key".parse().unwrap(), "b".parse().unwrap())];
    load(&mut test, &[&backup]).await;
    let _caller = test.call(&WITH_KEYS.replace("/chat", "/chat?key")).await;
    let head = test.accept().await.head().await;
    assert!(head.starts_with("POST /v2/chat?key "), "{head}");
    assert_eq!(
        headers(&head),
        "Authorization: secret|Content-Length: 2|Content-Type: text/plain|Cookie: session=secret|X-Version: 7|x-key: b"
    );
}

#[tokio::test(start_paused = true)]
async fn a_query_needs_permission_and_an_absolute_url_stays_rejected() {
    let (mut test, backup) = failed_over().await;
    let with_query = GET.replace("GET /", "GET /?key=secret");
    let response = test.call(&with_query).await.message().await;
    assert_eq!(header(&response, "brama-rejected"), Some("open"));
    assert!(response.contains("fallback_query") && header(&response, "brama-upstream").is_none());

    test.settings.fallback.as_mut().unwrap().allows_query = true;
    load(&mut test, &[&backup]).await;
    let (head, _) = backup.serve(&test, &with_query, LAST).await;
    assert!(head.starts_with("GET /v2/?key=secret "), "{head}");
    let absolute = GET.replace("GET /", &format!("GET http://{}/", test.host()));
    let response = test.call(&absolute).await.message().await;
    assert_eq!(header(&response, "brama-rejected"), Some("open"));
}

#[tokio::test(start_paused = true)]
async fn a_chain_passes_only_what_each_step_allows() {
    let ((mut test, mut second), third) = (failed_over().await, Backup::new("third").await);
    test.settings.fallback = second.allowing(&["authorization", "x-version"]);
    second.settings.fallback = third.allowing(&["x-key", "x-version", "x-own"]);
    second.settings.headers = vec![("x-own".parse().unwrap(), "secret".parse().unwrap())];
    load(&mut test, &[&second, &third]).await;
    let content = "Content-Length: 2|Content-Type: text/plain|X-Version: 7";
    let (head, _) = second.serve(&test, WITH_KEYS, LAST).await;
    assert_eq!(
        headers(&head),
        format!("Authorization: secret|{content}|x-own: secret")
    );

    open(&test, "backup", 20).await;
    let (head, response) = third.serve(&test, WITH_KEYS, LAST).await;
    assert_eq!(headers(&head), content);
    assert_eq!(header(&response, "brama-upstream"), Some("shop / third"));

    open(&test, "third", 40).await;
    let response = test.call(GET).await.message().await;
    assert_eq!(header(&response, "brama-circuit"), Some("shop / bank"));
    assert_eq!(header(&response, "retry-after"), Some("20"));
}

#[tokio::test(start_paused = true)]
async fn a_cookie_returns_only_to_the_upstream_that_has_set_it() {
    let (mut test, backup) = failed_over().await;
    test.settings.fallback = backup.allowing(&["cookie"]);
    load(&mut test, &[&backup]).await;
    let login = |cookie| LAST.replace("OK\n", &format!("OK\nSet-Cookie: {cookie}\n"));
    let (_, mut responses) = backup.serve(&test, GET, &login("backup=1")).await;
    recover(&test).await;
    let (mut caller, mut upstream) = test.begin(GET).await;
    upstream.send(&login("bank=1")).await;
    responses += &caller.message().await;
    let jar: Vec<_> = (responses
        .lines()
        .filter_map(|line| line.strip_prefix("Set-Cookie: ")))
    .collect();
    let request = GET.replace("\n\n", &format!("\nCookie: {}\n\n", jar.join("; ")));

    caller.send(&request).await;
    assert_eq!(headers(&test.accept().await.head().await), "Cookie: bank=1");
    open(&test, "bank", 60).await;
    assert_eq!(
        headers(&backup.serve(&test, &request, LAST).await.0),
        "Cookie: backup=1"
    );
}

#[tokio::test(start_paused = true)]
async fn another_host_cannot_send_a_caller_and_its_keys_around_the_proxy() {
    let (mut test, mut backup) = failed_over().await;
    let own = format!("http://{}/v2/next", backup.upstream.local_addr().unwrap());
    let answer = |status, location: &str| LAST.replace("200 OK", &format!("{status}\nLocation: {location}"));
    for (status, location, expected) in [
        ("307 Moved", "/v2/next", Some("/next")),
        ("201 Created", &own, Some("/next")),
        ("307 Moved", "/login", None),
        ("307 Moved", "/v2//other.example", None),
        ("302 Found", "https://other.example/v2/", None),
        ("302 Found", "/v2/a\nLocation: //other.example", Some("/a")),
        ("302 Found", "http://", None),
    ] {
        let (_, response) = backup.serve(&test, GET, &answer(status, location)).await;
        assert_eq!(header(&response, "location"), expected, "{location}");
        assert!(!response.contains("other.example"), "{response}");
    }
    backup.settings.rewrites_redirects = false;
    load(&mut test, &[&backup]).await;
    let (_, response) = backup.serve(&test, GET, &answer("302 Found", &own)).await;
    assert_eq!(header(&response, "location"), Some(own.as_str()));
}

#[tokio::test(start_paused = true)]
async fn a_connection_with_a_login_serves_neither_the_other_upstream_nor_another_caller() {
    let (test, backup) = failed_over().await;
    recover(&test).await;
    let login = GET.replace("\n\n", "\nAuthorization: NTLM a\n\n");
    let (mut caller, mut first) = test.begin(&login).await;
    first.send(OK).await;
    caller.message().await;
    open(&test, "bank", 60).await;
    caller.send(&login).await;
    let mut second = backup.accept().await;
    second.head().await;
    second.send(OK).await;
    caller.message().await;
    assert_eq!(second.rest().await, "");
}

#[tokio::test(start_paused = true)]
async fn max_calls_causes_no_fallback_and_the_fallback_has_its_own_limits() {
    let (mut test, mut backup) = failed_over().await;
    (test.settings.max_calls, backup.settings.max_calls) = (Some(1), Some(2));
    backup.settings.stream_timeout = Some(2 * SECOND);
    load(&mut test, &[&backup]).await;
    let (mut waiting, _silent) = (test.call(GET).await, backup.accept().await);
    let (mut reader, mut stream) = (test.call(GET).await, backup.accept().await);
    stream.head().await;
    stream.send(&format!("{CHUNKED}1\na\n")).await;
    reader.until("a\n").await;
    let response = test.call(GET).await.message().await;
    assert_eq!(header(&response, "brama-rejected"), Some("open"));
    wait(&test, 3 * SECOND).await;
    let response = waiting.message().await;
    assert_eq!(header(&response, "brama-upstream"), Some("shop / backup"));
    assert_eq!(reader.rest().await, "");
    let timeouts = "errors_total{circuit=\"backup\",scope=\"shop\",error=\"upstream_timeout\"} 1\n";
    assert!(test.admin_page("/metrics").await.contains(timeouts));

    recover(&test).await;
    let _running = test.begin(GET).await;
    let response = test.call(GET).await.message().await;
    assert_eq!(header(&response, "brama-rejected"), Some("too_many_calls"));
}

#[tokio::test(start_paused = true)]
async fn a_reload_refuses_a_cycle_and_changes_the_fallback_only_for_later_requests() {
    let (mut test, backup) = failed_over().await;
    let mut back = backup.settings.clone();
    back.fallback = backup.allowing(&[]).map(|it| Fallback {
        dependency: test.settings.circuit.clone(),
        ..it
    });
    let cycle = test
        .reloader
        .reload(config(vec![test.settings.clone(), back]))
        .await;
    assert!(matches!(cycle, Err(StartError::FallbackCycle(_))));
    let missing = test.reloader.reload(config(vec![test.settings.clone()])).await;
    assert!(matches!(missing, Err(StartError::UnknownFallback(_))));

    let (mut caller, mut upstream) = (test.call(GET).await, backup.accept().await);
    upstream.head().await;
    test.settings.fallback = None;
    load(&mut test, &[]).await;
    wait(&test, 5 * SECOND).await;
    upstream.send(OK).await;
    assert!(caller.message().await.ends_with("ok"));
    caller.send(GET).await;
    assert_eq!(header(&caller.message().await, "brama-rejected"), Some("open"));
    wait(&test, 5 * SECOND).await;
    assert_eq!(upstream.rest().await, "", "the old dependency is gone");
}
