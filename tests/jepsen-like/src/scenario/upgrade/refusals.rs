//! Commands that a node cannot reject before the log. Each node rejects them when it applies them.
//!
//! The state hash includes the responses. If a build words a rejection differently from the
//! previous one, its state differs from then on.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use crate::circuits::expiry;
use crate::rpc::{Failure, Nodes, answer, timed};
use crate::toolkit::*;
use crate::workload::is_retryable;

const INTERVAL: Duration = Duration::from_millis(25);
const TIMEOUT: Duration = Duration::from_secs(2);
/// Longer than the `max_expiry` of the circuits in this scenario, but valid by itself.
const TOO_LONG_MS: u64 = 20 * 60 * 1000;
/// Names of circuits that do not exist. The rejections contain them.
const UNKNOWN_NAMES: [(Option<&str>, &str); 5] = [
    (None, "misspelt"),
    (Some("fleet"), "misspelt"),
    (None, "fleet / misspelt"),
    (Some("a \"quoted\" scope"), "{name} %s \\ 'x'"),
    (Some("Straße"), "żółć 支払い 💥"),
];

/// The error in a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Mistake {
    RegisterBeyondMax,
    UpdateBeyondMax,
    ConfigureBeyondMax,
    ConfigureAllBeyondMax,
    RegisterAgain,
    ConfigureUnknown,
    OpenUnknown,
    CloseUnknown,
    ResetUnknown,
    AcquireUnknown,
    ReportUnknown,
    UnknownSession,
    OldSequence,
}

impl Mistake {
    const ALL: [Self; 13] = [
        Self::RegisterBeyondMax,
        Self::UpdateBeyondMax,
        Self::ConfigureBeyondMax,
        Self::ConfigureAllBeyondMax,
        Self::RegisterAgain,
        Self::ConfigureUnknown,
        Self::OpenUnknown,
        Self::CloseUnknown,
        Self::ResetUnknown,
        Self::AcquireUnknown,
        Self::ReportUnknown,
        Self::UnknownSession,
        Self::OldSequence,
    ];

    /// The expected reason in the response.
    fn reason(self) -> &'static str {
        match self {
            Self::RegisterBeyondMax
            | Self::UpdateBeyondMax
            | Self::ConfigureBeyondMax
            | Self::ConfigureAllBeyondMax => "INVALID_ARGUMENT",
            Self::RegisterAgain => "ALREADY_REGISTERED",
            Self::ConfigureUnknown
            | Self::OpenUnknown
            | Self::CloseUnknown
            | Self::ResetUnknown
            | Self::AcquireUnknown
            | Self::ReportUnknown => "CIRCUIT_NOT_FOUND",
            Self::UnknownSession => "SESSION_EXPIRED",
            Self::OldSequence => "STALE_SEQUENCE",
        }
    }
}

/// A client that sends invalid commands. It stops when this is dropped.
pub(super) struct Refusals {
    observed: Arc<Mutex<Observed>>,
    /// Locked while a command is sent.
    sets_max: Arc<tokio::sync::Mutex<bool>>,
    task: Tasks,
}

#[derive(Default)]
struct Observed {
    refused: BTreeMap<Mistake, u64>,
    findings: Findings,
}

impl Refusals {
    /// Starts the client, which uses all nodes of the cluster. `level`: its feature level.
    pub(super) fn start(cluster: &TestCluster, level: u32, seed: u64) -> Result<Self> {
        let observed = Arc::new(Mutex::new(Observed::default()));
        let sets_max = Arc::new(tokio::sync::Mutex::new(level >= 2));
        let sender = Sender {
            sets_max: sets_max.clone(),
            nodes: cluster.processes.connect()?,
            // Clients never unregister this circuit.
            existing: cluster.circuits.get(0).name.clone(),
            rng: StdRng::seed_from_u64(seed ^ 0x0001_4e55),
        };
        let task = Tasks::default();
        task.spawn(|stop| send_mistakes(sender, observed.clone(), stop));
        Ok(Self {
            observed,
            sets_max,
            task,
        })
    }

    /// Must be called before the feature level is raised to 2. That level compares `initial_expiry`
    /// only with a maximum that is set, so from now on the invalid commands set one.
    pub(super) async fn prepare_for_level_2(&self) {
        *self.sets_max.lock().await = true;
    }

    /// Stops the client. Each kind of command must have been rejected for the expected reason.
    pub(super) async fn end(self, findings: &mut Findings) -> Result<()> {
        self.task.stop().await;
        let mut observed = self.observed.lock();
        findings.merge(std::mem::take(&mut observed.findings));
        for mistake in Mistake::ALL {
            if !observed.refused.contains_key(&mistake) {
                findings.inconclusive(format!("no node rejected {mistake:?}"));
            }
        }
        findings.figure(
            "commands that were rejected when they were applied",
            format!(
                "{}, of {} kinds",
                observed.refused.values().sum::<u64>(),
                observed.refused.len()
            ),
        );
        Ok(())
    }
}

async fn send_mistakes(mut sender: Sender, observed: Arc<Mutex<Observed>>, stop: CancellationToken) {
    let mut ticks = tokio::time::interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    for mistake in Mistake::ALL.into_iter().cycle() {
        if stop.run_until_cancelled(ticks.tick()).await.is_none() {
            return;
        }
        let response = sender.send(mistake).await;
        let mut observed = observed.lock();
        match response {
            Err(Failure::Refused { reason, .. }) if reason == mistake.reason() => {
                *observed.refused.entry(mistake).or_default() += 1;
            }
            // The node is stopping, or has just stopped.
            Err(Failure::Unknown(_)) => {}
            Err(Failure::Refused { reason, .. }) if is_retryable(&reason) => {}
            other => observed.findings.broken(
                "G9",
                format!(
                    "{mistake:?} must be rejected as {}, but the response was {other:?}",
                    mistake.reason()
                ),
            ),
        }
    }
}

