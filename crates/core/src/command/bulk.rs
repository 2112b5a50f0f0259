//! Bulk commands: one command for all circuits that a selector matches.
//!
//! A bulk command is one small entry of the log. It changes the circuits in steps, so that reports
//! between them are not delayed: the first step when it is applied, the others by timers of the
//! leader. A circuit changes if it matches at its step.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::query::CircuitStatus;
use crate::policy::{Expiry, Policy, PolicyOption};
use crate::selector::Selector;
use crate::status::mode::Mode;
use crate::types::caller::Caller;
use crate::types::ids::CircuitName;

/// See [`Command::Bulk`](crate::Command::Bulk).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Bulk {
    /// 128 random bits, chosen by the caller. They make retries safe: the same id gets the status
    /// of the first command.
    pub id: u128,
    /// The circuits to change. Circuits that are registered after the command are left out.
    pub selector: Selector,
    /// What to do with each of them.
    pub action: BulkAction,
    /// Stored in the events.
    pub reason: Option<Arc<str>>,
    /// Who sent the request.
    pub caller: Caller,
    /// For [`BulkAction::Configure`]: see [`Configure::manual_only`](crate::command::Configure).
    #[serde(with = "crate::feature_level::since_9")]
    pub manual_only: bool,
}

/// What a bulk command does with each circuit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum BulkAction {
    /// Opens the circuit, or restarts its open period.
    Open {
        /// Valid for this open period only. `None`: the expiry of the policy.
        expiry: Option<Expiry>,
    },
    /// Closes the circuit if it is not closed.
    Close,
    /// Closes the circuit, and resets its failure count.
    Reset,
    /// Sets the mode of the circuit.
    SetMode {
        /// The new mode.
        mode: Mode,
        /// How long the mode lasts from the command on, in milliseconds: 1 ms to 365 days. `None`:
        /// until another command.
        duration_ms: Option<u64>,
    },
    /// Changes the options that are set on the circuit itself.
    Configure {
        /// Options to set. The others keep their values.
        set: Box<Policy>,
        /// Options to inherit again.
        #[serde(with = "crate::policy::encoding")]
        clear: Vec<PolicyOption>,
    },
    /// Removes the circuit. Needs feature level 8.
    Unregister {
        /// Also remove it if it is not closed, or has an incident or a mode. Otherwise it counts as
        /// refused.
        force: bool,
    },
}

impl BulkAction {
    /// Whether it also concerns the settings that are kept of removed circuits.
    pub fn changes_settings(&self) -> bool {
        matches!(self, Self::Configure { .. } | Self::Unregister { .. })
    }
}

/// What a bulk command does with the kept settings of removed circuits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptCounts {
    /// The names that match.
    pub matched: u64,
    /// Those whose settings change, or are forgotten.
    pub changed: u64,
    /// Those whose other options do not fit the new ones.
    pub refused: u64,
}

/// The progress or the result of a bulk command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BulkStatus {
    /// The id of the command.
    pub id: u128,
    /// The circuits that matched so far.
    pub matched: u64,
    /// The matched circuits that changed.
    pub changed: u64,
    /// The matched circuits that the action skipped: the new options do not fit the others of the
    /// circuit, or [`BulkAction::Unregister`] needs `force`.
    pub refused: u64,
    /// Whether all circuits were examined.
    pub is_done: bool,
    /// The names with kept settings. The other numbers do not include them.
    #[serde(with = "crate::feature_level::since_13")]
    pub kept: KeptCounts,
}

/// A part of the circuits that a bulk command would change now.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Preview {
    /// The circuits that would change, ordered by name.
    pub circuits: Vec<CircuitStatus>,
    /// The circuits of this part that match.
    pub matched: u64,
    /// The matched circuits that the action would skip: see [`BulkStatus::refused`].
    pub refused: u64,
    /// The names of this part that have only kept settings.
    pub kept: KeptCounts,
    /// Where the next part starts. `None`: this is the last one.
    pub next: Option<CircuitName>,
}
