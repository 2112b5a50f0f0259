//! Adapts a fleet's policy for the state machine of one process, which has no other reporters, no
//! controller and no defaults. See "Offline breaker" in docs/internals/protocol.md.

use brama_core::FeatureLevel;
use brama_core::limits::MAX_EXPIRY_MS;
use brama_core::policy::{EffectivePolicy, Expiry, ExpiryStrategy, Policy, built_in};

/// With a higher `min_reporters`, one process could never open the circuit.
pub(in crate::admission) fn for_one_reporter(policy: &Policy) -> Policy {
    Policy {
        min_reporters: Some(1),
        ..policy.clone()
    }
}

/// Returns a policy that sets every option, so that it needs no defaults.
pub(in crate::admission) fn without_inheritance(policy: &EffectivePolicy) -> Policy {
    // At feature level 1, a cluster accepts an `initial_expiry` above `max_expiry`. This machine
    // has the newest level, and would refuse that.
    let max = policy.max_expiry_ms.unwrap_or(u64::MAX);
    let own = Policy {
        initial_expiry_ms: policy.initial_expiry_ms.map(|initial| initial.min(max)),
        ..policy.all_values()
    };
    for_one_reporter(&with_own_pause(own, policy))
}

/// The program's policy `own`, with the open period that a node would send if it is adaptive.
pub(in crate::admission) fn as_declared(own: &Policy, defaults: Option<&EffectivePolicy>) -> Policy {
    let defaults = defaults.map(as_defaults).unwrap_or_default();
    let effective = EffectivePolicy::resolve_values(FeatureLevel::NEWEST, &[own, &defaults]);
    with_own_pause(own.clone(), &effective)
}

/// One process cannot adapt, so an adaptive circuit gets a short, fixed open period.
fn with_own_pause(mut own: Policy, effective: &EffectivePolicy) -> Policy {
    if effective.adaptive {
        own.expiry = effective.own_pause_ms().map(Expiry::Ms);
        own.expiry_strategy = Some(ExpiryStrategy::Fixed);
    }
    own
}

/// The cluster's default policy as the defaults of the machine. `initial_expiry` and `max_expiry`
/// stay unset if they follow from `expiry`, because the circuit can have another `expiry`.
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
