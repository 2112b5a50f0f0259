//! What the proxy does not forward, in either direction.

use brama_proxy::Settings;

use crate::support::{GET, OK, Test, header, standalone};

#[tokio::test(start_paused = true)]
async fn a_refused_request_gets_a_sentence_and_reaches_nobody() {
    let test = Test::start().await;
    let with = |headers: &str| format!("POST / HTTP/1.1\nHost: localhost\n{headers}\n\n0\n\n{GET}");
    let line = |line: &str| format!("{line}\nHost: localhost\n\n");
    let bad_requests = [
        with("Content-Length: 5\nTransfer-Encoding: chunked"),
        with("Transfer-Encoding: chunked\ncontent-length: 5"),
        with("Content-Length: 5\nContent-Length: 6"),
        with("Content-Length: 5, 5"),
        with("Content-Length: +5"),
        with("Content-Length: 18446744073709551615"),
        with("Content-Length : 5"),
        with("Transfer-Encoding: chunked, gzip"),
        with("Transfer-Encoding: chunked\nTransfer-Encoding: chunked"),
        with("Transfer-Encoding: identity"),
        with("X: a\n Transfer-Encoding: chunked"),
        with("Transfer-Encoding: chunked\n\nzz"),
        with("Host: b"),
        line("POST / HTTP/1.0\nTransfer-Encoding: chunked"),
        line("GET /a b HTTP/1.1"),
        line("GET /a\rb HTTP/1.1"),
        line("GET * HTTP/1.1"),
        line("GET  HTTP/1.1"),
        line("GET other.example/ HTTP/1.1"),
        "GET / HTTP/1.1\n\n".to_owned(),
        "\x16\x03\x01".to_owned(),
    ];
    let unsupported = [
        line("CONNECT other.example:443 HTTP/1.1"),
        with("Connection: Upgrade\nUpgrade: WebSocket"),
        with("Content-Type: application/grpc+proto"),
        with("Transfer-Encoding: gzip, chunked"),
        "PRI * HTTP/2.0\n\nSM\n\n".to_owned(),
    ];
    let too_large = [
        with(&format!("X: {}", "x".repeat(1 << 20))),
        with(&["X: x"; 100].join("\n")),
    ];
    let elsewhere =
        ["http://other.example/", "http://127.0.0.1:1/"].map(|url| line(&format!("GET {url} HTTP/1.1")));
    for (requests, expected) in [
        (&bad_requests[..], "400 bad_request"),
        (&unsupported, "501 not_supported"),
        (&too_large, "431 head_too_large"),
        (&elsewhere, "421 wrong_host"),
    ] {
        for request in requests {
            let mut caller = test.call(request).await;
            assert_eq!(caller.error().await, expected, "{request:.200}");
            assert_eq!(caller.rest().await, "");
        }
        test.await_metric(
            "errors_total",
            &format!(",error=\"{}\"", &expected[4..]),
            requests.len(),
        )
        .await;
    }
    assert!(!test.has_connection());
    test.await_outcomes([0, 0, 0]).await;
}

#[tokio::test(start_paused = true)]
async fn web_pages_are_refused_unless_a_setting_allows_them() {
    let default: fn(&mut Settings) = |_| {};
    let alias: fn(&mut Settings) = |it| it.allowed_hosts = vec!["bank.internal".into()];
    let remote: fn(&mut Settings) = |it| it.allows_remote = true;
    let pages: fn(&mut Settings) = |it| it.allows_web_pages = true;
    let named: fn(&mut Settings) = |it| it.upstream = "http://bank.localhost.test".parse().unwrap();
    for (change, headers, passes) in [
        (default, "Host: site.example:8401", false),
        (default, "Host: 127.0.0.1.site.example", false),
        (default, "Host: localhost\nSec-Fetch-Site: cross-site", false),
        (default, "Host: localhost\nOrigin: https://site.example", false),
        (default, "Host: localhost\nOrigin: null", false),
        (
            default,
            "Host: LOCALHOST:1\nOrigin: http://localhost:1\nSec-Fetch-Site: same-origin",
            true,
        ),
        (default, "Host: 127.0.0.9:1\nSec-Fetch-Site: none", true),
        (default, "Host: [::1]:1\nSec-Fetch-Mode: cors", true),
        (default, "Host: bank.localhost", true),
        (
            named,
            "Host: Bank.localhost.test:1\nOrigin: https://bank.localhost.test",
            true,
        ),
        (alias, "Host: Bank.internal:1", true),
        (alias, "Host: site.example", false),
        (remote, "Host: site.example", true),
        (remote, "Host: site.example\nSec-Fetch-Site: cross-site", false),
        (
            pages,
            "Host: a.example\nOrigin: https://b.example\nSec-Fetch-Site: cross-site",
            true,
        ),
    ] {
        let test = Test::with(standalone(), change).await;
        // The circuit rejects what passes, so no name is resolved.
        let circuit = test.client.scoped("shop", "bank");
        while let Ok(permit) = circuit.try_acquire().await {
            permit.failure("down");
        }
        let response = test
            .call(&format!("POST / HTTP/1.1\n{headers}\n\n"))
            .await
            .message()
            .await;
        let expected = if passes {
            ("503", None)
        } else {
            ("403", Some("web_page"))
        };
        assert_eq!(
            (&response[9..12], header(&response, "brama-error")),
            expected,
            "{headers}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_head_at_the_limits_passes() {
    let test = Test::start().await;
    let start = format!(
        "GET / HTTP/1.1\r\nHost: localhost\r\n{}Y: ",
        "X: x\r\n".repeat(98)
    );
    let mut caller = test.call("").await;
    caller
        .send_bytes(format!("{start:y<32764}\r\n\r\n").as_bytes())
        .await;
    assert_eq!(test.accept().await.head().await.lines().count(), 102);
}

#[tokio::test(start_paused = true)]
async fn an_invalid_response_is_a_failure() {
    let too_large = format!("HTTP/1.1 200 OK\nX: {}\n\n", "x".repeat(40_000));
    for response in [
        "",
        "HTTP/1.1 200 OK\nContent-",
        "SSH-2.0\n",
        "HTTP/1.1 101 Switching Protocols\nUpgrade: x\n\n",
        "HTTP/1.1 200 OK\nContent-Length: 1\nContent-Length: 2\n\nok",
        "HTTP/1.1 200 OK\nTransfer-Encoding: gzip, chunked\n\n0\n\n",
        &too_large,
    ] {
        let test = Test::start().await;
        let (mut caller, mut upstream) = test.begin(GET).await;
        upstream.send(response).await;
        drop(upstream);
        assert_eq!(caller.error().await, "502 upstream_failed", "{response:.80}");
        test.await_outcomes([0, 1, 0]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_connection_over_the_limit_is_refused_until_another_one_ends() {
    let test = Test::with(standalone(), |settings| settings.max_connections = 2).await;
    let [first, _second] = [test.call("").await, test.call("GET").await];
    let mut refused = Vec::new();
    for _ in 0..100 {
        refused.push(test.call(GET).await);
        assert_eq!(
            refused.last_mut().unwrap().error().await,
            "503 too_many_connections"
        );
    }
    drop(first);
    test.await_metric("connections", "", 1).await;
    let (mut caller, mut upstream) = test.begin(GET).await;
    upstream.send(OK).await;
    assert!(caller.message().await.ends_with("ok"));
}
