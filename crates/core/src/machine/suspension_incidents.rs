//! Begins and ends the incident of a lasting suspension.
//!
//! The controller says when most clients stay suspended. Such an incident hides no other one: it
//! ends right before an opening or a shedding begins its own.

use super::{EventRecorder, Machine};
use crate::circuit::{Circuit, State};
use crate::event::incident::{Ending, SuspendedFleet, Trigger};
use crate::event::{Cause, Event, EventKind, EventSubkind};
use crate::status::mode::Mode;
use crate::status::state::StateName;
use crate::types::ids::CircuitId;

impl Machine {
    /// Does nothing if the circuit has an incident or a mode, or has no suspended client.
    pub(super) fn begin_suspension_incident(&mut self, id: CircuitId, fleet: SuspendedFleet) {
        self.change(id, |circuit, events| {
            let is_free = circuit.state == State::Closed
                && circuit.mode() == Mode::Normal
                && circuit.ongoing_incident().is_none();
            let suspended = circuit.controlled().filter(|_| is_free)?.suspended.values();
            let mut event = events.next(Event {
                subkind: Some(EventSubkind::SuspensionStarted),
                reason: suspended.max_by_key(|own| own.revision)?.reason.clone(),
                ..circuit.event(EventKind::Configured, Cause::Threshold)
            });
            let incident = circuit.begin_incident(&event, Trigger::Suspension(fleet), 0);
            event.details.get_or_insert_default().incident = Some(Box::new(incident));
            events.publish(event, circuit, &[]);
            Some(())
        });
    }

    pub(super) fn end_suspension_incident(&mut self, id: CircuitId) {
        self.change(id, |circuit, events| {
            if circuit.has_suspension_incident() {
                events.record_suspension_end(circuit, None);
            }
        });
    }
}

impl EventRecorder<'_> {
    /// Ends the incident of a suspension if the change that is recorded next ends or replaces it.
    pub(super) fn end_suspension_before(&mut self, next: &Event, circuit: &mut Circuit) {
        let is_replaced =
            circuit.state != State::Closed || circuit.mode() != Mode::Normal || circuit.shedding().is_some();
        if is_replaced {
            self.record_suspension_end(circuit, Some(Ending::Replaced));
        } else if next.new_state.is_none() || circuit.generation != self.generation {
            self.record_suspension_end(circuit, Ending::of(next, self.level));
        }
    }

    /// The event has the state and the generation from before the change.
    fn record_suspension_end(&mut self, circuit: &mut Circuit, ending: Option<Ending>) {
        let closed = Some(StateName::Closed);
        let mut event = self.next(Event {
            subkind: Some(EventSubkind::SuspensionEnded),
            previous_state: closed,
            new_state: closed,
            generation: self.generation,
            openings_in_a_row: 0,
            ..circuit.event(EventKind::Configured, Cause::Expiry)
        });
        let followers = circuit.incident_webhooks();
        event.details.get_or_insert_default().incident =
            circuit.end_incident(event.time, ending).map(Box::new);
        self.publish(event, circuit, &followers);
    }
}
