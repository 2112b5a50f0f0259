//! Which kinds of rules a policy has. Computed once for all circuits with the same policy, because
//! every report asks for it.

use super::window::WindowOptions;
use crate::policy::EffectivePolicy;
use crate::policy::relevance::has_rate_rules;

/// The rules of a policy for closed circuits, besides `max_attempts`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RuleSet {
    /// Whether there are none.
    pub(crate) is_empty: bool,
    /// `None`: no rule counts the calls in the window.
    pub(crate) window: Option<WindowOptions>,
    /// Whether runs of failures depend on classes or reporters.
    pub(crate) has_several_runs: bool,
}

impl RuleSet {
    pub(crate) fn of(policy: &EffectivePolicy) -> Self {
        let needs_window = policy.failure_count_threshold > 0 || has_rate_rules(policy);
        let has_several_runs = policy.min_reporters > 1 || !policy.classes.is_empty();
        Self {
            is_empty: !needs_window && !has_several_runs && !policy.honor_retry_after && !policy.adaptive,
            window: needs_window.then(|| WindowOptions::of(policy)),
            has_several_runs,
        }
    }
}
