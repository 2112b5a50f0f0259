//! A silent upstream is seen in each phase of a call, and a caller that only leaves blames nobody.

use std::time::Duration;

use brama_client::Policy;

use crate::support::{CHUNKED, GET, IDLE, OK, Peer, TIMEOUT, Test, header, pass};
use crate::timeouts::wait;

const SECOND: Duration = Duration::from_secs(1);
const EVENTS: &str = "HTTP/1.1 200 OK\nContent-Type: text/event-stream\nTransfer-Encoding: chunked\n\n";
const WITH_LENGTH: &str = "HTTP/1.1 200 OK\nContent-Length: 9\n\n";
const EVENT: &str = "1\nx\n";

/// A caller that has got this start of a response, and its upstream.
async fn started(test: &Test, head: &str, body: &str) -> (Peer, Peer) {
    let (mut caller, mut upstream) = test.begin(GET).await;
    upstream.send(&format!("{head}{body}")).await;
    caller.head().await;
    if !body.is_empty() {
        caller.until(body).await;
    }
    (caller, upstream)
}

/// The caller leaves after this time, and the proxy notices it.
async fn leave(test: &Test, caller: Peer, after: Duration) {
    wait(test, after).await;
    drop(caller);
    for _ in 0..3 {
        test.admin_page("/healthz").await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_leaves_a_silent_body_is_a_timeout() {
    for (head, body) in [
        (WITH_LENGTH, ""),
        (WITH_LENGTH, "part"),
        (EVENTS, ""),
        (CHUNKED, EVENT),
    ] {
        let (test, mut upstreams) = (Test::start().await, Vec::new());
        for count in 1..=5 {
            let (caller, upstream) = started(&test, head, body).await;
            upstreams.push(upstream);
            leave(&test, caller, TIMEOUT + SECOND).await;
            test.await_outcomes([0, count, 0]).await;
        }
        assert_eq!(test.last_class(), "timeout");
        assert_eq!(upstreams[0].rest().await, "", "the request is cancelled");
        assert!(header(&test.call(GET).await.message().await, "brama-rejected").is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn a_head_alone_is_no_success_and_a_patient_reader_outlasts_a_pause() {
    let test = Test::start().await;
    let (caller, _upstream) = started(&test, CHUNKED, "").await;
    leave(&test, caller, TIMEOUT / 2).await;
    pass(SECOND).await;
    test.await_outcomes([0, 0, 1]).await;

    let (mut caller, mut upstream) = started(&test, CHUNKED, "").await;
    wait(&test, IDLE - SECOND).await;
    upstream.send("1\nx\n0\n\n").await;
    caller.until("x\n0\n\n").await;
    test.await_outcomes([1, 0, 1]).await;
}

#[tokio::test(start_paused = true)]
async fn a_call_is_timed_until_the_first_byte_of_its_body() {
    for (body, slow_calls) in [("", 1), (EVENT, 0)] {
        let test = Test::start().await;
        let circuit = test.client.scoped("shop", "bank");
        let policy = Policy::new().slow_call_duration(10 * SECOND);
        circuit.register(policy).await.unwrap();
        let (mut caller, mut upstream) = started(&test, CHUNKED, body).await;
        wait(&test, 40 * SECOND).await;
        upstream.send("1\ny\n0\n\n").await;
        caller.until("y\n0\n\n").await;
        test.client.flush().await.unwrap();
        assert_eq!(circuit.status().await.unwrap().slow_calls, slow_calls);
    }
}

#[tokio::test(start_paused = true)]
async fn an_upload_that_nobody_reads_is_a_timeout_also_behind_an_early_head() {
    let test = Test::start().await;
    let request = "PUT / HTTP/1.1\nHost: localhost\nContent-Length: 1000000000000\n\n";
    let (mut caller, mut upstream) = test.begin(request).await;
    upstream.send(CHUNKED).await;
    caller.head().await;
    caller.fill().await;
    wait(&test, TIMEOUT + SECOND).await;
    test.await_outcomes([0, 1, 0]).await;
}

#[tokio::test(start_paused = true)]
async fn a_silent_probe_proves_no_recovery() {
    for body in ["", EVENT] {
        let test = Test::start().await;
        let circuit = test.client.scoped("shop", "bank");
        circuit.register(Policy::new().max_attempts(1)).await.unwrap();
        while let Ok(permit) = circuit.try_acquire().await {
            permit.failure("down");
        }
        pass(61 * SECOND).await;
        let failures = test.failures.lock().len();
        let (mut probe, mut upstream) = started(&test, CHUNKED, body).await;
        wait(&test, 2 * SECOND).await;
        assert!(header(&test.call(GET).await.message().await, "brama-rejected").is_some());
        wait(&test, TIMEOUT).await;
        test.await_metric("running_calls", "", 0).await;
        assert_eq!(test.failures.lock().len(), failures + 1);
        upstream.send("1\ny\n").await;
        probe.until("y\n").await;
    }
}

#[tokio::test(start_paused = true)]
async fn users_who_leave_between_the_events_of_a_slow_stream_cause_no_rejection() {
    let (test, period) = (Test::start().await, TIMEOUT * 10 / 3);
    let mut streams = Vec::new();
    for _ in 0..8 {
        streams.push(started(&test, EVENTS, EVENT).await);
    }
    // Nobody stays for the second event. So the proxy itself reads one stream on.
    wait(&test, TIMEOUT).await;
    let mut upstreams = Vec::new();
    for (caller, upstream) in streams {
        leave(&test, caller, TIMEOUT / 5).await;
        upstreams.push(upstream);
    }
    test.await_outcomes([0, 1, 7]).await;
    test.await_metric("connections", "", 1).await;
    wait(&test, period - TIMEOUT * 13 / 5).await;
    upstreams[1].send(EVENT).await;
    test.admin_page("/healthz").await;
    wait(&test, TIMEOUT + SECOND).await;
    assert_eq!(upstreams[1].rest().await, "");

    // Now the pause is known. It is not normal in another kind of body.
    for (head, body, outcomes) in [
        (EVENTS, EVENT, [1, 1, 7]),
        (EVENTS, "", [2, 1, 7]),
        (WITH_LENGTH, EVENT, [2, 2, 7]),
    ] {
        let (caller, _upstream) = started(&test, head, body).await;
        leave(&test, caller, TIMEOUT + SECOND).await;
        test.await_outcomes(outcomes).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_hang_that_a_reader_has_outlasted_does_not_hide_the_next() {
    let test = Test::start().await;
    for pause in [SECOND, 3 * TIMEOUT] {
        let (mut caller, mut upstream) = started(&test, EVENTS, "").await;
        wait(&test, pause).await;
        upstream.send("1\nx\n0\n\n").await;
        caller.until("0\n\n").await;
        wait(&test, SECOND).await;
    }
    for count in 1..=3 {
        let (caller, _upstream) = started(&test, EVENTS, EVENT).await;
        leave(&test, caller, TIMEOUT + 40 * SECOND * count).await;
        test.await_outcomes([2, count as usize, 0]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_leaves_sooner_than_heads_normally_come_is_ignored() {
    let test = Test::start().await;
    let leaves = async |ms, outcomes| {
        let (caller, _upstream) = test.begin(GET).await;
        leave(&test, caller, Duration::from_millis(ms)).await;
        test.await_outcomes(outcomes).await;
    };
    // Before the first head, only a wait that repeats looks like a timeout.
    leaves(500, [0, 1, 0]).await;
    leaves(500, [0, 2, 0]).await;
    leaves(700, [0, 2, 1]).await;
    leaves(300, [0, 2, 2]).await;

    let (mut caller, mut upstream) = test.begin(GET).await;
    wait(&test, SECOND).await;
    upstream.send(OK).await;
    caller.message().await;
    wait(&test, SECOND).await;
    for ignored in 3..9 {
        leaves(900, [1, 2, ignored]).await;
    }
    leaves(1100, [1, 3, 8]).await;
}
