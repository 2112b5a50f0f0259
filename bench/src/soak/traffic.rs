//! Generates a steady load with the typical commands of clients.
//!
//! | percent | command |
//! | --- | --- |
//! | 78 | a batch of reports with a session, for one to three circuits |
//! | 6 | an acquire, and a report of the probe if it got a permit |
//! | 4 | a manual open, close or reset |
//! | 6 | a registration |
//! | 6 | an unregistration |
//!
//! Each client sends at a fixed rate, and latency counts from when a command should have been sent,
//! so a stall counts in full. An unanswered command is repeated at the next node until it is
//! answered. All commands are safe to repeat.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use brama_faults::cluster::Cluster;
use brama_harness::findings::Findings;
use brama_harness::rpc::{Failure, Nodes, answer, timed};
use brama_proto::v1;
use brama_proto::v1::circuits_client::CircuitsClient;
use futures::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::transport::Channel;
use tonic::{Response, Status};

use super::{REACHED, Soak};
use crate::figures::Latencies;

const CLIENTS: u32 = 200;
/// The number of batches in a session.
const SESSION: u64 = 300;
/// The timeout of one attempt.
const ATTEMPT: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(50);
/// The position of the node that each command tries first. Clients that move to another node for
/// good would fill its tables late in the soak, which looks like a leak.
const FIRST_NODE: usize = 1;
/// A command without an answer after this time has failed.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The clients and their results. Cloning is cheap.
#[derive(Clone)]
pub(super) struct Traffic {
    shared: Arc<Shared>,
}

struct Shared {
    nodes: Nodes,
    rate: f64,
    circuits: u64,
    /// The circuits with numbers from `low` up to `high`, exclusively, are registered or about to
    /// be.
    low: AtomicU64,
    high: AtomicU64,
    done: AtomicU64,
    retries: AtomicU64,
    failed: AtomicU64,
    failure: Mutex<Option<String>>,
    /// The latencies since the last call of [`Traffic::recent`].
    recent: Mutex<Latencies>,
    all: Latencies,
}

/// The operations since the last call of [`Traffic::recent`].
pub(super) struct Recent {
    pub(super) done: u64,
    pub(super) p99_ms: f64,
}

/// Registers the first circuits.
///
/// # Errors
/// If a registration is refused.
pub(super) async fn prepare(cluster: &Cluster, soak: &Soak) -> anyhow::Result<()> {
    let nodes = cluster.connect()?;
    futures::stream::iter(0..soak.circuits.max(1))
        .map(|n| {
            let mut client = nodes.circuits(n as usize % nodes.len());
            async move { client.register(registration(n)).await.map(|_| ()) }
        })
        .buffer_unordered(64)
        .try_collect::<()>()
        .await?;
    Ok(())
}

impl Traffic {
    /// Starts the clients.
    ///
    /// # Errors
    /// If they cannot connect.
    pub(super) fn start(
        cluster: &Cluster,
        soak: &Soak,
        begin: Instant,
        tasks: &TaskTracker,
        stop: &CancellationToken,
    ) -> anyhow::Result<Self> {
        let shared = Arc::new(Shared {
            nodes: cluster.connect()?,
            rate: soak.rate,
            circuits: soak.circuits.max(1),
            low: AtomicU64::new(0),
            high: AtomicU64::new(soak.circuits.max(1)),
            done: AtomicU64::new(0),
            retries: AtomicU64::new(0),
            failed: AtomicU64::new(0),
            failure: Mutex::new(None),
            recent: Mutex::new(Latencies::new()),
            all: Latencies::new(),
        });
        for n in 0..CLIENTS {
            let client = Client {
                shared: shared.clone(),
                rng: SmallRng::seed_from_u64(n.into()),
                session: (rand::random(), 0),
            };
            tasks.spawn(stop.clone().run_until_cancelled_owned(client.run(n, begin)));
        }
        Ok(Self { shared })
    }

    /// The operations since the last call.
    pub(super) fn recent(&self) -> Recent {
        let recent = std::mem::replace(&mut *self.shared.recent.lock(), Latencies::new());
        Recent {
            done: recent.count(),
            p99_ms: recent.quantile_ms(0.99),
        }
    }

