//! A body is a stream: its first item, its error events, and the wait for its next piece.

use std::time::Duration;

use brama_client::Policy;
use brama_harness::within;
use tokio::io::AsyncReadExt;

use crate::support::{CHUNKED, EVENTS, GET, IDLE, Peer, TIMEOUT, Test, header, standalone};
use crate::timeouts::wait;

const SECOND: Duration = Duration::from_secs(1);
const TOKEN: &str = "data: {\"text\":\"event: error\",\"error\":null}\n\n";
const ERROR: &str = "event: error\ndata: {\"error\":{\"type\":\"busy\"}}\n\n";

/// A response that has begun, as its caller and its upstream.
struct Stream(Peer, Peer);

impl Stream {
    async fn begin(test: &Test, head: &str) -> Self {
        let (mut caller, mut upstream) = test.begin(GET).await;
        upstream.send(head).await;
        caller.head().await;
        Self(caller, upstream)
    }

    /// Sends a chunk, which must arrive unchanged before anything else is sent.
    async fn pass(&mut self, piece: &str) {
        let chunk = format!("{:X}\n{piece}\n", piece.replace('\n', "\r\n").len());
        self.1.send(&chunk).await;
        assert_eq!(self.0.until(&chunk).await, chunk);
    }
}

async fn with_stream_timeout(limit: Duration) -> Test {
    Test::with(standalone(), |it| it.stream_timeout = Some(limit)).await
}

#[tokio::test(start_paused = true)]
async fn an_error_event_is_a_failure_at_once_and_passes_unchanged() {
    let test = Test::start().await;
    let mut stream = Stream::begin(&test, EVENTS).await;
    for piece in [TOKEN, &ERROR[..9], &ERROR[9..]] {
        stream.pass(piece).await;
    }
    test.await_outcomes([0, 1, 0]).await;
    assert_eq!(test.last_class(), "error_event");
    for piece in [ERROR, TOKEN, ""] {
        stream.pass(piece).await;
    }
    test.await_outcomes([0, 1, 0]).await;
}

#[tokio::test(start_paused = true)]
async fn only_an_error_in_a_stream_of_events_counts() {
    for (head, piece, outcomes) in [
        (EVENTS, TOKEN, [1, 0, 0]),
        (CHUNKED, ERROR, [1, 0, 0]),
        (EVENTS, ERROR.trim_end(), [0, 1, 0]),
    ] {
        let test = Test::start().await;
        let mut stream = Stream::begin(&test, head).await;
        stream.pass(piece).await;
        stream.pass("").await;
        test.await_outcomes(outcomes).await;
    }
}

#[tokio::test(start_paused = true)]
async fn five_broken_streams_open_the_built_in_policy_although_each_has_a_first_item() {
    let test = Test::start().await;
    let circuit = test.client.scoped("shop", "bank");
    circuit.register(Policy::new().adaptive(false)).await.unwrap();
    for count in 1..=5 {
        let mut stream = Stream::begin(&test, EVENTS).await;
        stream.pass(TOKEN).await;
        stream.pass(ERROR).await;
        test.await_outcomes([0, count, 0]).await;
    }
    assert_eq!(
        header(&test.call(GET).await.message().await, "brama-rejected"),
        Some("open")
    );
}

#[tokio::test(start_paused = true)]
async fn an_old_stream_that_ends_well_does_not_hide_an_outage() {
    let test = Test::start().await;
    let circuit = test.client.scoped("shop", "bank");
    circuit.register(Policy::new().adaptive(false)).await.unwrap();
    let mut old = Stream::begin(&test, &EVENTS.replace("OK\n", "OK\nConnection: close\n")).await;
    old.pass(TOKEN).await;
    for count in 1..=5 {
        let (mut caller, _) = test.begin(GET).await;
        assert_eq!(caller.error().await, "502 upstream_failed");
        if count == 3 {
            old.pass("").await;
        }
    }
    assert_eq!(
        header(&test.call(GET).await.message().await, "brama-rejected"),
        Some("open")
    );
}

#[tokio::test(start_paused = true)]
async fn the_stream_timeout_limits_the_wait_for_the_first_and_for_the_next_piece() {
    let test = with_stream_timeout(5 * SECOND).await;
    let (mut caller, _silent) = test.begin(GET).await;
    wait(&test, 6 * SECOND).await;
    assert_eq!(caller.error().await, "504 upstream_timeout");

    // Headers alone do not restart the wait.
    let (mut caller, mut upstream) = test.begin(GET).await;
    wait(&test, 3 * SECOND).await;
    upstream.send(EVENTS).await;
    caller.head().await;
    wait(&test, 3 * SECOND).await;
    assert_eq!(caller.rest().await, "");

    let mut stream = Stream::begin(&test, EVENTS).await;
    for _ in 0..3 {
        wait(&test, 4 * SECOND).await;
        stream.pass(TOKEN).await;
    }
    wait(&test, 6 * SECOND).await;
    assert_eq!((stream.0.rest().await, stream.1.rest().await), Default::default());
    test.await_outcomes([0, 3, 0]).await;
    assert_eq!(test.last_class(), "timeout");
}

#[tokio::test(start_paused = true)]
async fn a_long_stream_timeout_allows_longer_pauses_but_no_later_headers() {
    let test = with_stream_timeout(2 * IDLE).await;
    let (mut caller, _silent) = test.begin(GET).await;
    wait(&test, TIMEOUT + SECOND).await;
    assert_eq!(caller.error().await, "504 upstream_timeout");
    let mut stream = Stream::begin(&test, EVENTS).await;
    stream.pass(TOKEN).await;
    wait(&test, IDLE + SECOND).await;
    stream.pass("").await;
    test.await_outcomes([1, 1, 0]).await;
}

#[tokio::test(start_paused = true)]
async fn the_time_of_a_slow_reader_is_no_timeout() {
    let test = with_stream_timeout(5 * SECOND).await;
    let mut stream = Stream::begin(&test, "HTTP/1.1 200 OK\nContent-Length: 1000000000000\n\n").await;
    let mut sent = vec![0; stream.1.fill().await];
    wait(&test, 60 * SECOND).await;
    within("the body", stream.0.0.read_exact(&mut sent))
        .await
        .unwrap();
    stream.1.send("more").await;
    stream.0.until("more").await;
    test.await_outcomes([0, 0, 0]).await;
}
