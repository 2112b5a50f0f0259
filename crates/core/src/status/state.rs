//! The states of a circuit.

use serde::{Deserialize, Serialize};

/// The state of a circuit, without the data of the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum StateName {
    /// All calls pass.
    Closed,
    /// No call passes.
    Open,
    /// Only probes pass.
    HalfOpen,
}

impl StateName {
    /// All states.
    pub const ALL: [Self; 3] = [Self::Closed, Self::Open, Self::HalfOpen];

    /// The name in filters, on the command line and in the documentation.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Closed => "closed",
            Self::Open => "open",
            Self::HalfOpen => "half_open",
        }
    }
}
