//! How the reference model keeps subscribers up to date: it replays all events as one of them.

use brama_core::circuit::StateName;
use brama_core::event::{Cause, EventDetails, EventKind};
use brama_core::status::condition::Condition;
use brama_core::status::mode::Mode;

use super::{Circuit, ReferenceModel, kind_without_mode};

impl Circuit {
    pub(super) fn has_incident(&self) -> bool {
        self.status.state != StateName::Closed || self.fleet.shedding().is_some()
    }
}

impl ReferenceModel {
    /// Whether a bulk command needs force because of the circuit's incident.
    pub(crate) fn spares_incident(&self, at: usize) -> bool {
        self.has_level_14 && self.circuits[at].has_incident()
    }

    pub(crate) fn tell_conditions(&mut self) {
        for at in 0..self.circuits.len() {
            let circuit = &self.circuits[at];
            let condition = match self.condition_of_shedding(at) {
                Some(condition) => condition,
                None if circuit.mode.is_some() => Condition::Forced,
                None if circuit.status.state != StateName::Closed => Condition::Down,
                None if circuit.ramp.is_some() => Condition::Limited,
                None => Condition::Healthy,
            };
            self.tell(at, condition);
        }
    }

    /// The removal itself has a condition if it ends an incident or rejections.
    pub(super) fn tell_removal(&mut self, at: usize) {
        let circuit = &self.circuits[at];
        if !circuit.has_incident() && self.status(&circuit.status.name).unwrap().mode() != Mode::ForcedOpen {
            self.tell(at, Condition::Healthy);
        }
    }

    fn tell(&mut self, at: usize, condition: Condition) {
        let told = if self.has_level_11 {
            self.told(at)
        } else {
            condition
        };
        let cause = match (told, condition) {
            _ if told == condition => return,
            (Condition::Limited, Condition::Healthy) => Cause::Expiry,
            _ => Cause::Request,
        };
        self.record(at, EventKind::ConditionUpdated, cause, |event| {
            event.details = Some(Box::new(EventDetails {
                condition: Some(condition),
                ..EventDetails::default()
            }));
        });
    }

    fn told(&self, at: usize) -> Condition {
        let (mut told, mut sheds) = (Condition::Healthy, false);
        let name = Some(&self.circuits[at].status.name);
        for event in self
            .events
            .iter()
            .filter(|event| !event.is_report() && event.name.as_ref() == name)
        {
            told = event.condition().unwrap_or(told);
            match kind_without_mode(event) {
                EventKind::SheddingStarted => sheds = true,
                EventKind::Registration => (told, sheds) = (Condition::Healthy, false),
                // The events of the model lack the incident by which this one has a condition.
                EventKind::CircuitClosed | EventKind::CircuitReset if sheds && !event.kind.is_added() => {
                    (told, sheds) = (Condition::Healthy, false)
                }
                EventKind::CircuitClosed | EventKind::CircuitReset | EventKind::SheddingEnded => {
                    sheds = false
                }
                _ => {}
            }
        }
        told
    }
}
