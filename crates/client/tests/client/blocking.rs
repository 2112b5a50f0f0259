//! Programs without tokio: the blocking client, and guarded functions that are not async.

use std::time::Duration;

use brama_client::testing::FakeCluster;
use brama_client::{CallError, Client, Expiry, Mode, NotMade, Policy, StateName, blocking, circuit_breaker};

use crate::support::{INSTALLED_CLIENT, TIMEOUT, patient};

/// A fake cluster with its own runtime. The thread of the test has none.
struct Cluster {
    runtime: tokio::runtime::Runtime,
    fake: FakeCluster,
}

impl Cluster {
    fn start() -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let fake = runtime.block_on(FakeCluster::start()).unwrap();
        Self { runtime, fake }
    }

    fn client(&self) -> blocking::Client {
        let settings = patient().endpoints([self.fake.address()]);
        blocking::Client::connect(settings).unwrap()
    }

    fn advance(&self, by: Duration) {
        self.runtime.block_on(self.fake.advance(by));
    }
}

fn policy() -> Policy {
    Policy {
        max_attempts: Some(2),
        expiry: Some(Expiry::Ms(60_000)),
        ..Policy::default()
    }
}

fn wait_until(what: &str, done: impl Fn() -> bool) {
    let began = std::time::Instant::now();
    while !done() {
        assert!(began.elapsed() < TIMEOUT, "timeout: {what}");
        std::thread::sleep(Duration::from_millis(1));
    }
}

#[test]
fn blocking_calls_are_guarded_and_counted() {
    let cluster = Cluster::start();
    let client = cluster.client();
    let circuit = client.circuit("payment_api").scope("blocking");
    assert!(circuit.register_with(policy()).unwrap().created);
    assert_eq!(circuit.call(|| Ok::<_, String>(7)).unwrap(), 7);
    for _ in 0..2 {
        let failed = circuit.call(|| Err::<u32, _>("boom".to_owned()));
        assert!(matches!(failed, Err(CallError::Inner(error)) if error == "boom"));
    }
    client.flush().unwrap();
    let rejected = circuit.call(|| -> Result<u32, String> { panic!("a rejected call must not run") });
    assert!(
        matches!(
            rejected,
            Err(CallError::Rejected {
                state: StateName::Open,
                ..
            })
        ),
        "{rejected:?}"
    );
    cluster.advance(Duration::from_secs(61));
    wait_until("a probe is admitted", || {
        circuit.try_acquire().is_ok_and(|permit| {
            permit.success();
            true
        })
    });
    client.flush().unwrap();
    assert_eq!(circuit.status().unwrap().state, StateName::Closed);
    assert_eq!(client.health().mode, Mode::Connected);
    assert_eq!(client.report_stats().waiting, 0);
    assert!(client.close());
}

#[derive(Debug)]
enum Failed {
    NotMade(NotMade),
    Bank,
}

impl From<NotMade> for Failed {
    fn from(not_made: NotMade) -> Self {
        Self::NotMade(not_made)
    }
}

impl std::fmt::Display for Failed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{self:?}")
    }
}

struct Bank {
    works: bool,
}

impl Bank {
    #[circuit_breaker("bank", policy = policy())]
    fn balance(&mut self, account: u32) -> Result<u32, Failed> {
        if !self.works {
            return Err(Failed::Bank);
        }
        Ok(account * 10)
    }

    #[circuit_breaker("bank", policy = policy(), fallback = Self::guess)]
    fn balance_or_guess<'a>(&self, _account: u32, currency: &'a str) -> Result<(u32, &'a str), Failed> {
        Ok((1, currency))
    }

    fn guess<'a>(&self, account: u32, currency: &'a str, why: NotMade) -> Result<(u32, &'a str), Failed> {
        assert!(why.is_rejected());
        Ok((account, currency))
    }
}

/// tests/operators.rs has the case without an installed client.
#[test]
fn functions_that_are_not_async_use_the_installed_client() {
    let _only_test = INSTALLED_CLIENT.lock();
    let mut bank = Bank { works: true };
    let cluster = Cluster::start();
    let client = cluster.client();
    brama_client::install(client.clone());
    // The first call registers the circuit.
    assert_eq!(bank.balance(4).unwrap(), 40);
    assert_eq!(bank.balance_or_guess(4, "PLN").unwrap(), (1, "PLN"));
    bank.works = false;
    for _ in 0..2 {
        assert!(matches!(bank.balance(4), Err(Failed::Bank)));
    }
    client.flush().unwrap();
    bank.works = true;
    let rejected = bank.balance(4);
    assert!(
        matches!(rejected, Err(Failed::NotMade(CallError::Rejected { .. }))),
        "{rejected:?}"
    );
    assert_eq!(bank.balance_or_guess(9, "PLN").unwrap(), (9, "PLN"));

    cluster.advance(Duration::from_secs(61));
    wait_until("a probe closes the circuit", || {
        Bank { works: true }.balance(5).is_ok()
    });
    client.flush().unwrap();
    // This also works inside a runtime with a single thread, because the client has its own thread.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        assert_eq!(Bank { works: true }.balance(6).unwrap(), 60);
    });
    assert_eq!(client.circuit("bank").status().unwrap().state, StateName::Closed);

    // A circuit that somebody has unregistered is not registered again.
    cluster.runtime.block_on(async {
        let operator = cluster.fake.client().unwrap();
        operator.circuit("bank").unregister(None).await.unwrap();
        cluster.fake.settle().await;
    });
    assert_eq!(Bank { works: true }.balance(7).unwrap(), 70);
    let status = client.circuit("bank").status();
    assert!(
        matches!(status, Err(brama_client::Error::NotFound { .. })),
        "{status:?}"
    );
    // The installed client would go on connecting to a port that another test can get.
    brama_client::install(Client::builder().standalone(true).connect_lazy().unwrap());
}
