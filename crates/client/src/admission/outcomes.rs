//! The queue of report items that one circuit has not sent yet.
//!
//! An item sums up consecutive outcomes. A new one begins wherever the cluster must tell outcomes
//! apart to decide as if it had received them one by one. The queue is bounded, so a long outage of
//! the cluster cannot fill the memory. See "Items" in docs/internals/protocol.md.

pub(crate) mod item_details;
pub(super) mod pending_item;
pub(super) mod recorded;

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use brama_core::policy::{EffectivePolicy, Window, relevance};
use brama_core::report::Summary;

use super::failure_rule::FailureRule;
use super::gate::Effects;
use super::outcomes::pending_item::PendingItem;
use super::outcomes::recorded::Outcomes;
use super::recorder::rate_sample::UnreportedCalls;

/// Further outcomes are dropped. This is enough for about a hundred changes of the state.
const MAX_ITEMS: usize = 128;
/// With so many items, failures of different rules share one, so that none is dropped. The cluster
/// then counts them by the general rule.
const MAX_SEPARATE: usize = 64;
/// No circuit has this generation: the cluster adds its outcomes to the totals only.
pub(super) const STALE_GENERATION: u64 = 0;

#[derive(Debug, Default)]
pub(super) struct PendingOutcomes {
    pub(super) items: VecDeque<PendingItem>,
    /// The rule for the last failure in the last item.
    last_rule: Option<FailureRule>,
    /// The calls since the last regular report, for rates. A slow call counts when it becomes slow.
    pub(super) unreported_calls: UnreportedCalls,
    /// The same calls as in `unreported_calls`, but a slow call counts here when it ends.
    pub(super) unreported_results: UnreportedCalls,
    /// Whether the cluster needs the order within an item, for a window of calls.
    pub(super) keeps_order: bool,
    /// When the current window began, while the client is offline.
    window_began: Option<Instant>,
}

impl PendingOutcomes {
    /// Marks calls as sampled after they were appended as not sampled.
    pub(super) fn mark_sampled(&mut self, generation: Option<u64>, calls: &Summary) {
        // Their item may have been sent. An empty outcome ensures a last one of this generation.
        let none = Outcomes {
            is_unsampled: true,
            ..Outcomes::default()
        };
        self.append(generation, none, None, &mut Effects::default());
        let last = self.items.back_mut().filter(|item| item.generation == generation);
        if let Some(sampled) = last.and_then(|item| item.sampled.as_mut()) {
            *sampled = sampled.then(calls);
        }
    }

    /// Appends outcomes of calls without a permit. `rule`: that of their failures, if they have
    /// any.
    pub(super) fn append(
        &mut self,
        generation: Option<u64>,
        outcomes: Outcomes,
        rule: Option<FailureRule>,
        effects: &mut Effects,
    ) {
        // The cluster finds the rule by the name of the class. A range such as `5xx` can have more
        // classes than an item can name.
        let loses_rule = matches!(rule, Some(FailureRule::Class(_) | FailureRule::Ignored))
            && (self.items.back()).is_some_and(|last| !last.can_name(outcomes.class.as_ref()));
        // An item also has room for only a few different sets of facts.
        let loses_facts = self
            .items
            .back()
            .is_some_and(|last| last.would_lose_facts(&outcomes));
        let is_separate = match (&self.last_rule, &rule) {
            (Some(last), Some(next)) => {
                (!last.allows(next) || loses_rule || loses_facts) && self.items.len() < MAX_SEPARATE
            }
            _ => false,
        };
        // An item with a sample is ready to be sent.
        if !is_separate
            && let Some(last) = self.items.back_mut()
            && last.permit.is_none()
            && last.generation == generation
            && !last.has_sample()
            && last.has_capacity(&outcomes.summary)
        {
            // A slow call was counted when it became slow.
            if !outcomes.ends_slow_call {
                effects.outcomes += outcomes.summary.calls() + outcomes.streams.completed;
            }
            last.add(outcomes, self.keeps_order);
            self.last_rule = rule.or(self.last_rule.take());
            return;
        }
        self.last_rule = rule;
        self.push(PendingItem::new(generation, None, outcomes), effects);
    }

    pub(super) fn push(&mut self, item: PendingItem, effects: &mut Effects) {
        let calls = item.outcomes();
        effects.outcomes += calls;
        if self.items.len() >= MAX_ITEMS || !item.has_capacity(&Summary::default()) {
            effects.dropped += calls;
        } else {
            self.items.push_back(item);
        }
    }

    /// Keeps the waiting outcomes from opening the circuit. Probes keep their generation, so that
    /// the cluster takes their permits back.
    pub(super) fn mark_stale(&mut self) {
        for item in self.items.iter_mut().filter(|item| item.permit.is_none()) {
            item.generation = Some(STALE_GENERATION);
        }
    }

