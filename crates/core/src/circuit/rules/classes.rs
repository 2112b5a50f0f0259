//! Decides which rule counts the failures of a report item, by their error class.
//!
//! A policy can ignore a class, or give it a limit of its own. All other failures count for the
//! general rules. So do the failures of an item whose classes have different rules, because their
//! order is not known.

use serde::{Deserialize, Serialize};

use super::reporters::RunReporters;
use crate::limits::MAX_CLASSES;
use crate::policy::{ClassRule, ClassRules, class_entry};
use crate::report::Summary;
use crate::report::meaning::Finding;
use crate::types::ids::Name;

/// What the failures of a report item count for.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum FailuresCount<'a> {
    /// For the general rules.
    Generally,
    /// For the run of this class or range, which opens the circuit at this length.
    ForClass(&'a Name, u32),
    /// They are ignored outcomes.
    NotAtAll,
}

impl<'a> FailuresCount<'a> {
    /// The rule for all failures of an item. If they have different ones, the general rules apply
    /// to all of them: the order of the failures is not known, so no run would be exact.
    pub(crate) fn of(
        summary: &Summary,
        classes: &[(Name, u64)],
        rules: &'a ClassRules,
        has_ranges: bool,
    ) -> Self {
        let named = classes.iter().map(|(_, failures)| *failures);
        if rules.is_empty() || named.fold(0, u64::saturating_add) < summary.failures {
            return Self::Generally;
        }
        let mut counts = classes
            .iter()
            .map(|(class, _)| match class_entry(rules, class, has_ranges) {
                Some((name, ClassRule::MaxAttempts(max))) => Self::ForClass(name, *max),
                Some((_, ClassRule::Ignored)) => Self::NotAtAll,
                None => Self::Generally,
            });
        // Below the level of ranges, a class that an item names twice has no run of its own.
        let can_share = |first: &Self| has_ranges || classes.len() == 1 || *first == Self::NotAtAll;
        let first = counts.next().filter(can_share);
        first
            .filter(|first| counts.all(|other| other == *first))
            .unwrap_or(Self::Generally)
    }
}

/// The summary of the same outcomes, with the failures as ignored ones.
pub(crate) fn without_failures(summary: &Summary) -> Summary {
    Summary {
        failures: 0,
        leading_failures: 0,
        longest_failures: 0,
        trailing_failures: 0,
        leading_successes: summary.successes,
        ignored: summary.ignored.saturating_add(summary.failures),
        ..*summary
    }
}

/// What a circuit remembers about classes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct ClassCounts {
    /// The current runs of the classes with a rule of their own.
    pub(crate) runs: Vec<ClassRun>,
    /// The classes of the last report that had some.
    pub(crate) last: Vec<(Name, u64)>,
    /// What the last failure means.
    #[serde(with = "crate::feature_level::since_11")]
    pub(crate) last_finding: Option<Finding>,
}

/// Failures of a class without a success between them.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct ClassRun {
    pub(crate) class: Name,
    pub(crate) failures: u32,
    pub(crate) reporters: RunReporters,
}

impl ClassCounts {
    pub(crate) fn run(&mut self, class: &Name) -> &mut ClassRun {
        let found = self.runs.iter().position(|run| run.class == *class);
        let at = found.unwrap_or_else(|| {
            // More runs than classes: the policy has changed since the last success.
            if self.runs.len() == MAX_CLASSES {
                self.runs.remove(0);
            }
            self.runs.push(ClassRun {
                class: class.clone(),
                failures: 0,
                reporters: RunReporters::default(),
            });
            self.runs.len() - 1
        });
        &mut self.runs[at]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_with_different_rules_count_generally() {
        let name = |text: &str| Name::new(text);
        let rules: ClassRules = [
            (name("timeout"), ClassRule::MaxAttempts(3)),
            (name("reset"), ClassRule::MaxAttempts(3)),
            (name("404"), ClassRule::Ignored),
            (name("409"), ClassRule::Ignored),
            (name("5xx"), ClassRule::MaxAttempts(2)),
            (name("504"), ClassRule::MaxAttempts(7)),
        ]
        .into();
        let summary = Summary {
            failures: 4,
            ..Summary::default()
        };
        let judged = |classes: &[(&str, u64)]| {
            let classes: Vec<_> = classes.iter().map(|(class, n)| (name(class), *n)).collect();
            match FailuresCount::of(&summary, &classes, &rules, true) {
                FailuresCount::Generally => "generally".to_owned(),
                FailuresCount::ForClass(class, max) => format!("{class} {max}"),
                FailuresCount::NotAtAll => "not at all".to_owned(),
            }
        };
        assert_eq!(judged(&[("timeout", 4)]), "timeout 3");
        assert_eq!(judged(&[("404", 4)]), "not at all");
        assert_eq!(judged(&[("404", 3), ("409", 1)]), "not at all");
        assert_eq!(judged(&[("502", 3), ("503", 1)]), "5xx 2");
        for classes in [
            &[][..],
            &[("503", 2), ("504", 2)],
            &[("timeout", 3)],
            &[("404", 3)],
            &[("unknown", 4)],
            &[("timeout", 2), ("reset", 2)],
            &[("timeout", 2), ("404", 2)],
        ] {
            assert_eq!(judged(classes), "generally", "{classes:?}");
        }
    }

    #[test]
    fn a_circuit_remembers_a_limited_number_of_runs() {
        let mut counts = ClassCounts::default();
        for n in 0..100 {
            counts.run(&Name::new(n.to_string())).failures = n;
        }
        assert_eq!(counts.runs.len(), 16);
        assert_eq!(counts.run(&Name::new("99")).failures, 99);
    }
}
