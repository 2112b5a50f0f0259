//! Records an event when the condition of a circuit changes and no other event carries that change.
//!
//! Each change of a circuit runs between [`EventRecorder::begin`] and [`EventRecorder::finish`].
//! So a snapshot and the conditions of all later events give the condition of the status. A ramp
//! ends by time alone, and needs a timer for that.

use super::{EventRecorder, Machine};
use crate::circuit::Circuit;
use crate::event::{Cause, Event, EventDetails, EventKind};
use crate::mutants::{self, Mutant};
use crate::status::condition::Condition;
use crate::types::ids::CircuitId;

impl EventRecorder<'_> {
    /// Remembers a circuit as it is before a change.
    pub(super) fn begin(&mut self, circuit: &Circuit) {
        (self.told, self.generation) = (circuit.replicated_condition(), circuit.generation);
    }

    /// Whether subscribers do not have this condition, and must get it.
    pub(super) fn is_untold(&self, condition: Condition) -> bool {
        condition != self.told
            && self.level.records_all_conditions()
            && !mutants::active(Mutant::ConditionUntold)
    }

    /// Records the condition after the change, unless subscribers have it.
    pub(super) fn finish(&mut self, circuit: &mut Circuit, condition: Condition) {
        if !self.is_untold(condition) {
            return;
        }
        let cause = match (self.told, condition) {
            (Condition::Limited, Condition::Healthy) => Cause::Expiry,
            _ => Cause::Request,
        };
        let details = EventDetails {
            condition: Some(condition),
            ..EventDetails::default()
        };
        let event = Event {
            details: details.boxed(),
            ..circuit.event(EventKind::ConditionUpdated, cause)
        };
        self.record(event, Some(circuit));
    }
}

impl Machine {
    /// Ends the ramp of a circuit if its time is over.
    pub(super) fn end_ramp(&mut self, id: CircuitId) {
        let ends_at = self.circuits.get(id).and_then(|circuit| circuit.ramp_timer());
        if ends_at.is_some_and(|at| at <= self.state.time) {
            self.change(id, |circuit, _| {
                circuit.change_rule_state(|state| state.ramp = None)
            });
        }
    }

    /// Gives timers to the ramps that have begun before the upgrade. Their statuses say `limited`
    /// already, so this has no event. O(n).
    pub(super) fn time_ramps(&mut self) {
        let in_ramp = (self.circuits.iter()).filter(|(_, circuit)| circuit.has_ramp(self.state.time));
        for id in in_ramp.map(|(id, _)| id).collect::<Vec<_>>() {
            self.changed.push(id);
            self.circuits.change(id, |circuit| {
                circuit
                    .change_rule_state(|state| state.ramp.iter_mut().for_each(|ramp| ramp.has_timer = true));
            });
        }
    }
}