    /// Makes the outcomes stale after each window that passes offline. The cluster counts outcomes
    /// at their report, so the scattered failures of ten minutes would open the circuit together.
    pub(super) fn end_window(&mut self, policy: &EffectivePolicy, now: Instant) {
        // Only the rules for a number of failures and for a rate have a window.
        if policy.failure_count_threshold == 0 && !relevance::has_rate_rules(policy) {
            return;
        }
        let began = *self.window_began.get_or_insert(now);
        let is_over = match policy.window {
            Window::Ms(ms) => now.saturating_duration_since(began) >= Duration::from_millis(ms),
            Window::Calls(calls) => {
                let last = self.items.back();
                last.is_some_and(|item| item.calls.summary.calls() >= u64::from(calls))
            }
        };
        if is_over {
            self.window_began = Some(now);
            self.mark_stale();
            self.join_stale();
        }
    }

    /// The cluster is reachable again.
    pub(super) fn end_offline(&mut self) {
        self.window_began = None;
    }

    /// Joins consecutive stale items, so that a long outage does not fill the queue.
    fn join_stale(&mut self) {
        let is_stale =
            |item: &PendingItem| item.permit.is_none() && item.generation == Some(STALE_GENERATION);
        let mut joined: VecDeque<PendingItem> = VecDeque::new();
        // A joined item can lose classes and facts. That is accepted only if the queue is long.
        let is_long = self.items.len() >= MAX_SEPARATE;
        for item in self.items.drain(..) {
            if let Some(last) = joined.back_mut()
                && is_stale(last)
                && is_stale(&item)
                && last.has_capacity(&item.calls.summary)
                && last.has_capacity(&item.results.summary)
                && (is_long || last.keeps_details_of(&item))
            {
                last.add_stale(item);
            } else {
                joined.push_back(item);
            }
        }
        self.items = joined;
    }
}

#[cfg(test)]
mod tests {
    use brama_core::circuit::StateName;
    use brama_core::command::ReportItem;
    use brama_core::limits::MAX_CLASSES;
    use brama_core::policy::ClassRule;
    use brama_core::report::Outcome;
    use brama_core::{CircuitName, Name};

    use super::*;
    use crate::admission::tests::{start, status, view};
    use crate::admission::view::CachedView;

    struct Test {
        pending: PendingOutcomes,
        policy: EffectivePolicy,
    }

    impl Test {
        fn new() -> Self {
            let rules = [
                ("timeout", ClassRule::MaxAttempts(3)),
                ("reset", ClassRule::MaxAttempts(3)),
                ("404", ClassRule::Ignored),
                ("409", ClassRule::Ignored),
            ];
            let policy = EffectivePolicy {
                classes: rules.map(|(class, rule)| (Name::new(class), rule)).into(),
                ..EffectivePolicy::default()
            };
            let pending = PendingOutcomes::default();
            Self { pending, policy }
        }

        fn add(&mut self, outcomes: Outcomes) {
            let mut status = status(StateName::Closed, 1, 1);
            status.policy = self.policy.clone();
            let view = view(&status);
            let rules = CachedView::of(&view, start()).rules;
            let rule = FailureRule::of(&outcomes, &rules, &view.message.report.unwrap());
            let mut effects = Effects::default();
            self.pending.append(Some(1), outcomes, rule, &mut effects);
            assert_eq!(effects.dropped, 0);
        }

        /// Adds a failure of this class. An empty name means that it has no class.
        fn fail(&mut self, class: &str) {
            let class = (!class.is_empty()).then(|| Name::new(class));
            self.add(Outcomes::failure("boom", class, None));
        }

        /// Takes the waiting items. Returns the classes and the number of failures of each.
        fn items(&mut self) -> Vec<(Vec<String>, u64)> {
            let items = std::mem::take(&mut self.pending.items).into_iter();
            items
                .map(|item| {
                    let classes = item.calls.classes;
                    let names = classes.iter().map(|(class, _)| class.to_string()).collect();
                    (names, item.calls.summary.failures)
                })
                .collect()
        }
    }

    fn named<const N: usize>(classes: [&str; N], failures: u64) -> (Vec<String>, u64) {
        (classes.map(str::to_owned).into(), failures)
    }

    #[test]
    fn an_item_ends_when_the_next_failure_has_another_rule() {
        let mut test = Test::new();
        for class in [
            "timeout", "timeout", "reset", "", "503", "", "404", "409", "timeout",
        ] {
            test.fail(class);
            test.add(Outcome::Success.into());
        }
        let expected = [
            named(["timeout"], 2),
            named(["reset"], 1),
            named(["503"], 3),
            named(["404", "409"], 2),
            named(["timeout"], 1),
        ];
        assert_eq!(test.items(), expected);
    }

