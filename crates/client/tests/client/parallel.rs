//! Tests that run at the same time, each with a cluster of its own.

use brama_client::testing::{FakeCluster, with_client, with_client_blocking};
use brama_client::{CallError, NotMade, Policy, blocking, circuit_breaker};
use tokio::sync::Barrier;

use crate::support::{INSTALLED_CLIENT, patient};

#[derive(Debug)]
enum BankError {
    Down,
    NotTried(NotMade),
}

impl std::fmt::Display for BankError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{self:?}")
    }
}

impl From<NotMade> for BankError {
    fn from(not_made: NotMade) -> Self {
        Self::NotTried(not_made)
    }
}

#[circuit_breaker("bank", policy = Policy::new().max_attempts(2))]
async fn pay(works: bool) -> Result<u32, BankError> {
    if works { Ok(1) } else { Err(BankError::Down) }
}

#[circuit_breaker("bank", policy = Policy::new().max_attempts(2))]
fn pay_blocking(works: bool) -> Result<u32, BankError> {
    if works { Ok(1) } else { Err(BankError::Down) }
}

/// Opens the circuit of this cluster.
async fn fail(cluster: &FakeCluster) {
    for _ in 0..2 {
        assert!(matches!(pay(false).await, Err(BankError::Down)));
    }
    cluster.settle().await;
    let error = pay(true).await.unwrap_err();
    assert!(
        matches!(error, BankError::NotTried(CallError::Rejected { .. })),
        "{error:?}"
    );
    let error = pay_blocking(true).unwrap_err();
    assert!(
        matches!(error, BankError::NotTried(CallError::Rejected { .. })),
        "{error:?}"
    );
}

/// Needs a cluster whose circuit stays closed.
async fn succeed() {
    for _ in 0..50 {
        pay(true).await.unwrap();
        tokio::task::yield_now().await;
    }
    pay_blocking(true).unwrap();
}

/// Runs tests as `cargo test` does: at the same time, each on a thread with a runtime.
fn at_the_same_time(test: impl AsyncFn(usize) + Sync) {
    let test = &test;
    std::thread::scope(|threads| {
        for number in 0..8 {
            threads.spawn(move || {
                let mut runtime = tokio::runtime::Builder::new_current_thread();
                runtime.enable_all().build().unwrap().block_on(test(number));
            });
        }
    });
}

#[test]
fn each_runtime_keeps_the_client_that_was_installed_in_it() {
    let _only_test = INSTALLED_CLIENT.lock();
    let barrier = Barrier::new(8);
    at_the_same_time(async |number| {
        let cluster = FakeCluster::start().await.unwrap();
        brama_client::install(cluster.client_with(patient()).unwrap());
        barrier.wait().await;
        if number % 2 == 0 {
            fail(&cluster).await;
        } else {
            succeed().await;
        }
        // Also for tasks.
        assert_eq!(tokio::spawn(pay(true)).await.unwrap().is_err(), number % 2 == 0);
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn each_task_can_have_a_client() {
    let tests = (0..8).map(|number| {
        tokio::spawn(async move {
            let cluster = FakeCluster::start().await.unwrap();
            let client = cluster.client_with(patient()).unwrap();
            if number % 2 == 0 {
                with_client(client, fail(&cluster)).await;
            } else {
                with_client(client, succeed()).await;
            }
        })
    });
    for test in tests.collect::<Vec<_>>() {
        test.await.unwrap();
    }
}

#[test]
fn each_thread_can_have_a_client() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    std::thread::scope(|threads| {
        for number in 0..4 {
            let runtime = &runtime;
            threads.spawn(move || {
                let cluster = runtime.block_on(FakeCluster::start()).unwrap();
                let settings = patient().endpoints([cluster.address()]);
                let client = blocking::Client::connect(settings).unwrap();
                let fails = number % 2 == 0;
                with_client_blocking(client.clone(), || {
                    for _ in 0..2 {
                        assert_eq!(pay_blocking(!fails).is_err(), fails);
                    }
                    client.flush().unwrap();
                    assert_eq!(pay_blocking(true).is_err(), fails);
                });
            });
        }
    });
}
