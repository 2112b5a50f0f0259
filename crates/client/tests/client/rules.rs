//! Circuits that open by rates, slow calls, classes and several reporters.

mod same_decisions;

use std::time::Duration;

use brama_client::testing::FakeCluster;
use brama_client::{
    CallError, Circuit, CircuitStatus, ClassRule, Classified, Client, EventKind, Expiry, Failure, HttpStatus,
    NotMade, Policy, PolicyOption, RuleKind, StateName, Window, circuit_breaker,
};
use tokio::time::Instant;
use tower::{ServiceExt, service_fn};

/// A policy that only opens by its other rules.
fn without_runs() -> Policy {
    Policy::new().max_attempts(u32::MAX).minimum_calls(10)
}

struct Test {
    cluster: FakeCluster,
    client: Client,
    circuit: Circuit,
}

impl Test {
    async fn start(policy: Policy) -> Self {
        Self::start_with(Client::builder(), policy).await
    }

    async fn start_with(settings: brama_client::ClientBuilder, policy: Policy) -> Self {
        let cluster = FakeCluster::start().await.unwrap();
        let client = cluster.client_with(settings).unwrap();
        let circuit = client.circuit("bank");
        circuit.register(policy).await.unwrap();
        cluster.settle().await;
        Self {
            cluster,
            client,
            circuit,
        }
    }

    fn status(&self) -> CircuitStatus {
        self.cluster.status(self.circuit.name()).unwrap()
    }

