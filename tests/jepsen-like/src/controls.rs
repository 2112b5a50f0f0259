//! Modes, selections of circuits, bulk commands and profiles, as the workload uses them.
//!
//! The types have their own implementation of what the protocol says, so that the checks share no
//! code with the product.

use std::collections::BTreeMap;

use brama_proto::v1;
use rand::RngExt;
use serde::{Deserialize, Serialize};

use crate::circuits::{CircuitIndex, TEAM_KEY, expiry, team};
use crate::rules::{OptionName, Options};

/// What decides about the calls through a circuit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Mode {
    /// The state of the circuit.
    #[default]
    Normal,
    /// No call passes.
    ForcedOpen,
    /// All calls pass.
    ForcedClosed,
    /// All calls pass, to try a policy.
    MetricsOnly,
}

/// Conditions for circuits. All of them must hold. `None` and empty lists always hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection {
    /// A pattern for the scope; `""` for circuits without one.
    pub scope: Option<String>,
    /// A pattern for the identifier.
    pub identifier: Option<String>,
    /// A pattern for the [team].
    pub team: Option<String>,
    /// The states that clients obey, as in `brama.v1.State`.
    pub states: Vec<i32>,
    /// The modes.
    pub modes: Vec<Mode>,
}

/// What a bulk command does with each circuit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BulkChange {
    /// Opens the circuit.
    Open {
        /// How long this opening lasts; `None` if the policy decides.
        expiry_ms: Option<u64>,
    },
    /// Closes the circuit.
    Close,
    /// Resets the circuit.
    Reset,
    /// Sets the mode of the circuit.
    SetMode {
        /// The new mode.
        mode: Mode,
        /// How long it lasts; `None` until another command.
        duration_ms: Option<u64>,
    },
    /// Sets options of the circuit.
    Configure {
        /// Options to set.
        set: Box<Options>,
        /// Options to inherit again.
        clear: Vec<OptionName>,
    },
}

/// A named policy for the circuits that match.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Profile {
    /// The profile from which options are inherited that this one does not set.
    pub base: Option<String>,
    /// The options of the profile.
    pub options: Options,
    /// The circuits that have the profile: those that match one of these.
    pub bindings: Vec<Selection>,
    /// Decides which profile a circuit has if several match.
    pub priority: u32,
}

impl Mode {
    /// All modes.
    pub const ALL: [Self; 4] = [
        Self::Normal,
        Self::ForcedOpen,
        Self::ForcedClosed,
        Self::MetricsOnly,
    ];

    /// The mode with this number in `brama.v1.Mode`.
    pub fn of(mode: i32) -> Option<Self> {
        Self::ALL.into_iter().find(|known| known.wire() == mode)
    }

    /// The number in `brama.v1.Mode`.
    pub fn wire(self) -> i32 {
        let mode = match self {
            Self::Normal => v1::Mode::Normal,
            Self::ForcedOpen => v1::Mode::ForcedOpen,
            Self::ForcedClosed => v1::Mode::ForcedClosed,
            Self::MetricsOnly => v1::Mode::MetricsOnly,
        };
        mode.into()
    }

    /// The state that clients obey, if the circuit underneath has this one. States are as in
    /// `brama.v1.State`.
    pub fn obeyed(self, underneath: i32) -> i32 {
        match self {
            Self::Normal => underneath,
            Self::ForcedOpen => v1::State::Open.into(),
            Self::ForcedClosed | Self::MetricsOnly => v1::State::Closed.into(),
        }
    }

    /// Whether all calls pass, although the circuit underneath might reject them.
    pub fn passes_all(self) -> bool {
        matches!(self, Self::ForcedClosed | Self::MetricsOnly)
    }
}

impl Selection {
    /// Whether the conditions hold that never change for a circuit.
    pub fn matches_circuit(&self, circuit: CircuitIndex, name: &v1::CircuitName) -> bool {
        let holds = |pattern: &Option<String>, text: &str| {
            let pattern = pattern.as_deref();
            pattern.is_none_or(|pattern| matches(pattern.as_bytes(), text.as_bytes()))
        };
        // An empty pattern means that there is no scope, and only that.
        let scope = match (self.scope.as_deref(), name.scope.as_deref()) {
            (None, _) => true,
            (Some(pattern), None) => pattern.is_empty(),
            (Some(pattern), Some(scope)) => {
                !pattern.is_empty() && matches(pattern.as_bytes(), scope.as_bytes())
            }
        };
        scope && holds(&self.identifier, &name.identifier) && holds(&self.team, team(circuit))
    }

    /// Whether the conditions hold for the state that clients obey, and for the mode.
    pub fn matches_state(&self, state: i32, mode: Mode) -> bool {
        (self.states.is_empty() || self.states.contains(&state))
            && (self.modes.is_empty() || self.modes.contains(&mode))
    }

    /// The message of the protocol.
    pub fn wire(&self) -> v1::Selector {
        let team = self.team.as_ref().map(|team| (TEAM_KEY.to_owned(), team.clone()));
        v1::Selector {
            scope: self.scope.clone(),
            identifier: self.identifier.clone(),
            metadata: team.into_iter().collect(),
            states: self.states.clone(),
            modes: self.modes.iter().map(|mode| mode.wire()).collect(),
            ..Default::default()
        }
    }

    fn of(selector: &v1::Selector) -> Self {
        Self {
            scope: selector.scope.clone(),
            identifier: selector.identifier.clone(),
            team: selector.metadata.get(TEAM_KEY).cloned(),
            states: selector.states.clone(),
            modes: selector.modes.iter().filter_map(|mode| Mode::of(*mode)).collect(),
        }
    }

