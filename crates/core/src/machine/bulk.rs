//! Applies bulk commands, in steps. See [`crate::command::bulk`].

use std::sync::Arc;

use super::Machine;
use super::modes::mode_setting;
use crate::circuit::{Circuit, State};
use crate::command::bulk::{Bulk, BulkAction, BulkStatus, KeptCounts, Preview};
use crate::command::reply::{Answer, Refusal, Reply};
use crate::event::Cause;
use crate::limits::{MAX_BULK_COMMANDS, MAX_BULK_STEP, MAX_FIRE};
use crate::status::mode::Mode;
use crate::tables::bulk_queue::PendingBulk;
use crate::tables::candidates::Walk;
use crate::types::ids::{CircuitId, CircuitName};
use crate::types::time::ClusterTime;

/// The work of one step. A unit takes about 0.1 µs: a comparison of a circuit with a binding of a
/// profile.
const MAX_WORK: usize = 10_000;
/// The work for a circuit, without its metadata and its profile.
const EXAMINE: usize = 5;
/// The work for kept settings that match.
const CHANGE_KEPT: usize = 80;
/// Bytes of metadata that are compared with a pattern in a unit of work, if nothing is slower.
const BYTES: usize = 32;

/// What a step finds.
#[derive(Debug, Default)]
struct Part {
    /// The circuits to change.
    circuits: Vec<CircuitId>,
    /// The circuits that are already as they would be.
    unchanged: Vec<CircuitId>,
    matched: u64,
    refused: u64,
    /// The names whose kept settings change.
    kept_names: Vec<CircuitName>,
    kept: KeptCounts,
    /// The last name that was examined. `None`: there are no more.
    position: Option<CircuitName>,
}

/// What an action does with a circuit.
enum Effect {
    Changes,
    /// The circuit is already as it would be.
    Nothing,
    /// The new options do not fit the others of the circuit, or its removal needs `force`.
    Refused,
}

impl Machine {
    pub(super) fn start_bulk(&mut self, bulk: &Bulk) -> Answer {
        if let Some(status) = self.state.bulk.status(bulk.id) {
            return Ok(Reply::Bulk(status));
        }
        let waiting = self.state.bulk.pending.len();
        if waiting >= MAX_BULK_COMMANDS {
            let limit = MAX_BULK_COMMANDS as u64;
            return Err(Refusal::TooManyBulkCommands { limit });
        }
        let status = BulkStatus {
            id: bulk.id,
            ..BulkStatus::default()
        };
        // A command keeps its meaning if the level rises between its steps.
        let mut command = bulk.clone();
        if let BulkAction::Configure { set, .. } = &mut command.action {
            **set = set.stored(self.state.feature_level, []).into_owned();
        }
        Arc::make_mut(&mut self.state.bulk).push(PendingBulk {
            command: Arc::new(command),
            started_at: self.state.time,
            end: CircuitId(self.circuits.next_id()),
            position: None,
            status,
        });
        if waiting == 0 {
            self.continue_bulk();
        }
        Ok(Reply::Bulk(self.state.bulk.status(bulk.id).unwrap_or(status)))
    }

    /// The progress or the result of a bulk command. `None`: it was never applied, or 64 later ones
    /// are done.
    pub fn bulk_status(&self, id: u128) -> Option<BulkStatus> {
        self.state.bulk.status(id)
    }

    /// The number of bulk commands that are not done.
    pub fn bulk_commands(&self) -> u64 {
        self.state.bulk.pending.len() as u64
    }

    /// The circuits that the steps of the command in progress have changed. 0: there is none.
    pub fn bulk_changes(&self) -> u64 {
        let current = self.state.bulk.pending.first();
        current.map_or(0, |pending| pending.status.changed)
    }

    /// The time of the next step: now, while a command is not done.
    pub(super) fn bulk_due(&self) -> Option<ClusterTime> {
        (!self.state.bulk.pending.is_empty()).then_some(self.state.time)
    }

