//! The names by which subscribers select events.

use super::{Cause, Event, EventKind, EventSubkind};
use crate::selector::Selector;

const CONDITION_CHANGE: &str = "condition_change";

/// Any name by which subscribers select events. [`EventName`] is released, and can get no variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum EventSelector {
    /// The events with this name.
    Name(EventName),
    /// `condition_change`: the events that have a [condition](Event::condition), except for
    /// `condition_updated`.
    ConditionChange,
}

impl EventSelector {
    /// Finds a name. `None`: it does not exist.
    pub fn parse(name: &str) -> Option<Self> {
        match name {
            CONDITION_CHANGE => Some(Self::ConditionChange),
            _ => EventName::parse(name).map(Self::Name),
        }
    }

    /// All names, for errors.
    pub fn names() -> impl Iterator<Item = &'static str> {
        EventName::names().chain([CONDITION_CHANGE])
    }

    /// Whether this name selects [reports](Event::is_report).
    pub fn selects_reports(self) -> bool {
        matches!(self, Self::Name(name) if name.selects_reports())
    }

    /// Whether this name selects `event`.
    pub fn selects(self, event: &Event) -> bool {
        match self {
            Self::Name(name) => name.selects(event),
            Self::ConditionChange => {
                event.subkind != Some(EventSubkind::ConditionUpdated) && event.condition().is_some()
            }
        }
    }
}

/// The name of a kind or a subkind of events, or one of four other names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventName {
    /// Events of a kind, including those of its subkinds.
    Kind(EventKind),
    /// Events of a subkind.
    Subkind(EventSubkind),
    /// `state_change`: the state of a circuit changed.
    StateChange,
    /// `expiry`: the open period ended, and the circuit became half-open.
    Expiry,
    /// `cleanup`: a circuit was removed because it was idle.
    Cleanup,
}

impl EventName {
    /// Finds a name. `None`: it does not exist.
    pub fn parse(name: &str) -> Option<Self> {
        match name {
            "state_change" => Some(Self::StateChange),
            "expiry" => Some(Self::Expiry),
            "cleanup" => Some(Self::Cleanup),
            "connection_registered" => Some(Self::Kind(EventKind::Registration)),
            _ => {
                let mut kinds = EventKind::ALL.into_iter();
                let mut subkinds = EventSubkind::ALL.into_iter();
                let kind = kinds.find(|kind| kind.name() == name).map(Self::Kind);
                kind.or_else(|| subkinds.find(|kind| kind.name() == name).map(Self::Subkind))
            }
        }
    }

    /// All names, for errors.
    pub fn names() -> impl Iterator<Item = &'static str> {
        let others = ["state_change", "expiry", "cleanup", "connection_registered"];
        let kinds = EventKind::ALL.into_iter().map(EventKind::name);
        let subkinds = EventSubkind::ALL.into_iter().map(EventSubkind::name);
        kinds.chain(subkinds).chain(others)
    }

    /// Whether this name selects [reports](Event::is_report).
    pub fn selects_reports(self) -> bool {
        matches!(
            self,
            Self::Kind(EventKind::Success | EventKind::Failure) | Self::Subkind(EventSubkind::CallsReported)
        )
    }

    /// Whether this name selects `event`.
    pub fn selects(self, event: &Event) -> bool {
        match self {
            Self::Kind(kind) => event.kind == kind,
            Self::Subkind(subkind) => event.subkind == Some(subkind),
            Self::StateChange => event.changes_state(),
            Self::Expiry => event.kind == EventKind::CircuitHalfOpened && event.cause == Cause::Expiry,
            Self::Cleanup => event.kind == EventKind::ConnectionRemoved,
        }
    }
}

impl Selector {
    /// Whether the event is of a selected circuit. Its state before or after the event must match.
    /// Conditions for modes are ignored: events do not have the mode.
    pub fn selects(&self, event: &Event) -> bool {
        let Some(name) = &event.name else {
            return false;
        };
        let mut states = [event.previous_state, event.new_state].into_iter().flatten();
        self.matches_name(name)
            && self.matches_metadata(&event.metadata)
            && (self.states.is_empty() || states.any(|state| self.states.contains(&state)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_listed_name_selects_events() {
        let names: Vec<_> = EventSelector::names().collect();
        assert_eq!(names.len(), EventKind::ALL.len() + EventSubkind::ALL.len() + 5);
        for name in names {
            assert!(EventSelector::parse(name).is_some(), "{name}");
        }
    }
}
