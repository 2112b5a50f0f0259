//! Begins and ends the incidents of a closed circuit that sheds nothing.
//!
//! The controller says when suspensions last, when only client errors are left, or when no call
//! is answered. Such an incident hides no other one: it ends right before an opening or a shedding
//! begins its own.

use super::{EventRecorder, Machine};
use crate::circuit::{Circuit, State};
use crate::event::incident::{Ending, Trigger};
use crate::event::{Cause, Event, EventKind};
use crate::status::mode::Mode;
use crate::status::state::StateName;
use crate::types::ids::{CircuitId, Name};

/// The reason of an incident of unanswered calls. Brama cannot tell a hang from long polls.
const UNANSWERED: &str =
    "the dependency hangs, or these are long polls; `brama mode NAME forced_closed` exempts the circuit";

impl Machine {
    /// Does nothing if the circuit has an incident or a mode, or if the trigger does not fit it.
    /// `status`: that of client errors which were no failures.
    pub(super) fn begin_closed_incident(
        &mut self,
        id: CircuitId,
        trigger: Trigger,
        service: Option<Name>,
        status: Option<u16>,
    ) {
        self.change(id, |circuit, events| {
            let is_free = circuit.state == State::Closed
                && circuit.mode() == Mode::Normal
                && circuit.ongoing_incident().is_none();
            let suspended = circuit.controlled().filter(|_| is_free)?.suspended.values();
            let (kind, reason) = match trigger {
                Trigger::Suspension(_) => (
                    EventKind::SuspensionStarted,
                    &suspended.max_by_key(|own| own.revision)?.reason,
                ),
                Trigger::WrongRequests { .. } => (EventKind::WrongRequestsStarted, &circuit.last_reason),
                Trigger::Unanswered { .. } => (EventKind::UnansweredStarted, &Some(UNANSWERED.into())),
                _ => return None,
            };
            let (reason, failures) = match status {
                Some(status) => (Some(format!("HTTP status {status}").into()), 0),
                None => (reason.clone(), trigger.failures()),
            };
            let mut event = events.next(Event {
                reason,
                ..circuit.event(kind, Cause::Threshold)
            });
            let incident = circuit.begin_incident(&event, trigger, service, failures);
            event.details.get_or_insert_default().incident = Some(Box::new(incident));
            events.publish(event, circuit, &[]);
            Some(())
        });
    }

    pub(super) fn end_closed_incident(&mut self, id: CircuitId, ending: Option<Ending>) {
        self.change(id, |circuit, events| events.record_incident_end(circuit, ending));
    }
}

impl EventRecorder<'_> {
    /// Ends such an incident if the change that is recorded next ends or replaces it.
    pub(super) fn end_closed_incident_before(&mut self, next: &Event, circuit: &mut Circuit) {
        let is_replaced =
            circuit.state != State::Closed || circuit.mode() != Mode::Normal || circuit.shedding().is_some();
        if is_replaced {
            self.record_incident_end(circuit, Some(Ending::Replaced));
        } else if next.new_state.is_none() || circuit.generation != self.generation {
            self.record_incident_end(circuit, Ending::of(next, self.level));
        }
    }

    /// The event has the state and the generation from before the change.
    fn record_incident_end(&mut self, circuit: &mut Circuit, ending: Option<Ending>) {
        let Some(kind) = circuit.end_of_closed_incident() else {
            return;
        };
        let closed = Some(StateName::Closed);
        let mut event = self.next(Event {
            previous_state: closed,
            new_state: closed,
            generation: self.generation,
            openings_in_a_row: 0,
            ..circuit.event(kind, Cause::Expiry)
        });
        let followers = circuit.incident_webhooks();
        event.details.get_or_insert_default().incident =
            circuit.end_incident(event.time, ending).map(Box::new);
        self.publish(event, circuit, &followers);
    }
}
