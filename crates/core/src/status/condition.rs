//! The condition of a circuit: one word for how it is doing, whatever its policy is.
//!
//! The state alone does not say that. An adaptive circuit stays closed while its dependency is
//! dead, and a mode hides the state underneath.

use serde::{Deserialize, Serialize};

use super::mode::Mode;
use super::state::StateName;
use crate::types::named_enum::named_enum;

named_enum! {
    /// How a circuit is doing. The worst condition is the lowest.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
    #[non_exhaustive]
    pub enum Condition {
        /// The circuit is open or half-open, or has stopped its fleet.
        Down = "down",
        /// The circuit admits only a part of the calls, or has done so until a moment ago.
        Limited = "limited",
        /// The circuit admits all calls. But calls fail, are slow or get no answer, or clients are
        /// suspended.
        Failing = "failing",
        /// An operator's mode decides about the calls.
        Forced = "forced",
        /// None of the others.
        Healthy = "healthy",
    }
}

/// The facts from which a [`Condition`] follows.
#[derive(Clone, Copy, Debug)]
pub struct Signs {
    /// What decides about the calls.
    pub mode: Mode,
    /// The state that clients obey.
    pub state: StateName,
    /// Whether an adaptive circuit admits only probe traffic, or has had no success since it did.
    pub is_stopped: bool,
    /// Whether it has a shedding or a ramp.
    pub is_limited: bool,
    /// Whether recent calls have failed or were slow, or clients are suspended.
    pub is_failing: bool,
}

impl Condition {
    /// The condition of a circuit. Every status, list, metric and event gets it from here.
    pub fn of(signs: Signs) -> Self {
        if signs.mode != Mode::Normal {
            Self::Forced
        } else if signs.state != StateName::Closed || signs.is_stopped {
            Self::Down
        } else if signs.is_limited {
            Self::Limited
        } else if signs.is_failing {
            Self::Failing
        } else {
            Self::Healthy
        }
    }

    /// The part that all nodes agree on, and that events follow: healthy in place of failing.
    #[must_use]
    pub fn replicated(self) -> Self {
        if self == Self::Failing {
            Self::Healthy
        } else {
            self
        }
    }

    /// The condition with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|condition| condition.name() == name)
    }
}
