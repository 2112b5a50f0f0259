//! The states of a circuit.

use serde::{Deserialize, Serialize};

use crate::types::named_enum::named_enum;

named_enum! {
    /// The state of a circuit, without the data of the state.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
    pub enum StateName {
        /// All calls pass.
        #[default]
        Closed = "closed",
        /// No call passes.
        Open = "open",
        /// Only probes pass.
        HalfOpen = "half_open",
    }
}