    /// Selects some of the circuits of a run by what never changes.
    pub fn random_binding(rng: &mut impl RngExt) -> Self {
        let mut one_of = |patterns: [&str; 3]| Some(patterns[rng.random_range(0..3)].to_owned());
        match one_of(["scope", "identifier", "team"]).as_deref() {
            Some("scope") => Self {
                scope: one_of(["", "fleet", "f*t"]),
                ..Self::default()
            },
            Some("identifier") => Self {
                identifier: one_of(["upstream-1*", "*-3", "up*-*4"]),
                ..Self::default()
            },
            _ => Self {
                scope: one_of(["", "*", "fleet"]),
                team: one_of(["red", "*re*", "b*"]),
                ..Self::default()
            },
        }
    }

    /// Selects some of the circuits of a run, also by state and mode.
    pub fn random(rng: &mut impl RngExt) -> Self {
        let mut selection = Self::random_binding(rng);
        if rng.random_bool(0.3) {
            selection.states = vec![rng.random_range(1..=3)];
        }
        if rng.random_bool(0.2) {
            selection.modes = vec![Mode::ALL[rng.random_range(0..4)]];
        }
        selection
    }
}

/// Whether a pattern matches the whole text. `*` stands for any characters, also for none. The
/// patterns of the workload contain no `\`.
fn matches(pattern: &[u8], text: &[u8]) -> bool {
    match pattern.split_first() {
        None => text.is_empty(),
        Some((b'*', rest)) => (0..=text.len()).any(|skipped| matches(rest, &text[skipped..])),
        Some((first, rest)) => text
            .split_first()
            .is_some_and(|(letter, others)| letter == first && matches(rest, others)),
    }
}

impl BulkChange {
    /// The message of the protocol.
    pub fn wire(&self) -> v1::bulk_request::Action {
        use v1::bulk_request::Action;
        match self {
            Self::Open { expiry_ms } => Action::Open(v1::BulkOpen {
                expiry: expiry_ms.map(expiry),
            }),
            Self::Close => Action::Close(v1::BulkClose {}),
            Self::Reset => Action::Reset(v1::BulkReset {}),
            Self::SetMode { mode, duration_ms } => Action::SetMode(v1::BulkSetMode {
                mode: mode.wire(),
                duration_ms: *duration_ms,
            }),
            Self::Configure { set, clear } => Action::Configure(v1::BulkConfigure {
                policy: Some(set.wire()),
                clear: clear.iter().map(|option| option.name().to_owned()).collect(),
                manual_only: false,
            }),
        }
    }
}

impl Profile {
    /// The message of the protocol.
    pub fn wire(&self, name: &str) -> v1::Profile {
        v1::Profile {
            name: name.to_owned(),
            base: self.base.clone(),
            policy: Some(self.options.wire()),
            bindings: self.bindings.iter().map(Selection::wire).collect(),
            priority: self.priority,
            ..Default::default()
        }
    }

    /// Reads a profile from a message of the protocol.
    pub fn of(profile: &v1::Profile) -> Self {
        Self {
            base: profile.base.clone(),
            options: profile.policy.as_ref().map(Options::of).unwrap_or_default(),
            bindings: profile.bindings.iter().map(Selection::of).collect(),
            priority: profile.priority,
        }
    }

    /// Whether a circuit with this name has the profile, unless another one precedes it.
    pub fn matches(&self, circuit: CircuitIndex, name: &v1::CircuitName) -> bool {
        let mut bindings = self.bindings.iter();
        bindings.any(|binding| binding.matches_circuit(circuit, name))
    }
}

/// The metadata with which a circuit is registered, apart from its label.
pub fn metadata(circuit: CircuitIndex) -> BTreeMap<String, String> {
    [(TEAM_KEY.to_owned(), team(circuit).to_owned())].into()
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::*;
    use crate::circuits::name;

    #[test]
    fn a_star_stands_for_any_characters() {
        let matches = |pattern: &str, text: &str| matches(pattern.as_bytes(), text.as_bytes());
        assert!(matches("a*c", "abbc") && matches("a*c", "ac") && matches("*", ""));
        assert!(!matches("a*c", "ab") && !matches("a", "ab") && !matches("", "a"));
    }

    #[test]
    fn only_an_empty_pattern_selects_circuits_without_a_scope() {
        let selects = |pattern: &str, circuit| {
            let selection = Selection {
                scope: Some(pattern.to_owned()),
                ..Selection::default()
            };
            selection.matches_circuit(circuit, &name(circuit))
        };
        // Every second circuit has a scope.
        assert!(selects("", 0) && !selects("", 1));
        assert!(selects("*", 1) && !selects("*", 0));
    }

    #[test]
    fn random_selections_select_some_circuits_and_can_be_read_again() {
        let mut rng = StdRng::seed_from_u64(1);
        let mut selected = 0;
        for _ in 0..200 {
            let selection = Selection::random(&mut rng);
            assert_eq!(Selection::of(&selection.wire()), selection);
            let of = (0..30).filter(|circuit| selection.matches_circuit(*circuit, &name(*circuit)));
            let count = of.count();
            assert!((1..30).contains(&count), "{selection:?} selects {count}");
            selected += count;
        }
        assert!(selected > 1000, "{selected}");
    }

    #[test]
    fn what_clients_obey_follows_from_the_mode_and_the_state() {
        let obeyed = |mode: Mode| [1, 2, 3].map(|state| mode.obeyed(state));
        assert_eq!(obeyed(Mode::Normal), [1, 2, 3]);
        assert_eq!(obeyed(Mode::ForcedOpen), [2; 3]);
        assert_eq!(
            (obeyed(Mode::ForcedClosed), obeyed(Mode::MetricsOnly)),
            ([1; 3], [1; 3])
        );
    }
}