    /// Waits for what the client does by itself, without [`FakeCluster::settle`].
    async fn wait_for(&self, what: &str, is_done: impl Fn(&CircuitStatus) -> bool) {
        let began = Instant::now();
        while !is_done(&self.status()) {
            assert!(
                began.elapsed() < Duration::from_secs(10),
                "{what}: {:?}",
                self.status()
            );
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// The rule that opened the circuit.
    fn opened_by(&self) -> Option<RuleKind> {
        let mut events = self.cluster.events().into_iter();
        let opened = events.rfind(|event| event.kind == EventKind::CircuitOpened)?;
        Some(opened.details.as_ref()?.rule.as_ref()?.kind)
    }
}

async fn works() -> Result<(), String> {
    Ok(())
}

async fn fails() -> Result<(), String> {
    Err("boom".to_owned())
}

#[tokio::test(start_paused = true)]
async fn calls_that_hang_open_the_circuit_before_they_end() {
    let limit = Duration::from_millis(50);
    let test = Test::start(without_runs().slow_call_duration(limit)).await;
    for _ in 0..10 {
        test.circuit.call(works()).await.unwrap();
    }
    let hanging: Vec<_> = (0..10)
        .map(|_| {
            let circuit = test.circuit.clone();
            tokio::spawn(async move { circuit.call(std::future::pending::<Result<(), String>>()).await })
        })
        .collect();
    test.wait_for("the calls are slow", |status| status.slow_calls == 10)
        .await;
    assert_eq!(
        test.status().state,
        StateName::Closed,
        "half of the calls are slow"
    );
    // With new ones, the slow calls are 90 % of the window.
    let permits: Vec<_> = (0..100).map(|_| test.circuit.decide()).collect();
    test.wait_for("they are reported at their time", |status| {
        status.slow_calls == 110
    })
    .await;
    assert_eq!(test.status().state, StateName::Closed, "the threshold is 100 %");
    drop(permits);
    for call in hanging {
        call.abort();
        assert!(call.await.unwrap_err().is_cancelled());
    }
    test.cluster.settle().await;
    let totals = test.status().totals;
    assert_eq!(
        (totals.successes, totals.failures, totals.ignored),
        (10, 0, 0),
        "the ends change nothing"
    );
    assert_eq!(test.status().slow_calls, 110);

    let policy = without_runs()
        .slow_call_duration(limit)
        .slow_call_rate_threshold(0.5);
    let test = Test::start(policy).await;
    let _permits: Vec<_> = (0..10).map(|_| test.circuit.decide()).collect();
    test.wait_for("the calls are slow", |status| status.slow_calls == 10)
        .await;
    // In the first second, rates decide nothing.
    test.cluster.advance(Duration::from_secs(1)).await;
    let _ = test.circuit.call(works()).await;
    test.cluster.settle().await;
    assert_eq!(test.status().state, StateName::Open);
    assert_eq!(test.opened_by(), Some(RuleKind::SlowCallRate));
}

#[tokio::test(start_paused = true)]
async fn a_slow_probe_is_a_failed_one() {
    let limit = Duration::from_millis(30);
    let test = Test::start(Policy::new().slow_call_duration(limit)).await;
    test.cluster
        .set_state(&test.circuit, StateName::HalfOpen)
        .await
        .unwrap();
    let probe = test.circuit.try_acquire().await.unwrap();
    assert!(probe.is_probe());
    test.wait_for("the probe has failed", |status| status.state == StateName::Open)
        .await;
    probe.success();
    test.cluster.settle().await;
    assert_eq!(test.status().state, StateName::Open);
}

/// Failures are reported at once, successes later.
#[tokio::test(start_paused = true)]
async fn early_failures_do_not_raise_the_rate() {
    let settings = Client::builder().report_interval(Duration::from_secs(60));
    // Failures are urgent because of `max_attempts`.
    let policy = Policy::new().max_attempts(1000).minimum_calls(10);
    let policy = policy
        .failure_rate_threshold(0.5)
        .window(Duration::from_secs(3600));
    let test = Test::start_with(settings, policy.clone()).await;
    // After a regular report, the next one is at least 750 ms away.
    let other = test.client.circuit("other");
    other.register(policy).await.unwrap();
    other.call(works()).await.unwrap();
    test.wait_for("a regular report", |_| test.client.report_stats().waiting == 0)
        .await;
    for _ in 0..40 {
        test.circuit.call(fails()).await.unwrap_err();
        for _ in 0..2 {
            test.circuit.call(works()).await.unwrap();
        }
    }
    test.wait_for("the failures are reported", |status| status.totals.failures == 40)
        .await;
    let window = test.status().window.unwrap();
    assert_eq!((window.calls, window.reported_failures), (0, 40));
    test.cluster.settle().await;
    let window = test.status().window.unwrap();
    assert_eq!((window.calls, window.failures), (120, 40));
    assert_eq!(test.status().state, StateName::Closed);
    test.cluster.advance(Duration::from_secs(1)).await;
    for _ in 0..40 {
        test.circuit.call(fails()).await.unwrap_err();
    }
    test.cluster.settle().await;
    assert_eq!(test.status().state, StateName::Open, "80 of 160 calls failed");
    assert_eq!(test.opened_by(), Some(RuleKind::FailureRate));
}

#[tokio::test(start_paused = true)]
async fn clients_report_more_often_for_a_short_window() {
    let settings = Client::builder().report_interval(Duration::from_secs(60));
    let policy = without_runs().failure_rate_threshold(0.5);
    let test = Test::start_with(settings, policy.window(Duration::from_secs(1))).await;
    for round in 1..=3_u64 {
        for _ in 0..20 {
            test.circuit.call(works()).await.unwrap();
        }
        let began = Instant::now();
        test.wait_for("the calls are reported", |status| {
            status.totals.successes == round * 20
        })
        .await;
        assert!(began.elapsed() < Duration::from_secs(1), "{:?}", began.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn well_known_failures_have_classes() {
    let test = Test::start(Policy::new().max_attempts(1000)).await;
    let classes = async || {
        test.cluster.settle().await;
        let classes = test.status().last_classes;
        let names: Vec<_> = classes.iter().map(|(class, _)| class.to_string()).collect();
        names.join(" ")
    };
    let limit = Duration::from_millis(5);
    let hangs = std::future::pending::<Result<(), String>>();
    test.circuit.call_within(limit, hangs).await.unwrap_err();
    assert_eq!(classes().await, "timeout");
    let http = service_fn(|()| async { http::Response::builder().status(503).body(()) });
    test.circuit
        .wrap(http)
        .classify(HttpStatus)
        .oneshot(())
        .await
        .unwrap();
    assert_eq!(classes().await, "503");
    let grpc = async { Err::<(), _>(tonic::Status::unavailable("down")) };
    test.circuit.call(grpc).await.unwrap_err();
    assert_eq!(classes().await, "UNAVAILABLE");
    test.circuit.failure("429 Too Many Requests").await.unwrap();
    assert_eq!(classes().await, "429");
    let permit = test.circuit.try_acquire_owned().await.unwrap();
    permit.failed(Failure::new("too many payments").class("quota"));
    assert_eq!(classes().await, "quota");
    guarded(&test.client, Duration::MAX).await.unwrap_err();
    assert_eq!(classes().await, "bank error");
    guarded(&test.client, Duration::ZERO).await.unwrap_err();
    assert_eq!(classes().await, "timeout");
}

#[derive(Debug, thiserror::Error)]
enum BankError {
    #[error("the bank is down")]
    Down,
    #[error(transparent)]
    NotMade(#[from] NotMade),
    #[error(transparent)]
    Late(#[from] brama_client::Elapsed),
}

fn of_the_bank(error: &BankError) -> Failure {
    Failure::new(error.to_string()).class("bank error")
}

#[circuit_breaker("bank", client = client, timeout = limit, on_error = of_the_bank)]
async fn guarded(client: &Client, limit: Duration) -> Result<(), BankError> {
    if limit.is_zero() {
        std::future::pending().await
    } else {
        Err(BankError::Down)
    }
}

#[tokio::test(start_paused = true)]
async fn classes_have_rules_of_their_own() {
    let policy = Policy::new()
        .max_attempts(3)
        .class("timeout", ClassRule::MaxAttempts(2))
        .class("404", ClassRule::Ignored);
    let test = Test::start(policy).await;
    let fail = async |class: &str| {
        let permit = test.circuit.try_acquire().await.unwrap();
        permit.failed(Failure::new("boom").class(class));
    };
    for class in ["404", "404", "404", "503", "timeout", "503", "404"] {
        fail(class).await;
    }
    test.cluster.settle().await;
    let status = test.status();
    assert_eq!((status.state, status.failure_count), (StateName::Closed, 2));
    assert_eq!((status.totals.failures, status.totals.ignored), (3, 4));
    fail("timeout").await;
    test.cluster.settle().await;
    assert_eq!(test.status().state, StateName::Open);
    assert_eq!(test.opened_by(), Some(RuleKind::ClassAttempts));
}

#[tokio::test(start_paused = true)]
async fn a_response_says_how_long_the_circuit_stays_open() {
    let policy = Policy::new()
        .honor_retry_after(true)
        .max_expiry(Duration::from_secs(3600));
    let test = Test::start(policy).await;
    let busy = |()| async {
        let response = http::Response::builder().status(429).header("retry-after", "7");
        response.body(())
    };
    let service = test.circuit.wrap(service_fn(busy)).classify(HttpStatus);
    service.oneshot(()).await.unwrap();
    test.cluster.settle().await;
    assert_eq!(test.opened_by(), Some(RuleKind::RetryAfter));
    let status = test.status();
    let lasts = status.expires_at.unwrap().since(status.opened_at.unwrap());
    assert_eq!(lasts, Duration::from_secs(7));
    test.cluster.advance(lasts).await;
    assert_eq!(test.circuit.known_state(), Some(StateName::HalfOpen));

    // `Retry-After` also applies to responses of other types.
    struct Response(http::HeaderMap);
    let headers = http::HeaderMap::from_iter([(http::header::RETRY_AFTER, "9".parse().unwrap())]);
    let classifier = HttpStatus::with_headers(
        |_: &Response| http::StatusCode::SERVICE_UNAVAILABLE,
        |response: &Response| &response.0,
    );
    let call = async { Ok::<_, std::io::Error>(Response(headers)) };
    test.circuit.call_classified(call, classifier).await.unwrap();
    test.cluster.settle().await;
    let status = test.status();
    assert_eq!(
        status.expires_at.unwrap().since(status.opened_at.unwrap()),
        Duration::from_secs(9)
    );
}

#[tokio::test(start_paused = true)]
async fn after_an_opening_the_allowed_share_rises() {
    let ramp = Duration::from_secs(1000);
    let test = Test::start(Policy::new().ramp_duration(ramp)).await;
    test.cluster
        .set_state(&test.circuit, StateName::HalfOpen)
        .await
        .unwrap();
    test.circuit.call(works()).await.unwrap();
    test.cluster.settle().await;
    assert_eq!(test.circuit.known_state(), Some(StateName::Closed));
    let allowed = async || {
        let mut allowed = 0;
        for _ in 0..2000 {
            match test.circuit.call(works()).await {
                Ok(()) => allowed += 1,
                Err(CallError::Rejected {
                    state: StateName::Closed,
                    reason: Some(reason),
                    retry_after: Some(after),
                    ..
                }) => {
                    assert!(
                        reason.contains("has just closed") && after <= ramp,
                        "{reason} {after:?}"
                    );
                }
                Err(error) => panic!("{error:?}"),
            }
        }
        f64::from(allowed) / 2000.0
    };
    // The standard deviation is 0.011.
    let first = allowed().await;
    assert!((0.03..0.17).contains(&first), "{first}");
    test.cluster.advance(ramp / 2).await;
    let second = allowed().await;
    assert!((0.43..0.57).contains(&second), "{second}");
    test.cluster.advance(ramp / 2).await;
    assert_eq!(allowed().await, 1.0);
    assert!(test.status().totals.rejected > 2000);
}

#[tokio::test(start_paused = true)]
async fn only_the_sick_replica_stops_calling() {
    let policy = Policy::new()
        .max_attempts(3)
        .min_reporters(2)
        .expiry(Duration::from_secs(2));
    let test = Test::start(policy).await;
    let healthy = test.cluster.client().unwrap();
    let healthy = healthy.circuit("bank");
    healthy.call(works()).await.unwrap();
    let sick = &test.circuit;
    for _ in 0..3 {
        sick.call(fails()).await.unwrap_err();
    }
    test.cluster.settle().await;
    let events = test.cluster.events();
    let suspect = events
        .iter()
        .find(|event| event.kind == EventKind::ReporterSuspect);
    assert_eq!(suspect.unwrap().details.as_ref().unwrap().suspects.len(), 1);
    let error = sick.call(fails()).await.unwrap_err();
    let CallError::Rejected { state, reason, .. } = &error else {
        panic!("{error:?}")
    };
    assert_eq!(*state, StateName::Open);
    assert_eq!(
        reason.as_deref(),
        Some("only the calls of this client fail: alloc::string::String")
    );
    for _ in 0..100 {
        healthy.call(works()).await.unwrap();
    }
    test.cluster.settle().await;
    assert_eq!(sick.known_state(), Some(StateName::Closed));
    assert!(
        sick.call(works()).await.is_err(),
        "successes of others say nothing"
    );
    // Its own breaker has the clock of this process.
    tokio::time::sleep(Duration::from_secs(2)).await;
    sick.call(works()).await.unwrap();
    sick.call(works()).await.unwrap();

    // If others fail too, the circuit opens.
    for circuit in [sick, &healthy] {
        for _ in 0..2 {
            circuit.call(fails()).await.unwrap_err();
        }
        test.cluster.settle().await;
    }
    assert_eq!(test.status().state, StateName::Open);
}

#[tokio::test(start_paused = true)]
async fn half_open_has_a_number_of_failures_and_a_timeout() {
    let policy = Policy::new()
        .half_open_failures(2)
        .half_open_timeout(Duration::from_secs(30))
        .half_open_timeout_to(StateName::Closed);
    let test = Test::start(policy).await;
    let half_open = async || {
        test.cluster
            .set_state(&test.circuit, StateName::HalfOpen)
            .await
            .unwrap();
    };
    half_open().await;
    for expected in [StateName::HalfOpen, StateName::Open] {
        let probe = test.circuit.try_acquire().await.unwrap();
        probe.failure("boom");
        test.cluster.settle().await;
        assert_eq!(test.circuit.known_state(), Some(expected));
    }
    half_open().await;
    test.cluster.advance(Duration::from_secs(29)).await;
    assert_eq!(test.circuit.known_state(), Some(StateName::HalfOpen));
    test.cluster.advance(Duration::from_secs(1)).await;
    assert_eq!(test.circuit.known_state(), Some(StateName::Closed));
}

#[tokio::test(start_paused = true)]
async fn a_client_alone_has_the_same_rules() {
    let settings = Client::builder().unreachable_after(Duration::from_secs(1));
    let policy = without_runs()
        .failure_rate_threshold(0.5)
        .min_reporters(2)
        .expiry(Expiry::Never);
    let test = Test::start_with(settings, policy).await;
    test.circuit.call(works()).await.unwrap();
    test.cluster.cut_off();
    while test.client.health().mode != brama_client::Mode::Degraded {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    for _ in 0..5 {
        test.circuit.call(works()).await.unwrap();
        test.circuit.call(fails()).await.unwrap_err();
    }
    // In the first second, rates decide nothing.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let _ = test.circuit.call(fails()).await;
    assert!(test.circuit.call(works()).await.unwrap_err().is_rejected());
}

#[tokio::test(start_paused = true)]
async fn events_say_who_changed_a_circuit() {
    let settings = Client::builder().actor("alice").origin("deploy");
    let test = Test::start_with(settings, Policy::new()).await;
    test.circuit.open(None, Some("maintenance")).await.unwrap();
    let other = test.cluster.client().unwrap();
    other.circuit("bank").reset(None).await.unwrap();
    let callers: Vec<_> = test
        .cluster
        .events()
        .iter()
        .map(|event| {
            let caller = &event.details.as_ref().unwrap().caller;
            (caller.actor.clone().unwrap(), caller.origin.clone().unwrap())
        })
        .collect();
    for (actor, origin) in &callers[..2] {
        assert_eq!((&**actor, &**origin), ("alice", "deploy"));
    }
    let program = std::env::current_exe().unwrap();
    assert_eq!(program.file_name().unwrap(), &*callers[2].0);
}

#[tokio::test(start_paused = true)]
async fn added_options_can_be_inherited_again() {
    let policy = Policy::new().max_attempts(3).failure_rate_threshold(0.5);
    let test = Test::start(policy).await;
    let (policy, changed) = test
        .circuit
        .inherit([PolicyOption::FailureRateThreshold])
        .await
        .unwrap();
    assert_eq!(
        (policy.failure_rate_threshold, policy.max_attempts, changed),
        (0.0, 3, true)
    );
    let (_, changed) = test.client.inherit([PolicyOption::Window]).await.unwrap();
    assert!(!changed);
}

/// One report must not fill the window.
#[tokio::test(start_paused = true)]
async fn clients_report_a_tenth_of_a_window_of_calls() {
    let settings = Client::builder().report_interval(Duration::from_secs(60));
    let policy = without_runs().failure_rate_threshold(0.5);
    let test = Test::start_with(settings, policy.window(Window::Calls(100))).await;
    for round in 1..=3_u64 {
        for n in 0..10 {
            if n % 3 == 0 {
                test.circuit.call(fails()).await.unwrap_err();
            } else {
                test.circuit.call(works()).await.unwrap();
            }
        }
        test.wait_for("ten calls are reported", |status| {
            status.window.is_some_and(|window| window.calls == round * 10)
        })
        .await;
    }
}

/// `call_with` takes closures, which cannot name a class. Texts have one anyway.
#[tokio::test(start_paused = true)]
async fn a_closure_can_classify_by_text() {
    let policy = Policy::new().class("503", ClassRule::MaxAttempts(1));
    let test = Test::start(policy).await;
    let classify = |_: &Result<(), String>| Classified::Failure("503 Service Unavailable".to_owned());
    test.circuit.call_with(fails(), classify).await.unwrap_err();
    test.cluster.settle().await;
    assert_eq!(test.status().state, StateName::Open);
}
