//! What the upstream gets of a request's head, and the caller of a response's.

use crate::support::{GET, OK, Test, header, sorted, standalone};

#[tokio::test(start_paused = true)]
async fn only_hop_by_hop_headers_are_removed_and_none_is_added() {
    let test = Test::start().await;
    let mut caller = test
        .call(
            "GET / HTTP/1.1\nHost: localhost\nconnection: X-A, , keep-alive\nConnection: x-b,host\nX-A: 1\nX-B: 2\n\
             Keep-Alive: 5\nProxy-Connection: keep-alive\nProxy-Authorization: p\nUpgrade: h2c\nTe: gzip, trailers\n\
             AUTHorization: secret\nX-Forwarded-For: 10.0.0.1\nx-list: 1\nx-list: 2\nX-Empty:\n\n",
        )
        .await;
    let mut upstream = test.accept().await;
    let host = test.host();
    assert_eq!(
        sorted(&upstream.head().await),
        format!(
            "AUTHorization: secret|Host: {host}|TE: trailers|X-Empty: |X-Forwarded-For: 10.0.0.1|x-list: 1|x-list: 2"
        )
    );
    upstream
        .send(
            "HTTP/1.1 302 Gone Fishing\nConnection: x-c\nX-C: 3\nKeep-Alive: timeout=9\nUpgrade: h2\nProxy-Authenticate: p\n\
             Brama-Rejected: open\nBrama-Error: loop\nSet-Cookie: b=1\nSet-Cookie: a=2\nETag: x\n\
             Location: http://elsewhere.example/\nContent-Length: 0\n\n",
        )
        .await;
    let head = caller.head().await;
    assert!(head.starts_with("HTTP/1.1 302 Gone Fishing\n") && head.find("b=1") < head.find("a=2"));
    let without_receipts: Vec<_> = head.lines().filter(|line| !line.contains(": brama.")).collect();
    assert_eq!(
        sorted(&without_receipts.join("\n")),
        "Content-Length: 0|ETag: x|Location: http://elsewhere.example/|Set-Cookie: a=2|Set-Cookie: b=1",
        "an absolute link is neither followed nor changed"
    );
    test.await_outcomes([1, 0, 0]).await;
}

