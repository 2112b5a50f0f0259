//! Rates of a fleet, whose clients report failures earlier than successes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::support::Cluster;
use brama_client::testing::FakeCluster;
use brama_client::{Circuit, Client, Policy, StateName};

const REPLICAS: usize = 20;
/// Between two calls of a replica.
const PAUSE: Duration = Duration::from_millis(10);
const WINDOW: Duration = Duration::from_secs(1);

/// Replicas that all make calls.
struct Fleet {
    circuits: Vec<Circuit>,
    /// From now on every second call fails.
    half_fails: Arc<AtomicBool>,
    replicas: tokio::task::JoinSet<()>,
}

impl Fleet {
    /// `sick`: the replica whose calls all fail.
    async fn start(cluster: &Cluster, name: &str, threshold: f64, sick: Option<usize>) -> Self {
        let circuits: Vec<_> = (0..REPLICAS)
            .map(|n| cluster.client(n % 3).circuit(name))
            .collect();
        let policy = Policy::new().max_attempts(u32::MAX).window(WINDOW);
        let policy = policy.failure_rate_threshold(threshold);
        circuits[0].register(policy).await.unwrap();
        let half_fails = Arc::new(AtomicBool::new(false));
        let mut replicas = tokio::task::JoinSet::new();
        for (n, circuit) in circuits.iter().cloned().enumerate() {
            let half_fails = half_fails.clone();
            replicas.spawn(async move {
                let mut calls = tokio::time::interval(PAUSE);
                for call in 0_u64.. {
                    calls.tick().await;
                    let fails = half_fails.load(Ordering::Relaxed) && call % 2 == 0;
                    match circuit.try_acquire().await {
                        Ok(permit) if fails || sick == Some(n) => permit.failure("boom"),
                        Ok(permit) => permit.success(),
                        Err(error) => assert!(error.is_rejected(), "{error:?}"),
                    }
                }
            });
        }
        Self {
            circuits,
            half_fails,
            replicas,
        }
    }

    fn is_open(&self) -> bool {
        self.circuits[0].known_state() == Some(StateName::Open)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_times_of_reports_do_not_bias_rates() {
    let cluster = Cluster::start().await;
    let mut fleet = Fleet::start(&cluster, "one_sick_replica", 0.5, Some(7)).await;
    tokio::time::sleep(4 * WINDOW).await;
    let status = fleet.circuits[0].status().await.unwrap();
    assert_eq!((status.generation, status.state), (1, StateName::Closed));
    let window = status.window.unwrap();
    let rate = window.failures as f64 / window.calls as f64;
    assert!((0.02..0.1).contains(&rate), "{window:?}");
    fleet.replicas.shutdown().await;

    let mut fleet = Fleet::start(&cluster, "half_fails", 0.4, None).await;
    tokio::time::sleep(2 * WINDOW).await;
    assert!(!fleet.is_open());
    fleet.half_fails.store(true, Ordering::Relaxed);
    let began = Instant::now();
    while !fleet.is_open() {
        assert!(began.elapsed() < 2 * WINDOW, "it is still closed");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    // Exactly: after 0.8 of the window.
    assert!(began.elapsed() > WINDOW / 2, "{:?}", began.elapsed());
    println!("open after {:?}", began.elapsed());
    fleet.replicas.shutdown().await;
    cluster.stop().await;
}

/// The reports of failures must not delay those of rates for ever.
#[tokio::test]
async fn rates_are_reported_while_there_are_always_new_failures() {
    let cluster = FakeCluster::start().await.unwrap();
    let settings = Client::builder().report_interval(Duration::from_millis(50));
    let client = cluster.client_with(settings).unwrap();
    let circuit = client.circuit("payment_api");
    // With this `max_attempts`, the client reports each failure at once.
    let policy = Policy::new().max_attempts(1_000_000).failure_rate_threshold(0.4);
    circuit.register_with(policy).await.unwrap();
    circuit.try_acquire().await.unwrap().success();
    cluster.advance(Duration::from_secs(2)).await;
    let began = Instant::now();
    while let Ok(permit) = circuit.try_acquire().await {
        assert!(began.elapsed() < Duration::from_secs(5), "it is still closed");
        permit.failure("boom");
        // The thread is busy, so the next failure comes before the response to the last report.
        std::thread::sleep(Duration::from_millis(20));
        tokio::task::yield_now().await;
    }
}