    #[test]
    fn the_statuses_of_a_range_share_items_and_keep_their_names() {
        let mut test = Test::new();
        test.policy
            .classes
            .insert("5xx".into(), ClassRule::MaxAttempts(3));
        ["502", "503", "400"]
            .into_iter()
            .for_each(|class| test.fail(class));
        assert_eq!(test.items(), [named(["502", "503"], 2), named(["400"], 1)]);
        // An item has room for only a few names, so these 50 statuses need several items.
        (500..550).for_each(|status| test.fail(&status.to_string()));
        assert_eq!(
            test.items().iter().map(|(names, _)| names.len()).sum::<usize>(),
            50
        );
    }

    #[test]
    fn a_failure_that_asks_to_wait_ends_its_item_if_the_policy_honors_that() {
        for (honors, items) in [(false, 1), (true, 3)] {
            let mut test = Test::new();
            test.policy.honor_retry_after = honors;
            test.fail("");
            for _ in 0..2 {
                let after = Some(Duration::from_secs(5));
                test.add(Outcomes::failure("busy", None, after));
                test.add(Outcome::Success.into());
            }
            assert_eq!(test.items().len(), items);
        }
    }

    #[test]
    fn no_failure_is_dropped_because_rules_alternate() {
        let mut test = Test::new();
        for _ in 0..500 {
            test.fail("timeout");
            test.fail("reset");
        }
        let items = test.items();
        assert_eq!(items.len(), MAX_SEPARATE);
        assert_eq!(items.iter().map(|(_, failures)| failures).sum::<u64>(), 1000);
    }

    #[test]
    fn an_item_has_a_limited_number_of_classes() {
        let mut test = Test::new();
        for n in 0..20 {
            test.fail(&format!("c{n}"));
        }
        let items = test.items();
        assert_eq!((items.len(), items[0].0.len(), items[0].1), (1, MAX_CLASSES, 20));
    }

    /// The stale items after one failure of each class, a whole window apart.
    fn old_items(classes: impl Iterator<Item = String>) -> Vec<ReportItem> {
        let mut test = Test::new();
        test.policy.failure_count_threshold = 50;
        let mut now = start();
        test.pending.end_window(&test.policy, now);
        for class in classes {
            test.add(Outcomes {
                facts: Some(Box::default()),
                ..Outcomes::failure("boom", Some(Name::new(class)), None)
            });
            now += Duration::from_secs(60);
            test.pending.end_window(&test.policy, now);
        }
        let name = CircuitName::new(None, "a").unwrap();
        let items = test.pending.items.into_iter();
        items.map(|item| item.into_item(&name)).collect()
    }

    #[test]
    fn old_failures_keep_their_classes_and_facts() {
        let items = old_items(["400", "503", "400"].map(str::to_owned).into_iter());
        assert_eq!((items.len(), items[0].generation), (1, Some(STALE_GENERATION)));
        let details = items[0].details.as_ref().unwrap();
        assert_eq!(details.classes, [("400".into(), 2), ("503".into(), 1)]);
        // Facts are grouped by class, with the newest group last: one 503, and two 400s.
        let facts: Vec<_> = details.facts.iter().map(|group| group.failures).collect();
        assert_eq!(facts, [1, 2]);
    }

    #[test]
    fn old_failures_lose_classes_only_to_keep_the_queue_short() {
        for (count, keeps_all) in [(40, true), (3000, false)] {
            let items = old_items((0..count).map(|n| format!("c{n}")));
            let details = items.iter().filter_map(|item| item.details.as_ref());
            let named: usize = details.map(|details| details.classes.len()).sum();
            let failures: u64 = items.iter().map(|item| item.summary.failures).sum();
            assert_eq!((named == count, failures), (keeps_all, count as u64));
            assert!(items.len() <= MAX_SEPARATE);
        }
    }

    #[test]
    fn failures_of_a_long_outage_do_not_count_together() {
        let mut test = Test::new();
        test.policy.failure_count_threshold = 50;
        let began = start();
        for second in 0..600 {
            let now = began + Duration::from_secs(second);
            test.pending.end_window(&test.policy, now);
            test.fail("");
        }
        let counts: Vec<_> = test
            .pending
            .items
            .iter()
            .map(|item| item.calls.summary.failures)
            .collect();
        // The window is 10 s. Only the failures of the last window still count.
        assert_eq!(counts, [590, 10]);
        assert_eq!(test.pending.items[0].generation, Some(STALE_GENERATION));
        assert_eq!(test.pending.items[1].generation, Some(1));
    }
}
