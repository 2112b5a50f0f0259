//! Profiles: named policies for many circuits.

use serde::{Deserialize, Serialize};

use crate::policy::Policy;
use crate::selector::Selector;
use crate::types::ids::Name;
use crate::types::time::ClusterTime;

/// A policy for all circuits that match one of its bindings.
///
/// A circuit has at most one profile. If several match, it has the one with the highest priority,
/// and of those the first by name. Options that are set on the circuit itself have precedence.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Profile {
    /// The profile from which options are inherited that this one does not set. `None`: they are
    /// inherited from the cluster.
    pub base: Option<Name>,
    /// The options of the profile.
    pub policy: Policy,
    /// The circuits that have the profile: those that match one of these. At most 8, without
    /// conditions for states and modes. Empty: the profile is only a base of others.
    pub bindings: Vec<Selector>,
    /// Decides which profile a circuit has if several match.
    pub priority: u32,
}

/// A profile, as the cluster has it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ProfileStatus {
    /// Unique.
    pub name: Name,
    /// The profile.
    pub profile: Profile,
    /// The revision of the event that last changed the profile.
    pub revision: u64,
    /// When the profile was last changed.
    pub changed_at: ClusterTime,
}