    /// The results after a soak of this length.
    pub(super) fn findings(&self, lasted: Duration) -> Findings {
        let mut findings = Findings::default();
        let shared = &self.shared;
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let rate = load(&shared.done) as f64 / lasted.as_secs_f64();
        findings.figure("commands", format!("{} ({rate:.0}/s)", load(&shared.done)));
        findings.figure("... retries", load(&shared.retries).to_string());
        let at = |quantile| shared.all.quantile_ms(quantile);
        let text = format!("p50 {:.1}, p99 {:.1}, max {:.0} ms", at(0.5), at(0.99), at(1.0));
        findings.figure("... latency", text);
        findings.figure("replaced circuits", load(&shared.low).to_string());
        if let Some(failure) = &*shared.failure.lock() {
            let text = format!(
                "{} commands were not answered within {TIMEOUT:?}; the first: {failure}",
                load(&shared.failed)
            );
            findings.broken("G12", text);
        }
        if rate < REACHED * shared.rate {
            findings.inconclusive(format!(
                "the load was {rate:.0} commands/s instead of {}",
                shared.rate
            ));
        }
        findings.checked("G12", "every command was answered");
        findings
    }
}

/// A simulated instance of a service.
struct Client {
    shared: Arc<Shared>,
    rng: SmallRng,
    /// The session id and the newest sequence number.
    session: (u128, u64),
}

impl Client {
    async fn run(mut self, number: u32, begin: Instant) {
        let pace = Duration::from_secs_f64(f64::from(CLIENTS) / self.shared.rate);
        // Spreads the clients evenly, to avoid bursts.
        let first = Instant::now().max(begin) + pace * number / CLIENTS;
        for turn in 0..=u32::MAX {
            let intended = first + pace * turn;
            tokio::time::sleep_until(intended).await;
            self.send_next(intended).await;
        }
    }

    async fn send_next(&mut self, intended: Instant) {
        let live = self.high() - self.low();
        let command = match self.rng.random_range(0..100) {
            78..84 => return self.acquire(intended).await,
            84..88 => self.manual_operation(),
            88..94 if live < self.shared.circuits * 11 / 10 => {
                Command::Register(registration(self.shared.high.fetch_add(1, Ordering::Relaxed)))
            }
            94.. if live > self.shared.circuits * 9 / 10 => Command::Remove(v1::UnregisterRequest {
                name: Some(name(self.shared.low.fetch_add(1, Ordering::Relaxed))),
                reason: None,
                ..Default::default()
            }),
            _ => self.batch(),
        };
        self.send_until_answered(intended, &command).await;
    }

    async fn acquire(&mut self, intended: Instant) {
        let permit_id = self.rng.random::<u128>().to_be_bytes().to_vec();
        let name = Some(name(self.pick()));
        let acquire = Command::Acquire(v1::AcquireRequest {
            name: name.clone(),
            permit_id: permit_id.clone(),
        });
        if self.send_until_answered(intended, &acquire).await {
            let item = v1::ReportItem {
                name,
                permit_id,
                ..self.item(1)
            };
            // A repeated report of a probe can be late. Then it only counts in the totals.
            let complete = v1::ReportRequest {
                session: None,
                items: vec![item],
            };
            self.send_until_answered(Instant::now(), &Command::Report(complete))
                .await;
        }
    }

    fn batch(&mut self) -> Command {
        let (id, sequence) = &mut self.session;
        if *sequence == SESSION {
            (*id, *sequence) = (self.rng.random(), 0);
        }
        *sequence += 1;
        let session = v1::Session {
            id: id.to_be_bytes().to_vec(),
            sequence: *sequence,
        };
        let items = (0..self.rng.random_range(1..=3)).map(|_| {
            let calls = self.rng.random_range(1..=4);
            self.item(calls)
        });
        Command::Report(v1::ReportRequest {
            items: items.collect(),
            session: Some(session),
        })
    }

    fn manual_operation(&mut self) -> Command {
        let name = Some(name(self.pick()));
        let reason = Some("manual operation".to_owned());
        match self.rng.random_range(0..3) {
            0 => Command::Open(v1::OpenCircuitRequest {
                name,
                expiry: Some(expiry(self.rng.random_range(100..3000))),
                reason,
                ..Default::default()
            }),
            1 => Command::Close(v1::CloseCircuitRequest {
                name,
                reason,
                ..Default::default()
            }),
            _ => Command::Reset(v1::ResetCircuitRequest {
                name,
                reason,
                ..Default::default()
            }),
        }
    }

    fn item(&mut self, calls: usize) -> v1::ReportItem {
        let outcome = |rng: &mut SmallRng| {
            let fails = rng.random_bool(0.2);
            i32::from(if fails {
                v1::Outcome::Failure
            } else {
                v1::Outcome::Success
            })
        };
        v1::ReportItem {
            name: Some(name(self.pick())),
            outcomes: (0..calls).map(|_| outcome(&mut self.rng)).collect(),
            reason: Some("connect: connection refused".to_owned()),
            ..Default::default()
        }
    }

