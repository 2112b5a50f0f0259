//! Feeds the tables, and judges the circuits that are due.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use brama_core::command::CircuitId;
use brama_core::controller::decision::{Decision, MAX_CLIENTS};
use brama_core::{ClusterTime, Machine};

use crate::circuit::Circuit;
use crate::{Explained, Tuning};

/// The fewest rows to which a table is cut, so that it still tells a fleet from a single client.
const MIN_ROWS: usize = 8;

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
        for observation in observations.since(self.position) {
            let max_rows = self.max_rows();
            self.change(observation.circuit, |known, tuning| {
                let is_due = known.observe(observation, machine, tuning);
                known.trim(max_rows, tuning, observation.at);
                known
                    .table
                    .due_at
                    .into_iter()
                    .chain(is_due.then_some(observation.at.max(known.paused_until)))
                    .min()
            });
            if self.bytes > self.tuning.max_bytes {
                self.shrink(observation.at);
            }
        }
        self.position = observations.end();
        // Tables with twice the rows then have room.
        if self.bytes < self.tuning.max_bytes / 3 {
            self.halvings = self.halvings.saturating_sub(1);
        }
    }

    /// Ignores what the machine has applied so far, as after a restart from a snapshot.
    pub fn skip(&mut self, machine: &Machine) {
        self.position = machine.observations().end();
    }

    /// When [`Controller::decide`] has work, as of the last [`Controller::follow`].
    pub fn next_due(&self) -> Option<ClusterTime> {
        self.schedule.first().map(|(at, _)| *at)
    }

    /// Whether a circuit needs [`Controller::decide`], as of the last [`Controller::follow`].
    pub fn is_due(&self, id: CircuitId, now: ClusterTime) -> bool {
        let due_at = self.circuits.get(&id).and_then(|known| known.table.due_at);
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
        let (now, mut decisions) = (now.max(machine.time()), Vec::new());
        if !self.is_due(id, now) {
            return decisions;
        }
        self.change(id, |known, tuning| {
            let replicated = machine.controlled(id)?;
            let sweep_at = known.table.update(&replicated, tuning, now);
            let (actions, wake_at) = known.evaluate(&replicated, machine, tuning, now);
            let (circuit, generation) = (id, replicated.generation);
            decisions.extend(actions.into_iter().map(|(action, reason)| Explained {
                decision: Decision {
                    circuit,
                    generation,
                    action,
                },
                reason,
            }));
            wake_at.into_iter().chain(sweep_at).min()
        });
        decisions
    }

    /// The clients that keep an incident of suspensions open, and have not reported for a while.
    /// The controller cannot tell whether they pause or have left: see [`Controller::forget`].
    /// O(n) in the circuits.
    pub fn silent_clients(&self, now: ClusterTime) -> Vec<(CircuitId, Vec<u128>)> {
        let silent = self.circuits.iter().filter_map(|(id, known)| {
            let sessions: Vec<_> = known.lost_calls.as_ref()?.silent_victims(now).collect();
            (!sessions.is_empty()).then_some((*id, sessions))
        });
        silent.collect()
    }

    /// These clients of a circuit are connected to no node, so its incident need not wait for them.
    pub fn forget(&mut self, id: CircuitId, sessions: &[u128]) {
        if let Some(lost) = self
            .circuits
            .get_mut(&id)
            .and_then(|known| known.lost_calls.as_mut())
        {
            lost.forget(sessions);
        }
    }

    /// Whether the controller has a stop or a limit for an adaptive circuit, applied or not.
    pub fn limits_calls(&self, id: CircuitId) -> bool {
        self.circuits.get(&id).is_some_and(|known| known.limits_calls())
    }

    /// The mean time of the last successes of an adaptive circuit. `None`: its clients state none.
    pub fn success_time(&self, id: CircuitId, now: ClusterTime) -> Option<Duration> {
        let seconds = self.circuits.get(&id)?.adaptive.as_ref()?.success_time(now)?;
        Duration::try_from_secs_f64(seconds).ok()
    }

    /// An estimate of all its memory. Reports never raise it above [`Tuning::max_bytes`].
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// How often the code for a circuit has panicked. Each time, that circuit has lost its table.
    pub fn panics(&self) -> u64 {
        self.panics
    }

    /// Changes the table of a circuit, which is new if there is none. `change` returns when the
    /// circuit is due next, or `None` to remove the table.
    ///
    /// All nodes feed the same reports to their controllers, so one panic would stop them all.
    /// Instead it removes the table, which is all that `change` can have left inconsistent.
    fn change(&mut self, id: CircuitId, change: impl FnOnce(&mut Circuit, &Tuning) -> Option<ClusterTime>) {
        let known = self.circuits.entry(id).or_default();
        let earlier = known.table.due_at;
        self.bytes -= earlier.map_or(0, |_| known.bytes());
        let changed = catch_unwind(AssertUnwindSafe(|| change(known, &self.tuning)));
        self.panics += u64::from(changed.is_err());
        let due_at = changed.ok().flatten();
        if due_at != earlier {
            earlier.inspect(|at| _ = self.schedule.remove(&(*at, id)));
            self.schedule.extend(due_at.map(|at| (at, id)));
        }
        known.table.due_at = due_at;
        match due_at {
            Some(_) => self.bytes += known.bytes(),
            None => drop(self.circuits.remove(&id)),
        }
    }

    fn max_rows(&self) -> usize {
        MAX_CLIENTS >> self.halvings
    }

    /// Frees an eighth of the memory, so that this is rare. It cuts the largest tables first, and
    /// then removes those that matter least.
    fn shrink(&mut self, now: ClusterTime) {
        let target = self.tuning.max_bytes - self.tuning.max_bytes / 8;
        while self.bytes > target && self.max_rows() > MIN_ROWS {
            self.halvings += 1;
            let max_rows = self.max_rows();
            let large = self.circuits.iter().filter(|(_, known)| known.exceeds(max_rows));
            for id in large.map(|(id, _)| *id).collect::<Vec<_>>() {
                self.change(id, |known, tuning| {
                    known.trim(max_rows, tuning, now);
                    known.table.due_at
                });
            }
        }
        if self.bytes <= target {
            return;
        }
        let mut ranked: Vec<_> = self
            .circuits
            .iter()
            .map(|(id, known)| (known.retention_rank(), *id))
            .collect();
        ranked.sort_unstable();
        for (_, id) in ranked {
            if self.bytes <= target {
                return;
            }
            self.change(id, |_, _| None);
        }
    }
}
