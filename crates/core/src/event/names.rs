//! The names by which subscribers select events.

use super::{Cause, Event, EventKind};
use crate::selector::Selector;

/// The names other than those of the kinds.
const OTHER_NAMES: [(&str, EventSelector); 5] = [
    ("state_change", EventSelector::StateChange),
    ("expiry", EventSelector::Expiry),
    ("cleanup", EventSelector::Kind(EventKind::ConnectionRemoved)),
    (
        "connection_registered",
        EventSelector::Kind(EventKind::Registration),
    ),
    ("condition_change", EventSelector::ConditionChange),
];

/// A name by which subscribers select events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventSelector {
    /// The events that have this kind, [count as](Event::counts_as) it, or were
    /// [recorded under](Event::legacy_kind) it.
    Kind(EventKind),
    /// `state_change`: the state of a circuit changed.
    StateChange,
    /// `expiry`: the open period ended, and the circuit became half-open.
    Expiry,
    /// `condition_change`: the events that have a [condition](Event::condition), except for
    /// `condition_updated`.
    ConditionChange,
}

impl EventSelector {
    fn all() -> impl Iterator<Item = (&'static str, Self)> {
        let kinds = EventKind::ALL.map(|kind| (kind.name(), Self::Kind(kind)));
        kinds.into_iter().chain(OTHER_NAMES)
    }

    /// Finds a name. `None`: it does not exist.
    pub fn parse(name: &str) -> Option<Self> {
        Self::all().find_map(|(own, selector)| (own == name).then_some(selector))
    }

    /// All names, for errors.
    pub fn names() -> impl Iterator<Item = &'static str> {
        Self::all().map(|(name, _)| name)
    }

    /// Whether this name selects [reports](Event::is_report).
    pub fn selects_reports(self) -> bool {
        matches!(self, Self::Kind(kind) if kind.is_report())
    }

    /// Whether this name selects `event`.
    pub fn selects(self, event: &Event) -> bool {
        match self {
            Self::Kind(kind) => [event.kind, event.counts_as(), event.stored_kind()].contains(&kind),
            Self::StateChange => event.changes_state(),
            Self::Expiry => event.counts_as() == EventKind::CircuitHalfOpened && event.cause == Cause::Expiry,
            Self::ConditionChange => event.kind != EventKind::ConditionUpdated && event.condition().is_some(),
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
    use crate::feature_level::{FeatureLevel, decode, encode};
    use crate::status::state::StateName;

    fn recorded(kind: EventKind, new_state: StateName, level: FeatureLevel) -> Event {
        let mut event = Event {
            kind,
            previous_state: Some(new_state),
            new_state: Some(new_state),
            cause: Cause::Expiry,
            ..Event::default()
        };
        event.set_legacy_kind(level);
        // A snapshot that is written after an upgrade must not change what selects the event.
        let bytes = encode(FeatureLevel::NEWEST, &event, Vec::new());
        assert_eq!(
            decode(FeatureLevel::NEWEST, &bytes).unwrap(),
            (event.clone(), &[][..])
        );
        event
    }

    fn selecting(event: &Event) -> Vec<&'static str> {
        let selects = |name: &&str| EventSelector::parse(name).unwrap().selects(event);
        EventSelector::names().filter(selects).collect()
    }

    #[test]
    fn each_name_selects_the_same_events_at_level_15_except_for_configured() {
        use EventKind as K;
        use StateName::{Closed, HalfOpen, Open};
        for kind in EventKind::ALL {
            for state in [Closed, Open, HalfOpen] {
                let own = kind.name();
                let mut expected = match (kind, state) {
                    (K::Registration, _) => vec![own, "connection_registered"],
                    (K::ConnectionRemoved, _) => vec![own, "cleanup"],
                    (K::CircuitHalfOpened, _) => vec![own, "expiry"],
                    (K::CallsReported, _) => vec!["success", own],
                    (K::ModeChanged, Closed) => vec!["circuit_closed", own, "condition_change"],
                    (K::ModeChanged, Open) => vec!["circuit_opened", own, "condition_change"],
                    (K::ModeChanged, HalfOpen) => {
                        vec!["circuit_half_opened", own, "expiry", "condition_change"]
                    }
                    _ => vec![own],
                };
                assert_eq!(
                    selecting(&recorded(kind, state, FeatureLevel::FIFTEENTH)),
                    expected
                );
                if kind > K::ProbeExpired && ![K::CallsReported, K::ModeChanged].contains(&kind) {
                    expected.insert(0, "configured");
                }
                assert_eq!(
                    selecting(&recorded(kind, state, FeatureLevel::FOURTEENTH)),
                    expected
                );
            }
        }
    }
}
