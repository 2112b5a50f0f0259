//! What becomes of an incident if all nodes are killed during it, and no client returns.
//!
//! The nodes start as real ones do: they apply their log again, and the controller reads the
//! observations of that while the state runs ahead of it.

use brama_controller::Controller;
use brama_core::circuit::StateName;
use brama_core::command::CircuitId;
use brama_core::limits::MAX_FIRE;
use brama_core::status::condition::Condition;
use brama_core::status::shedding::SheddingCause;
use brama_core::{Batch, ClusterTime, Command, Machine};
use rand::RngExt;
use rand::rngs::SmallRng;

use super::network::CIRCUIT;

/// The time between two rounds of the leader, in milliseconds.
const STEP_MS: u64 = 500;
/// The time in which the leader finds that a silent client is connected to no node.
const DEPARTURE_MS: u64 = 10_000;
/// The shortest silence that ends an incident. After pauses, it is twice the longest one.
const SILENCE_MS: u64 = 30_000;
/// What an end may take beyond its silence: the last decisions, and the time after a limit.
const MARGIN_MS: u64 = 25_000;
/// An outage must outlast this silence, which is longer than a session.
const LONG_SILENCE_MS: u64 = 12 * 60_000;

/// A log entry with its term.
pub(super) type Logged = (u64, Batch);

/// The only node that the model needs.
struct Leader {
    machine: Machine,
    controller: Controller,
    id: CircuitId,
    term: u64,
}

/// Restarts the cluster from this log. Returns how the incident that lasts at its end breaks its
/// rule. `None`: it keeps it.
pub(super) fn broken_rule(log: &[Logged], dice: &mut SmallRng) -> Option<String> {
    let mut leader = Leader::restart(log, dice)?;
    let incident = leader.machine.status(&CIRCUIT)?.incident?;
    let must_last = leader.has_outage() && leader.has_had_no_answer_since(incident.started_at);
    let silence_ms = leader.allowed_silence_ms();

    let began = leader.machine.time().plus_ms(dice.random_range(3000..100_000));
    leader.apply(began, leader.machine.resumption(began, true)?);
    let (what, mut now) = (incident.trigger.name(), began);
    loop {
        now = now.plus_ms(if began.ms_until(now) < silence_ms {
            STEP_MS
        } else {
            20 * STEP_MS
        });
        leader.lead(now, began.plus_ms(DEPARTURE_MS) <= now);
        let silent_ms = began.ms_until(now);
        let seconds = silent_ms / 1000;
        if leader.machine.status(&CIRCUIT)?.incident.is_none() {
            return must_last.then(|| format!("a silence of {seconds} s has ended an outage ({what})"));
        } else if silent_ms >= silence_ms && !leader.has_outage() {
            return Some(format!(
                "an incident ({what}) lasts after a silence of {seconds} s"
            ));
        } else if silent_ms >= silence_ms.max(LONG_SILENCE_MS) {
            return None;
        }
    }
}

impl Leader {
    /// The snapshot is from any time. The controller reads once while the log is applied.
    fn restart(log: &[Logged], dice: &mut SmallRng) -> Option<Self> {
        let (mut machine, mut controller) = (Machine::new(), Controller::default());
        let snapshot = dice.random_range(0..log.len());
        let first_read = dice.random_range(snapshot..log.len());
        for (index, (term, batch)) in log.iter().enumerate() {
            machine.apply(*term, batch);
            if index == snapshot {
                controller.skip(&machine);
            } else if index == first_read {
                controller.follow(&machine);
            }
        }
        Some(Self {
            id: machine.circuit_id(&CIRCUIT)?,
            term: log.last()?.0 + 1,
            machine,
            controller,
        })
    }

    fn apply(&mut self, time: ClusterTime, command: Command) {
        let batch = Batch {
            time,
            random: 0,
            commands: vec![command],
        };
        self.machine.apply(self.term, &batch);
    }

    /// Does what the tasks of a leader do at `now`.
    fn lead(&mut self, now: ClusterTime, have_clients_left: bool) {
        for (id, clients) in self.controller.silent_clients(now) {
            let left = clients.iter().filter(|_| have_clients_left);
            (self.controller).forget(id, &Vec::from_iter(left.map(|client| client.session)));
        }
        let mut explained = self.controller.review(&self.machine, now);
        explained.extend(self.controller.decide(&self.machine, self.id, now));
        let (term, due) = (self.term, self.machine.due(now, MAX_FIRE));
        for explained in explained {
            let decisions = vec![explained.decision];
            self.apply(now, Command::Decide { term, decisions });
        }
        self.apply(now, Command::Fire { term, due });
    }

    /// Whether the circuit is open or stopped, and the dependency has stated no end.
    fn has_outage(&self) -> bool {
        let is_throttled = (self.machine.controlled(self.id)).is_some_and(|circuit| circuit.is_throttled);
        self.machine.health(&CIRCUIT).is_some_and(|circuit| {
            let is_stopped = circuit.condition(self.machine.time(), false) == Condition::Down
                && (circuit.shedding()).is_some_and(|shedding| shedding.cause == SheddingCause::Outage);
            !is_throttled && (circuit.state() != StateName::Closed || is_stopped)
        })
    }

    fn has_had_no_answer_since(&self, start: ClusterTime) -> bool {
        let status = self.machine.status(&CIRCUIT);
        status.is_some_and(|status| status.last_success_at < Some(start) && status.wrong_requests == 0)
    }

    /// The silence within which an incident must end that is no outage. It follows from the pauses
    /// that the last leader has stored, and from the one that may have ended since.
    fn allowed_silence_ms(&self) -> u64 {
        let now = self.machine.time();
        let trouble = self.machine.memory(self.id).trouble.unwrap_or_default();
        let pauses = [
            (trouble.loss).map(|loss| (loss.longest_pause_ms, loss.paired_at)),
            (trouble.wrong_run).map(|run| (run.longest_pause_ms, run.last_at)),
            (trouble.throttling).map(|stated| (stated.longest_pause_ms, stated.until)),
        ];
        let longest = pauses
            .into_iter()
            .flatten()
            .map(|(ms, last)| ms.max(last.ms_until(now)));
        let stated_ms = trouble.throttling.map_or(0, |stated| now.ms_until(stated.until));
        stated_ms + SILENCE_MS.max(2 * longest.max().unwrap_or(0)) + MARGIN_MS
    }
}
