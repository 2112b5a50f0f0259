//! A preview of how [applying](crate::layers::entries::Apply) policy files would change circuits.
//! It is the result of a query, so none of it is stored or hashed. Its size does not depend on the
//! number of circuits.
//!
//! A request *concerns* the circuits that it names, those whose policy it changes, and those that
//! inherit from one of its profiles or from its defaults.

mod groups;

use serde::Serialize;

pub use self::groups::{Group, Groups};
use super::{Settings, Target};
use crate::policy::Policy;
use crate::selector::Selector;
use crate::types::ids::{CircuitName, Name};

/// The groups in a list of [`Effects`], and its owners.
pub const MAX_GROUPS: usize = 100;
/// The circuits that a [`Group`] names.
pub const MAX_NAMES: usize = 10;
/// The names in [`Effects::unregistered`]. Each is compared with all circuits.
pub const MAX_UNREGISTERED: usize = 32;

/// The effects of a request, within its scopes.
#[derive(Clone, Debug, Default)]
pub struct Effects {
    /// The number of registered circuits whose policy changes.
    pub changed_circuits: u64,
    /// How it changes.
    pub changes: Groups<ValueChange>,
    /// The [warnings](crate::policy::EffectivePolicy::warnings) afterwards: of the request's
    /// entries, and of the circuits that it concerns.
    pub warnings: Groups<String>,
    /// What is set by hand afterwards, for the same targets and for those from which they inherit.
    pub manual: Groups<ManualValues>,
    /// The number of the request's circuits that are not registered.
    pub unregistered_circuits: u64,
    /// The first of them, each with a registered circuit that may be meant.
    pub unregistered: Vec<(CircuitName, Option<CircuitName>)>,
    /// The request's bindings that probably do not select what their author meant.
    pub bindings: Vec<IdleBinding>,
    /// If the request prunes: the other owners, with the number of their entries that it lacks.
    pub other_owners: Vec<(Name, u64)>,
}

/// How the effective policy of a circuit changes.
#[derive(Clone, Debug, Serialize)]
pub struct ValueChange {
    /// The old values of the options that change.
    pub before: Policy,
    /// Their new values.
    pub after: Policy,
    /// The old and the new profile, if they differ.
    pub profile: Option<[Option<Name>; 2]>,
    /// Whether the open periods of a fleet begin short afterwards, if that changes. See
    /// [`Policy::sets_open_periods`].
    pub begins_short: Option<bool>,
}

/// Values that are set by hand.
#[derive(Clone, Debug, Serialize)]
pub struct ManualValues {
    /// The profile or the cluster that has them. `None`: circuits have them.
    pub inherited_from: Option<Target>,
    /// The values.
    pub settings: Settings,
}

/// A binding that matches no circuit, or whose circuits get another profile.
#[derive(Clone, Debug)]
pub struct IdleBinding {
    /// The profile that has it.
    pub profile: Name,
    /// The binding.
    pub binding: Selector,
    /// The number of circuits that it matches and that get another profile. 0: it matches none.
    pub lost: u64,
    /// The first of them, and its profile.
    pub example: Option<(CircuitName, Name)>,
}
