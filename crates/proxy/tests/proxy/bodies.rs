//! Bodies stream in both directions, with their trailers, and however early the response is.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::support::{CHUNKED, GET, OK, Test, header, pass};

const EXPECTS: &str = "PUT / HTTP/1.1\nHost: localhost\nExpect: 100-continue\nContent-Length: 4\n\n";
const HUGE: &str = "PUT / HTTP/1.1\nHost: localhost\nContent-Length: 1000000000000\n\n";

#[tokio::test(start_paused = true)]
async fn each_piece_passes_at_once_in_both_directions() {
    let test = Test::start().await;
    let request = "GET / HTTP/1.1\nHost: localhost\nTransfer-Encoding: chunked\nTrailer: Sum\n\n";
    let (mut caller, mut upstream) = test.begin(request).await;
    upstream.send(CHUNKED).await;
    caller.head().await;
    for piece in ["one", "two"] {
        caller.send(&format!("3;x=y\n{piece}\n")).await;
        assert_eq!(
            upstream.until(&format!("{piece}\n")).await,
            format!("3\n{piece}\n")
        );
        upstream.send(&format!("3\n{piece}\n")).await;
        assert_eq!(caller.until(&format!("{piece}\n")).await, format!("3\n{piece}\n"));
    }
    caller.send("0\nSum: 7\n\n").await;
    assert_eq!(upstream.head().await, "0\nSum: 7\n\n");
    upstream.send("0\n\n").await;
    assert_eq!(caller.rest().await, "0\n\n");
    test.await_outcomes([1, 0, 0]).await;
}

