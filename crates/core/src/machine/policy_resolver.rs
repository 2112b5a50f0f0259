//! Resolves the policies of circuits, and caches results.

use std::sync::Arc;

use crate::circuit::policy_source::PolicySource;
use crate::circuit::rules::jitter::Draw;
use crate::circuit::rules::rule_set::RuleSet;
use crate::circuit::{Circuit, Rules};
use crate::feature_level::FeatureLevel;
use crate::policy::{EffectivePolicy, Policy};
use crate::tables::cluster_state::ClusterState;
use crate::tables::policy_interner::PolicyInterner;
use crate::tables::profile_table::Profiles;
use crate::types::time::ClusterTime;

/// The number of results that are cached. Reports of circuits with different policies alternate.
const MAX_CACHED: usize = 16;

/// Resolves the options of circuits and profiles against the policy that all circuits inherit.
#[derive(Debug)]
pub(super) struct PolicyResolver {
    level: FeatureLevel,
    inherited: Policy,
    profiles: Arc<Profiles>,
    /// The result for circuits without options and without a profile.
    default: ResolvedPolicy,
    /// By the address of the source: many circuits share them.
    cached: [Option<Cached>; MAX_CACHED],
}

/// A source and its result.
type Cached = Box<(Arc<PolicySource>, ResolvedPolicy)>;

/// An effective policy without the list of overrides, for decisions.
#[derive(Debug)]
pub(super) struct ResolvedPolicy {
    pub(super) policy: EffectivePolicy,
    rule_set: RuleSet,
    pub(super) has_built_in_expiry: bool,
    /// Whether a layer sets `max_attempts` to a number.
    pub(super) sets_max_attempts: bool,
}

impl ResolvedPolicy {
    /// `layers`: the first one that sets an option decides.
    fn new(level: FeatureLevel, layers: &[&Policy]) -> Self {
        let policy = EffectivePolicy::resolve_values(level, layers);
        Self {
            rule_set: RuleSet::of(&policy),
            has_built_in_expiry: !layers.iter().any(|layer| layer.sets_open_periods()),
            sets_max_attempts: policy.max_attempts != u32::MAX
                && layers.iter().any(|layer| layer.max_attempts.is_some()),
            policy,
        }
    }

    /// Resolves the policy of a circuit without a cache.
    pub(super) fn of_circuit(state: &ClusterState, circuit: &Circuit) -> Self {
        let (none, cluster) = (Policy::default(), state.inherited_policy(&state.global_policy));
        let own = circuit.overrides().unwrap_or(&none);
        Self::new(
            state.feature_level,
            &state.profiles.layers(own, state.profiles.of(circuit), &cluster),
        )
    }

    pub(super) fn rules(&self, level: FeatureLevel, now: ClusterTime, draw: Draw) -> Rules<'_> {
        Rules {
            policy: &self.policy,
            rule_set: self.rule_set,
            has_built_in_expiry: self.has_built_in_expiry,
            spares_wrong_requests: self.policy.adaptive && !self.sets_max_attempts && level.has_meanings(),
            level,
            now,
            draw,
            adapts: false,
        }
    }
}

impl PolicyResolver {
    /// Valid until the feature level, the bootstrap defaults, the global policy or a profile
    /// change.
    pub(super) fn new(state: &ClusterState) -> Self {
        let level = state.feature_level;
        let inherited = state.inherited_policy(&state.global_policy);
        Self {
            default: ResolvedPolicy::new(level, &[&inherited]),
            level,
            inherited,
            profiles: state.profiles.clone(),
            cached: Default::default(),
        }
    }

    /// The resolver that a machine keeps in `cache`. Creates it if it was dropped.
    pub(super) fn of<'a>(cache: &'a mut Option<Self>, state: &ClusterState) -> &'a mut Self {
        cache.get_or_insert_with(|| Self::new(state))
    }

    /// Finds the profile of a circuit again if bindings have changed since it was found. Then
    /// [`PolicyResolver::resolve`] can use the source of the circuit.
    pub(super) fn update_source(&self, circuit: &mut Circuit, policies: &mut PolicyInterner) {
        if let Some(updated) = self.updated_source(circuit, policies) {
            circuit.policy_source = updated;
        }
    }

    /// The effective policy of a circuit.
    pub(super) fn resolve_circuit(
        &mut self,
        circuit: &Circuit,
        policies: &mut PolicyInterner,
    ) -> &ResolvedPolicy {
        match self.updated_source(circuit, policies) {
            Some(updated) => self.resolve(updated.as_ref()),
            None => self.resolve(circuit.policy_source.as_ref()),
        }
    }

    /// The source of a circuit with its current profile, if that must replace the one it has.
    pub(super) fn updated_source(
        &self,
        circuit: &Circuit,
        policies: &mut PolicyInterner,
    ) -> Option<Option<Arc<PolicySource>>> {
        let version = self.profiles.version();
        let is_current = match &circuit.policy_source {
            None => version == 0,
            // A cached source is up to date. Most are cached, so this does not read the source.
            Some(source) => self.is_cached(source) || source.profiles_version == version,
        };
        if is_current {
            return None;
        }
        let none = Policy::default();
        let overrides = circuit.overrides().unwrap_or(&none);
        let profile = self.profiles.find(&circuit.name, &circuit.metadata);
        Some(policies.intern_with_profile(overrides, profile, version))
    }

    /// The effective policy of circuits with this source, which must be up to date.
    pub(super) fn resolve(&mut self, source: Option<&Arc<PolicySource>>) -> &ResolvedPolicy {
        let Some(source) = source else {
            return &self.default;
        };
        let slot = &mut self.cached[cache_index(source)];
        let cached = slot.take_if(|cached| Arc::ptr_eq(&cached.0, source));
        let (_, resolved) = &**slot.insert(cached.unwrap_or_else(|| {
            let PolicySource {
                overrides, profile, ..
            } = &**source;
            let layers = self.profiles.layers(overrides, *profile, &self.inherited);
            Box::new((source.clone(), ResolvedPolicy::new(self.level, &layers)))
        }));
        resolved
    }

    fn is_cached(&self, source: &Arc<PolicySource>) -> bool {
        let cached = self.cached[cache_index(source)].as_ref();
        cached.is_some_and(|cached| Arc::ptr_eq(&cached.0, source))
    }
}

fn cache_index(source: &Arc<PolicySource>) -> usize {
    // The lowest bits of an address are always 0.
    (Arc::as_ptr(source).addr() / 64) % MAX_CACHED
}
