//! Only what the dependency did counts against it.

use std::fmt;
use std::time::Duration;

use brama_client::CallOutcome::{Failure, Ignored, Rejected, Success};
use brama_client::testing::FakeCluster;
use brama_client::{
    CallError, Circuit, Client, ClientBuilder, Error, NotMade, Policy, Reasons, StateName, circuit_breaker,
};
use brama_harness::ports::Port;
use tower::{ServiceExt, service_fn};

use crate::support::Outcomes;

async fn start(settings: ClientBuilder) -> (FakeCluster, Client, Circuit, Outcomes) {
    let (cluster, outcomes) = (FakeCluster::start().await.unwrap(), Outcomes::default());
    let client = cluster.client_with(outcomes.of(settings)).unwrap();
    let circuit = client.circuit("bank");
    circuit
        .register(Policy::new().half_open_successes(10))
        .await
        .unwrap();
    (cluster, client, circuit, outcomes)
}

#[circuit_breaker("bank", client = client)]
async fn recursive(client: &Client, depth: u32) -> Result<(), NotMade> {
    tokio::task::yield_now().await;
    match depth {
        0 => not_async(client),
        _ => Box::pin(recursive(client, depth - 1)).await,
    }
}

#[circuit_breaker("bank", client = client)]
fn not_async(client: &Client) -> Result<(), NotMade> {
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn calls_inside_a_probe_share_its_permit() {
    let (cluster, client, circuit, outcomes) = start(Client::builder()).await;
    cluster.set_state(&circuit, StateName::HalfOpen).await.unwrap();
    recursive(&client, 1).await.unwrap();
    cluster.settle().await;
    let service = circuit.wrap(circuit.wrap(service_fn(|()| async { Ok::<_, String>(()) })));
    service.oneshot(()).await.unwrap();
    cluster.settle().await;
    assert_eq!(outcomes.take(), [Success; 5]);

    // Another task is not inside, and the failure of an inner call is not that of the probe.
    let probe = circuit.call(async {
        let other = circuit.clone();
        let beside = tokio::spawn(async move { other.try_acquire_owned().await });
        assert!(beside.await.unwrap().unwrap_err().is_rejected());
        circuit.call(async { Err::<(), _>("boom") }).await.unwrap_err();
        Ok::<_, String>(())
    });
    probe.await.unwrap();
    assert_eq!(outcomes.take(), [Rejected, Failure, Success]);
    cluster.settle().await;
    let status = cluster.status(circuit.name()).unwrap();
    assert_eq!(
        (status.state, status.totals.successes, status.totals.failures),
        (StateName::HalfOpen, 6, 1)
    );
}

#[derive(Debug)]
struct Unprintable(bool);

impl fmt::Display for Unprintable {
    fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
        assert!(!self.0, "on purpose");
        Err(fmt::Error)
    }
}

#[tokio::test(start_paused = true)]
async fn mistakes_of_the_caller_and_rejections_by_other_circuits_are_ignored() {
    let (cluster, client, circuit, outcomes) = start(Client::builder()).await;
    let other = client.circuit("other");
    other.register(Policy::new()).await.unwrap();
    cluster.set_state(&other, StateName::Open).await.unwrap();
    let wrapped = async {
        let inner = other.call(async { anyhow::Ok(()) }).await;
        inner.map_err(|error| error.flatten().context("no rates"))
    };
    circuit.call(wrapped).await.unwrap_err();
    assert_eq!(outcomes.take(), [Rejected, Ignored]);

    let web = reqwest::Client::builder().no_proxy().build().unwrap();
    let unused = Port::reserve().unwrap();
    let invalid = web
        .get(format!("http://{}/", unused.address()))
        .header("x-api-key", "a\nb")
        .send();
    circuit.call(invalid).await.unwrap_err();
    let aborted = tokio::spawn(std::future::pending::<()>());
    aborted.abort();
    circuit.call(aborted).await.unwrap_err();
    assert_eq!(outcomes.take(), [Ignored; 2]);

    // The dependency can answer with the text of a rejection.
    circuit
        .call(async { Err::<(), _>("the circuit is open") })
        .await
        .unwrap_err();
    for panics in [false, true] {
        let called = circuit.call(async { Err::<(), _>(Unprintable(panics)) }).await;
        assert!(matches!(called, Err(CallError::Inner(_))));
    }
    assert_eq!(outcomes.take(), [Failure; 3]);
}

#[tokio::test]
async fn an_answer_that_looks_like_a_mistake_of_the_caller_counts() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    let (_cluster, _client, circuit, outcomes) = start(crate::support::patient()).await;
    let server = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", server.local_addr().unwrap());
    let redirect = async {
        let (mut stream, _) = server.accept().await.unwrap();
        assert!(stream.read(&mut [0; 1024]).await.unwrap() > 0);
        let response = b"HTTP/1.1 302 Found\r\nlocation: htp://127.0.0.1/\r\ncontent-length: 0\r\n\r\n";
        stream.write_all(response).await.unwrap();
    };
    let web = reqwest::Client::builder().no_proxy().build().unwrap();
    let (called, ()) = tokio::join!(circuit.call(web.get(url).send()), redirect);
    assert!(
        matches!(&called, Err(CallError::Inner(error)) if error.is_builder()),
        "{called:?}"
    );

    let status = tonic::Status::internal("cannot answer: no permits available: try later");
    circuit.call(async { Err::<(), _>(status) }).await.unwrap_err();
    assert_eq!(outcomes.take(), [Failure; 2]);
}

