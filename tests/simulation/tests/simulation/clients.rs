//! The clients: they report, probe, read and run manual operations through any node, and retry
//! where that is safe.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use brama_core::circuit::StateName;
use brama_core::command::query::CircuitStatus;
use brama_core::command::{IfExists, PermitId, Register, ReportBatch, ReportItem, SessionStamp};
use brama_core::event::EventKind;
use brama_core::policy::{Expiry, Policy};
use brama_core::report::Outcome;
use brama_core::status::mode::Mode;
use brama_core::{CircuitName, Command, Metadata, Reply, Summary};
use brama_raft::{Applied, ProposeError, Replica};
use brama_simulation::{Batch, Broken, Manual, Position, Probe, Read, ShownCircuit};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use crate::machine::NodeChannels;
use crate::sim::SimState;

/// Circuits whose totals are compared with the reports. They are never unregistered.
pub(crate) const COUNTED_CIRCUITS: [&str; 3] = ["ledger-a", "ledger-b", "ledger-c"];
/// Circuits of deciding clients. Only their totals and the state hashes are checked.
pub(crate) const DECIDED_CIRCUITS: [&str; 2] = ["fleet", ADAPTIVE_CIRCUIT];
const ADAPTIVE_CIRCUIT: &str = "adaptive";
/// The circuit that inherits its `expiry`.
pub(crate) const INHERITING_CIRCUIT: &str = "profiled";
/// Circuits that are registered and unregistered repeatedly.
const TEMPORARY_CIRCUITS: [&str; 2] = ["churn-x", "churn-y"];
/// How long a client waits for an answer.
const TIMEOUT: Duration = Duration::from_millis(1500);

/// The shared data of all clients. Cloning is cheap.
#[derive(Clone)]
pub(crate) struct Clients {
    pub(crate) sim: Arc<SimState>,
    pub(crate) node_channels: NodeChannels,
    pub(crate) members: u64,
    pub(crate) policy: Policy,
    pub(crate) probe_timeout_ms: u64,
    /// Tells the clients to complete their current operation and end.
    pub(crate) stopping: Arc<AtomicBool>,
}

type Proposed = Result<(Reply, Applied), ProposeError>;

pub(crate) fn name(identifier: &str) -> CircuitName {
    CircuitName::new(None, identifier).unwrap()
}

pub(crate) fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

impl Clients {
    pub(crate) fn is_over(&self) -> bool {
        self.stopping.load(Relaxed)
    }

    pub(crate) async fn pause(&self, least: u64, most: u64) {
        sleep(ms(self.sim.draw(least..=most))).await;
    }

    pub(crate) fn some_node(&self) -> u64 {
        self.sim.draw(1..=self.members)
    }

