//! The entry point of this crate: [`Controller`] records each applied report in the table of its
//! circuit, and evaluates the circuits that are due.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use brama_core::command::CircuitId;
use brama_core::controller::decision::{Action, Decision, MAX_CLIENTS};
use brama_core::controller::memory::ClientId;
use brama_core::{ClusterTime, Machine};

use crate::circuit::Circuit;
use crate::{Explained, Rule, Tuning};

/// The fewest rows to which a table is cut, so that it still tells a fleet from a single client.
const MIN_ROWS: usize = 8;
/// Tables may grow again when less than one byte in this many is used. Tables with twice the rows
/// then have room.
const GROWS_BELOW_ONE_IN: usize = 3;
/// A full controller frees one byte in this many, so that it is seldom full.
const FREES_ONE_IN: usize = 8;
/// The most circuits whose memory one [review](Controller::review) examines.
const MAX_REVIEWED: usize = 2000;

/// The controller of one node.
#[derive(Debug, Default)]
pub struct Controller {
    tuning: Tuning,
    circuits: BTreeMap<CircuitId, Box<Circuit>>,
    /// The sum of [`Circuit::bytes`].
    bytes: usize,
    /// How often the rows of a table are halved, to stay within [`Tuning::max_bytes`].
    halvings: u32,
    /// Each circuit once, by the time at which it is evaluated next.
    schedule: BTreeSet<(ClusterTime, CircuitId)>,
    /// The circuits with an incident of suspensions. They are few, so
    /// [`Controller::silent_clients`] reads only these.
    with_incident: BTreeSet<CircuitId>,
    /// The circuits whose replicated memory may need an update.
    with_news: BTreeSet<CircuitId>,
    /// The last of them that was reviewed, if others are left.
    reviewed: Option<CircuitId>,
    /// Whether each circuit with an incident has had a table since tables or observations were
    /// last lost.
    knows_incidents: bool,
    /// The position of the next observation.
    position: u64,
    panics: u64,
}

impl Controller {
    /// A controller that knows no client yet.
    pub fn new(tuning: Tuning) -> Self {
        Self {
            tuning,
            ..Self::default()
        }
    }

    /// Reads what the machine has applied since the last call.
    pub fn follow(&mut self, machine: &Machine) {
        let observations = machine.observations();
        if !observations.is_complete_since(self.position) {
            self.follow_gap(machine);
        }
        for observation in observations.since(self.position) {
            let max_rows = self.max_rows();
            self.add_table(machine, observation.circuit);
            self.change(observation.circuit, |circuit, tuning| {
                let is_due = circuit.observe(observation, machine, tuning);
                circuit.trim(max_rows, tuning, observation.at);
                let due_by_report = is_due.then_some(observation.at.max(circuit.paused_until));
                circuit.table.due_at.into_iter().chain(due_by_report).min()
            });
            if self.bytes > self.tuning.max_bytes {
                self.shrink(observation.at);
            }
        }
        self.position = observations.end();
        if self.bytes < self.tuning.max_bytes / GROWS_BELOW_ONE_IN {
            self.halvings = self.halvings.saturating_sub(1);
        }
    }

    /// Continues from the replicated memory after lost observations. The gap would otherwise count
    /// as a pause of the clients, and delay the end of their incident by twice its length.
    fn follow_gap(&mut self, machine: &Machine) {
        self.knows_incidents = false;
        if !machine.feature_level().stores_memory() {
            return;
        }
        for id in self.with_news.clone() {
            self.change(id, |circuit, _| {
                circuit.restore_incidents(machine, id);
                Some(machine.time())
            });
        }
    }

    /// Ignores what the machine has applied so far, as after a restart from a snapshot.
    pub fn skip(&mut self, machine: &Machine) {
        self.position = machine.observations().end();
        self.knows_incidents = false;
    }

