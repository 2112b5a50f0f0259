//! Bursts, windows of calls, results of slow calls and `retry_after`: with a cluster, and offline.

use brama_client::{CircuitMode, Mode};

use super::*;

const LIMIT: Duration = Duration::from_millis(20);

impl Test {
    /// A client of a cluster, and one that decides alone.
    async fn both(policy: Policy) -> [Self; 2] {
        let offline = Self::start(policy.clone()).await;
        offline.go_offline().await;
        [Self::start(policy).await, offline]
    }

    async fn go_offline(&self) {
        self.cluster.cut_off();
        self.wait_for("the client is alone", |_| self.is_offline()).await;
    }

    fn is_offline(&self) -> bool {
        self.client.health().mode == Mode::Degraded
    }

    /// Makes calls: `S` succeeds and `F` fails, `s` and `f` do so slowly.
    async fn call(&self, calls: &str) {
        for call in calls.chars() {
            let work = async {
                if call.is_lowercase() {
                    tokio::time::sleep(2 * LIMIT).await;
                }
                if call.eq_ignore_ascii_case(&'S') {
                    works().await
                } else {
                    fails().await
                }
            };
            let _ = self.circuit.call(work).await;
        }
    }

    async fn pass(&self, time: Duration) {
        if self.is_offline() {
            tokio::time::sleep(time).await
        } else {
            self.cluster.advance(time).await
        }
    }

    /// Asks without a call that counts.
    async fn rejects(&self) -> bool {
        self.cluster.settle().await;
        self.circuit.try_acquire().await.is_err()
    }
}

#[tokio::test(start_paused = true)]
async fn a_burst_opens_a_rate_circuit_without_a_further_call() {
    let policy = without_runs()
        .window(Duration::from_secs(2))
        .failure_rate_threshold(0.5);
    for test in Test::both(policy).await {
        test.call(&"F".repeat(20)).await;
        test.pass(Duration::from_millis(200)).await;
        assert!(test.rejects().await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_window_of_calls_has_the_order_of_the_calls() {
    let rate = |calls| {
        without_runs()
            .window(Window::Calls(calls))
            .failure_rate_threshold(0.75)
    };
    let count = without_runs().window(Window::Calls(4)).failure_count_threshold(3);
    for (policy, closed, opens) in [
        (rate(4), "SSFFSSFSFSSS", "SFSFFSSSSSSFS"),
        (count, "SSFFSSFSFSSS", "SFSFFSSSSSSFS"),
        (rate(10), "FFFFFFFFF", "S"),
        (rate(100).max_attempts(50), "SFFF", "FSFFFFSSSSSSSSSSSSSSSSSSFS"),
    ] {
        for test in Test::both(policy).await {
            test.call(closed).await;
            assert!(!test.rejects().await, "{closed}");
            test.call(opens).await;
            assert!(test.rejects().await, "{closed} {opens}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_result_of_a_slow_call_counts_as_without_the_limit() {
    for (policy, closed) in [
        (Policy::new().max_attempts(3), "FfsFf"),
        (without_runs().failure_count_threshold(3), "fSfs"),
        (
            without_runs()
                .window(Window::Calls(8))
                .failure_rate_threshold(0.5),
            "SSSSsfFf",
        ),
    ] {
        for test in Test::both(policy.slow_call_duration(LIMIT)).await {
            test.call(closed).await;
            assert!(!test.rejects().await, "{closed}");
            test.call("f").await;
            assert!(test.rejects().await, "{closed}");
            if !test.is_offline() {
                let CircuitStatus {
                    totals,
                    slow_calls,
                    slow_failures,
                    ..
                } = test.status();
                // `rejects` has made one more call, without a result.
                assert_eq!(
                    totals.successes + totals.failures + totals.ignored + slow_calls,
                    closed.len() as u64 + 2
                );
                assert_eq!(
                    totals.failures + slow_failures,
                    closed.matches(['f', 'F']).count() as u64 + 1
                );
                assert_eq!(test.client.report_stats().waiting, 0);
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_call_that_is_dropped_is_a_timeout() {
    let policy = without_runs()
        .slow_call_duration(LIMIT)
        .class("timeout", ClassRule::MaxAttempts(1));
    for test in Test::both(policy).await {
        test.circuit.set_drop_limit(Some(2 * LIMIT)).unwrap();
        let permit = test.circuit.try_acquire().await.unwrap();
        tokio::time::sleep(3 * LIMIT).await;
        drop(permit);
        assert!(test.rejects().await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_in_flight_extends_the_opening_with_a_longer_retry_after() {
    for test in Test::both(Policy::new().honor_retry_after(true)).await {
        let permits = [test.circuit.try_acquire().await, test.circuit.try_acquire().await];
        for (permit, seconds) in permits.into_iter().zip([20, 300]) {
            permit
                .unwrap()
                .failed(Failure::new("busy").retry_after(Duration::from_secs(seconds)));
            assert!(test.rejects().await);
        }
        let rejected = test.circuit.try_acquire().await.unwrap_err();
        assert!(rejected.retry_after_secs().unwrap() > 250, "{rejected:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_ramp_asks_for_a_short_wait_and_ends_when_it_is_turned_off() {
    let minute = Duration::from_secs(60);
    let test = Test::start(
        Policy::new()
            .max_attempts(1)
            .ramp_duration(60 * minute)
            .ramp_min(1e-9),
    )
    .await;
    test.call("F").await;
    test.pass(minute).await;
    test.call("S").await;
    test.cluster.settle().await;
    let rejected = test.circuit.try_acquire().await.unwrap_err();
    assert_eq!(rejected.retry_after_secs(), Some(1));
    let operator = test.cluster.client().unwrap().circuit("bank");
    operator.inherit([PolicyOption::RampDuration]).await.unwrap();
    assert!(!test.rejects().await);
}

#[tokio::test(start_paused = true)]
async fn a_replaced_mode_returns_while_the_client_is_offline() {
    let test = Test::start(Policy::new()).await;
    let operator = test.cluster.client().unwrap().circuit("bank");
    let time = Duration::from_millis(300);
    operator
        .set_mode(CircuitMode::ForcedOpen, None, None)
        .await
        .unwrap();
    operator
        .set_mode(CircuitMode::ForcedClosed, Some(time), None)
        .await
        .unwrap();
    assert!(!test.rejects().await);
    test.go_offline().await;
    test.pass(time).await;
    assert!(test.rejects().await);
}