struct Sender {
    /// Whether a command whose `initial_expiry` is too long also sets the maximum.
    sets_max: Arc<tokio::sync::Mutex<bool>>,
    nodes: Nodes,
    existing: v1::CircuitName,
    rng: StdRng,
}

impl Sender {
    async fn send(&mut self, mistake: Mistake) -> Result<(), Failure> {
        let sets_max = self.sets_max.clone().lock_owned().await;
        let node = self.rng.random_range(0..self.nodes.len());
        let mut client = self.nodes.circuits(node);
        let existing = Some(self.existing.clone());
        let unknown_name = Some(self.unknown_name());
        let too_long = Some(v1::Policy {
            initial_expiry_ms: Some(TOO_LONG_MS),
            // An unknown name must be the only reason to reject a command.
            max_expiry_ms: (*sets_max && mistake != Mistake::ConfigureUnknown).then_some(TOO_LONG_MS / 2),
            ..Default::default()
        });
        let reason = Some("a mistake".to_owned());
        match mistake {
            Mistake::RegisterBeyondMax => {
                let request = v1::RegisterRequest {
                    name: unknown_name,
                    policy: too_long,
                    ..Default::default()
                };
                result_of(client.register(timed(request, TIMEOUT))).await
            }
            Mistake::UpdateBeyondMax => {
                let request = v1::RegisterRequest {
                    name: existing,
                    policy: too_long,
                    if_exists: v1::IfExists::Update.into(),
                    ..Default::default()
                };
                result_of(client.register(timed(request, TIMEOUT))).await
            }
            Mistake::ConfigureBeyondMax | Mistake::ConfigureAllBeyondMax | Mistake::ConfigureUnknown => {
                let request = v1::ConfigureRequest {
                    name: match mistake {
                        Mistake::ConfigureBeyondMax => existing,
                        Mistake::ConfigureUnknown => unknown_name,
                        _ => None,
                    },
                    policy: too_long,
                    ..Default::default()
                };
                result_of(client.configure(timed(request, TIMEOUT))).await
            }
            Mistake::RegisterAgain => {
                let request = v1::RegisterRequest {
                    name: existing,
                    ..Default::default()
                };
                result_of(client.register(timed(request, TIMEOUT))).await
            }
            Mistake::OpenUnknown => {
                let request = v1::OpenCircuitRequest {
                    name: unknown_name,
                    expiry: Some(expiry(1000)),
                    reason,
                    ..Default::default()
                };
                result_of(client.open_circuit(timed(request, TIMEOUT))).await
            }
            Mistake::CloseUnknown => {
                let request = v1::CloseCircuitRequest {
                    name: unknown_name,
                    reason,
                    ..Default::default()
                };
                result_of(client.close_circuit(timed(request, TIMEOUT))).await
            }
            Mistake::ResetUnknown => {
                let request = v1::ResetCircuitRequest {
                    name: unknown_name,
                    reason,
                    ..Default::default()
                };
                result_of(client.reset_circuit(timed(request, TIMEOUT))).await
            }
            Mistake::AcquireUnknown => {
                let request = v1::AcquireRequest {
                    name: unknown_name,
                    permit_id: self.rng.random::<[u8; 16]>().to_vec(),
                };
                result_of(client.acquire(timed(request, TIMEOUT))).await
            }
            Mistake::ReportUnknown => {
                let request = v1::FailureRequest {
                    name: unknown_name,
                    ..Default::default()
                };
                result_of(client.failure(timed(request, TIMEOUT))).await
            }
            Mistake::UnknownSession => {
                let session = self.session();
                self.report(node, session, 7).await
            }
            Mistake::OldSequence => {
                let session = self.session();
                self.report(node, session, 1).await?;
                self.report(node, session, 2).await?;
                self.report(node, session, 1).await
            }
        }
    }

    /// Reports outcomes of a circuit that does not exist. The batch gets a response, and changes
    /// nothing.
    async fn report(&self, node: usize, session: [u8; 16], sequence: u64) -> Result<(), Failure> {
        let request = v1::ReportRequest {
            session: Some(v1::Session {
                id: session.to_vec(),
                sequence,
            }),
            items: vec![v1::ReportItem {
                name: Some(name(UNKNOWN_NAMES[0])),
                outcomes: vec![v1::Outcome::Failure.into()],
                ..Default::default()
            }],
        };
        result_of(self.nodes.circuits(node).report(timed(request, TIMEOUT))).await
    }

    fn session(&mut self) -> [u8; 16] {
        self.rng.random()
    }

    fn unknown_name(&mut self) -> v1::CircuitName {
        name(UNKNOWN_NAMES[self.rng.random_range(0..UNKNOWN_NAMES.len())])
    }
}

fn name((scope, identifier): (Option<&str>, &str)) -> v1::CircuitName {
    v1::CircuitName {
        scope: scope.map(str::to_owned),
        identifier: identifier.to_owned(),
    }
}

async fn result_of<T>(
    call: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
) -> Result<(), Failure> {
    answer(TIMEOUT, call).await.map(|_| ())
}
