//! The circuits underneath their modes.
//!
//! A circuit with a mode keeps counting, and changes its state by its policy. Its events then
//! have other types, and the states that clients obey. Most checks are about the circuit itself.
//! For them, this module gives each event the type and the states that it would have without modes.

use std::sync::Arc;

use brama_proto::v1::{Event, EventType};

use super::Evidence;
use crate::circuits::CircuitIndex;
use crate::controls::Mode;
use crate::ledger::SeenEvent;

/// The mode and the state of a registered circuit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CircuitAt {
    pub(super) mode: Mode,
    /// The state underneath, as in `brama.v1.State`.
    pub(super) state: i32,
}

/// The history of the circuits underneath their modes.
pub(super) struct Underneath {
    /// The evidence with the events as they would be without modes.
    pub(super) evidence: Evidence,
    /// By circuit: the circuit after each of its events, by revision. `None` if it is not
    /// registered.
    circuits: Vec<Vec<(u64, Option<CircuitAt>)>>,
}

impl Underneath {
    pub(super) fn of(evidence: &Evidence) -> Self {
        let mut underneath = Self {
            evidence: evidence.clone(),
            circuits: vec![Vec::new(); evidence.circuits.len()],
        };
        for (revision, seen) in &mut underneath.evidence.events {
            let Some(circuit) = evidence.circuit_of(&seen.event) else {
                continue;
            };
            let circuit = &mut underneath.circuits[circuit];
            let before = circuit.last().and_then(|(_, circuit)| *circuit);
            let after = after(before, &seen.event);
            circuit.push((*revision, after));
            if before.is_some_and(|before| before.mode != Mode::Normal)
                || seen.event.r#type() == EventType::ModeChanged
            {
                without_mode(seen, before, after);
            }
        }
        underneath
    }

    /// The circuit after this revision was applied; `None` if it was not registered then.
    pub(super) fn at(&self, circuit: CircuitIndex, revision: u64) -> Option<CircuitAt> {
        let events = self.circuits.get(circuit)?;
        let known = events.partition_point(|(at, _)| *at <= revision);
        events.get(known.checked_sub(1)?)?.1
    }

    /// The circuit at each moment between these revisions, including both.
    pub(super) fn between(
        &self,
        circuit: CircuitIndex,
        first: u64,
        last: u64,
    ) -> impl Iterator<Item = Option<CircuitAt>> {
        let events = self.circuits.get(circuit).map_or(&[][..], Vec::as_slice);
        let from = events.partition_point(|(at, _)| *at <= first);
        let until = events.partition_point(|(at, _)| *at <= last);
        let later = events[from..until.max(from)].iter().map(|(_, circuit)| *circuit);
        [self.at(circuit, first)].into_iter().chain(later)
    }
}

impl CircuitAt {
    /// The state that clients obey.
    pub(super) fn obeyed(self) -> i32 {
        self.mode.obeyed(self.state)
    }
}

/// The circuit after an event. Only the type and the fields for modes are used, because `modes`
/// compares the other states with the result.
fn after(before: Option<CircuitAt>, event: &Event) -> Option<CircuitAt> {
    match event.r#type() {
        EventType::ConnectionUnregistered | EventType::ConnectionRemoved => None,
        EventType::Registration => Some(CircuitAt {
            mode: Mode::Normal,
            state: event.new_state,
        }),
        EventType::ModeChanged => {
            let changed = event.mode.as_ref().and_then(|changed| Mode::of(changed.mode));
            Some(CircuitAt {
                mode: changed.unwrap_or_default(),
                ..before?
            })
        }
        _ => {
            let before = before?;
            let state = match &event.shadow {
                Some(shadow) => shadow.new_state,
                None if before.mode == Mode::Normal => event.new_state,
                None => before.state,
            };
            Some(CircuitAt { state, ..before })
        }
    }
}

/// Gives an event of a circuit with a mode the type and the states that it would have without one.
fn without_mode(seen: &mut SeenEvent, before: Option<CircuitAt>, after: Option<CircuitAt>) {
    let event = Arc::make_mut(&mut seen.event);
    event.previous_state = match &event.shadow {
        Some(shadow) => shadow.previous_state,
        None => before.map_or(event.previous_state, |before| before.state),
    };
    event.new_state = after.map_or(event.new_state, |after| after.state);
    let kind = match event.r#type() {
        EventType::ShadowOpened => EventType::CircuitOpened,
        EventType::ShadowHalfOpened => EventType::CircuitHalfOpened,
        EventType::ShadowClosed => EventType::CircuitClosed,
        EventType::ShadowReset => EventType::CircuitReset,
        EventType::ShadowReporterSuspect => EventType::ReporterSuspect,
        other => other,
    };
    event.r#type = kind.into();
}

#[cfg(test)]
mod tests {
    use brama_proto::v1::State;

    use super::*;
    use crate::check::samples::{Sample, mode_changed, opened_by_hand, outcome, shadow};

    #[test]
    fn events_under_a_mode_have_the_states_of_the_circuit() {
        let mut sample = Sample::new(1);
        sample.register(0);
        sample.event(mode_changed(Mode::Normal, Mode::ForcedClosed, State::Closed));
        sample.event(shadow(
            EventType::ShadowOpened,
            opened_by_hand("a", 0, 1000),
            Mode::ForcedClosed,
        ));
        sample.event(outcome(EventType::Success, 1, "1-1-1"));
        sample.event(mode_changed(Mode::ForcedClosed, Mode::Normal, State::Open));
        let underneath = Underneath::of(&sample.evidence());
        let event = |revision| &*underneath.evidence.events[&revision].event;
        let states = |revision| (event(revision).previous_state(), event(revision).new_state());
        assert_eq!(states(2), (State::Closed, State::Closed));
        assert_eq!(states(3), (State::Closed, State::Open));
        assert_eq!(event(3).r#type(), EventType::CircuitOpened);
        assert_eq!(states(4), (State::Open, State::Open));
        assert_eq!(states(5), (State::Open, State::Open));
        let obeyed = |revision| underneath.at(0, revision).unwrap().obeyed();
        assert_eq!([1, 2, 3, 4, 5].map(obeyed), [1, 1, 1, 1, 2]);
        assert_eq!(underneath.at(0, 0), None);
        assert_eq!(underneath.between(0, 2, 4).count(), 3);
    }
}
