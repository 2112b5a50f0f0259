//! Feeds the tables, and judges the circuits that are due.

use std::collections::{BTreeMap, BTreeSet};

use brama_core::command::CircuitId;
use brama_core::decision::{Decision, MAX_CLIENTS};
use brama_core::{ClusterTime, Machine};

use crate::Tuning;
use crate::judge::Judge;
use crate::table::Table;

/// The rows of all tables, which take about 60 MiB. Past that, each table keeps an equal part.
const MAX_ROWS: usize = 200_000;
/// No table is cut below this, so that each circuit knows some of its clients.
const MIN_ROWS: usize = 8;

/// The controller of one node.
#[derive(Debug, Default)]
pub struct Controller {
    tuning: Tuning,
    tables: BTreeMap<CircuitId, Table>,
    rows: usize,
    /// Each table once, by its [`Table::due_at`].
    schedule: BTreeSet<(ClusterTime, CircuitId)>,
    /// The position of the next observation.
    position: u64,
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
        for seen in observations.since(self.position) {
            let capacity = match self.rows < MAX_ROWS {
                true => MAX_CLIENTS,
                false => (MAX_ROWS / self.tables.len()).clamp(MIN_ROWS, MAX_CLIENTS),
            };
            let table = self.tables.entry(seen.circuit).or_default();
            self.rows -= table.clients.len();
            let is_due = table.observe(seen, capacity, &self.tuning);
            self.rows += table.clients.len();
            if is_due && table.due_at.is_none_or(|at| seen.at < at) {
                self.reschedule(seen.circuit, Some(seen.at));
            }
        }
        self.position = observations.end();
    }

    /// When [`Controller::decide`] has work, as of the last [`Controller::follow`].
    pub fn next_due(&self) -> Option<ClusterTime> {
        self.schedule.first().map(|(at, _)| *at)
    }

    /// The circuits that need [`Controller::decide`] at `now`, the longest overdue first.
    pub fn due(&mut self, machine: &Machine, now: ClusterTime) -> Vec<CircuitId> {
        self.follow(machine);
        let due = self.schedule.iter().take_while(|(at, _)| *at <= now);
        due.map(|(_, id)| *id).collect()
    }

    /// The decisions that a circuit needs at `now`. It stays due until they are applied, so a lost
    /// proposal is repeated. O(n log n) in its clients if it is due.
    pub fn decide(&mut self, machine: &Machine, id: CircuitId, now: ClusterTime) -> Vec<Decision> {
        self.follow(machine);
        let now = now.max(machine.time());
        let table = self.tables.get_mut(&id);
        let Some(table) = table.filter(|table| table.due_at.is_some_and(|at| at <= now)) else {
            return Vec::new();
        };
        self.rows -= table.clients.len();
        let (mut decisions, mut due_at) = (Vec::new(), None);
        if let Some(circuit) = machine.controlled(id) {
            let sweep_at = table.update(&circuit, &self.tuning, now);
            let mut adaptive = table.adaptive.take().filter(|_| circuit.policy.adaptive);
            let (actions, wake_at) =
                Judge::new(table, &circuit, &self.tuning, now).run(adaptive.as_deref_mut());
            table.adaptive = adaptive;
            let generation = circuit.generation;
            decisions.extend(actions.into_iter().map(|action| Decision {
                circuit: id,
                generation,
                action,
            }));
            due_at = wake_at.into_iter().chain(sweep_at).min();
        }
        self.rows += due_at.map_or(0, |_| table.clients.len());
        self.reschedule(id, due_at);
        decisions
    }

    /// `None` removes the table.
    fn reschedule(&mut self, id: CircuitId, due_at: Option<ClusterTime>) {
        let table = self.tables.get_mut(&id);
        if let Some(earlier) = table.and_then(|table| std::mem::replace(&mut table.due_at, due_at)) {
            self.schedule.remove(&(earlier, id));
        }
        match due_at {
            Some(at) => drop(self.schedule.insert((at, id))),
            None => drop(self.tables.remove(&id)),
        }
    }
}
