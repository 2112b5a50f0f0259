//! The replicated state of a cluster, except its circuits.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::access::Tokens;
use crate::circuit::Circuit;
use crate::command::Bootstrap;
use crate::command::eviction::EvictionCandidates;
use crate::event::event_log::EventLog;
use crate::feature_level::FeatureLevel;
use crate::limits::Limits;
use crate::policy::{EffectivePolicy, GlobalOptions, Origin, Policy, inherited_options};
use crate::tables::answers_table::AnswersTable;
use crate::tables::bulk_queue::BulkQueue;
use crate::tables::entry_table::EntryTable;
use crate::tables::kept_table::KeptTable;
use crate::tables::profile_table::Profiles;
use crate::tables::service_table::ServiceTable;
use crate::tables::session_table::SessionTable;
use crate::types::ids::{CircuitId, ClusterId};
use crate::types::stalls::Stalls;
use crate::types::time::ClusterTime;
use crate::webhook::Webhooks;

/// The replicated state, except the circuits. Its clone is O(1).
#[derive(Clone, Debug, Default)]
pub(crate) struct ClusterState {
    /// `None` before the first command of the cluster.
    pub(crate) bootstrap: Option<Arc<Bootstrap>>,
    /// See [`Machine::lineage`](crate::Machine::lineage).
    pub(crate) lineage: Option<ClusterId>,
    /// The runtime global policy: set by `Configure` without a name.
    pub(crate) global_policy: Arc<Policy>,
    pub(crate) global_options: GlobalOptions,
    /// The revision of the event that last changed the runtime global policy. 0 before the first
    /// change from [`FeatureLevel::FOURTH`] on.
    pub(crate) policy_revision: u64,
    pub(crate) profiles: Arc<Profiles>,
    pub(crate) entries: EntryTable,
    pub(crate) kept: KeptTable,
    pub(crate) answers: AnswersTable,
    pub(crate) services: ServiceTable,
    /// What is left of the last list of candidates.
    pub(crate) candidates: Arc<EvictionCandidates>,
    pub(crate) stalls: Arc<Stalls>,
    pub(crate) tokens: Arc<Tokens>,
    pub(crate) webhooks: Webhooks,
    pub(crate) bulk: Arc<BulkQueue>,
    /// The time of the last applied entry.
    pub(crate) time: ClusterTime,
    /// The rolling hash of everything applied.
    pub(crate) hash: u64,
    /// What all members can read. The machine behaves as this level says.
    pub(crate) feature_level: FeatureLevel,
    pub(crate) sessions: SessionTable,
    pub(crate) events: EventLog,
    pub(crate) sweeps: Sweeps,
}

/// The progress of the sweeps over all circuits and sessions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sweeps {
    /// The time of the last sweep over circuits.
    pub(crate) circuits_at: ClusterTime,
    /// No circuit was last active before this time.
    pub(crate) oldest_circuit_activity: ClusterTime,
    /// The time of the last sweep over sessions.
    pub(crate) sessions_at: ClusterTime,
    /// No session was last used before this time.
    pub(crate) oldest_session_activity: ClusterTime,
    /// Set after a change of the cluster's policy: open circuits with this id or a higher one may
    /// still have the old expiry.
    #[serde(with = "crate::feature_level::since_2")]
    pub(crate) update_expiries_from: Option<CircuitId>,
    /// The time of the upgrade to level 11. Circuits that lower levels keep are idle from then on.
    #[serde(with = "crate::feature_level::since_11")]
    pub(crate) unused_from: ClusterTime,
}

impl ClusterState {
    pub(crate) fn limits(&self) -> Limits {
        let bootstrap = self.bootstrap.as_ref();
        bootstrap.map_or_else(Limits::default, |bootstrap| bootstrap.limits)
    }

    /// The policy that all circuits inherit: the bootstrap defaults with a global policy over them.
    pub(crate) fn inherited_policy(&self, global_policy: &Policy) -> Policy {
        match &self.bootstrap {
            Some(bootstrap) => bootstrap.defaults.overlaid(global_policy),
            None => global_policy.clone(),
        }
    }

    /// The effective policy of a circuit with these overrides, and with this profile.
    pub(crate) fn resolve_policy(&self, profile: Option<usize>, overrides: &Policy) -> EffectivePolicy {
        let cluster = self.inherited_policy(&self.global_policy);
        let layers = self.profiles.layers(overrides, profile, &cluster);
        EffectivePolicy::resolve_values(self.feature_level, &layers)
    }

    /// The effective policy of a circuit, for decisions.
    pub(crate) fn policy_values(&self, circuit: &Circuit) -> EffectivePolicy {
        let none = Policy::default();
        self.resolve_policy(self.profiles.of(circuit), circuit.overrides().unwrap_or(&none))
    }

    /// The effective policy of a circuit, with the origin of each value. `None`: of circuits
    /// without options and without a profile.
    pub(crate) fn shown_policy(&self, circuit: Option<&Circuit>) -> EffectivePolicy {
        let none = Policy::default();
        let overrides = circuit.and_then(Circuit::overrides).unwrap_or(&none);
        let profile = circuit.and_then(|circuit| self.profiles.of(circuit));
        let mut policy = self.resolve_policy(profile, overrides);
        policy.own = overrides.options();
        if self.feature_level.has_policy_origins() {
            let with_bases = || self.profiles.with_bases(profile);
            let profiles =
                with_bases().map(|profile| (Origin::Profile(profile.name.clone()), &profile.profile.policy));
            let defaults = self.bootstrap.as_ref();
            let defaults = defaults.map(|bootstrap| (Origin::Defaults, &bootstrap.defaults));
            let layers = profiles.chain([(Origin::Cluster, &*self.global_policy)]);
            policy.inherited = inherited_options(overrides, layers.chain(defaults));
            policy.profile = with_bases().next().map(|profile| profile.name.clone());
            policy.revision = circuit.map_or(self.policy_revision, Circuit::policy_revision);
        }
        policy
    }

    /// The global options, with defaults for those that are not set.
    pub(crate) fn effective_global_options(&self) -> GlobalOptions {
        let defaults = self.bootstrap.as_ref().map(|bootstrap| bootstrap.global_defaults);
        let options = defaults.unwrap_or_default().overlaid(&self.global_options);
        GlobalOptions {
            inactive_threshold_ms: Some(options.inactive_threshold()),
            cleanup_interval_ms: Some(options.cleanup_interval()),
            configured_inactive_threshold_ms: self
                .feature_level
                .remembers_controls()
                .then(|| options.configured_inactive_threshold()),
        }
    }
}
