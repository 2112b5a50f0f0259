//! The outcomes of one circuit that wait for their report, in their order.
//!
//! A client does not report each call. It sums calls up in *items*, the entries of a report. For
//! example, 1,000 successes and then 2 timeouts are one item. A new item begins where the cluster
//! must tell outcomes apart: for another generation, for a probe, and for a failure that another
//! rule of the policy counts.
//!
//! While the cluster is unreachable, the client is *offline*, and items pile up. Their failures
//! must not open the circuit long after they happened. So old items become *stale*: they get
//! generation 0. The cluster adds such items only to its statistics, the *totals*.
//!
//! Terms:
//!
//! - A *generation* is a number that rises with each change of the circuit's state. A call belongs
//!   to the generation that has admitted it, and only calls of the current one can change the
//!   state.
//! - A *probe* is a call that a half-open circuit admits to test the dependency. A *permit* is the
//!   cluster's permission for one probe.
//! - The *class* of a failure is a name such as `timeout` or `503`. A policy can have a *rule* for
//!   a class, which ignores its failures or counts them separately.
//! - The *facts* of a failure are what the client has read from its error, such as a status or a
//!   code. The cluster uses them to tell a wrong request, such as a 404, from an outage.
//! - A large fleet cannot report every call at once. So each client chooses some calls at random,
//!   and reports those *sampled* calls at once. Only sampled calls then count for the rule about
//!   consecutive failures.
//! - The *window* of a policy is the recent calls that its rules for a rate or a number of failures
//!   look at. It is a time, such as 10 s, or a number of calls.
//! - A call is *slow* from the moment at which it has run for the policy's `slow_call_duration`,
//!   even if it never ends.

pub(crate) mod item_details;
pub(super) mod pending_item;
pub(super) mod recorded;

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use brama_core::command::PermitId;
use brama_core::policy::{EffectivePolicy, Window, relevance};
use brama_core::report::Summary;

use super::failure_rule::FailureRule;
use super::gate::Effects;
use super::outcomes::pending_item::PendingItem;
use super::outcomes::recorded::Outcomes;
use super::recorder::rate_sample::UnreportedCalls;

/// The most items that one circuit may have waiting. Further outcomes are dropped. A generation
/// usually needs one item, and each probe needs one. So this is enough for about a hundred changes
/// of the state without contact to the cluster.
const MAX_ITEMS: usize = 128;
/// Once this many items wait, failures with different rules share an item, so that none is dropped.
/// The cluster then counts them by the policy's general rule, and not by the rules of their
/// classes.
const MAX_SEPARATE: usize = 64;
/// No circuit has this generation: the cluster adds its outcomes to the totals only.
pub(super) const STALE_GENERATION: u64 = 0;

/// The items that wait.
#[derive(Debug, Default)]
pub(super) struct PendingOutcomes {
    pub(super) items: VecDeque<PendingItem>,
    /// The rule for the last failure in the last item.
    last_rule: Option<FailureRule>,
    /// The calls since the last regular report, which goes out about once a second. The next
    /// regular report states them all, and the cluster computes its rates from them. A slow call
    /// counts here when it becomes slow.
    pub(super) unreported_calls: UnreportedCalls,
    /// The same calls as in `unreported_calls`, but a slow call counts here when it ends.
    pub(super) unreported_results: UnreportedCalls,
    /// Whether the cluster wants the order of the successes and failures within an item. It needs
    /// that for a window of the last N calls.
    pub(super) keeps_order: bool,
    /// When the current window began, while the client is offline. At its end, the waiting items
    /// become stale.
    window_began: Option<Instant>,
}

impl PendingOutcomes {
    /// Marks calls as sampled after they were appended as not sampled.
    pub(super) fn mark_sampled(&mut self, generation: Option<u64>, calls: &Summary) {
        // The item with these calls may have been sent already. Appending an empty outcome ensures
        // that the last item has this generation, and can take the mark.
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

    /// Appends outcomes of calls without a permit of the cluster. `rule` is the rule that counts
    /// their failures, or `None` if there is no failure.
    pub(super) fn append(
        &mut self,
        generation: Option<u64>,
        outcomes: Outcomes,
        rule: Option<FailureRule>,
        effects: &mut Effects,
    ) {
        // The cluster finds a failure's rule by the name of its class, and an item has room for
        // only a few names. A rule for a range such as `5xx` can cover more classes than that. A
        // failure whose name does not fit needs a new item.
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
        // The outcomes join the last item if they can. They cannot if that item is a probe's, has
        // another generation, or is full. Nor can they if it already states its calls for the rates
        // (`has_sample`), because it is then ready to be sent.
        if !is_separate
            && let Some(last) = self.items.back_mut()
            && last.permit.is_none()
            && last.generation == generation
            && !last.has_sample()
            && last.has_room(&outcomes.summary)
        {
            // `effects` has the client's metrics. A slow call was counted there when it became
            // slow.
            if !outcomes.ends_slow_call {
                effects.outcomes += outcomes.summary.calls();
            }
            last.add(outcomes, self.keeps_order);
            self.last_rule = rule.or(self.last_rule.take());
            return;
        }
        self.last_rule = rule;
        self.push(PendingItem::new(generation, None, outcomes), effects);
    }

    /// Appends the outcome of a call with a permit of the cluster.
    pub(super) fn append_probe(
        &mut self,
        generation: Option<u64>,
        permit: PermitId,
        outcomes: Outcomes,
        effects: &mut Effects,
    ) {
        self.push(PendingItem::new(generation, Some(permit), outcomes), effects);
    }

    fn push(&mut self, item: PendingItem, effects: &mut Effects) {
        let calls = item.calls.summary.calls();
        effects.outcomes += calls;
        if self.items.len() >= MAX_ITEMS || !item.has_room(&Summary::default()) {
            effects.dropped += calls;
        } else {
            self.items.push_back(item);
        }
    }

    /// Makes the waiting outcomes stale, so that they cannot open the circuit. The client does this
    /// when they are too old, or when the dependency has recovered since. Probes keep their
    /// generation, so that the cluster takes their permits back.
    pub(super) fn mark_stale(&mut self) {
        for item in self.items.iter_mut().filter(|item| item.permit.is_none()) {
            item.generation = Some(STALE_GENERATION);
        }
    }

    /// Makes the waiting outcomes stale each time that a whole window has passed while the client
    /// is offline. The cluster counts outcomes at the time of their report. So without this, the
    /// scattered failures of ten minutes would open the circuit together.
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
        let is_crowded = self.items.len() >= MAX_SEPARATE;
        for item in self.items.drain(..) {
            if let Some(last) = joined.back_mut()
                && is_stale(last)
                && is_stale(&item)
                && last.has_room(&item.calls.summary)
                && last.has_room(&item.results.summary)
                && (is_crowded || last.keeps_details_of(&item))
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

    /// The waiting outcomes of one circuit, and the policy that gives each failure its rule.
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
            // Find the failure's rule as the client does, from the cluster's message for this
            // policy.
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
        // "timeout" and "reset" each have a count of their own. A 503 and the two failures without
        // a class have the general rule. 404 and 409 are both ignored.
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
            // With `honor_retry_after`, the plain failure and each "busy" begin an item of their
            // own.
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

    /// Adds one failure for each of these classes, and lets a whole window pass after each. Returns
    /// the stale items that result.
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
