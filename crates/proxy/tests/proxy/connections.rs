//! How connections to both sides begin, are used again, and end.

use std::sync::Arc;
use std::time::Duration;

use brama_harness::ports::Port;
use brama_harness::within;
use brama_tls::{Identity, issue};
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use crate::support::{CHUNKED, GET, OK, Peer, Test, header, pass, standalone};

/// A proxy that trusts `ca`, and the acceptor of an upstream with a certificate of `issuer`.
async fn with_tls(
    ca: &issue::Issued,
    issuer: &issue::Issued,
    name: &str,
) -> (Test, TlsAcceptor, tempfile::NamedTempFile) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, &ca.certificate).unwrap();
    let own = issue::certificate(&issuer.key, &Identity::node("a", 1), &[name.to_owned()], 1).unwrap();
    let chain = vec![CertificateDer::from_pem_slice(own.certificate.as_bytes()).unwrap()];
    #[expect(deprecated, reason = "the proxy uses ring too")]
    let config = ServerConfig::builder_with_provider(rustls::crypto::ring::default_provider().into())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain, PrivateKeyDer::from_pem_slice(own.key.as_bytes()).unwrap());
    let test = Test::with(standalone(), |settings| {
        let url = settings
            .upstream
            .to_string()
            .replace("http://127.0.0.1", "https://localhost");
        (settings.upstream, settings.upstream_ca) = (url.parse().unwrap(), Some(file.path().into()));
    })
    .await;
    (test, Arc::new(config.unwrap()).into(), file)
}

