//! The state of a circuit that operators control apart from its policy, and the circuit's incident.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::event::incident::OngoingIncident;
use crate::layers::deployment::Declarer;
use crate::policy::{ClassRules, OptionSet, Policy};
use crate::status::mode::ModeSetting;
use crate::webhook::Outage;

/// Most circuits have none.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Controls {
    /// `None`: [`Mode::Normal`](crate::status::mode::Mode::Normal).
    pub(crate) mode: Option<Arc<ModeSetting>>,
    /// The revision of the event that last changed the options of the circuit. 0: it has those with
    /// which it was registered.
    pub(crate) policy_revision: u64,
    /// The options that `Configure` has set. `None`: the circuit has the options that were
    /// registered, or stored below feature level 7.
    #[serde(with = "crate::feature_level::since_7")]
    pub(crate) configured: Option<OptionSet>,
    /// The modes that return when `mode` ends: the last one first. Each ends before the previous
    /// one.
    #[serde(with = "crate::feature_level::since_7")]
    pub(crate) replaced_modes: Vec<Arc<ModeSetting>>,
    /// Set while the circuit is not closed.
    #[serde(with = "crate::feature_level::since_7")]
    pub(crate) incident: Option<Arc<OngoingIncident>>,
    /// The registered policy, if other layers hide a part of it. `None`: it is what the circuit has
    /// besides the options of these layers. So circuits of lower levels need no conversion.
    #[serde(with = "crate::feature_level::since_8")]
    pub(crate) code: Option<Arc<Policy>>,
    /// Set if the registered policy follows a deployment.
    #[serde(with = "crate::feature_level::since_8")]
    pub(crate) declarer: Option<Arc<Declarer>>,
    /// The outages for webhooks. An outage outlasts its incident, until the circuit has been
    /// without an incident for a while.
    #[serde(with = "crate::feature_level::since_9")]
    pub(crate) outages: Vec<Outage>,
    #[serde(with = "crate::feature_level::since_12")]
    pub(crate) registration: Registration,
    /// The rules of classes that `Configure` has set, if other layers add to them.
    #[serde(with = "crate::feature_level::since_14")]
    pub(crate) configured_classes: Option<Arc<ClassRules>>,
}

/// Where the registered options and the metadata of a circuit come from. The cleanup keeps those
/// of an operator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Registration {
    pub(crate) has_operator_options: bool,
    pub(crate) has_operator_metadata: bool,
    /// Whether a manual command has brought the circuit back. The next registration then sets what
    /// the circuit lacks, because it would have created the circuit.
    pub(crate) is_pending: bool,
}
