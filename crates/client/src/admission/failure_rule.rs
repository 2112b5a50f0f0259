//! Finds the rule of the policy that counts a failure. An item has the failures of one rule.
//! See "Items" in docs/internals/protocol.md.

use brama_core::Name;
use brama_core::report::Summary;
use brama_proto::v1;

use super::outcomes::recorded::Outcomes;
use super::view::Rules;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum FailureRule {
    /// The policy's `max_attempts`, and its thresholds for the rate or the number of failures.
    General,
    /// The `max_attempts` of this class, or of a range of statuses such as `5xx`.
    Class(Name),
    Ignored,
    /// With `honor_retry_after`, one failure with a time to retry opens the circuit.
    RetryAfter,
}

impl FailureRule {
    /// `None`: `outcomes` has no failure.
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

    /// Whether a failure with the rule `next` may follow in the same item.
    pub(super) fn allows(&self, next: &Self) -> bool {
        self == next && *self != Self::RetryAfter
    }
}

/// How an outcome counts under its rule. A failure of an ignored class is `Ignored`.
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
