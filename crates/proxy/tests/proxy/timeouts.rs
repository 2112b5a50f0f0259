//! Who is to blame for a pause, or for an end without a response.

use std::time::Duration;

use crate::support::{CHUNKED, GET, IDLE, OK, TIMEOUT, Test, pass, standalone};

const SECOND: Duration = Duration::from_secs(1);
const UPLOAD: &str = "PUT / HTTP/1.1\nHost: localhost\nContent-Length: 3\n\n";
const HUGE: &str = "PUT / HTTP/1.1\nHost: localhost\nContent-Length: 1000000000000\n\n";

/// Moves the clock after the proxy has handled what was sent before.
pub(crate) async fn wait(test: &Test, time: Duration) {
    test.admin_page("/healthz").await;
    pass(time).await;
}

#[tokio::test(start_paused = true)]
async fn the_timeout_runs_from_the_end_of_the_request_to_the_head() {
    let test = Test::start().await;
    let (mut caller, mut upstream) = test.begin(UPLOAD).await;
    for piece in ["a", "b", "c"] {
        wait(&test, IDLE - SECOND).await;
        caller.send(piece).await;
        upstream.until(piece).await;
    }
    wait(&test, TIMEOUT - SECOND).await;
    upstream.send(CHUNKED).await;
    caller.head().await;
    for piece in ["1\na\n", "1\nb\n", "0\n\n"] {
        wait(&test, IDLE - SECOND).await;
        upstream.send(piece).await;
        caller.until(piece).await;
    }
    test.await_outcomes([1, 0, 0]).await;

    caller.send(GET).await;
    upstream.head().await;
    wait(&test, TIMEOUT - SECOND).await;
    upstream
        .send("HTTP/1.1 102 Processing\n\nHTTP/1.1 200 OK\n")
        .await;
    caller.head().await;
    wait(&test, 2 * SECOND).await;
    assert_eq!(caller.error().await, "504 upstream_timeout");
    assert_eq!(upstream.rest().await, "");
    test.await_outcomes([1, 1, 0]).await;
    assert_eq!(test.last_class(), "timeout");

    caller.send(GET).await;
    let mut upstream = test.accept().await;
    upstream.head().await;
    upstream.send(OK).await;
    assert!(caller.message().await.ends_with("ok"));
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_leaves_cancels_its_request_and_is_no_failure() {
    for (request, ms) in [(GET, 240), (GET, 9000), (UPLOAD, 9000)] {
        let test = Test::start().await;
        let (caller, mut upstream) = test.begin(request).await;
        wait(&test, Duration::from_millis(ms)).await;
        drop(caller);
        assert_eq!(upstream.rest().await, "", "the request is cancelled");
        test.await_outcomes([0, 0, 1]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_leaves_a_flowing_body_changes_no_outcome() {
    let test = Test::start().await;
    for status in ["200 OK", "500 Oops"] {
        let (mut caller, mut upstream) = test.begin(GET).await;
        upstream
            .send(&format!("HTTP/1.1 {status}\nContent-Length: 9\n\npart"))
            .await;
        caller.until("part").await;
        drop(caller);
        wait(&test, SECOND / 2).await;
        assert_eq!(upstream.rest().await, "");
    }
    test.await_outcomes([1, 1, 0]).await;
    assert_eq!(test.last_class(), "500");
}

#[tokio::test(start_paused = true)]
async fn a_pause_in_the_upload_is_the_fault_of_the_side_that_stands_still() {
    let test = Test::start().await;
    let (mut caller, _upstream) = test.begin(UPLOAD).await;
    wait(&test, IDLE + SECOND).await;
    assert_eq!(caller.error().await, "408 request_timeout");
    test.await_outcomes([0, 0, 1]).await;

    let (mut caller, _upstream) = test.begin(HUGE).await;
    caller.fill().await;
    wait(&test, TIMEOUT + SECOND).await;
    assert_eq!(caller.error().await, "504 upstream_timeout");
    test.await_outcomes([0, 1, 1]).await;
}

#[tokio::test(start_paused = true)]
async fn a_pause_in_the_response_is_the_fault_of_the_side_that_stands_still() {
    let test = Test::start().await;
    let (mut caller, mut upstream) = test.begin(GET).await;
    upstream.send(&format!("{CHUNKED}4\npart\n")).await;
    caller.until("part\n").await;
    wait(&test, IDLE + SECOND).await;
    assert_eq!(caller.rest().await, "");
    test.await_outcomes([0, 1, 0]).await;
    assert_eq!(test.last_class(), "timeout");

    let (_caller, mut upstream) = test.begin(GET).await;
    upstream
        .send("HTTP/1.1 200 OK\nContent-Length: 1000000000000\n\n")
        .await;
    upstream.fill().await;
    wait(&test, IDLE + SECOND).await;
    test.await_outcomes([1, 1, 0]).await;
    test.await_metric("connections", "", 0).await;
}

#[tokio::test(start_paused = true)]
async fn a_failed_status_does_not_wait_for_a_body_that_hangs() {
    let test = Test::start().await;
    let (mut caller, mut upstream) = test.begin(GET).await;
    upstream.send("HTTP/1.1 503 Busy\nContent-Length: 2\n\n{").await;
    caller.until("{").await;
    wait(&test, 2 * SECOND).await;
    test.await_outcomes([0, 1, 0]).await;
    upstream.send("}").await;
    caller.until("}").await;
}

#[tokio::test(start_paused = true)]
async fn a_slow_head_and_an_unused_connection_are_closed() {
    let test = Test::start().await;
    let (mut slow, mut unused) = (test.call("GET / HT").await, test.call("\n").await);
    wait(&test, 9 * SECOND).await;
    slow.send("TP/1.1\n").await;
    wait(&test, 2 * SECOND).await;
    assert_eq!(slow.error().await, "408 request_timeout");
    drop(slow);
    test.await_metric("connections", "", 1).await;
    wait(&test, IDLE).await;
    assert_eq!(unused.rest().await, "");
    test.await_outcomes([0, 0, 0]).await;
}

#[tokio::test(start_paused = true)]
async fn connecting_has_the_timeout_also_before_the_end_of_an_upload() {
    let ca = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&ca, brama_tls::issue::ca(1).unwrap().certificate).unwrap();
    let test = Test::with(standalone(), |settings| {
        let url = settings.upstream.to_string().replace("http", "https");
        (settings.upstream, settings.upstream_ca) = (url.parse().unwrap(), Some(ca.path().into()));
    })
    .await;
    let (mut caller, _without_handshake) = (test.call(UPLOAD).await, test.accept().await);
    wait(&test, TIMEOUT + SECOND).await;
    assert_eq!(caller.error().await, "504 upstream_timeout");
    test.await_outcomes([0, 1, 0]).await;
}