#[tokio::test(start_paused = true)]
async fn the_limiters_of_the_process_do_not_count() {
    let (_cluster, _client, circuit, outcomes) = start(Client::builder()).await;
    let semaphore = tokio::sync::Semaphore::new(0);
    circuit.call(async { semaphore.try_acquire() }).await.unwrap_err();
    let refuses = service_fn(|()| async { Err::<(), _>(tower::load_shed::error::Overloaded::new()) });
    circuit.wrap(refuses).oneshot(()).await.unwrap_err();
    assert_eq!(outcomes.take(), [Ignored, Ignored]);
}

#[tokio::test(start_paused = true)]
async fn the_program_chooses_what_the_fleet_learns_about_a_failure() {
    let reason_with = async |settings: ClientBuilder| {
        let (cluster, _client, circuit, _) = start(settings).await;
        let error = std::io::Error::other("no row for ann\nquota");
        circuit.call(async { Err::<(), _>(error) }).await.unwrap_err();
        cluster.settle().await;
        cluster
            .status(circuit.name())
            .unwrap()
            .last_reason
            .unwrap()
            .to_string()
    };
    assert_eq!(
        reason_with(Client::builder().reasons(Reasons::Text)).await,
        "no row for ann"
    );
    let of_type = reason_with(Client::builder()).await;
    assert_eq!(of_type, std::any::type_name::<std::io::Error>());
    let only_class = Client::builder()
        .describe_failure(|_, failure| brama_client::Failure::new(failure.reason).class("own"));
    assert_eq!(reason_with(only_class).await, of_type);
    let chosen = Client::builder().describe_failure(|circuit, failure| {
        let last_line = failure.reason.lines().last().unwrap();
        brama_client::Failure::new(format!("{circuit}: {last_line}, password=SECRET"))
    });
    assert_eq!(reason_with(chosen).await, "bank: quota, password=***");
}

#[tokio::test(start_paused = true)]
async fn a_refused_policy_fails_the_registration_but_no_call() {
    let (_cluster, client, _, _) = start(Client::builder()).await;
    let circuit = client.circuit("typo");
    let refused = circuit.register(Policy::new().failure_rate_threshold(50.0)).await;
    assert!(
        matches!(refused, Err(Error::InvalidArgument { .. })),
        "{refused:?}"
    );
    assert!(client.last_error().unwrap().contains("failure_rate_threshold"));
    circuit.call(async { Ok::<_, String>(()) }).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_test_can_pause_the_clock() {
    let (cluster, _client, circuit, outcomes) = start(Client::builder()).await;
    let (began, minute) = (tokio::time::Instant::now(), Duration::from_secs(60));
    for _ in 0..5 {
        let hangs = std::future::pending::<Result<(), String>>();
        circuit.call_within(minute, hangs).await.unwrap_err();
    }
    cluster.settle().await;
    assert_eq!(
        (circuit.known_state(), began.elapsed().as_secs()),
        (Some(StateName::Open), 300)
    );
    tokio::time::advance(60 * minute).await;
    cluster.simulate_recovery(&circuit).await.unwrap();
    circuit.call(async { Ok::<_, String>(()) }).await.unwrap();
    assert_eq!(
        outcomes.take(),
        [Failure, Failure, Failure, Failure, Failure, Success]
    );
}

#[tokio::test(start_paused = true)]
async fn a_standalone_client_has_the_rules_of_its_policy() {
    let client = Client::builder().standalone(true).connect().await.unwrap();
    let circuit = client.circuit("bank");
    let policy = Policy::new().max_attempts(1).half_open_successes(2);
    circuit
        .register(policy.expiry(Duration::from_secs(5)))
        .await
        .unwrap();
    circuit.call(async { Err::<(), _>("boom") }).await.unwrap_err();
    assert!(circuit.try_acquire().await.unwrap_err().is_rejected());
    tokio::time::sleep(Duration::from_secs(6)).await;
    for state in [StateName::HalfOpen, StateName::Closed] {
        circuit.try_acquire().await.unwrap().success();
        assert_eq!(circuit.status().await.unwrap().state, state);
        assert_eq!(circuit.known_state(), Some(state));
    }
    let invalid = Policy {
        initial_expiry_ms: Some(2000),
        max_expiry_ms: Some(1000),
        ..Policy::default()
    };
    assert!(matches!(
        circuit.register(invalid).await,
        Err(Error::InvalidArgument { .. })
    ));
    assert!(matches!(
        circuit.reset(None).await,
        Err(Error::Unreachable { endpoints: 0, .. })
    ));
    assert!(client.clone().close().await);
    assert_eq!(client.report_stats().dropped, 0);
}