#[tokio::test(start_paused = true)]
async fn trailers_pass_whether_or_not_they_are_announced_or_asked_for() {
    let test = Test::start().await;
    let (mut caller, mut upstream) = test.begin(GET).await;
    for (announced, body) in [("Trailer: Sum\n", "2\nok\n"), ("", "2\nok\n"), ("", "")] {
        let head = format!("HTTP/1.1 200 OK\n{announced}Transfer-Encoding: chunked\n\n");
        upstream
            .send(&format!(
                "{head}{body}0\nSum: 1\nOther: 2\nBrama-Rejected: open\n\n"
            ))
            .await;
        let head = caller.head().await;
        assert!(head.starts_with("HTTP/1.1 200") && head.contains(announced));
        assert_eq!(caller.head().await, format!("{body}0\nsum: 1\nother: 2\n\n"));
        caller
            .send("GET / HTTP/1.1\nHost: localhost\nTE: trailers\n\n")
            .await;
        upstream.head().await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_upstream_decides_about_an_expected_continue() {
    let test = Test::start().await;
    let (mut caller, mut upstream) = test.begin(EXPECTS).await;
    upstream.send("HTTP/1.1 100 Continue\n\n").await;
    assert_eq!(caller.head().await, "HTTP/1.1 100 Continue\n\n");
    caller.send("body").await;
    upstream.until("body").await;
    upstream.send(OK).await;
    assert_eq!(header(&caller.message().await, "connection"), None);

    // This upstream does not know the header.
    caller.send(EXPECTS).await;
    assert_eq!(header(&upstream.head().await, "expect"), Some("100-continue"));
    pass(Duration::from_secs(2)).await;
    assert_eq!(caller.head().await, "HTTP/1.1 100 Continue\n\n");
    caller.send("body").await;
    upstream.until("body").await;
    upstream.send(OK).await;
    caller.message().await;

    caller.send(EXPECTS).await;
    upstream.head().await;
    upstream
        .send("HTTP/1.1 401 Unauthorized\nContent-Length: 0\n\n")
        .await;
    assert!(caller.rest().await.starts_with("HTTP/1.1 401"));
    assert_eq!(
        upstream.rest().await,
        "",
        "the connection lacks a body, so it is not used again"
    );
    test.await_outcomes([3, 0, 0]).await;
}

#[tokio::test(start_paused = true)]
async fn an_early_refusal_reaches_a_caller_that_reads_only_after_its_upload() {
    let test = Test::start().await;
    let (mut caller, mut upstream) = test.begin(HUGE).await;
    caller.fill().await;
    upstream
        .send("HTTP/1.1 413 Too Large\nContent-Length: 2\n\nno")
        .await;
    drop(upstream);
    caller.send_bytes(&vec![0; 16 << 20]).await;
    let response = caller.rest().await;
    assert!(response.starts_with("HTTP/1.1 413") && response.ends_with("no"));
    assert_eq!(header(&response, "connection"), Some("close"));
    test.await_outcomes([1, 0, 0]).await;
}

#[tokio::test(start_paused = true)]
async fn an_upload_goes_on_after_an_early_success() {
    let test = Test::start().await;
    let (mut caller, mut upstream) = test
        .begin("PUT / HTTP/1.1\nHost: localhost\nContent-Length: 4\n\nbo")
        .await;
    upstream.until("bo").await;
    upstream.send(OK).await;
    caller.message().await;
    caller.send("dy").await;
    assert_eq!(upstream.rest().await, "dy");
    test.await_metric("connections", "", 0).await;
}

#[tokio::test(start_paused = true)]
async fn a_side_that_does_not_read_stops_the_other() {
    let test = Test::start().await;
    let (mut caller, mut upstream) = test.begin(HUGE).await;
    upstream
        .send("HTTP/1.1 200 OK\nContent-Length: 1000000000000\n\n")
        .await;
    caller.head().await;
    // Only the buffers of the kernel take these.
    let sent = [caller.fill().await, upstream.fill().await];
    for (reader, sent) in [&mut upstream, &mut caller].into_iter().zip(sent) {
        assert!(sent < 200 << 20, "{sent}");
        let mut bytes = vec![0; sent];
        reader.0.read_exact(&mut bytes).await.unwrap();
        assert!(bytes == vec![b'x'; sent]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_cut_response_is_a_failure_and_is_cut_for_the_caller_too() {
    let test = Test::start().await;
    for (response, end) in [
        (format!("{CHUNKED}4\npart\n"), "\n4\npart\n"),
        (format!("{CHUNKED}4\npart\nno chunk\n"), "\n4\npart\n"),
        (
            "HTTP/1.1 200 OK\nContent-Length: 9\n\npart".to_owned(),
            "\n\npart",
        ),
    ] {
        let (mut caller, mut upstream) = test.begin(GET).await;
        upstream.send(&response).await;
        drop(upstream);
        let response = caller.rest().await;
        assert!(response.ends_with(end), "{response}");
    }
    let (mut old, mut upstream) = test.begin("GET / HTTP/1.0\n\n").await;
    upstream.send(&format!("{CHUNKED}4\npart\n")).await;
    old.until("part").await;
    drop(upstream);
    assert!(
        old.try_rest().await.is_err(),
        "only a reset shows the cut of a body without a length"
    );
    test.await_outcomes([0, 4, 0]).await;
}

#[tokio::test(start_paused = true)]
async fn an_error_in_the_json_of_a_good_response_is_a_success() {
    let test = Test::start().await;
    let (mut caller, mut upstream) = test.begin(GET).await;
    upstream
        .send(&format!("{CHUNKED}15\n{{\"error\":\"Throttled\"}}\n0\n\n"))
        .await;
    caller.until("\n0\n\n").await;
    test.await_outcomes([1, 0, 0]).await;
}

#[tokio::test(start_paused = true)]
async fn a_broken_upload_is_ignored_and_stays_incomplete() {
    let test = Test::start().await;
    for rest in ["", "zz\n", "1 1\na\n0\n\n"] {
        let (mut caller, mut upstream) = test
            .begin("PUT / HTTP/1.1\nHost: localhost\nTransfer-Encoding: chunked\n\n2\nok\n")
            .await;
        upstream.until("ok\n").await;
        caller.send(rest).await;
        if rest.is_empty() {
            caller.0.shutdown().await.unwrap();
        }
        assert_eq!(caller.error().await, "400 bad_request");
        assert_eq!(upstream.rest().await, "");
    }
    test.await_outcomes([0, 0, 3]).await;
}
