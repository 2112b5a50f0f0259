//! Finds the rule of the policy that counts a failure.
//!
//! The *class* of a failure is a name such as `timeout` or `503`. A policy can give a class its own
//! rule. All other failures count by the policy's *general* rule. For example, a policy opens the
//! circuit after 3 timeouts in a row, and ignores each 404. Its general rule opens the circuit
//! after 5 other failures in a row.
//!
//! A client reports many outcomes together in one *item*, and the cluster applies one rule to all
//! failures of an item. So the client begins a new item when the next failure has another rule: two
//! timeouts and then a 503 become two items. The cluster then decides as if it had got the outcomes
//! one by one.

use brama_core::Name;
use brama_core::report::Summary;
use brama_proto::v1;

use super::outcomes::recorded::Outcomes;
use super::view::Rules;

/// The rule for a failure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum FailureRule {
    /// The policy's general rule: its `max_attempts`, and its thresholds for the rate or the number
    /// of recent failures.
    General,
    /// The `max_attempts` of the class with this name. The name can also be a range of HTTP
    /// statuses, such as `5xx`.
    Class(Name),
    /// The policy ignores the failure's class.
    Ignored,
    /// The dependency has stated a time to retry, and the policy has `honor_retry_after`. So this
    /// one failure opens the circuit.
    RetryAfter,
}

impl FailureRule {
    /// Returns the rule for the failure in `outcomes`, or `None` if there is no failure. `rules`
    /// and `reporting` are what the cluster has told the client about the policy.
    pub(super) fn of(outcomes: &Outcomes, rules: &Rules, reporting: &v1::Reporting) -> Option<Self> {
        if outcomes.summary.failures == 0 {
            return None;
        }
        let class = outcomes.class.as_ref();
        Some(match rules.class(class) {
            Some(rule) if rule.ignored => Self::Ignored,
            _ if reporting.retry_after && outcomes.retry_after_ms.is_some_and(|ms| ms > 0) => {
                Self::RetryAfter
            }
            _ => rules.rule_name(class).map_or(Self::General, Self::Class),
        })
    }

    /// Whether a failure with the rule `next` may follow one with this rule in the same item. The
    /// rules must be equal. A failure with a time to retry must be the last failure of its item.
    pub(super) fn allows(&self, next: &Self) -> bool {
        self == next && *self != Self::RetryAfter
    }
}

/// How the outcome of a call counts once its rule is known. A failure of an ignored class is
/// `Ignored`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Success,
    Failure,
    /// The call has run for longer than the policy's `slow_call_duration`. It need not have ended.
    Slow,
    Ignored,
}

impl Kind {
    pub(super) fn of(summary: &Summary, rule: Option<&FailureRule>) -> Self {
        match rule {
            Some(FailureRule::Ignored) => Self::Ignored,
            Some(_) => Self::Failure,
            None if summary.successes > 0 => Self::Success,
            None if summary.slow > 0 => Self::Slow,
            None => Self::Ignored,
        }
    }
}
