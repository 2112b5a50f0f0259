//! Neither the caller nor the dependency pays for the delays of the client or of its runtime.

use std::future::pending;
use std::net::TcpListener;
use std::time::Duration;

use brama_client::{CallOutcome, Circuit, Client, ClientBuilder, Policy, StateName};
use brama_harness::ports::Port;
use tokio::time::{sleep, timeout};

use crate::support::{Cluster, LONG, Outcomes, fragile, within};

async fn works() -> Result<(), String> {
    Ok(())
}

async fn hangs() -> Result<(), String> {
    pending().await
}

/// A client whose only node accepts connections, and never answers.
fn of_silent_node() -> (ClientBuilder, TcpListener) {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let settings = Client::builder().endpoints([silent.local_addr().unwrap().to_string()]);
    (settings.unreachable_after(LONG), silent)
}

#[tokio::test(start_paused = true)]
async fn a_call_waits_for_a_view_for_a_part_of_its_time() {
    let (settings, _silent) = of_silent_node();
    let client = settings.connect_lazy().unwrap();
    let began = tokio::time::Instant::now();
    let limit = Duration::from_millis(500);
    client.circuit("known").call_within(limit, works()).await.unwrap();
    assert!(began.elapsed() <= limit / 9, "{:?}", began.elapsed());

    // The client cannot see this limit.
    let unknown = client.circuit("unknown");
    timeout(limit, unknown.call(works())).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn calls_that_are_dropped_share_the_wait_for_a_view() {
    let (settings, _silent) = of_silent_node();
    let client = settings
        .acquire_timeout(Duration::from_secs(1))
        .connect_lazy()
        .unwrap();
    let (circuit, mut made) = (client.circuit("bank"), Vec::new());
    for _ in 0..4 {
        made.push(
            timeout(Duration::from_millis(400), circuit.call(works()))
                .await
                .is_ok(),
        );
    }
    assert_eq!(made, [false, false, true, true]);
}

#[tokio::test]
async fn neither_a_call_nor_the_exit_waits_for_nodes_that_refuse() {
    let unused = Port::reserve().unwrap();
    let settings = Client::builder()
        .endpoints([unused.address().to_string()])
        .unreachable_after(LONG);
    let client = settings
        .acquire_timeout(LONG)
        .timeout(LONG)
        .connect_lazy()
        .unwrap();
    within("a call", client.circuit("bank").call(works()))
        .await
        .unwrap();
    assert!(!within("the exit", client.clone().close()).await);
    let stats = client.report_stats();
    assert_eq!((stats.dropped, stats.waiting), (1, 0));
    assert!(client.last_error().unwrap().contains("refused"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_permit_that_comes_too_late_admits_the_next_call() {
    let cluster = Cluster::start().await;
    let client = cluster.client(0);
    let circuit = client.circuit("bank");
    circuit.register(fragile(Duration::from_millis(1))).await.unwrap();
    circuit.failure("boom").await.unwrap();
    within("a probe", async {
        // No permit comes within a quarter of this limit.
        while circuit.known_state() != Some(StateName::HalfOpen)
            || circuit
                .call_within(Duration::from_micros(4), works())
                .await
                .is_err()
        {
            sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
    client.flush().await.unwrap();
    assert_eq!(circuit.status().await.unwrap().state, StateName::Closed);
    cluster.stop().await;
}

async fn standalone() -> (Circuit, Outcomes) {
    let outcomes = Outcomes::default();
    let client = outcomes
        .of(Client::builder().standalone(true))
        .connect()
        .await
        .unwrap();
    let circuit = client.circuit("bank");
    circuit.register(Policy::new().max_attempts(1000)).await.unwrap();
    (circuit, outcomes)
}

fn block_the_runtime() {
    std::thread::sleep(Duration::from_millis(900));
}

#[tokio::test]
async fn a_timeout_is_ignored_if_other_code_has_blocked_the_runtime() {
    let (circuit, outcomes) = standalone().await;
    let limit = Duration::from_millis(100);
    let refused = async {
        sleep(limit).await;
        Err::<(), _>("connection refused")
    };
    let _ = tokio::join!(
        biased;
        circuit.call_within(limit, hangs()),
        circuit.call(refused),
        async { block_the_runtime() },
    );
    let mut seen = outcomes.take();
    seen.sort_by_key(|outcome| outcome.name());
    assert_eq!(seen, [CallOutcome::Failure, CallOutcome::Ignored]);
}
