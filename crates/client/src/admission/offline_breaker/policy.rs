//! The policy of the [offline breaker](super).

use brama_core::FeatureLevel;
use brama_core::limits::MAX_EXPIRY_MS;
use brama_core::policy::{EffectivePolicy, Expiry, ExpiryStrategy, Policy, built_in};

/// The policy of the program, for one process: there are no other reporters.
pub(in crate::admission) fn for_one_reporter(policy: &Policy) -> Policy {
    Policy {
        min_reporters: Some(1),
        ..policy.clone()
    }
}

/// A policy with every option set, because the machine has no defaults to inherit.
pub(in crate::admission) fn without_inheritance(policy: &EffectivePolicy) -> Policy {
    // At feature level 1, a cluster accepts an `initial_expiry` above `max_expiry`.
    let max = policy.max_expiry_ms.unwrap_or(u64::MAX);
    let own = Policy {
        initial_expiry_ms: policy.initial_expiry_ms.map(|initial| initial.min(max)),
        ..policy.all_values()
    };
    for_one_reporter(&with_own_pause(own, policy))
}

/// The policy of the program, with the open period that a node would send for it.
pub(in crate::admission) fn as_declared(own: &Policy, defaults: Option<&EffectivePolicy>) -> Policy {
    let defaults = defaults.map(as_defaults).unwrap_or_default();
    let effective = EffectivePolicy::resolve_values(FeatureLevel::NEWEST, &[own, &defaults]);
    with_own_pause(own.clone(), &effective)
}

/// An adaptive circuit has short, fixed open periods in a client that decides alone.
fn with_own_pause(mut own: Policy, effective: &EffectivePolicy) -> Policy {
    if effective.adaptive {
        own.expiry = effective.own_pause_ms().map(Expiry::Ms);
        own.expiry_strategy = Some(ExpiryStrategy::Fixed);
    }
    own
}

/// The cluster's defaults, without the range of the progressive strategy if it follows from
/// `expiry`: the circuit may have another one.
pub(in crate::admission) fn as_defaults(policy: &EffectivePolicy) -> Policy {
    let expiry_ms = match policy.expiry {
        Expiry::Ms(ms) => Some(ms),
        Expiry::Never => None,
    };
    let max_ms = expiry_ms.map(|ms| ms.saturating_mul(built_in::MAX_EXPIRY_FACTOR).min(MAX_EXPIRY_MS));
    let follows = policy.initial_expiry_ms == expiry_ms && policy.max_expiry_ms == max_ms;
    let mut defaults = without_inheritance(policy);
    if follows {
        (defaults.initial_expiry_ms, defaults.max_expiry_ms) = (None, None);
    }
    defaults
}
