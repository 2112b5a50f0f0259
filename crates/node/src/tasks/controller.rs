//! Runs the [controller](brama_controller) of this node.
//!
//! Every node feeds its controller, so that of a new leader is ready. The leader proposes the
//! decisions beside its [timers](crate::tasks::timers).

mod reasons;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

pub use brama_controller::Tuning;
use brama_controller::{Controller, Explained};
use brama_core::command::{CircuitId, Due, ReportBatch};
use brama_core::controller::decision::Action;
use brama_core::controller::memory::ClientId;
use brama_core::{CircuitName, ClusterTime, Machine};
use brama_proto::convert::division_text;
use brama_raft::{ProposeError, Replica, Role};
use brama_server::blocking;

use self::reasons::Reasons;

/// The time between two feedings on a follower. The state machine keeps the observations of that
/// time for 160,000 report items a second.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(100);
/// The time between two evaluations on a learner. It cannot lead before it is promoted, and an
/// evaluation reads all clients of a circuit.
const LEARNER_INTERVAL: Duration = Duration::from_secs(1);
/// The longest time for which the answer to a report waits for a decision. The numbers of the
/// leader's controller can differ, so the decision may never come.
const MAX_ANSWER_DELAY: Duration = Duration::from_millis(200);
/// The time between two reviews of what the controller has stored.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);
/// A command gets no further decision when it names this many clients.
const MAX_NAMED_CLIENTS: usize = 200;

/// The controller of a node. Cheap to clone.
#[derive(Clone)]
pub struct Control {
    replica: Replica,
    /// Locked before the state machine.
    controller: Arc<Mutex<Controller>>,
    figures: Arc<Figures>,
}

/// What others read of the controller without its lock.
#[derive(Default)]
struct Figures {
    /// All decisions that were due at this cluster time are applied. In microseconds.
    decided_until: AtomicU64,
    bytes: AtomicU64,
    panics: AtomicU64,
    reasons: Reasons,
}

impl Control {
    /// It does nothing until [`timers::run_with`](crate::tasks::timers::run_with) runs it.
    pub fn new(replica: Replica, tuning: Tuning) -> Self {
        let controller = Arc::new(Mutex::new(Controller::new(tuning)));
        Self {
            replica,
            controller,
            figures: Arc::default(),
        }
    }

    fn with<T>(&self, work: impl FnOnce(&mut Controller, &Machine, ClusterTime) -> T) -> T {
        let (mut controller, now) = (self.controller.lock(), self.replica.now());
        let result = self.replica.read(|machine| work(&mut controller, machine, now));
        self.figures.bytes.store(controller.bytes() as u64, Relaxed);
        let panics = controller.panics();
        if self.figures.panics.swap(panics, Relaxed) != panics {
            tracing::error!(
                panics,
                "the controller has panicked, and has forgotten the clients of one circuit. The node continues. \
                 Please report this bug, with the message of the panic"
            );
        }
        result
    }

