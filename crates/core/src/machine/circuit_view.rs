//! Creates the events of circuits.

use std::sync::Arc;

use crate::circuit::{Circuit, Transition};
use crate::event::{Cause, Event, EventDetails, EventKind, ShadowStates};
use crate::status::mode::Mode;
use crate::status::state::StateName;
use crate::types::ids::CircuitName;
use crate::types::shared_metadata::SharedMetadata;

/// What events say about the state of a circuit.
#[derive(Clone, Copy, Debug)]
pub(super) struct CircuitView {
    /// The state that clients obey.
    pub(super) state: StateName,
    /// The state that the circuit has by its policy.
    pub(super) underlying: StateName,
    pub(super) failure_count: u32,
    pub(super) generation: u64,
    openings_in_a_row: u32,
}

impl CircuitView {
    pub(super) fn of(circuit: &Circuit) -> Self {
        Self {
            state: circuit.shown_name(),
            underlying: circuit.state_name(),
            failure_count: circuit.longest_run(),
            generation: circuit.generation,
            openings_in_a_row: circuit.openings_in_a_row,
        }
    }

    pub(super) fn with_failure_count(self, failure_count: u32) -> Self {
        Self {
            failure_count,
            ..self
        }
    }

    /// The failure count, by which clients decide whether to report successes at once. With a mode
    /// they report all the time, also while the circuit is open underneath and no outcome counts.
    pub(super) fn relevant_failure_count(&self) -> u32 {
        if self.underlying == StateName::Open && self.state == StateName::Closed {
            0
        } else {
            self.failure_count
        }
    }

    /// An event that does not change the state.
    pub(super) fn event(
        &self,
        kind: EventKind,
        cause: Cause,
        name: &CircuitName,
        metadata: SharedMetadata,
    ) -> Event {
        Event {
            name: Some(name.clone()),
            kind,
            previous_state: Some(self.state),
            new_state: Some(self.state),
            failure_count: self.failure_count,
            cause,
            metadata,
            generation: self.generation,
            openings_in_a_row: self.openings_in_a_row,
            ..Event::default()
        }
    }
}

impl Circuit {
    /// An event that does not change the state.
    pub(super) fn event(&self, kind: EventKind, cause: Cause) -> Event {
        CircuitView::of(self).event(kind, cause, &self.name, self.metadata.clone())
    }

    /// The event of a new end of the open period.
    pub(super) fn expiry_changed(&self) -> Event {
        Event {
            expires_at: self.expires_at(),
            ..self.event(EventKind::ExpiryChanged, Cause::Request)
        }
    }
}

impl Transition {
    /// The event of the transition. With a mode, clients do not obey the transition: the event says
    /// so. `details`: what the command says, empty below
    /// [`FeatureLevel::THIRD`](crate::FeatureLevel::THIRD).
    pub(super) fn event(
        &self,
        circuit: &Circuit,
        metadata: SharedMetadata,
        reason: Option<Arc<str>>,
        details: EventDetails,
    ) -> Event {
        let new_state = match self.kind {
            EventKind::CircuitOpened => StateName::Open,
            EventKind::CircuitHalfOpened => StateName::HalfOpen,
            _ => StateName::Closed,
        };
        let has_mode = circuit.mode() != Mode::Normal;
        let details = EventDetails {
            ramp_ends_at: self.ramp_ends_at.get(),
            shadow: has_mode.then_some(ShadowStates {
                previous_state: self.previous,
                new_state,
            }),
            ..details
        };
        let event = Event {
            name: Some(circuit.name.clone()),
            kind: self.kind,
            previous_state: Some(self.previous),
            new_state: Some(new_state),
            failure_count: self.failure_count,
            cause: self.cause,
            reason,
            metadata,
            generation: self.generation,
            expires_at: self.expires_at,
            openings_in_a_row: self.openings_in_a_row,
            details: details.boxed(),
            ..Event::default()
        };
        if !has_mode {
            return event;
        }
        Event {
            kind: match self.kind {
                EventKind::CircuitOpened => EventKind::ShadowOpened,
                EventKind::CircuitHalfOpened => EventKind::ShadowHalfOpened,
                EventKind::CircuitReset => EventKind::ShadowReset,
                _ => EventKind::ShadowClosed,
            },
            previous_state: Some(circuit.shown_name()),
            new_state: Some(circuit.shown_name()),
            ..event
        }
    }
}
