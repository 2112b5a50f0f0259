//! Which outcomes can change a decision.
//!
//! A client does not report a success at once if it cannot change a decision. A node selects
//! [events](crate::event::relevance) by the same functions, so a new way of counting needs changes
//! in this file only.
//!
//! A closed circuit counts consecutive failures. So a success has an effect only after a failure,
//! and a failure always has an effect.

use crate::policy::{ClassRule, EffectivePolicy};

/// Whether a single failure can open a closed circuit with this policy. Otherwise a client can add
/// failures to its next regular report.
pub fn failure_matters(policy: &EffectivePolicy) -> bool {
    has_run_rules(policy) || policy.failure_count_threshold > 0 || policy.honor_retry_after
}

/// Whether the policy has rules that count consecutive failures.
pub fn has_run_rules(policy: &EffectivePolicy) -> bool {
    let own_run = |rule: &ClassRule| matches!(rule, ClassRule::MaxAttempts(max) if *max != u32::MAX);
    policy.max_attempts != u32::MAX || policy.classes.values().any(own_run)
}

/// Whether the policy has rules that compare rates. Then a client reports the calls for the rates
/// at the same time, successful or not: see [`Sample`](crate::report::Sample).
pub fn has_rate_rules(policy: &EffectivePolicy) -> bool {
    policy.failure_rate_threshold > 0.0 || policy.slow_call_duration_ms > 0
}

/// Whether the next success can change a decision. `failure_count`: of the closed circuit.
#[inline]
pub const fn success_matters(failure_count: u32) -> bool {
    failure_count > 0
}
