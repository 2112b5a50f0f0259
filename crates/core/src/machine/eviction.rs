//! Evicts a circuit from a full table, so that a new one can be registered.
//!
//! The leader chooses the [`EvictionCandidates`] with heuristics, which must stay out of the state
//! machine. The state machine only checks that a candidate has not been used since, and that no
//! operator or file has set anything on it.

use std::sync::Arc;

use super::Machine;
use crate::circuit::Circuit;
use crate::circuit::controls::Registration;
use crate::command::Caller;
use crate::command::eviction::EvictionCandidates;
use crate::controller::memory::UsualAnswers;
use crate::event::{Cause, Event, EventKind};
use crate::layers::Target;
use crate::status::mode::Mode;
use crate::types::ids::{CircuitId, Name};
use crate::types::time::ClusterTime;

/// A table is nearly full when less than one place in this many is left.
const NEARLY_FULL_ONE_IN: u64 = 5;

/// How a circuit has been used.
#[derive(Clone, Copy, Debug)]
pub struct CircuitUse<'a> {
    /// The circuit.
    pub id: CircuitId,
    /// The service that has registered it. Empty if that is not known.
    pub service: &'a str,
    /// The time of that registration.
    pub registered_at: ClusterTime,
    /// The time of its last use.
    pub used_at: ClusterTime,
    /// The calls that were reported since the registration.
    pub calls: u64,
    /// Whether it rejects calls or has an incident, which its removal would end.
    pub is_failing: bool,
    /// What the controller has stored, also before the cleanup last removed the circuit.
    pub answers: UsualAnswers,
}

impl Machine {
    /// Whether the table is so full that operators must know, and that the leader chooses eviction
    /// candidates.
    pub fn is_nearly_full(&self) -> bool {
        let limit = self.limits().max_circuits;
        self.circuit_count() >= limit - limit / NEARLY_FULL_ONE_IN
    }

    /// The service that has registered the most circuits, and their number. O(services). `None`:
    /// the service of no circuit is known, as below feature level 14.
    pub fn largest_service(&self) -> Option<(&Name, u64)> {
        self.state.services.largest()
    }

    /// The circuits that a list of candidates can name. O(n), so use a
    /// [reader](crate::format::snapshot::Frozen::reader).
    pub fn dispensable_circuits(&self) -> impl Iterator<Item = CircuitUse<'_>> {
        let circuits = self.circuits.iter();
        circuits
            .filter(|(_, circuit)| self.is_dispensable(circuit))
            .map(|(id, circuit)| {
                let totals = circuit.totals;
                let calls = [totals.successes, totals.failures, totals.ignored, totals.rejected];
                CircuitUse {
                    id,
                    service: self.state.services.get(id),
                    registered_at: circuit.registered_at,
                    used_at: circuit.active_at,
                    calls: calls.into_iter().fold(0, u64::saturating_add),
                    is_failing: self.is_failing(circuit),
                    answers: self.memory_of(circuit).answers,
                }
            })
    }

    /// What is left of the last list of candidates, without the circuits that can no longer be
    /// given up.
    pub fn eviction_candidates(&self) -> EvictionCandidates {
        let mut candidates = EvictionCandidates::clone(&self.state.candidates);
        candidates.circuits.retain(|id| self.is_still_candidate(*id));
        candidates
    }

    /// The circuits that are left of the last list of candidates, even if they have been used
    /// since. O(1).
    pub fn eviction_candidate_count(&self) -> usize {
        self.state.candidates.circuits.len()
    }

    fn is_failing(&self, circuit: &Circuit) -> bool {
        let now = self.state.time;
        !circuit.is_closed_without_ramp(now)
            || circuit.has_suspensions(now)
            || circuit.ongoing_incident().is_some()
            || !circuit.outages().is_empty()
    }

    /// Whether the removal of a circuit loses nothing that an operator or a file has decided.
    fn is_dispensable(&self, circuit: &Circuit) -> bool {
        let allows_state = match self.state.feature_level.evicts_failing_circuits() {
            true => circuit.is_removable(),
            false => !self.is_failing(circuit),
        };
        let has_settings = circuit.mode() != Mode::Normal
            || circuit.configured().is_some()
            || circuit.registration() != Registration::default()
            || (self.state.entries).contains_key(&Target::Circuit(circuit.name.clone()));
        let mut bulks = self.state.bulk.pending.iter();
        allows_state && !has_settings && !bulks.any(|bulk| circuit.matches(&bulk.command.selector))
    }

    fn is_still_candidate(&self, id: CircuitId) -> bool {
        let is_unused = |circuit: &Circuit| circuit.active_at <= self.state.candidates.chosen_at;
        (self.circuits.get(id)).is_some_and(|circuit| is_unused(circuit) && self.is_dispensable(circuit))
    }

    /// The candidate whose place a new circuit of this caller can take.
    pub(super) fn candidate_for(&self, caller: &Caller) -> Option<CircuitId> {
        let candidates = &self.state.candidates;
        let is_crowding = candidates
            .crowding
            .iter()
            .any(|service| service == caller.service());
        let reserved = if is_crowding {
            candidates.reserved as usize
        } else {
            0
        };
        let mut circuits =
            (candidates.circuits.iter()).take(candidates.circuits.len().saturating_sub(reserved));
        circuits.find(|id| self.is_still_candidate(**id)).copied()
    }

    /// Removes the circuit that [`Machine::candidate_for`] has named.
    pub(super) fn evict(&mut self, id: CircuitId) {
        let circuits = &mut Arc::make_mut(&mut self.state.candidates).circuits;
        while circuits.pop_front().is_some_and(|candidate| candidate != id) {}
        // The answers of names that are used once would displace those of nightly jobs.
        if self.memory(id).answers.are_regular {
            self.keep_answers(id);
        }
        let event = Event {
            kind: EventKind::ConnectionRemoved,
            cause: Cause::Cleanup,
            reason: Some("the cluster has reached max_circuits, and a new circuit needs the place".into()),
            ..Event::default()
        };
        self.remove(id, event);
    }
}
