//! Faults of other circuit breakers that a shared one must not have. Each test has the name of the
//! circuit breaker.

use std::time::Duration;

use brama_client::testing::FakeCluster;
use brama_client::{Circuit, CircuitStatus, Client, Mode, OwnedPermit, Policy, StateName};

const EXPIRY: Duration = Duration::from_secs(60);

struct Test {
    cluster: FakeCluster,
    client: Client,
    circuit: Circuit,
}

impl Test {
    async fn start(policy: Policy) -> Self {
        let cluster = FakeCluster::start().await.unwrap();
        let client = cluster.client().unwrap();
        let circuit = client.circuit("bank");
        circuit.register(policy.expiry(EXPIRY)).await.unwrap();
        Self {
            cluster,
            client,
            circuit,
        }
    }

    /// Calls that are admitted now, and end later.
    async fn begin_calls(&self, count: usize) -> Vec<OwnedPermit> {
        let calls = (0..count).map(|_| self.circuit.try_acquire_owned());
        futures::future::try_join_all(calls).await.unwrap()
    }

    async fn half_open(&self) {
        let set = self.cluster.set_state(&self.circuit, StateName::HalfOpen);
        set.await.unwrap();
    }

    async fn status(&self) -> CircuitStatus {
        self.cluster.settle().await;
        self.cluster.status(self.circuit.name()).unwrap()
    }