    /// Sends the command to one node after the other until it is answered. Returns whether the
    /// answer contains a permit.
    async fn send_until_answered(&self, intended: Instant, command: &Command) -> bool {
        let shared = self.shared.clone();
        let mut node = FIRST_NODE;
        let permit = loop {
            let client = shared.nodes.circuits(node);
            let failure = match answer(ATTEMPT, command.ask(client)).await {
                Ok(permit) => break permit,
                // These refusals are answers, too: the circuit was unregistered or is already
                // registered.
                Err(failure) if is_answer(&failure) => break false,
                Err(failure) => failure,
            };
            shared.retries.fetch_add(1, Ordering::Relaxed);
            if intended.elapsed() > TIMEOUT {
                shared.failed.fetch_add(1, Ordering::Relaxed);
                shared.failure.lock().get_or_insert_with(|| failure.to_string());
                return false;
            }
            node = (node + 1) % shared.nodes.len();
            tokio::time::sleep(PAUSE).await;
        };
        shared.done.fetch_add(1, Ordering::Relaxed);
        shared.recent.lock().record(intended.elapsed());
        shared.all.record(intended.elapsed());
        permit
    }

    fn pick(&mut self) -> u64 {
        let (low, high) = (self.low(), self.high());
        self.rng.random_range(low..high.max(low + 1))
    }

    fn low(&self) -> u64 {
        self.shared.low.load(Ordering::Relaxed)
    }

    fn high(&self) -> u64 {
        self.shared.high.load(Ordering::Relaxed).max(self.low())
    }
}

/// A command of a client.
#[allow(clippy::large_enum_variant, reason = "most commands are reports")]
enum Command {
    Report(v1::ReportRequest),
    Acquire(v1::AcquireRequest),
    Open(v1::OpenCircuitRequest),
    Close(v1::CloseCircuitRequest),
    Reset(v1::ResetCircuitRequest),
    Register(v1::RegisterRequest),
    Remove(v1::UnregisterRequest),
}

impl Command {
    /// Sends the command once. Returns whether the answer contains a permit.
    async fn ask(&self, mut client: CircuitsClient<Channel>) -> Result<Response<bool>, Status> {
        fn nothing<T>(response: Response<T>) -> Response<bool> {
            response.map(|_| false)
        }
        match self {
            Self::Report(request) => client.report(timed(request.clone(), ATTEMPT)).await.map(nothing),
            Self::Acquire(request) => {
                let answer = client.acquire(timed(request.clone(), ATTEMPT)).await?;
                Ok(answer.map(|answer| !answer.permit_id.is_empty()))
            }
            Self::Open(request) => client
                .open_circuit(timed(request.clone(), ATTEMPT))
                .await
                .map(nothing),
            Self::Close(request) => client
                .close_circuit(timed(request.clone(), ATTEMPT))
                .await
                .map(nothing),
            Self::Reset(request) => client
                .reset_circuit(timed(request.clone(), ATTEMPT))
                .await
                .map(nothing),
            Self::Register(request) => client
                .register(timed(request.clone(), ATTEMPT))
                .await
                .map(nothing),
            Self::Remove(request) => client
                .unregister(timed(request.clone(), ATTEMPT))
                .await
                .map(nothing),
        }
    }
}

fn is_answer(failure: &Failure) -> bool {
    let answers = ["CIRCUIT_NOT_FOUND", "ALREADY_REGISTERED"];
    failure.refusal().is_some_and(|reason| answers.contains(&reason))
}

/// The number of scopes that the circuits are spread over.
pub(super) const SCOPES: u64 = 20;

/// The name of a circuit. Names are never reused, however long the soak runs.
pub(super) fn name(n: u64) -> v1::CircuitName {
    v1::CircuitName {
        scope: Some(scope(n)),
        identifier: format!("card-authorisation-{}.http.{n:08}", n % 17),
    }
}

pub(super) fn scope(n: u64) -> String {
    format!("checkout-{}.eu-west-1", n % SCOPES)
}

fn registration(n: u64) -> v1::RegisterRequest {
    v1::RegisterRequest {
        name: Some(name(n)),
        policy: Some(v1::Policy {
            max_attempts: Some(3),
            expiry: Some(expiry(1500)),
            ..Default::default()
        }),
        metadata: [("team".to_owned(), format!("payments-{}", n % 23))].into(),
        if_exists: v1::IfExists::Keep.into(),
        ..Default::default()
    }
}

fn expiry(ms: u64) -> v1::Expiry {
    v1::Expiry {
        kind: Some(v1::expiry::Kind::Ms(ms)),
    }
}