#[tokio::test(start_paused = true)]
async fn pipelined_requests_are_answered_in_order_also_after_a_half_close() {
    let test = Test::start().await;
    let requests = "PUT /1 HTTP/1.1\nHost: localhost\nTransfer-Encoding: chunked\n\n1\na\n0\n\n\
                    PUT /2 HTTP/1.1\nHost: localhost\nContent-Length: 1\n\nb\nGET /3 HTTP/1.1\nHost: localhost\n\nCONNECT a:1 HTTP/1.1\n\n";
    let (mut caller, mut upstream) = (test.call(requests).await, test.accept().await);
    caller.0.shutdown().await.unwrap();
    for (number, end) in [(1, "a\n0\n\n"), (2, "\n\nb"), (3, "\n\n")] {
        assert!(upstream.until(end).await.contains(&format!("T /{number} ")));
        upstream
            .send(&format!("HTTP/1.1 200 OK\nContent-Length: 1\n\n{number}"))
            .await;
    }
    for number in ["1", "2", "3"] {
        let response = caller.message().await;
        assert!(
            response.starts_with("HTTP/1.1 200 OK\n") && response.ends_with(number),
            "{response}"
        );
    }
    assert_eq!(caller.error().await, "501 not_supported");
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_closes_only_its_own_direction_has_not_left() {
    let test = Test::start().await;
    let (mut caller, mut upstream) = test.begin(GET).await;
    caller.0.shutdown().await.unwrap();
    assert_eq!(caller.until("H").await, "H");
    pass(Duration::from_secs(5)).await;
    upstream
        .send(&format!("HTTP/1.1 103 Early Hints\n\n{CHUNKED}"))
        .await;
    assert_eq!(caller.head().await, "TTP/1.1 103 Early Hints\n\n");
    assert!(caller.head().await.starts_with("HTTP/1.1 200 OK\n"));
    upstream.send("2\nok\n0\n\n").await;
    assert_eq!(caller.rest().await, "2\nok\n0\n\n");
    test.await_outcomes([1, 0, 0]).await;
}

#[tokio::test(start_paused = true)]
async fn a_half_close_that_arrives_during_the_response_does_not_cut_it() {
    let test = Test::start().await;
    let (mut caller, mut upstream) = test.begin(GET).await;
    upstream.send(CHUNKED).await;
    caller.head().await;
    caller.0.shutdown().await.unwrap();
    test.admin_page("/healthz").await;
    for piece in ["1\na\n", "1\nb\n", "0\n\n"] {
        upstream.send(piece).await;
        caller.until(piece).await;
        pass(Duration::from_secs(5)).await;
    }
    assert_eq!(caller.rest().await, "");
}

#[tokio::test(start_paused = true)]
async fn a_stale_connection_is_not_used_and_a_written_request_is_not_repeated() {
    let test = Test::start().await;
    let (mut caller, mut upstream) = test.begin(GET).await;
    for farewell in [
        "",
        "HTTP/1.1 408 Request Timeout\nContent-Length: 0\n\n",
        "expired",
    ] {
        upstream.send(OK).await;
        assert!(caller.message().await.ends_with("ok"));
        match farewell {
            "" => upstream.0.shutdown().await.unwrap(),
            "expired" => pass(Duration::from_secs(6)).await,
            _ => upstream.send(farewell).await,
        }
        assert_eq!(upstream.rest().await, "");
        caller.send(GET).await;
        upstream = test.accept().await;
        upstream.head().await;
    }
    upstream.send(OK).await;
    caller.message().await;
    caller.send(GET).await;
    upstream.head().await;
    drop(upstream);
    assert_eq!(caller.error().await, "502 upstream_failed");
    assert!(!test.has_connection());
    test.await_outcomes([4, 1, 0]).await;
}

#[tokio::test(start_paused = true)]
async fn an_unused_connection_ends_before_the_upstream_would_close_it() {
    for (announced, ms, is_kept) in [
        ("", 700, true),
        ("", 900, false),
        ("Keep-Alive: timeout=1\n", 600, false),
        ("Keep-Alive: max=9, Timeout=5\n", 2400, true),
        ("Keep-Alive: timeout=75\n", 4100, false),
    ] {
        let test = Test::start().await;
        let (mut caller, mut upstream) = test.begin(GET).await;
        upstream
            .send(&format!("HTTP/1.1 204 No Content\n{announced}\n"))
            .await;
        caller.head().await;
        pass(Duration::from_millis(ms)).await;
        caller.send(GET).await;
        let mut upstream = if is_kept { upstream } else { test.accept().await };
        assert!(upstream.head().await.starts_with("GET"));
    }
}

#[tokio::test(start_paused = true)]
async fn the_login_of_a_connection_stays_with_its_caller() {
    let test = Test::start().await;
    let (mut first, mut own) = test
        .begin("GET / HTTP/1.1\nHost: localhost\nAuthorization: NTLM a\n\n")
        .await;
    own.send(OK).await;
    first.message().await;
    let (mut second, mut shared) = test.begin(GET).await;
    shared.send(OK).await;
    second.message().await;
    first.send(GET).await;
    own.head().await;
    own.send(OK).await;
    first.message().await;
    drop(first);
    assert_eq!(own.rest().await, "");
    let _third = test.call(GET).await;
    shared.head().await;
}

#[tokio::test(start_paused = true)]
async fn a_request_arrives_although_its_caller_closes_without_waiting() {
    let ca = issue::ca(2).unwrap();
    let (test, acceptor, _file) = with_tls(&ca, &ca, "localhost").await;
    drop(
        test.call("PUT / HTTP/1.1\nHost: localhost\nContent-Length: 2\n\nhi")
            .await,
    );
    let stream = test.accept().await.0.into_inner();
    // The proxy notices the close while it waits for the handshake.
    for _ in 0..3 {
        test.admin_page("/healthz").await;
    }
    let mut upstream = Peer(BufReader::new(acceptor.accept(stream).await.unwrap()));
    assert!(upstream.message().await.ends_with("hi"));
    upstream.send(OK).await;
    test.await_outcomes([1, 0, 0]).await;
    test.await_metric("connections", "", 0).await;

    // A caller that has waited takes its request for failed, so it must not arrive later.
    pass(Duration::from_secs(5)).await;
    let (caller, _without_handshake) = (test.call(GET).await, test.accept().await);
    pass(Duration::from_secs(1)).await;
    drop(caller);
    test.await_metric("connections", "", 0).await;
}

#[tokio::test(start_paused = true)]
async fn an_upstream_that_is_down_fails_and_the_proxy_itself_is_no_upstream() {
    for (is_own, error, outcomes) in [
        (false, "502 upstream_unreachable", [0, 1, 0]),
        (true, "508 loop", [0, 0, 1]),
    ] {
        let port = Port::reserve().unwrap();
        let test = Test::with(standalone(), |settings| {
            settings.upstream = format!("http://localhost:{}", port.address().port())
                .parse()
                .unwrap();
            settings.listen = if is_own { port.address() } else { settings.listen };
        })
        .await;
        assert_eq!(test.call(GET).await.error().await, error);
        test.await_outcomes(outcomes).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_upstream_can_have_an_address_of_ipv6() {
    let Ok(listener) = TcpListener::bind("[::1]:0").await else {
        return brama_harness::skip("this machine has no IPv6");
    };
    let test = Test::before(listener, standalone(), |_| {}).await;
    let _caller = test.call(GET).await;
    assert_eq!(
        header(&test.accept().await.head().await, "host"),
        Some(&*test.host())
    );
}

#[tokio::test(start_paused = true)]
async fn tls_needs_a_certificate_of_the_ca_for_the_upstreams_name() {
    let [ca, other_ca] = [(); 2].map(|()| issue::ca(2).unwrap());
    for (issuer, name, is_trusted) in [
        (&ca, "localhost", true),
        (&ca, "other.example", false),
        (&other_ca, "localhost", false),
    ] {
        let (test, acceptor, _file) = with_tls(&ca, issuer, name).await;
        let mut caller = test.call("GET /\"a\"?\"b\" HTTP/1.0\n\n").await;
        let accepted = acceptor.accept(test.accept().await.0.into_inner()).await;
        assert_eq!(accepted.is_ok(), is_trusted);
        let Ok(stream) = accepted else {
            assert_eq!(caller.error().await, "502 upstream_unreachable");
            assert!(test.failures.lock()[0].reason.contains("certificate"));
            continue;
        };
        assert_eq!(stream.get_ref().1.server_name(), Some("localhost"));
        let mut upstream = Peer(BufReader::new(stream));
        assert!(
            upstream
                .head()
                .await
                .starts_with("GET /\"a\"?\"b\" HTTP/1.1\nHost: localhost:")
        );
        upstream.send("HTTP/1.1 200 OK\n\nno farewell").await;
        drop(upstream);
        assert!(caller.rest().await.ends_with("no farewell"));
        test.await_outcomes([1, 0, 0]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_stop_lets_running_requests_finish() {
    let test = Test::start().await;
    let mut unused = test.call("").await;
    let (mut waiting, mut late) = test.begin(GET).await;
    let (mut streaming, mut stream) = test.begin(GET).await;
    stream.send(CHUNKED).await;
    streaming.head().await;
    test.stop.cancel();
    assert!(test.admin_page("/healthz").await.ends_with("ok\n"));
    pass(Duration::from_secs(20)).await;
    assert_eq!(unused.rest().await, "");
    assert!(TcpStream::connect(test.address).await.is_err());
    late.send(OK).await;
    assert_eq!(header(&waiting.rest().await, "connection"), Some("close"));
    stream.send("2\nok\n0\n\n").await;
    streaming.until("ok\n0\n\n").await;
    test.await_outcomes([2, 0, 0]).await;
    pass(Duration::from_secs(1)).await;
    within("the stop", test.running).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_end_of_a_stop_cuts_requests_and_blames_nobody() {
    let test = Test::start().await;
    let (mut waiting, _upstream) = test.begin(GET).await;
    let (mut old, mut stream) = test.begin("GET / HTTP/1.0\n\n").await;
    stream.send(CHUNKED).await;
    old.head().await;
    pass(Duration::from_secs(20)).await;
    test.stop.cancel();
    test.cut.cancel();
    within("the stop", test.running).await.unwrap();
    assert!(waiting.rest().await.is_empty() && old.try_rest().await.is_err());
    assert!(test.failures.lock().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_connection_takes_no_request_while_the_last_upload_is_not_written() {
    let test = Test::start().await;
    socket2::SockRef::from(&test.upstream)
        .set_recv_buffer_size(8192)
        .unwrap();
    // With one of these, only the end of the upload does not fit into the kernel's buffers.
    for length in (96..256).step_by(8).map(|kib| kib * 1024) {
        let (mut caller, mut upstream) = test
            .begin(&format!(
                "PUT / HTTP/1.1\nHost: localhost\nContent-Length: {length}\n\n"
            ))
            .await;
        caller.send(&"x".repeat(length)).await;
        for _ in 0..5 {
            test.admin_page("/healthz").await;
        }
        upstream.send(OK).await;
        caller.message().await;
        let next = test.call(GET).await;
        test.admin_page("/healthz").await;
        let mut body = Vec::new();
        within(
            "the upload",
            upstream.0.take(length as u64).read_to_end(&mut body),
        )
        .await
        .unwrap();
        assert!(body.iter().all(|byte| *byte == b'x'), "{length}");
        drop((caller, next));
        test.await_metric("connections", "", 0).await;
        while test.has_connection() {}
        // The failures of the second request must not open the circuit.
        test.client
            .scoped("shop", "bank")
            .try_acquire()
            .await
            .unwrap()
            .success();
    }
}
