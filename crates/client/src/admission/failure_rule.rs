//! Finds the rule of the policy that counts a failure: that of its class, or the general one.
//!
//! The cluster applies one rule to all failures of a report item. So the client begins a new item
//! when the next failure has another rule. The cluster then decides as if it had got the outcomes
//! one by one.

use brama_core::Name;
use brama_core::report::Summary;
use brama_proto::v1;

use super::outcomes::recorded::Outcomes;
use super::view::Rules;

/// The rule for a failure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum FailureRule {
    /// `max_attempts` of the policy, and the rules for the window.
    General,
    /// `max_attempts` of the class or the range of statuses with this name.
    Class(Name),
    /// The failure is an ignored outcome.
    Ignored,
    /// `honor_retry_after`: the failure opens the circuit at once.
    RetryAfter,
}

impl FailureRule {
    /// `None`: there is no failure.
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

    /// Whether an item can have a failure with the rule `next` after one with this rule.
    pub(super) fn allows(&self, next: &Self) -> bool {
        self == next && *self != Self::RetryAfter
    }
}

/// What the outcome of a call is to the rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Success,
    Failure,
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
