//! What the rules of a policy mean: which of them apply, and which figures meet them.
//!
//! The state machine evaluates the rules on the exact calls of a circuit. `brama try-policy`
//! evaluates them on the lowest and the highest counts that its history allows. Both call these
//! functions, so each rule is defined once.

use crate::event::RuleKind;
use crate::feature_level::FeatureLevel;
use crate::limits::MAX_EXPIRY_MS;
use crate::policy::{EffectivePolicy, Window};

/// The rules for the calls in the window, in the order in which they are checked.
pub const WINDOW_RULES: [RuleKind; 3] = [
    RuleKind::FailureCount,
    RuleKind::FailureRate,
    RuleKind::SlowCallRate,
];
/// A window consists of this many buckets, and moves by one bucket at a time.
pub const BUCKETS: u64 = 10;
/// Clients report at least this often, in milliseconds.
const REPORT_INTERVAL_MS: u64 = 1000;

/// The threshold of one of the [`WINDOW_RULES`]. `None`: the policy does not have this rule.
#[inline]
pub fn threshold(kind: RuleKind, policy: &EffectivePolicy) -> Option<f64> {
    let threshold = match kind {
        RuleKind::FailureCount => f64::from(policy.failure_count_threshold),
        RuleKind::FailureRate => policy.failure_rate_threshold,
        _ if policy.slow_call_duration_ms == 0 => return None,
        // An adaptive circuit sheds slow calls. The built-in threshold must not open it.
        _ if policy.adaptive && policy.slow_call_rate_threshold >= 1.0 => return None,
        _ => policy.slow_call_rate_threshold,
    };
    (threshold != 0.0).then_some(threshold)
}

/// The figure of one of the [`WINDOW_RULES`] if it reaches the threshold: the number of the
/// `counted` calls, or their share of all `calls`.
#[inline]
pub fn figure_if_met(kind: RuleKind, threshold: f64, counted: u64, calls: u64) -> Option<f64> {
    // The result of a division is the double that is closest to the exact value. So 7 of 100 calls
    // reach the threshold 0.07, on every platform.
    let figure = match kind {
        RuleKind::FailureCount => counted as f64,
        _ => counted as f64 / calls as f64,
    };
    (figure >= threshold).then_some(figure)
}

/// The calls that a window needs before a rate counts. A full window of calls is always enough.
/// With buckets, it can have as few as nine tenths of its length.
#[inline]
pub fn minimum_calls(policy: &EffectivePolicy, level: FeatureLevel) -> u64 {
    let full = match policy.window {
        Window::Calls(calls) if level.has_exact_windows() => calls,
        Window::Calls(calls) => calls - calls / 10,
        Window::Ms(_) => u32::MAX,
    };
    policy.minimum_calls.min(full).max(1).into()
}

/// The time in which all clients report to a window of time, in milliseconds. After a period
/// without calls, a rate waits this long for them.
pub fn report_interval_ms(window_ms: u64) -> u64 {
    (window_ms / BUCKETS).min(REPORT_INTERVAL_MS)
}

/// The longest open period that `retry_after` can cause, in milliseconds.
pub fn longest_expiry_ms(policy: &EffectivePolicy) -> u64 {
    policy.max_expiry_ms.unwrap_or(MAX_EXPIRY_MS)
}