    /// The decisions that update the replicated [memory](brama_core::controller::memory). The
    /// leader calls it about once a second. A lost proposal is repeated by the next review.
    ///
    /// It also gives a table to each circuit with an incident, which can end although nobody calls.
    /// That is O(n) in all circuits, and happens only after a start or a loss of tables.
    pub fn review(&mut self, machine: &Machine, now: ClusterTime) -> Vec<Explained> {
        self.follow(machine);
        if !std::mem::replace(&mut self.knows_incidents, true) {
            for id in machine.controlled_incidents() {
                if self.bytes < self.tuning.max_bytes && self.add_table(machine, id) {
                    self.change(id, |_, _| Some(now));
                }
            }
        }
        if !machine.feature_level().stores_memory() {
            return Vec::new();
        }
        let start = self.reviewed.map_or(Bound::Unbounded, Bound::Excluded);
        let ids = self.with_news.range((start, Bound::Unbounded));
        let ids: Vec<_> = ids.take(MAX_REVIEWED).copied().collect();
        self.reviewed = ids.last().copied().filter(|_| ids.len() == MAX_REVIEWED);
        (ids.into_iter())
            .filter_map(|id| self.review_memory(machine, id, now))
            .collect()
    }

    fn review_memory(&mut self, machine: &Machine, id: CircuitId, now: ClusterTime) -> Option<Explained> {
        let mut explained = None;
        self.change(id, |circuit, tuning| {
            let replicated = machine.controlled(id)?;
            let memory = circuit
                .incidents
                .update_of(&machine.memory(id), &replicated, tuning, now);
            explained = memory.map(|memory| Explained {
                decision: Decision {
                    circuit: id,
                    generation: replicated.generation,
                    action: Action::Remember(memory),
                },
                reason: Rule::Remember.with([]),
            });
            circuit.table.due_at
        });
        explained
    }

    /// Gives a circuit a table unless it has one, and returns whether it is new. A new one needs
    /// [`Controller::change`] next.
    fn add_table(&mut self, machine: &Machine, id: CircuitId) -> bool {
        let Entry::Vacant(place) = self.circuits.entry(id) else {
            return false;
        };
        place.insert(Box::new(Circuit::restored(machine, id)));
        true
    }

    /// When [`Controller::decide`] has work, as of the last [`Controller::follow`].
    pub fn next_due(&self) -> Option<ClusterTime> {
        self.schedule.first().map(|(at, _)| *at)
    }

    /// Whether a circuit needs [`Controller::decide`], as of the last [`Controller::follow`].
    pub fn is_due(&self, id: CircuitId, now: ClusterTime) -> bool {
        let due_at = self.circuits.get(&id).and_then(|circuit| circuit.table.due_at);
        due_at.is_some_and(|at| at <= now)
    }

    /// The circuits that need [`Controller::decide`] at `now`, the longest overdue first.
    pub fn due(&mut self, machine: &Machine, now: ClusterTime) -> Vec<CircuitId> {
        self.follow(machine);
        let due = self.schedule.iter().take_while(|(at, _)| *at <= now);
        due.map(|(_, id)| *id).collect()
    }

    /// The decisions that a circuit needs at `now`. It stays due until they are applied, so a lost
    /// proposal is repeated. O(n log n) in its clients if it is due.
    pub fn decide(&mut self, machine: &Machine, id: CircuitId, now: ClusterTime) -> Vec<Explained> {
        self.follow(machine);
        let now = now.max(machine.time());
        let mut decisions = Vec::new();
        if !self.is_due(id, now) {
            return decisions;
        }
        self.change(id, |circuit, tuning| {
            let replicated = machine.controlled(id)?;
            let sweep_at = circuit.table.update(&replicated, tuning, now);
            let outcome = circuit.evaluate(&replicated, machine, tuning, now);

            decisions.extend(outcome.actions.into_iter().map(|(action, reason)| Explained {
                decision: Decision {
                    circuit: id,
                    generation: replicated.generation,
                    action,
                },
                reason,
            }));
            outcome.next_at.into_iter().chain(sweep_at).min()
        });
        decisions
    }

    /// The clients that keep an incident of suspensions open, and have not reported for a while.
    /// The controller cannot tell whether they pause or have left: see [`Controller::forget`].
    /// It reads only the circuits with such an incident.
    pub fn silent_clients(&self, now: ClusterTime) -> Vec<(CircuitId, Vec<ClientId>)> {
        let silent = self.with_incident.iter().filter_map(|id| {
            let clients = self.circuits.get(id)?.incidents.silent_victims(now);
            (!clients.is_empty()).then_some((*id, clients))
        });
        silent.collect()
    }

