//! Counts the failures of a report item by their [meaning](crate::report::meaning).

use crate::policy::{EffectivePolicy, class_entry};
use crate::report::meaning::{Finding, Group, Meaning};
use crate::types::ids::Name;

/// The failures of an item that mean more than that the call has failed.
#[derive(Clone, Debug, Default)]
pub(super) struct Meanings {
    pub(super) timeouts: u64,
    pub(super) throttled: u64,
    /// The part of `throttled` that a rate limit has refused. The others only state a time to
    /// retry.
    pub(super) rate_limited: u64,
    pub(super) wrong: u64,
    /// The part of `wrong` that facts show. A failure that only has such a class can be one that
    /// the program has reported on purpose.
    pub(super) wrong_by_facts: u64,
    /// The part of `wrong` that is [routine](Finding::is_routine). Only the controller reads it.
    pub(super) routine: u64,
    /// That of the last failure with facts, or else of the last class.
    pub(super) last: Option<Finding>,
}

/// What an item says about its failures.
pub(super) struct Failures<'a> {
    /// Their number, without those that the policy ignores. `classes` names those too.
    pub(super) total: u64,
    pub(super) classes: &'a [(Name, u64)],
    pub(super) findings: &'a [Group<Finding>],
    pub(super) has_retry_after: bool,
    /// Whether the facts show a rate limit.
    pub(super) has_rate_limit: bool,
}

impl Meanings {
    pub(super) fn of(failures: &Failures<'_>, policy: &EffectivePolicy, has_ranges: bool) -> Self {
        let mut counts = Self::default();
        if failures.total == 0 {
            return counts;
        }
        // A class with a rule of its own wins over the facts, and fails as that rule says.
        let has_rule = |class: &Name| class_entry(&policy.classes, class, has_ranges).is_some();
        let findings =
            || (failures.findings.iter()).filter(|group| !group.class.as_ref().is_some_and(has_rule));
        let mut last = Meaning::Failure;
        for (class, count) in failures.classes {
            let own = findings().filter(|group| group.class.as_ref() == Some(class));
            last = match Meaning::of_class(class) {
                Meaning::WrongRequest if has_rule(class) => Meaning::Failure,
                meaning => meaning,
            };
            let left = own.fold(*count, |left, group| left.saturating_sub(group.failures));
            counts.add(last, left, failures.total);
            counts.add_routine(&Finding::unnamed(last), Some(class), left);
        }
        let without_facts =
            findings().fold(failures.total, |left, group| left.saturating_sub(group.failures));
        if failures.has_retry_after && without_facts > 0 {
            counts.throttled = counts.throttled.max(1);
            last = if last == Meaning::Failure {
                Meaning::Throttled
            } else {
                last
            };
        }
        for group in findings() {
            counts.add(group.shared.meaning, group.failures, failures.total);
            counts.add_routine(&group.shared, group.class.as_ref(), group.failures);
            last = group.shared.meaning;
            if last == Meaning::WrongRequest {
                counts.wrong_by_facts = counts
                    .wrong_by_facts
                    .saturating_add(group.failures)
                    .min(counts.wrong);
            }
        }
        let by_class = (failures.classes.iter())
            .filter(|(class, _)| Meaning::of_class(class) == Meaning::Throttled)
            .fold(0, |sum: u64, (_, count)| sum.saturating_add(*count));
        counts.rate_limited = match failures.has_rate_limit {
            true => counts.throttled,
            false => counts.throttled.min(by_class),
        };
        counts.last = Some(Finding {
            meaning: last,
            code: failures
                .findings
                .last()
                .and_then(|group| group.shared.code.clone()),
        });
        counts
    }

    fn add_routine(&mut self, finding: &Finding, class: Option<&Name>, failures: u64) {
        if finding.is_routine(class.map(Name::as_str)) {
            self.routine = self.routine.saturating_add(failures).min(self.wrong);
        }
    }

    fn add(&mut self, meaning: Meaning, failures: u64, most: u64) {
        let sum = match meaning {
            Meaning::Timeout => &mut self.timeouts,
            Meaning::Throttled => &mut self.throttled,
            Meaning::WrongRequest => &mut self.wrong,
            Meaning::Failure => return,
        };
        *sum = sum.saturating_add(failures).min(most);
    }
}