    /// The memory of the controller, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.figures.bytes.load(Relaxed)
    }

    pub(crate) fn success_time(&self, name: &CircuitName) -> Option<Duration> {
        self.with(|controller, machine, now| controller.success_time(machine.circuit_id(name)?, now))
    }

    /// See [`Controller::silent_clients`]. It has the names of the circuits too.
    pub(crate) fn silent_clients(&self) -> Vec<(CircuitId, CircuitName, Vec<ClientId>)> {
        self.with(|controller, machine, now| {
            let silent = controller.silent_clients(now).into_iter();
            let named =
                silent.filter_map(|(id, sessions)| Some((id, machine.circuit_name(id)?.clone(), sessions)));
            named.collect()
        })
    }

    pub(crate) fn forget(&self, circuit: CircuitId, sessions: &[u128]) {
        self.controller.lock().forget(circuit, sessions);
    }

    /// How often the controller has panicked.
    pub(crate) fn panics(&self) -> u64 {
        self.figures.panics.load(Relaxed)
    }

    /// The name of each rule, and the decisions by it that this node has proposed as the leader.
    pub(crate) fn decisions(&self) -> impl Iterator<Item = (&'static str, u64)> {
        self.figures.reasons.counts()
    }

    /// Counts a decision that is proposed, and logs its reason.
    fn explain(&self, Explained { decision, reason }: &Explained) {
        let Some(skipped) = self.figures.reasons.count(reason.rule, Instant::now()) else {
            return;
        };
        let name = self
            .replica
            .read(|machine| machine.circuit_name(decision.circuit).map(ToString::to_string));
        let client = match decision.action {
            Action::Suspend { client, .. } | Action::Resume { client } => Some(format!("{client:032x}")),
            _ => None,
        };
        let skipped = (skipped > 0).then_some(skipped);
        let mut text = format!("the controller decides by {reason}");
        if let Action::Shed { shed, .. } = &decision.action
            && let Some(division) = shed.division.as_deref()
        {
            text += "; ";
            text += &division_text(&division.into(), |name| name.escape_debug().to_string());
        }
        match reason.rule.is_adjustment() {
            true => tracing::debug!(circuit = name, session = client, skipped, "{text}"),
            false => tracing::info!(circuit = name, session = client, skipped, "{text}"),
        }
    }

    /// Removes the timers that must wait for the decisions about their circuits. On a new or a busy
    /// leader, the timer of a wait would otherwise open the circuit for the whole expiry. A timer
    /// waits for at most one call of [`Control::propose`] that begins after its deadline.
    pub(crate) fn defer_timers(&self, due: &mut Vec<Due>) {
        let decided_until = ClusterTime::from_micros(self.figures.decided_until.load(Relaxed));
        self.with(|controller, machine, now| {
            controller.follow(machine);
            due.retain(|due| match *due {
                Due::Expiry { circuit, .. } if controller.is_due(circuit, now) => {
                    machine.rules_due_at(circuit).is_none_or(|at| at <= decided_until)
                }
                _ => true,
            });
        });
    }

    fn decide(&self, circuit: CircuitId) -> Vec<Explained> {
        self.with(|controller, machine, now| controller.decide(machine, circuit, now))
    }

    /// When [`Control::propose`] has work, unless an entry is applied before.
    pub(crate) fn next_due(&self) -> Option<ClusterTime> {
        self.with(|controller, machine, _| {
            controller.follow(machine);
            controller.next_due()
        })
    }

    /// Keeps the controller of a follower current, and drops its decisions. Never returns.
    pub(crate) async fn follow(&self) {
        let mut applied = self.replica.applied();
        let mut evaluates_at = Instant::now();
        loop {
            applied.mark_unchanged();
            if evaluates_at <= Instant::now() {
                for circuit in self.with(Controller::due) {
                    self.decide(circuit);
                    tokio::task::consume_budget().await;
                }
                if self.replica.status().role == Role::Learner {
                    evaluates_at = Instant::now() + LEARNER_INTERVAL;
                }
            }
            tokio::time::sleep(FOLLOW_INTERVAL).await;
            if self.next_due().is_none() {
                let _ = applied.changed().await;
            }
        }
    }

    /// Stores what begins and ends pages, while this node is the leader. Never returns.
    pub(crate) async fn remember(self) {
        loop {
            tokio::time::sleep(REVIEW_INTERVAL).await;
            let term = self.replica.leadership().borrow().term;
            let Some(term) = term.filter(|_| self.replica.has_quorum()) else {
                continue;
            };
            let control = self.clone();
            let updates = blocking::run(move || control.with(Controller::review)).await;
            for part in updates.unwrap_or_default().chunks(MAX_NAMED_CLIENTS) {
                part.iter().for_each(|explained| self.explain(explained));
                let decisions = part.iter().map(|explained| explained.decision.clone());
                if let Err(error) = self.replica.decide(term, decisions.collect()).await {
                    tracing::debug!(term, %error, "cannot store what the controller has measured; retrying");
                    break;
                }
            }
        }
    }

    /// Proposes the decisions that are due, and returns when they are applied. Only one task may
    /// call it, so that no decision is proposed twice.
    pub(crate) async fn propose(&self, term: u64) -> Result<(), ProposeError> {
        let began = self.replica.now();
        // The next entry records a stall. Before that, all clients seem to have left.
        let has_stalled = self
            .replica
            .read(|machine| machine.resumption(began, false).is_some());
        if has_stalled && self.next_due().is_some_and(|at| at <= began) {
            self.replica.decide(term, Vec::new()).await?;
        }
        let (mut decisions, mut named) = (Vec::new(), 0);
        for circuit in self.with(Controller::due) {
            for explained in self.decide(circuit) {
                self.explain(&explained);
                let decision = explained.decision;
                named += match &decision.action {
                    Action::OrderProbes(order) => 1 + order.delays_ms.len(),
                    Action::Shed { shed, .. } => {
                        let sides = shed.division.iter().flat_map(|division| &division.yielding);
                        1 + sides
                            .map(|side| side.services.len() + side.spared.len())
                            .sum::<usize>()
                    }
                    _ => 1,
                };
                decisions.push(decision);
                if named >= MAX_NAMED_CLIENTS {
                    self.replica.decide(term, std::mem::take(&mut decisions)).await?;
                    named = 0;
                }
            }
            tokio::task::consume_budget().await;
        }
        if !decisions.is_empty() {
            self.replica.decide(term, decisions).await?;
        }
        self.figures.decided_until.store(began.as_micros(), Relaxed);
        Ok(())
    }

    /// The circuits for which a batch can cause a decision.
    pub(crate) fn failing_circuits(&self, batch: &ReportBatch) -> Vec<CircuitId> {
        let failing = batch.items.iter().filter(|item| item.has_failures());
        failing
            .filter_map(|item| self.replica.read(|machine| machine.circuit_id(&item.name)))
            .collect()
    }

    /// Waits for the decisions that stop the calls of this client. The answer to its report ends
    /// its hold, so without them it would call again.
    pub(crate) async fn settle(&self, mut circuits: Vec<CircuitId>, client: u128, deadline: Instant) {
        let deadline = deadline.min(Instant::now() + MAX_ANSWER_DELAY);
        let mut applied = self.replica.applied();
        loop {
            circuits.retain(|circuit| {
                self.decide(*circuit)
                    .iter()
                    .any(|explained| explained.decision.stops(client))
            });
            if circuits.is_empty()
                || Instant::now() >= deadline
                || !matches!(
                    tokio::time::timeout_at(deadline, applied.changed()).await,
                    Ok(Ok(()))
                )
            {
                return;
            }
        }
    }
}
