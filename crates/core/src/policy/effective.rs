//! The policy that applies to a circuit: every option has a value.

use serde::{Deserialize, Serialize};

use super::table::{OPTIONS, stored};
use super::{
    AddedOption, ClassRules, Expiry, ExpiryStrategy, InheritedOptions, OptionSet, Origin, Policy,
    PolicyOption, Services, Window, built_in,
};
use crate::feature_level::FeatureLevel;
use crate::limits::MAX_EXPIRY_MS;
use crate::status::shedding::MAX_PAUSE_MS;
use crate::status::state::StateName;
use crate::types::ids::Name;

/// The effective value of every option.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct EffectivePolicy {
    /// See [`Policy::max_attempts`].
    pub max_attempts: u32,
    /// See [`Policy::expiry`].
    pub expiry: Expiry,
    /// See [`Policy::expiry_strategy`].
    pub expiry_strategy: ExpiryStrategy,
    /// See [`Policy::initial_expiry_ms`]. `None`: not set, and the expiry is `never`.
    pub initial_expiry_ms: Option<u64>,
    /// See [`Policy::max_expiry_ms`]. `None`: not set, and the expiry is `never`.
    pub max_expiry_ms: Option<u64>,
    /// See [`Policy::backoff_factor`].
    pub backoff_factor: f64,
    /// See [`Policy::half_open_max_probes`].
    pub half_open_max_probes: u32,
    /// See [`Policy::half_open_successes`].
    pub half_open_successes: u32,
    /// See [`Policy::probe_timeout_ms`].
    pub probe_timeout_ms: u64,
    /// The options of the first release that are set on the circuit itself, in the order of
    /// [`PolicyOption`].
    pub own: Vec<PolicyOption>,
    /// See [`Policy::window`].
    #[serde(with = "stored::window")]
    pub window: Window,
    /// See [`Policy::minimum_calls`].
    #[serde(with = "stored::minimum_calls")]
    pub minimum_calls: u32,
    /// See [`Policy::failure_rate_threshold`].
    #[serde(with = "stored::failure_rate_threshold")]
    pub failure_rate_threshold: f64,
    /// See [`Policy::failure_count_threshold`].
    #[serde(with = "stored::failure_count_threshold")]
    pub failure_count_threshold: u32,
    /// See [`Policy::slow_call_duration_ms`].
    #[serde(with = "stored::slow_call_duration_ms")]
    pub slow_call_duration_ms: u64,
    /// See [`Policy::slow_call_rate_threshold`].
    #[serde(with = "stored::slow_call_rate_threshold")]
    pub slow_call_rate_threshold: f64,
    /// See [`Policy::slow_as_failure`].
    #[serde(with = "stored::slow_as_failure")]
    pub slow_as_failure: bool,
    /// See [`Policy::min_reporters`].
    #[serde(with = "stored::min_reporters")]
    pub min_reporters: u32,
    /// See [`Policy::classes`].
    #[serde(serialize_with = "stored::classes::serialize")]
    #[serde(deserialize_with = "super::class_rules::deserialize_effective")]
    pub classes: ClassRules,
    /// See [`Policy::half_open_failures`].
    #[serde(with = "stored::half_open_failures")]
    pub half_open_failures: u32,
    /// See [`Policy::half_open_timeout_ms`].
    #[serde(with = "stored::half_open_timeout_ms")]
    pub half_open_timeout_ms: u64,
    /// See [`Policy::half_open_timeout_to`].
    #[serde(with = "stored::half_open_timeout_to")]
    pub half_open_timeout_to: StateName,
    /// See [`Policy::ramp_duration_ms`].
    #[serde(with = "stored::ramp_duration_ms")]
    pub ramp_duration_ms: u64,
    /// See [`Policy::ramp_min`].
    #[serde(with = "stored::ramp_min")]
    pub ramp_min: f64,
    /// See [`Policy::expiry_jitter`].
    #[serde(with = "stored::expiry_jitter")]
    pub expiry_jitter: f64,
    /// See [`Policy::honor_retry_after`].
    #[serde(with = "stored::honor_retry_after")]
    pub honor_retry_after: bool,
    /// See [`Policy::adaptive`].
    #[serde(with = "stored::adaptive")]
    pub adaptive: bool,
    /// See [`Policy::window_per_client`].
    #[serde(with = "stored::window_per_client")]
    pub window_per_client: bool,
    /// See [`Policy::background_services`](field@Policy::background_services).
    #[serde(with = "stored::background_services")]
    pub background_services: Services,
    /// The [added](AddedOption) options that are set on the circuit itself, in their order.
    #[serde(with = "crate::feature_level::since_3_or_left_out")]
    pub own_added: Vec<AddedOption>,
    /// The profile of the circuit.
    #[serde(with = "crate::feature_level::since_4")]
    pub profile: Option<Name>,
    /// Where the other options come from that are not built in. See [`EffectivePolicy::origin`].
    #[serde(with = "crate::feature_level::since_4")]
    pub inherited: Vec<InheritedOptions>,
    /// The revision of the event that last changed the options of the circuit itself, or of the
    /// cluster. 0: they have not changed since it was registered or created, or since the cluster
    /// has [`FeatureLevel::FOURTH`]. For [`Configure::if_revision`](crate::command::Configure).
    #[serde(with = "crate::feature_level::since_4")]
    pub revision: u64,
}