    /// Applies the next step of the command in progress.
    pub(super) fn continue_bulk(&mut self) {
        let Some(pending) = self.state.bulk.pending.first() else {
            return;
        };
        let (bulk, started_at, mut status) = (pending.command.clone(), pending.started_at, pending.status);
        let max_step = match self.state.feature_level.has_small_bulk_steps() {
            true => MAX_BULK_STEP,
            false => MAX_FIRE,
        };
        let part = self.examine(
            &bulk,
            pending.position.as_ref(),
            pending.end,
            [MAX_WORK, max_step],
        );
        status.matched += part.matched;
        status.refused += part.refused;
        status.changed += part.circuits.len() as u64;
        status.kept.matched += part.kept.matched;
        status.kept.changed += part.kept.changed;
        status.kept.refused += part.kept.refused;
        status.is_done = part.position.is_none();
        let mut circuits = part.circuits;
        if matches!(bulk.action, BulkAction::Configure { .. }) {
            // Their values stay, but count as set by hand.
            circuits.extend(part.unchanged);
        }
        self.apply_action(&bulk, started_at, circuits);
        for name in &part.kept_names {
            self.change_kept(&bulk, name);
        }
        Arc::make_mut(&mut self.state.bulk).update_first(part.position, status);
    }

    /// The circuits that a bulk command would change now, from the start or from where the last
    /// part ended. A part has at most `limit` circuits.
    ///
    /// It examines circuits until it has found these, which can take long: for many circuits, use a
    /// [reader](crate::format::snapshot::Frozen::reader) of a frozen state.
    pub fn preview(&self, bulk: &Bulk, after: Option<&CircuitName>, limit: usize) -> Preview {
        let end = CircuitId(self.circuits.next_id());
        let part = self.examine(bulk, after, end, [usize::MAX, limit.max(1)]);
        let circuits = part.circuits.iter().filter_map(|id| self.status_of(*id).ok());
        Preview {
            circuits: circuits.collect(),
            matched: part.matched,
            refused: part.refused,
            kept: part.kept,
            next: part.position,
        }
    }

    /// Finds the next circuits to change. `end`: only circuits with lower ids.
    fn examine(
        &self,
        bulk: &Bulk,
        after: Option<&CircuitName>,
        end: CircuitId,
        [max_work, max_found]: [usize; 2],
    ) -> Part {
        let mut part = Part::default();
        let mut last: Option<&CircuitName> = None;
        let mut work = 0;
        // To examine a circuit and to change it, the machine may have to find its profile.
        let find_profile = match bulk.action {
            BulkAction::SetMode { .. } | BulkAction::Unregister { .. } => 0,
            _ => 2 * self.state.profiles.bindings(),
        };
        for (name, id) in self.bulk_names(bulk, after) {
            if work >= max_work || part.circuits.len() == max_found {
                part.position = last.cloned();
                break;
            }
            last = Some(name);
            work += EXAMINE;
            let Some(id) = id else {
                let metadata = self.kept(name).map_or(0, |kept| kept.last_metadata().bytes());
                work += bulk.selector.metadata.len() * metadata / BYTES;
                let matched = part.kept.matched;
                if self.examine_kept(bulk, name, &mut part.kept) {
                    part.kept_names.push(name.clone());
                }
                work += usize::from(part.kept.matched > matched) * (CHANGE_KEPT + find_profile);
                continue;
            };
            let Some(circuit) = self.circuits.get(id).filter(|_| id < end) else {
                continue;
            };
            work += bulk.selector.metadata.len() * circuit.metadata.bytes() / BYTES;
            if !self.selects(&bulk.selector, circuit, self.state.time) {
                continue;
            }
            part.matched += 1;
            work += find_profile;
            match self.effect(bulk, id, circuit) {
                Effect::Changes => part.circuits.push(id),
                Effect::Nothing => part.unchanged.push(id),
                Effect::Refused => part.refused += 1,
            }
        }
        part
    }