#[tokio::test(start_paused = true)]
async fn the_path_and_the_query_pass_byte_for_byte() {
    for base in ["", "/v%2F1"] {
        let test = Test::with(standalone(), |settings| {
            settings.upstream = format!("{}{base}/", settings.upstream.to_string().trim_end_matches('/'))
                .parse()
                .unwrap();
        })
        .await;
        let (mut caller, mut upstream) = test.begin(GET).await;
        for target in [
            &b"/"[..],
            b"//other.example/x",
            b"/a/../../%2F%2f/./b//",
            b"/?",
            b"/a;b?c=1;d=%zz&&e=+%20?",
            b"/<`>?filter={\"a\":\"<b>\"}",
            b"/\\@other.example#fragment",
            b"/\xc3\xa9?latin=\xe9",
        ] {
            upstream.send(OK).await;
            assert!(caller.message().await.ends_with("ok"));
            caller
                .send_bytes(&[b"DELETE ", target, b" HTTP/1.1\r\nHost: localhost\r\n\r\n"].concat())
                .await;
            let target: String = target.iter().map(|byte| char::from(*byte)).collect();
            assert_eq!(
                upstream.head().await,
                format!("DELETE {base}{target} HTTP/1.1\nHost: {}\n\n", test.host())
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_absolute_url_of_the_upstream_and_the_asterisk_get_no_base_path() {
    let test = Test::with(standalone(), |settings| {
        settings.upstream = format!("{}v1", settings.upstream).parse().unwrap();
    })
    .await;
    let host = test.host();
    for (line, expected) in [
        (
            format!("GET http://{host}/v1/a%2Fb?X-Amz-Signature=c"),
            "GET /v1/a%2Fb?X-Amz-Signature=c",
        ),
        (format!("GET http://{host}"), "GET /"),
        ("OPTIONS *".to_owned(), "OPTIONS *"),
    ] {
        // Only an absolute URL makes `Host` meaningless.
        let named = if line.contains("://") {
            "other.example"
        } else {
            "localhost"
        };
        let _caller = test.call(&format!("{line} HTTP/1.1\nHost: {named}\n\n")).await;
        assert_eq!(
            test.accept().await.head().await,
            format!("{expected} HTTP/1.1\nHost: {host}\n\n")
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_location_leads_to_the_resource_that_the_upstream_meant() {
    for (rewrites, target, status, location, expected) in [
        (true, "/a", 307, "http://HOST/v1/items/?a", "/items/?a"),
        (true, "/a", 303, "/v1/items/", "/items/"),
        (true, "/a", 308, "/v2/items", "http://HOST/v2/items"),
        (true, "/a", 202, "/v1/jobs/7", "/jobs/7"),
        (false, "/a", 308, "/v2/items", "/v2/items"),
        (
            true,
            "/a",
            302,
            "http://other.example/v1/b",
            "http://other.example/v1/b",
        ),
        (
            true,
            "/a",
            201,
            "http://HOST/v1/items/7",
            "http://HOST/v1/items/7",
        ),
        (true, "http://HOST/v1/a", 303, "/v1/items/", "/v1/items/"),
        (false, "/a", 307, "http://HOST/v1/b", "http://HOST/v1/b"),
    ] {
        let test = Test::with(standalone(), |settings| {
            settings.upstream = format!("{}v1", settings.upstream).parse().unwrap();
            settings.rewrites_redirects = rewrites;
        })
        .await;
        let [target, location, expected] =
            [target, location, expected].map(|text| text.replace("HOST", &test.host()));
        let (mut caller, mut upstream) = test.begin(&format!("GET {target} HTTP/1.0\n\n")).await;
        upstream
            .send(&format!(
                "HTTP/1.1 {status} See\nLocation: {location}\nContent-Length: 0\n\n"
            ))
            .await;
        assert_eq!(header(&caller.head().await, "location"), Some(&*expected));
    }
}

#[tokio::test(start_paused = true)]
async fn responses_without_a_body_leave_both_connections_usable() {
    let test = Test::start().await;
    let (mut caller, mut upstream) = test.begin(GET).await;
    upstream.send(OK).await;
    caller.message().await;
    for (method, response, length) in [
        ("HEAD", "200 OK\nContent-Length: 17", Some("17")),
        ("HEAD", "200 OK\nTransfer-Encoding: chunked", None),
        ("GET", "204 No Content", None),
        ("GET", "304 Not Modified\nContent-Length: 17", None),
        ("POST", "200 OK\nContent-Length: 0\nContent-Length: 0", Some("0")),
    ] {
        caller
            .send(&format!(
                "{method} / HTTP/1.1\nHost: localhost\nContent-Length: 0\n\n"
            ))
            .await;
        assert_eq!(header(&upstream.head().await, "content-length"), Some("0"));
        upstream.send(&format!("HTTP/1.1 {response}\n\n")).await;
        let head = caller.head().await;
        assert!(
            head.starts_with(&format!("HTTP/1.1 {}", &response[..3])),
            "{head}"
        );
        assert_eq!(
            (
                header(&head, "content-length"),
                header(&head, "transfer-encoding")
            ),
            (length, None)
        );
    }
    test.await_outcomes([6, 0, 0]).await;
}

#[tokio::test(start_paused = true)]
async fn interim_responses_reach_only_callers_of_http_11() {
    let test = Test::start().await;
    let hints = "HTTP/1.1 103 Early Hints\nLink: </a.css>\nConnection: x\nX: 1\n\n";
    let (mut caller, mut upstream) = test.begin(GET).await;
    upstream.send(hints).await;
    assert_eq!(
        caller.head().await,
        "HTTP/1.1 103 Early Hints\nlink: </a.css>\n\n"
    );
    upstream
        .send(&format!(
            "HTTP/1.1 100 Continue\n\nHTTP/1.1 102 Processing\n\n{OK}"
        ))
        .await;
    assert_eq!(caller.head().await, "HTTP/1.1 102 Processing\n\n");
    assert_eq!(sorted(&caller.message().await), "Content-Length: 2|ok");

    let mut old = test.call("GET / HTTP/1.0\n\n").await;
    assert!(upstream.head().await.starts_with("GET / HTTP/1.1\nHost: 127."));
    upstream.send(&format!("{hints}{OK}")).await;
    assert!(old.rest().await.starts_with("HTTP/1.0 200 OK\n"));
}

#[tokio::test(start_paused = true)]
async fn the_version_of_one_side_does_not_concern_the_other() {
    let test = Test::start().await;
    let (mut caller, mut upstream) = test.begin(GET).await;
    upstream
        .send("HTTP/1.0 200 OK\nFolded: a\n b\n\nuntil the end")
        .await;
    drop(upstream);
    let response = caller.until("0\n\n").await;
    assert!(response.starts_with("HTTP/1.1 200 OK\n") && response.ends_with("\nuntil the end\n0\n\n"));
    assert_eq!(
        (header(&response, "folded"), header(&response, "connection")),
        (Some("a b"), None)
    );

    let (mut old, mut upstream) = test.begin("GET / HTTP/1.0\nConnection: keep-alive\n\n").await;
    upstream.send(OK).await;
    assert_eq!(header(&old.message().await, "connection"), Some("keep-alive"));
    old.send("GET / HTTP/1.0\nConnection: keep-alive\n\n").await;
    upstream.head().await;
    upstream
        .send("HTTP/1.1 200 OK\nTransfer-Encoding: chunked\n\n2\nok\n0\nSum: 1\n\n")
        .await;
    let response = old.rest().await;
    assert!(response.ends_with("\n\nok"), "{response}");
    assert_ne!(header(&response, "connection"), Some("keep-alive"));
    test.await_outcomes([3, 0, 0]).await;
}
