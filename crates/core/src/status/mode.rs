//! Modes: operators decide about the calls through a circuit, apart from its state.
//!
//! The circuit underneath goes on: it counts, and changes its state by its policy. The mode only
//! decides what clients see of it. When the mode ends, they see the underlying state again, or
//! the mode that a timed one has replaced.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::state::StateName;
use crate::types::caller::Caller;
use crate::types::named_enum::named_enum;
use crate::types::time::ClusterTime;

named_enum! {
    /// What decides about the calls through a circuit.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
    #[non_exhaustive]
    pub enum Mode {
        /// The state of the circuit.
        #[default]
        Normal = "normal",
        /// No call passes, e.g. during maintenance.
        ForcedOpen = "forced_open",
        /// All calls pass, e.g. because the breaker is wrong.
        ForcedClosed = "forced_closed",
        /// All calls pass, to try a policy before it has an effect.
        MetricsOnly = "metrics_only",
    }
}

impl Mode {
    /// The mode with this name.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mode| mode.name() == name)
    }

    /// The state that clients obey in this mode. `underlying`: that of the circuit.
    pub const fn shown_state(self, underlying: StateName) -> StateName {
        match self {
            Self::Normal => underlying,
            Self::ForcedOpen => StateName::Open,
            Self::ForcedClosed | Self::MetricsOnly => StateName::Closed,
        }
    }
}

/// The mode of a circuit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ModeStatus {
    /// Never [`Mode::Normal`].
    pub mode: Mode,
    /// When the mode was set.
    pub set_at: ClusterTime,
    /// When the mode ends. `None`: only a command ends it.
    pub ends_at: Option<ClusterTime>,
    /// Why the mode was set.
    pub reason: Option<Arc<str>>,
    /// Who set the mode.
    pub caller: Caller,
    /// The state that the circuit has by its policy.
    pub underlying: UnderlyingState,
    /// The modes that this timed one has replaced, in the order in which they return.
    #[serde(with = "crate::feature_level::since_7")]
    pub replaced: Vec<ReplacedMode>,
}

/// A mode that returns when a timed mode ends.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplacedMode {
    /// Never [`Mode::Normal`].
    pub mode: Mode,
    /// When the mode ends. `None`: only a command ends it.
    pub ends_at: Option<ClusterTime>,
    /// Why the mode was set.
    pub reason: Option<Arc<str>>,
}

/// The state that a circuit with a mode has by its policy. Clients do not obey it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnderlyingState {
    /// The state.
    pub state: StateName,
    /// When the circuit opened. Also set while it is half-open.
    pub opened_at: Option<ClusterTime>,
    /// When the circuit half-opens. `None`: it is not open, or never half-opens.
    pub expires_at: Option<ClusterTime>,
    /// When this state last changed.
    pub changed_at: ClusterTime,
}

/// A mode as it was set. Circuits that got it from one command share it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct ModeSetting {
    /// Never [`Mode::Normal`].
    pub(crate) mode: Mode,
    pub(crate) set_at: ClusterTime,
    pub(crate) ends_at: Option<ClusterTime>,
    pub(crate) reason: Option<Arc<str>>,
    pub(crate) caller: Caller,
}

impl ModeSetting {
    /// Whether the mode still applies at this time.
    pub(crate) fn holds_at(&self, time: ClusterTime) -> bool {
        self.ends_at.is_none_or(|ends_at| ends_at > time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_found() {
        for mode in Mode::ALL {
            assert_eq!(Mode::parse(mode.name()), Some(mode));
        }
        assert_eq!(Mode::parse("open"), None);
    }
}