    /// The names that a bulk command can match, in their order. One without an id has kept
    /// settings.
    fn bulk_names<'a>(
        &'a self,
        bulk: &'a Bulk,
        after: Option<&'a CircuitName>,
    ) -> impl Iterator<Item = (&'a CircuitName, Option<CircuitId>)> {
        let walk = match self.state.feature_level.bulk_skips_names() {
            true => Walk::Identifiers,
            false => Walk::WholeScopes,
        };
        let mut registered = self.circuits.walk_names(&bulk.selector, after, walk).peekable();
        let kept = self
            .reaches_kept(bulk)
            .then(|| self.state.kept.selected(&bulk.selector, after, walk));
        let mut kept = kept.into_iter().flatten().peekable();
        std::iter::from_fn(move || {
            let next_registered = registered.peek().map(|(name, _)| *name);
            match kept.next_if(|(name, _)| next_registered.is_none_or(|other| *name < other)) {
                Some((name, _)) => Some((name, None)),
                None => registered.next().map(|(name, id)| (name, Some(id))),
            }
        })
    }

    fn effect(&self, bulk: &Bulk, id: CircuitId, circuit: &Circuit) -> Effect {
        let now = self.state.time;
        let changes = match &bulk.action {
            BulkAction::Open { .. } => true,
            BulkAction::Close => !circuit.is_closed_without_ramp(now),
            BulkAction::Reset => !circuit.is_fresh(&self.state.policy_values(circuit), now),
            BulkAction::SetMode { mode, duration_ms } => {
                self.would_change_mode(id, *mode, *duration_ms, &bulk.reason)
            }
            BulkAction::Configure { set, clear } => {
                let Ok(layers) = self.configured_layers(circuit, set, clear, bulk.manual_only) else {
                    return Effect::Refused;
                };
                self.overrides(id) != layers.merged().policy
            }
            BulkAction::Unregister { force } => {
                let needs_force = circuit.state != State::Closed
                    || circuit.mode() != Mode::Normal
                    || (self.state.feature_level.spares_incidents() && circuit.ongoing_incident().is_some());
                if needs_force && !force {
                    return Effect::Refused;
                }
                true
            }
        };
        if changes { Effect::Changes } else { Effect::Nothing }
    }

    fn apply_action(&mut self, bulk: &Bulk, started_at: ClusterTime, circuits: Vec<CircuitId>) {
        let Bulk { reason, caller, .. } = bulk;
        match &bulk.action {
            BulkAction::Open { expiry } => {
                for id in circuits {
                    self.manual_transition(id, reason, caller, |circuit, rules| {
                        circuit.open(*expiry, reason.clone(), Cause::Manual, rules)
                    });
                }
            }
            BulkAction::Close => {
                for id in circuits {
                    self.manual_transition(id, reason, caller, |circuit, rules| {
                        circuit.close_manually(rules.now)
                    });
                }
            }
            BulkAction::Reset => {
                for id in circuits {
                    self.manual_transition(id, reason, caller, |circuit, rules| circuit.reset(rules));
                }
            }
            BulkAction::SetMode { mode, duration_ms } => {
                let times = [started_at, self.state.time];
                let setting = mode_setting(*mode, times, *duration_ms, reason, caller);
                for id in circuits {
                    self.change_mode(id, setting.clone(), Cause::Manual, reason.clone(), caller);
                }
            }
            BulkAction::Configure { set, clear } => {
                for id in circuits {
                    if let Some(circuit) = self.circuits.get(id)
                        && let Ok(layers) = self.configured_layers(circuit, set, clear, bulk.manual_only)
                    {
                        self.set_by_hand(id, &layers, set, reason, caller);
                    }
                }
            }
            BulkAction::Unregister { .. } => {
                for id in circuits {
                    self.remove_manually(id, reason.clone(), caller);
                }
            }
        }
    }
}