    /// How many of these concurrent calls are allowed. Their permits are kept.
    async fn probes(&self, calls: usize) -> Vec<OwnedPermit> {
        let calls = (0..calls).map(|_| self.circuit.try_acquire_owned());
        let results = futures::future::join_all(calls).await;
        results.into_iter().filter_map(Result::ok).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn resilience4j_late_successes_do_not_close_a_half_open_circuit() {
    let test = Test::start(Policy::new()).await;
    let late = test.begin_calls(2).await;
    test.half_open().await;
    let probe = test.probes(1).await;
    late.into_iter().for_each(OwnedPermit::success);
    let status = test.status().await;
    assert_eq!((status.state, status.probes_in_flight), (StateName::HalfOpen, 1));
    drop(probe);
}

#[tokio::test(start_paused = true)]
async fn resilience4j_late_ignored_calls_free_no_permits() {
    let test = Test::start(Policy::new()).await;
    let late = test.begin_calls(10).await;
    test.half_open().await;
    let probe = test.probes(1).await;
    late.into_iter().for_each(OwnedPermit::ignore);
    assert_eq!(test.status().await.probes_in_flight, 1);
    assert_eq!(test.probes(20).await.len(), 0);
    drop(probe);
}

#[tokio::test(start_paused = true)]
async fn resilience4j_a_lost_probe_does_not_block_half_open() {
    let test = Test::start(Policy::new()).await;
    test.half_open().await;
    std::mem::forget(test.probes(1).await);
    assert_eq!(test.status().await.probes_in_flight, 1);
    test.cluster.advance(Duration::from_secs(30)).await;
    assert_eq!(test.status().await.probes_in_flight, 0, "after `probe_timeout`");
    test.circuit.try_acquire().await.unwrap().success();
    assert_eq!(test.status().await.state, StateName::Closed);
}

/// Hardly any time passes on the clocks of this machine.
#[tokio::test(start_paused = true)]
async fn resilience4j_the_open_period_does_not_follow_the_wall_clock() {
    let test = Test::start(Policy::new()).await;
    let open = test.cluster.set_state(&test.circuit, StateName::Open);
    open.await.unwrap();
    test.cluster.advance(EXPIRY - Duration::from_millis(1)).await;
    assert_eq!(test.circuit.known_state(), Some(StateName::Open));
    test.cluster.advance(Duration::from_millis(1)).await;
    assert_eq!(test.circuit.known_state(), Some(StateName::HalfOpen));
}

#[tokio::test(start_paused = true)]
async fn failsafe_go_late_results_do_not_add_permits_or_close_the_circuit() {
    let policy = Policy::new().half_open_max_probes(10).half_open_successes(3);
    let test = Test::start(policy).await;
    let late = test.begin_calls(8).await;
    test.half_open().await;
    let probes = test.probes(10).await;
    assert_eq!(probes.len(), 10);
    late.into_iter().for_each(OwnedPermit::success);
    let status = test.status().await;
    assert_eq!((status.state, status.probes_in_flight), (StateName::HalfOpen, 10));
    assert_eq!(test.probes(20).await.len(), 0);
    drop(probes);
}

#[tokio::test(start_paused = true)]
async fn failsafe_go_a_probe_that_panics_returns_its_permit() {
    let test = Test::start(Policy::new()).await;
    test.half_open().await;
    let circuit = test.circuit.clone();
    let probe = tokio::spawn(async move {
        let work = async { panic!("on purpose") as Result<(), String> };
        circuit.call(work).await
    });
    assert!(probe.await.unwrap_err().is_panic());
    let status = test.status().await;
    assert_eq!((status.state, status.probes_in_flight), (StateName::HalfOpen, 0));
    test.circuit.try_acquire().await.unwrap().success();
}

#[tokio::test(start_paused = true)]
async fn polly_a_cancelled_probe_neither_closes_the_circuit_nor_blocks_it() {
    let test = Test::start(Policy::new()).await;
    test.half_open().await;
    let call = test.circuit.call(std::future::pending::<Result<(), String>>());
    let cancelled = tokio::time::timeout(Duration::from_millis(50), call).await;
    assert!(cancelled.is_err());
    let status = test.status().await;
    assert_eq!((status.state, status.probes_in_flight), (StateName::HalfOpen, 0));
    test.circuit.try_acquire().await.unwrap().success();
    assert_eq!(test.status().await.state, StateName::Closed);
}

/// A client that loses its cluster continues with the state that it knows.
#[tokio::test(start_paused = true)]
async fn opossum_an_opening_that_is_carried_over_keeps_its_time() {
    let test = Test::start(Policy::new()).await;
    let open = test.cluster.set_state(&test.circuit, StateName::Open);
    open.await.unwrap();
    test.cluster.cut_off();
    while test.client.health().mode != Mode::Degraded {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let error = test.circuit.try_acquire().await.unwrap_err();
    let retry_after = error.retry_after_secs().unwrap();
    assert!((50..=60).contains(&retry_after), "{retry_after} s");
}

#[tokio::test(start_paused = true)]
async fn opossum_a_late_success_does_not_close_half_open_and_a_hung_probe_does_not_block_it() {
    let policy = Policy::new().probe_timeout(Duration::from_secs(5));
    let test = Test::start(policy).await;
    let late = test.begin_calls(1).await;
    test.half_open().await;
    let hung = test.probes(1).await;
    late.into_iter().for_each(OwnedPermit::success);
    assert_eq!(test.status().await.state, StateName::HalfOpen);
    test.cluster.advance(Duration::from_secs(5)).await;
    let next = test.circuit.try_acquire_owned().await.unwrap();
    // The first probe has lost only its place.
    hung.into_iter().for_each(OwnedPermit::success);
    assert_eq!(test.status().await.state, StateName::Closed);
    next.success();
    assert_eq!(test.status().await.state, StateName::Closed);
}

#[tokio::test(start_paused = true)]
async fn recloser_and_failsafe_rs_half_open_admits_only_the_probes() {
    let test = Test::start(Policy::new().half_open_max_probes(3)).await;
    let other = test.cluster.client().unwrap();
    let other = other.circuit("bank");
    other.try_acquire().await.unwrap().success();
    test.half_open().await;
    let calls = (0..64).map(|n| if n % 2 == 0 { &other } else { &test.circuit });
    let calls = calls.map(Circuit::try_acquire_owned);
    let results = futures::future::join_all(calls).await;
    assert_eq!(results.iter().filter(|result| result.is_ok()).count(), 3);
}