    /// Runs `work` on a node. Returns `None` if the node does not answer in time.
    pub(crate) async fn ask<T, F>(
        &self,
        node: u64,
        work: impl FnOnce(Replica) -> F + Send + 'static,
    ) -> Option<T>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        self.pause(0, 3).await;
        let (reply, answer) = oneshot::channel();
        let sender = self.node_channels.lock().get(&node).cloned()?;
        let call = move |replica: Replica| -> brama_raft::environment::BoxFuture<()> {
            let work = work(replica);
            Box::pin(async move {
                // The client may have stopped waiting.
                let _ = reply.send(work.await);
            })
        };
        sender.send(Box::new(call)).ok()?;
        let answer = timeout(TIMEOUT, answer).await.ok()?.ok()?;
        self.pause(0, 3).await;
        Some(answer)
    }

    pub(crate) async fn propose(&self, node: u64, command: Command) -> Option<Proposed> {
        self.ask(node, move |replica| async move {
            replica
                .propose(command, Instant::now() + Duration::from_secs(1))
                .await
        })
        .await
    }

    pub(crate) fn acknowledged(&self, invoked: u64, applied: Applied, what: String) {
        let ended = self.sim.now();
        self.sim.log(format!(
            "{what} of {invoked} ms: index {}, revision {}",
            applied.index, applied.revision
        ));
        self.sim.history.lock().positions.push(Position {
            invoked,
            ended,
            index: applied.index,
            writes: true,
            what,
        });
    }

    /// Registers a circuit, with retries.
    pub(crate) async fn register(&self, circuit: &str) {
        let invoked = self.sim.now();
        self.sim.history.lock().registered.push((circuit.into(), invoked));
        loop {
            match self.propose(self.some_node(), self.registration(circuit)).await {
                Some(Ok((_, applied))) => {
                    return self.acknowledged(invoked, applied, format!("register {circuit}"));
                }
                Some(Err(ProposeError::Refused(refusal))) => {
                    return self
                        .sim
                        .record_broken(Broken::new("register", format!("{circuit}: {refusal}")));
                }
                _ => self.pause(20, 200).await,
            }
        }
    }

    /// Reports a batch until it is answered. Each item must belong to another circuit.
    async fn report(&self, session: SessionStamp, items: Vec<ReportItem>, reason: &str) {
        let is_decided = |item: &ReportItem| DECIDED_CIRCUITS.contains(&item.name.identifier.as_str());
        let invoked = self.sim.now();
        let at = {
            let mut history = self.sim.history.lock();
            history.batches.push(Batch {
                reason: reason.to_owned(),
                invoked,
                items: items
                    .iter()
                    .map(|item| (item.name.identifier.to_string(), item.summary))
                    .collect(),
                done: None,
            });
            history.batches.len() - 1
        };
        let batch = ReportBatch {
            session: Some(session),
            is_deciding: items.iter().any(is_decided),
            client: None,
            items,
        };
        let what = format!("report {reason}");
        loop {
            match self
                .propose(self.some_node(), Command::Report(batch.clone()))
                .await
            {
                Some(Ok((Reply::Reported(reply), applied))) => {
                    self.sim.history.lock().batches[at].done = Some(reply.revision);
                    return self.acknowledged(invoked, applied, what);
                }
                Some(Ok((other, _))) => {
                    return self
                        .sim
                        .record_broken(Broken::new("G3", format!("{what}: {other:?}")));
                }
                // The session exists and only this client uses its sequence numbers, so the node
                // must accept the batch.
                Some(Err(ProposeError::Refused(refusal))) => {
                    return self
                        .sim
                        .record_broken(Broken::new("G3/G8", format!("{what}: {refusal}")));
                }
                _ => self.pause(10, 150).await,
            }
        }
    }

    /// Reports outcomes in sessions.
    pub(crate) async fn reporter(self, client: u64) {
        let mut number = 0;
        while !self.is_over() {
            let id = self.sim.draw_id();
            for sequence in 1..=self.sim.draw(1..=60) {
                self.pause(5, 120).await;
                if self.is_over() {
                    return;
                }
                number += 1;
                let reason = format!("batch-{client}-{number}");
                let first = self.sim.draw(0..=2);
                let items = (0..self.sim.draw(1..=2)).map(|n| {
                    let circuit = COUNTED_CIRCUITS[usize::try_from((first + n) % 3).unwrap()];
                    let outcomes = (0..self.sim.draw(1..=4)).map(|_| {
                        if self.sim.chance(45) {
                            Outcome::Failure
                        } else {
                            Outcome::Success
                        }
                    });
                    item(circuit, Summary::of_all(outcomes), &reason)
                });
                let items = items.collect();
                self.report(SessionStamp { id, sequence }, items, &reason).await;
            }
        }
    }

    /// Reports for three deciding clients. In turn they are healthy, one is sick, and all fail.
    pub(crate) async fn deciders(self) {
        let mut sessions = [(); 3].map(|()| SessionStamp {
            id: self.sim.draw_id(),
            sequence: 0,
        });
        for sick in [0, 1, 0, 3].into_iter().cycle() {
            for _ in 0..self.sim.draw(2..=8) {
                for (client, session) in sessions.iter_mut().enumerate() {
                    self.pause(5, 60).await;
                    if self.is_over() {
                        return;
                    }
                    session.sequence += 1;
                    let reason = format!("decider-{client}-{}", session.sequence);
                    let outcome = if client < sick {
                        Outcome::Failure
                    } else {
                        Outcome::Success
                    };
                    let summary = Summary::of_all((0..self.sim.draw(1..=6)).map(|_| outcome));
                    let items = DECIDED_CIRCUITS.map(|circuit| item(circuit, summary, &reason));
                    self.report(*session, items.into(), &reason).await;
                }
            }
        }
    }

    /// Runs manual operations, and registers and unregisters some circuits.
    pub(crate) async fn operator(self, client: u64) {
        let mut number = 0;
        while !self.is_over() {
            self.pause(30, 700).await;
            number += 1;
            let reason = format!("act-{client}-{number}");
            let circuit = match self.sim.draw(0..=5) {
                at @ 0..=2 => COUNTED_CIRCUITS[usize::try_from(at).unwrap()],
                at @ 3..=4 => TEMPORARY_CIRCUITS[usize::try_from(at - 3).unwrap()],
                _ => INHERITING_CIRCUIT,
            };
            let churns = TEMPORARY_CIRCUITS.contains(&circuit);
            let draw = self.sim.draw(0..=12);
            if churns && draw < 4 {
                self.register_once(circuit).await;
                continue;
            }
            let (name, text) = (name(circuit), Some(Arc::from(reason.as_str())));
            let mut expiry_ms = None;
            let (kind, command) = match draw {
                _ if churns && draw < 6 => (
                    EventKind::ConnectionUnregistered,
                    Command::Unregister {
                        name,
                        reason: text,
                        caller: Default::default(),
                    },
                ),
                0..=5 | 10.. => {
                    expiry_ms = self.sim.chance(50).then(|| self.sim.draw(20..=1500));
                    let expiry = expiry_ms.map(Expiry::Ms);
                    let open = Command::Open {
                        name,
                        expiry,
                        reason: text,
                        caller: Default::default(),
                    };
                    (EventKind::CircuitOpened, open)
                }
                6 | 7 => (
                    EventKind::CircuitClosed,
                    Command::Close {
                        name,
                        reason: text,
                        caller: Default::default(),
                    },
                ),
                _ => (
                    EventKind::CircuitReset,
                    Command::Reset {
                        name,
                        reason: text,
                        caller: Default::default(),
                    },
                ),
            };
            let invoked = self.sim.now();
            let at = {
                let mut history = self.sim.history.lock();
                history.manual.push(Manual {
                    reason: reason.clone(),
                    kind,
                    circuit: circuit.into(),
                    expiry_ms,
                    invoked,
                    done: None,
                    refused: false,
                });
                history.manual.len() - 1
            };
            // Sent only once, because a retry could take effect a second time.
            match self.propose(self.some_node(), command).await {
                Some(Ok((_, applied))) => {
                    self.sim.history.lock().manual[at].done = Some(applied.revision);
                    self.acknowledged(invoked, applied, format!("{} {circuit} {reason}", kind.name()));
                }
                Some(Err(ProposeError::Unknown { .. })) | None => {}
                Some(Err(_)) => self.sim.history.lock().manual[at].refused = true,
            }
        }
    }

    async fn register_once(&self, circuit: &str) {
        let invoked = self.sim.now();
        self.sim.history.lock().registered.push((circuit.into(), invoked));
        let register = self.registration(circuit);
        if let Some(Ok((_, applied))) = self.propose(self.some_node(), register).await {
            self.acknowledged(invoked, applied, format!("register {circuit}"));
        }
    }

    fn registration(&self, circuit: &str) -> Command {
        let mut policy = self.policy.clone();
        if circuit == INHERITING_CIRCUIT {
            policy.expiry = None;
        }
        policy.adaptive = (circuit == ADAPTIVE_CIRCUIT).then_some(true);
        Command::Register(Box::new(Register {
            policy,
            if_exists: IfExists::Keep,
            ..Register::new(name(circuit))
        }))
    }

    /// Acquires permits of half-open circuits, and reports most of the outcomes.
    pub(crate) async fn prober(self, client: u64) {
        let id = self.sim.draw_id();
        let mut sequence = 0;
        while !self.is_over() {
            self.pause(5, 60).await;
            let circuit = *self.sim.pick(&COUNTED_CIRCUITS);
            let look = self
                .ask(self.some_node(), move |replica| async move {
                    replica.read(|machine| machine.status(&name(circuit)).map(|status| status.state))
                })
                .await;
            if look.flatten() != Some(StateName::HalfOpen) {
                continue;
            }
            let permit = PermitId(self.sim.draw_id());
            let invoked = self.sim.now();
            let at = {
                let mut history = self.sim.history.lock();
                history.probes.push(Probe {
                    circuit: circuit.into(),
                    permit: permit.0,
                    invoked,
                    granted: None,
                    reported: None,
                });
                history.probes.len() - 1
            };
            let mut granted = None;
            for _ in 0..4 {
                let acquire = Command::Acquire {
                    name: name(circuit),
                    permit,
                    session: None,
                };
                match self.propose(self.some_node(), acquire).await {
                    Some(Ok((Reply::Admission(admission), applied))) => {
                        granted = admission.permit.map(|_| admission.generation);
                        let what = format!("acquire {circuit} by {client}, granted in {granted:?}");
                        self.acknowledged(invoked, applied, what);
                        break;
                    }
                    _ => self.pause(5, 60).await,
                }
            }
            let Some(generation) = granted else { continue };
            self.sim.history.lock().probes[at].granted = Some((self.sim.now(), generation));
            self.pause(1, self.probe_timeout_ms + self.probe_timeout_ms / 2)
                .await;
            if self.sim.chance(15) {
                continue;
            }
            sequence += 1;
            let reason = format!("probe-{client}-{sequence}");
            let outcome = if self.sim.chance(40) {
                Outcome::Failure
            } else {
                Outcome::Success
            };
            let item = ReportItem {
                generation: Some(generation),
                permit: Some(permit),
                ..item(circuit, Summary::of(outcome), &reason)
            };
            self.sim.history.lock().probes[at].reported = Some(self.sim.now());
            self.report(SessionStamp { id, sequence }, vec![item], &reason)
                .await;
        }
    }

    /// Reads through any node, and expects everything that was acknowledged before.
    pub(crate) async fn reader(self) {
        while !self.is_over() {
            self.pause(10, 150).await;
            self.read(self.some_node()).await;
        }
    }

    /// Runs one linearizable read. Returns whether it was answered.
    pub(crate) async fn read(&self, node: u64) -> bool {
        let invoked = self.sim.now();
        let read = self
            .ask(node, move |replica| async move {
                let deadline = Instant::now() + Duration::from_secs(1);
                replica.linearize(deadline).await.ok()?;
                // The node may apply more entries between these two steps.
                let (index, _) = replica.state_hash();
                Some(replica.read(|machine| {
                    let circuits: BTreeMap<_, _> = COUNTED_CIRCUITS
                        .iter()
                        .chain(&DECIDED_CIRCUITS)
                        .filter_map(|circuit| Some(((*circuit).to_owned(), machine.status(&name(circuit))?)))
                        .collect();
                    (index, machine.revision(), circuits)
                }))
            })
            .await;
        let Some((index, revision, circuits)) = read.flatten() else {
            return false;
        };
        let ended = self.sim.now();
        let what = format!("read through {node}");
        self.sim.log(format!(
            "{what} of {invoked} ms: index {index}, revision {revision}"
        ));
        let mut history = self.sim.history.lock();
        history.positions.push(Position {
            invoked,
            ended,
            index,
            writes: false,
            what,
        });
        history.reads.push(Read {
            invoked,
            revision,
            totals: circuits
                .iter()
                .map(|(name, status)| (name.clone(), status.totals))
                .collect(),
            circuits: circuits
                .iter()
                .map(|(name, status)| (name.clone(), shown(status)))
                .collect(),
        });
        true
    }
}

fn shown(status: &CircuitStatus) -> ShownCircuit {
    let mode = status.mode.as_deref();
    ShownCircuit {
        state: status.state,
        mode: mode.map_or(Mode::Normal, |mode| mode.mode),
        underlying: mode.map_or(status.state, |mode| mode.underlying.state),
    }
}

fn item(circuit: &str, summary: Summary, reason: &str) -> ReportItem {
    ReportItem {
        name: name(circuit),
        generation: None,
        permit: None,
        summary,
        reason: Some(Arc::from(reason)),
        metadata: Metadata::new(),
        details: None,
    }
}