    /// These clients of a circuit are connected to no node, so its incident need not wait for them.
    pub fn forget(&mut self, id: CircuitId, sessions: &[u128]) {
        if let Some(circuit) = self.circuits.get_mut(&id) {
            circuit.incidents.forget(sessions);
        }
    }

    /// Whether the controller has a stop or a limit for an adaptive circuit, applied or not.
    pub fn limits_calls(&self, id: CircuitId) -> bool {
        self.circuits
            .get(&id)
            .is_some_and(|circuit| circuit.limits_calls())
    }

    /// The mean time of the last successes of an adaptive circuit. `None`: its clients state none.
    pub fn success_time(&self, id: CircuitId, now: ClusterTime) -> Option<Duration> {
        let seconds = self.circuits.get(&id)?.adaptive.as_ref()?.success_time(now)?;
        Duration::try_from_secs_f64(seconds).ok()
    }

    /// An estimate of the controller's memory, in bytes. Reports never raise it above
    /// [`Tuning::max_bytes`].
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// How often the code for a circuit has panicked. Each time, that circuit has lost its table.
    pub fn panics(&self) -> u64 {
        self.panics
    }

    /// Changes the table of a circuit. `change` returns when the circuit is due next, or `None` to
    /// remove the table.
    ///
    /// All nodes feed the same reports to their controllers, so one panic would stop them all.
    /// Instead it removes the table, which is all that `change` can have left inconsistent.
    fn change(&mut self, id: CircuitId, change: impl FnOnce(&mut Circuit, &Tuning) -> Option<ClusterTime>) {
        let Some(circuit) = self.circuits.get_mut(&id) else {
            return;
        };
        let earlier = circuit.table.due_at;
        self.bytes -= earlier.map_or(0, |_| circuit.bytes());
        let changed = catch_unwind(AssertUnwindSafe(|| change(circuit, &self.tuning)));
        self.panics += u64::from(changed.is_err());
        self.knows_incidents &= changed.is_ok();
        let due_at = changed.ok().flatten();
        if due_at != earlier {
            if let Some(at) = earlier {
                self.schedule.remove(&(at, id));
            }
            self.schedule.extend(due_at.map(|at| (at, id)));
        }
        circuit.table.due_at = due_at;
        let lists = [
            (&mut self.with_incident, circuit.incidents.has_victims()),
            (&mut self.with_news, circuit.incidents.may_have_news()),
        ];
        for (list, belongs) in lists {
            match due_at.is_some() && belongs {
                true => list.insert(id),
                false => list.remove(&id),
            };
        }
        match due_at {
            Some(_) => self.bytes += circuit.bytes(),
            None => drop(self.circuits.remove(&id)),
        }
    }

    fn max_rows(&self) -> usize {
        MAX_CLIENTS >> self.halvings
    }

    /// Frees a part of the memory. It cuts the largest tables first, and
    /// then removes those that matter least.
    fn shrink(&mut self, now: ClusterTime) {
        let target = self.tuning.max_bytes - self.tuning.max_bytes / FREES_ONE_IN;
        while self.bytes > target && self.max_rows() > MIN_ROWS {
            self.halvings += 1;
            let max_rows = self.max_rows();
            let large = self
                .circuits
                .iter()
                .filter(|(_, circuit)| circuit.exceeds(max_rows));
            for id in large.map(|(id, _)| *id).collect::<Vec<_>>() {
                self.change(id, |circuit, tuning| {
                    circuit.trim(max_rows, tuning, now);
                    circuit.table.due_at
                });
            }
        }
        if self.bytes <= target {
            return;
        }
        let mut ranked: Vec<_> = self
            .circuits
            .iter()
            .map(|(id, circuit)| (circuit.retention_rank(), *id))
            .collect();
        ranked.sort_unstable();
        self.knows_incidents = false;
        for (_, id) in ranked {
            if self.bytes <= target {
                return;
            }
            self.change(id, |_, _| None);
        }
    }
}
