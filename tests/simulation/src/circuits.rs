//! The circuits after each event, computed from the events alone.

use std::collections::BTreeMap;

use brama_core::circuit::StateName;
use brama_core::event::{Event, EventKind};
use brama_core::status::mode::Mode;

use crate::{Nodes, ShownCircuit};

/// The history of all circuits.
pub(crate) struct Circuits<'a> {
    /// By name: the circuit after each of its events, by revision. `None` if it is not registered.
    after: BTreeMap<&'a str, Vec<(u64, Option<ShownCircuit>)>>,
}

impl<'a> Circuits<'a> {
    pub(crate) fn of(nodes: &'a Nodes) -> Self {
        let mut circuits = Self {
            after: BTreeMap::new(),
        };
        for (revision, seen) in nodes.events() {
            let Some(name) = name(&seen.event) else { continue };
            let circuit = circuits.after.entry(name).or_default();
            let before = circuit.last().and_then(|(_, circuit)| *circuit);
            circuit.push((*revision, after(before, &seen.event)));
        }
        circuits
    }

    /// The circuit after this revision was applied. `None` if it was not registered then.
    pub(crate) fn at(&self, name: &str, revision: u64) -> Option<ShownCircuit> {
        let events = self.after.get(name)?;
        let known = events.partition_point(|(at, _)| *at <= revision);
        events.get(known.checked_sub(1)?)?.1
    }
}

/// The identifier of the event's circuit.
pub(crate) fn name(event: &Event) -> Option<&str> {
    event.name.as_ref().map(|name| name.identifier.as_str())
}

/// The kind that the event would have if the circuit had no mode. `None`: it does not change the
/// state.
pub(crate) fn transition(event: &Event) -> Option<EventKind> {
    match event.kind {
        EventKind::ShadowOpened => Some(EventKind::CircuitOpened),
        EventKind::ShadowHalfOpened => Some(EventKind::CircuitHalfOpened),
        EventKind::ShadowClosed => Some(EventKind::CircuitClosed),
        EventKind::ShadowReset => Some(EventKind::CircuitReset),
        kind => (!kind.is_added()).then_some(kind),
    }
}

fn after(before: Option<ShownCircuit>, event: &Event) -> Option<ShownCircuit> {
    let details = event.details.as_deref();
    let (mode, underlying) = match event.kind {
        EventKind::ConnectionUnregistered | EventKind::ConnectionRemoved => return None,
        EventKind::Registration => (Mode::Normal, event.new_state?),
        EventKind::ModeChanged => (details?.mode?.mode, before?.underlying),
        _ => {
            let before = before?;
            let underlying = match details.and_then(|details| details.shadow) {
                Some(shadow) => shadow.new_state,
                None if before.mode == Mode::Normal => event.new_state?,
                None => before.underlying,
            };
            (before.mode, underlying)
        }
    };
    Some(ShownCircuit {
        state: obeyed(mode, underlying),
        mode,
        underlying,
    })
}

/// The state that clients obey.
fn obeyed(mode: Mode, underlying: StateName) -> StateName {
    match mode {
        Mode::Normal => underlying,
        Mode::ForcedOpen => StateName::Open,
        _ => StateName::Closed,
    }
}