impl Default for EffectivePolicy {
    /// The built-in policy.
    fn default() -> Self {
        Self::resolve_values(FeatureLevel::NEWEST, &[])
    }
}

impl EffectivePolicy {
    /// A policy that sets every option to its value here. It leaves out the options above feature
    /// level 8 that are built in, so that a cluster of a lower level accepts its own policies.
    pub fn to_policy(&self) -> Policy {
        let (values, built_in) = (self.all_values(), Self::default().all_values());
        let left_out = OPTIONS.iter().enumerate().filter(|(_, option)| {
            option.level > FeatureLevel::EIGHTH
                && option.value(&values) == option.value(&built_in)
                && self.origin(option.name) == Some(Origin::BuiltIn)
        });
        let left_out = OptionSet(left_out.map(|(row, _)| 1 << row).sum());
        Policy {
            classes: Some(match self.classes.is_empty() {
                true => ClassRules::new(),
                false => self.classes.clone().replacing(),
            }),
            ..values.with(left_out, &Policy::new())
        }
    }

    /// The effective policy of a circuit that has its options from these policies: the first one
    /// that sets an option decides. Without the list of overrides and without origins: decisions do
    /// not need them.
    pub fn resolve_values(level: FeatureLevel, layers: &[&Policy]) -> Self {
        let general_first = layers.iter().rev();
        let policy = general_first.fold(Policy::default(), |policy, layer| policy.overlaid(layer));
        let expiry = policy.expiry.unwrap_or(built_in::EXPIRY);
        // The defaults of the initial and the longest expiry.
        let expiry_ms = match expiry {
            Expiry::Ms(ms) => Some(ms),
            Expiry::Never => None,
        };
        let max_ms = expiry_ms.map(|ms| ms.saturating_mul(built_in::MAX_EXPIRY_FACTOR).min(MAX_EXPIRY_MS));
        let (initial_expiry_ms, max_expiry_ms) = match (policy.initial_expiry_ms, policy.max_expiry_ms) {
            (initial, max) if !level.adapts_expiry_range() => (initial.or(expiry_ms), max.or(max_ms)),
            (None, None) => (expiry_ms, max_ms),
            // If only one of them is set, the default of the other adapts to it.
            (Some(initial), None) => (Some(initial), max_ms.map(|max| max.max(initial))),
            (None, Some(max)) => (expiry_ms.map(|initial| initial.min(max)), Some(max)),
            // What the circuit inherits has changed after its own options. The most specific value
            // wins.
            (Some(initial), Some(max)) if initial > max => {
                let sets_any =
                    |layer: &&&Policy| layer.initial_expiry_ms.is_some() || layer.max_expiry_ms.is_some();
                let most_specific = layers.iter().find(sets_any);
                let max_wins = most_specific.is_some_and(|layer| layer.initial_expiry_ms.is_none());
                let both = if max_wins { max } else { initial };
                (Some(both), Some(both))
            }
            set => set,
        };
        let classes = ClassRules::of_layers(layers.iter().filter_map(|layer| layer.classes.as_ref()));
        Self {
            initial_expiry_ms,
            max_expiry_ms,
            classes: classes.unwrap_or_default().into_effective(),
            ..Self::or_built_in(policy)
        }
    }

    /// The longest time between two probes of a client that decides alone, in milliseconds. `None`:
    /// it does not probe.
    pub fn own_pause_ms(&self) -> Option<u64> {
        let of_adaptive = self.adaptive.then_some(MAX_PAUSE_MS);
        self.opening_ms(1).into_iter().chain(of_adaptive).min()
    }

    /// The length of the n-th open period in a row, in milliseconds. `n` starts at 1. `None`: only
    /// a manual command ends the open period.
    pub fn opening_ms(&self, n: u32) -> Option<u64> {
        match (self.expiry_strategy, self.expiry) {
            (ExpiryStrategy::Fixed, Expiry::Ms(ms)) => Some(ms),
            (ExpiryStrategy::Fixed, Expiry::Never) => None,
            (ExpiryStrategy::Progressive, _) => {
                let initial = self.initial_expiry_ms?;
                let max = self.max_expiry_ms.unwrap_or(MAX_EXPIRY_MS);
                Some(grown(initial, self.backoff_factor, n.saturating_sub(1), max))
            }
        }
    }
}

/// `min(max, initial * factor^exponent)`, rounded down.
///
/// Uses only multiplications and comparisons of IEEE doubles, whose results are the same on every
/// platform. The results of `powi` and `powf` are not.
fn grown(initial: u64, factor: f64, mut exponent: u32, max: u64) -> u64 {
    let bound = max as f64;
    let mut result = initial as f64;
    let mut base = factor;
    while exponent > 0 && result < bound {
        if exponent & 1 == 1 {
            result *= base;
        }
        // Above the largest bound, the exact value has no effect. Infinity must be avoided, because
        // its product with 0 is not a number.
        base = (base * base).min(1e300);
        exponent >>= 1;
    }
    if result >= bound {
        max
    } else {
        (result as u64).max(1)
    }
}
