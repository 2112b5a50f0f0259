//! The policy that applies to a circuit: every option has a value.

use super::table::OPTIONS;
use super::{ClassRules, EffectivePolicy, Expiry, ExpiryStrategy, OptionSet, Origin, Policy, built_in};
use crate::feature_level::FeatureLevel;
use crate::limits::MAX_EXPIRY_MS;
use crate::status::shedding::MAX_PAUSE_MS;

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
