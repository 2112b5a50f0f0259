//! Adapts a circuit's policy for the [offline breaker](super).
//!
//! That breaker decides in this process while the cluster cannot. It runs the cluster's own state
//! machine, but a policy for a fleet does not fit one process as it is:
//!
//! - A policy can demand failures from several clients, its *reporters*. With a `min_reporters` of
//!   2, one process could never open the circuit. So the value becomes 1.
//! - For an adaptive circuit, the cluster decides when calls stop and resume. One process cannot do
//!   that. So its breaker gets a short, fixed *open period*, the time for which it stays open. The
//!   names here call that period its *own pause*.
//! - The cluster fills unset options from its defaults. A new state machine does not have these
//!   defaults, so the client must supply the values.
//!
//! A [`Policy`] has only the options that somebody has set. An [`EffectivePolicy`] has a value for
//! each option.

use brama_core::FeatureLevel;
use brama_core::limits::MAX_EXPIRY_MS;
use brama_core::policy::{EffectivePolicy, Expiry, ExpiryStrategy, Policy, built_in};

/// Returns the policy with `min_reporters` 1, because there are no other clients.
pub(in crate::admission) fn for_one_reporter(policy: &Policy) -> Policy {
    Policy {
        min_reporters: Some(1),
        ..policy.clone()
    }
}

/// Returns a policy that sets every option, so that it needs no defaults.
pub(in crate::admission) fn without_inheritance(policy: &EffectivePolicy) -> Policy {
    // The *feature level* is the version of the rules that all nodes of a cluster have agreed to
    // use. At level 1, a cluster accepts an `initial_expiry` above `max_expiry`. The state machine
    // here uses the newest level, and would refuse that.
    let max = policy.max_expiry_ms.unwrap_or(u64::MAX);
    let own = Policy {
        initial_expiry_ms: policy.initial_expiry_ms.map(|initial| initial.min(max)),
        ..policy.all_values()
    };
    for_one_reporter(&with_own_pause(own, policy))
}

/// Returns `own`, the policy that the program has declared, in the form for the offline breaker.
/// The circuit can be adaptive by `own` or by the cluster's `defaults`. It then gets the short open
/// period that a node would send.
pub(in crate::admission) fn as_declared(own: &Policy, defaults: Option<&EffectivePolicy>) -> Policy {
    let defaults = defaults.map(as_defaults).unwrap_or_default();
    let effective = EffectivePolicy::resolve_values(FeatureLevel::NEWEST, &[own, &defaults]);
    with_own_pause(own.clone(), &effective)
}

/// Gives `own` a short, fixed open period if the circuit is adaptive.
fn with_own_pause(mut own: Policy, effective: &EffectivePolicy) -> Policy {
    if effective.adaptive {
        own.expiry = effective.own_pause_ms().map(Expiry::Ms);
        own.expiry_strategy = Some(ExpiryStrategy::Fixed);
    }
    own
}

/// Turns the cluster's default policy into the defaults of the machine.
///
/// With the progressive strategy, the open period grows from `initial_expiry` to `max_expiry`. If
/// nobody sets these two options, they are computed from `expiry`. This function leaves them unset
/// if they have the computed values. The machine then computes them from the circuit's own
/// `expiry`, which can differ from the default one.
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
