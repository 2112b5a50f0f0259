//! A silent upstream is seen in each phase of a call, and a caller that only leaves blames nobody.

use std::collections::HashMap;
use std::time::Duration;

use brama_client::Policy;

use crate::support::{CHUNKED, EVENTS, GET, IDLE, Peer, TIMEOUT, Test, header, pass};
use crate::timeouts::wait;

const SECOND: Duration = Duration::from_secs(1);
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

async fn is_throttled(test: &Test) -> bool {
    header(&test.call(GET).await.message().await, "brama-rejected") == Some("unanswered")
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
async fn callers_that_leave_a_silent_body_after_the_same_wait_are_throttled() {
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
            test.await_outcomes([0, 0, count]).await;
        }
        assert_eq!(upstreams[0].rest().await, "", "the request is cancelled");
        let _only = test.begin(GET).await;
        if body.is_empty() {
            assert!(is_throttled(&test).await);
        }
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
async fn a_long_poll_as_a_probe_closes_the_circuit_only_if_its_caller_stays() {
    let test = Test::start().await;
    let circuit = test.client.scoped("shop", "bank");
    let policy = Policy::new().max_attempts(1).probe_timeout(10 * TIMEOUT);
    circuit.register(policy).await.unwrap();
    while let Ok(permit) = circuit.try_acquire().await {
        permit.failure("down");
    }
    pass(61 * SECOND).await;
    let (probe, _upstream) = started(&test, WITH_LENGTH, "").await;
    leave(&test, probe, TIMEOUT + SECOND).await;
    test.await_metric("running_calls", "", 0).await;

    let (mut probe, mut upstream) = started(&test, WITH_LENGTH, "").await;
    wait(&test, TIMEOUT + SECOND).await;
    assert!(header(&test.call(GET).await.message().await, "brama-rejected").is_some());
    upstream.send("a message").await;
    probe.until("a message").await;
    test.await_metric("running_calls", "", 0).await;
    let _permits = [
        circuit.try_acquire().await.unwrap(),
        circuit.try_acquire().await.unwrap(),
    ];
}

/// Plays calls that get no answer, each with its start and its wait in milliseconds. All must pass.
async fn play(test: &Test, calls: &[(u64, u64)]) {
    let mut steps: Vec<_> = (calls.iter().enumerate())
        .flat_map(|(call, &(at, waits))| [(at, call), (at + waits, call)])
        .collect();
    steps.sort_unstable();
    let (mut now, mut running) = (0, HashMap::new());
    for (at, call) in steps {
        let pause = Duration::from_millis(at - std::mem::replace(&mut now, at));
        match running.remove(&call) {
            Some((caller, _upstream)) => leave(test, caller, pause).await,
            None => {
                wait(test, pause).await;
                running.insert(call, test.begin(GET).await);
            }
        }
    }
    test.await_outcomes([0, 0, calls.len()]).await;
}

#[tokio::test(start_paused = true)]
async fn callers_of_a_healthy_upstream_are_never_rejected() {
    let scattered =
        |least: u64, most: u64| (0..40).map(move |n| (200 * n, least + n * 1637 % (most - least)));
    let loads: [Vec<_>; 5] = [
        // Users who leave, and the losers of hedged requests.
        scattered(1000, 6000).collect(),
        scattered(300, 1200).collect(),
        // A deployment, a task group, and one loop of long polls.
        (0..20)
            .map(|n| (200 * n, 8000 - 200 * n + 10 * n))
            .chain([(9000, 10)])
            .collect(),
        (0..20)
            .map(|_| (0, 2000))
            .chain([(2100, 10), (2100, 10)])
            .collect(),
        (0..15).map(|n| (1310 * n, 1300)).collect(),
    ];
    for load in loads {
        play(&Test::start().await, &load).await;
    }
}

#[tokio::test(start_paused = true)]
async fn staggered_long_polls_are_throttled_but_get_their_message_at_once() {
    let test = Test::start().await;
    let polls: Vec<_> = (0..8).map(|n| (500 * n, 8000)).collect();
    play(&test, &polls).await;
    // One poll always waits at the upstream, and its message ends the throttle.
    let (mut poll, mut upstream) = test.begin(GET).await;
    assert!(is_throttled(&test).await);
    upstream
        .send("HTTP/1.1 200 OK\nConnection: close\nContent-Length: 2\n\nok")
        .await;
    assert!(poll.message().await.ends_with("ok"));
    test.await_metric("running_calls", "", 0).await;
    let _polls = [test.begin(GET).await, test.begin(GET).await];
}

#[tokio::test(start_paused = true)]
async fn a_redirect_that_is_followed_is_no_sign_of_health() {
    let request = |path| format!("GET {path} HTTP/1.1\nHost: localhost\n\n");
    let response = |rest| format!("HTTP/1.1 {rest}\nConnection: close\nContent-Length: 0\n\n");
    for (target, outcomes) in [
        (Some("503 Down"), [1, 5, 0]),
        (Some("200 OK"), [6, 0, 0]),
        (None, [5, 0, 0]),
    ] {
        let test = Test::start().await;
        for _ in 0..5 {
            let hops = [("/items", Some("302 Found\nLocation: /next")), ("/next", target)];
            for (path, answer) in hops
                .into_iter()
                .filter_map(|(path, answer)| Some((path, answer?)))
            {
                let (mut caller, mut upstream) = test.begin(&request(path)).await;
                upstream.send(&response(answer)).await;
                caller.head().await;
            }
        }
        test.await_outcomes(outcomes).await;
    }
}
