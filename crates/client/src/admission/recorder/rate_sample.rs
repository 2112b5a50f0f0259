//! Fills the field `sample` of items, so that the timing of reports does not distort a rate.
//!
//! Failures are reported earlier than successes, which would make a failure rate look too high. So
//! the cluster computes rates only from `sample`, which is empty in an early report, and has all
//! calls since the previous regular report in a regular one.
//!
//! An item has a slow call in `calls` when it becomes slow, and in `results` when it ends. Each of
//! the two has its own sample. See "Sampling" in docs/internals/protocol.md.

use std::collections::VecDeque;

use brama_core::Name;
use brama_core::limits::MAX_OUTCOMES;
use brama_core::report::{CallResults, Order, Sample, Summary};

use crate::admission::outcomes::PendingOutcomes;
use crate::admission::outcomes::item_details::{joined_order, known_order};
use crate::admission::outcomes::pending_item::PendingItem;
use crate::admission::view::{CachedView, Rules};

/// Why the outcomes of a circuit are reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReportKind {
    /// One of the outcomes can change a decision of the cluster.
    Early,
    /// The report interval has passed, or somebody waits until everything is reported.
    Regular,
}

/// The calls since the last regular report, for the rates.
#[derive(Debug, Default)]
pub(in crate::admission) struct UnreportedCalls {
    generation: Option<u64>,
    calls: Summary,
    /// The order of their successes and failures, for a window of calls.
    order: Order,
}

impl PendingOutcomes {
    /// Gives the waiting items their samples. `generation` is the circuit's current one.
    pub(in crate::admission) fn add_samples(
        &mut self,
        kind: ReportKind,
        generation: Option<u64>,
        view: &CachedView,
    ) {
        let items = &mut self.items;
        let report = SampledReport {
            kind,
            generation,
            rules: &view.rules,
            needs_order: self.keeps_order,
        };
        self.unreported_calls
            .add_samples(items, |item| &mut item.calls, report);
        // A policy with a number of failures and no failure rate has samples only for slow calls.
        // With samples in `results`, its failures would count at another position of the window.
        let only_counts = view
            .policy()
            .is_some_and(|policy| policy.failure_rate_threshold == 0.0 && policy.failure_count_threshold > 0);
        if !only_counts {
            self.unreported_results
                .add_samples(items, |item| &mut item.results, report);
        }
    }
}

#[derive(Clone, Copy)]
struct SampledReport<'a> {
    kind: ReportKind,
    generation: Option<u64>,
    rules: &'a Rules,
    needs_order: bool,
}

impl UnreportedCalls {
    /// Moves the calls of the items into `self`. In a regular report, the last item gets them all
    /// as its sample. `counted` selects the `calls` or the `results` of an item.
    fn add_samples(
        &mut self,
        items: &mut VecDeque<PendingItem>,
        counted: fn(&mut PendingItem) -> &mut CallResults,
        report: SampledReport<'_>,
    ) {
        let generation = report.generation;
        if self.generation != generation {
            // The state has changed, so the earlier calls no longer count for a rate.
            *self = Self {
                generation,
                ..Self::default()
            };
        }
        // Probes count for no rate, and an item without a generation counts when it arrives.
        for item in items
            .iter_mut()
            .filter(|item| item.permit.is_none() && item.generation.is_some())
        {
            let (is_current, spared) = (item.generation == generation, item.spared);
            let calls = counted(item);
            if calls.sample.is_some() {
                continue;
            }
            let (order, summary) = for_rates(calls, spared, report.rules);
            if summary.sample().calls == 0 {
                continue;
            }
            // The empty sample keeps the calls out of the rates until the next regular report.
            (calls.sample, calls.order) = (Some(Sample::default()), Order::default());
            if is_current {
                self.add(order, &summary);
            }
        }
        let sample = self.calls.sample();
        if report.kind == ReportKind::Early || sample.calls == 0 {
            return;
        }
        // The last item can be left over from an earlier regular report, with its own sample.
        let is_free = items.back_mut().is_some_and(|item| {
            item.permit.is_none()
                && item.generation == generation
                && counted(item).sample.is_none_or(|sample| sample.calls == 0)
        });
        if !is_free {
            items.push_back(PendingItem::new(generation, None, Summary::default().into()));
        }
        let order = known_order(std::mem::take(&mut self.order), &std::mem::take(&mut self.calls));
        if let Some(last) = items.back_mut().map(counted) {
            // A sample that says the same as the summary is left out.
            last.sample = (sample != last.summary.sample()).then_some(sample);
            // `is_run`: all calls have the same outcome, so their order says nothing.
            let needs_order = report.needs_order && !sample.is_run();
            last.order = order.filter(|_| needs_order).unwrap_or_default();
        }
    }

    /// Keeps only the new calls if the cluster would not accept so many.
    fn add(&mut self, order: Order, calls: &Summary) {
        if self.calls.then(calls).sample().calls > MAX_OUTCOMES {
            (self.calls, self.order) = Default::default();
        }
        self.order = joined_order((std::mem::take(&mut self.order), &self.calls), (order, calls));
        self.calls = self.calls.then(calls);
    }
}

/// The calls that count for rates: without the failures, if the policy ignores all their classes.
/// `spared` failures count as good calls.
fn for_rates(calls: &CallResults, spared: u64, rules: &Rules) -> (Order, Summary) {
    let is_ignored = |(class, _): &&(Name, u64)| rules.class(Some(class)).is_some_and(|rule| rule.ignored);
    let ignored: u64 = calls
        .classes
        .iter()
        .filter(is_ignored)
        .map(|(_, failures)| failures)
        .sum();
    let all = calls.summary.sample();
    if spared > 0 {
        let failures = all.failures.saturating_sub(spared);
        return (Order::default(), Summary::of_calls(&Sample { failures, ..all }));
    }
    if ignored == 0 || ignored < all.failures {
        return (calls.order.clone(), calls.summary);
    }
    let others = Sample {
        calls: all.calls - all.failures,
        failures: 0,
        slow: all.slow,
    };
    (
        calls.order.runs().filter(|run| run.failures == 0).collect(),
        Summary::of_calls(&others),
    )
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use brama_core::circuit::StateName;
    use brama_core::policy::{ClassRule, EffectivePolicy, Window};
    use brama_core::report::Outcome;

    use super::*;
    use crate::admission::outcomes::recorded::Outcomes;
    use crate::admission::tests::{Test, closed, status};

    /// For each item: its successes and failures, and the calls and failures of its sample.
    type Reported = Vec<((u64, u64), Option<(u64, u64)>)>;

    fn report(circuit: &mut Test, kind: ReportKind) -> Reported {
        let items = circuit.report(kind).into_iter();
        let reported = items.map(|item| {
            let sample = item.details.and_then(|details| details.sample);
            let calls = (item.summary.successes, item.summary.failures);
            (calls, sample.map(|sample| (sample.calls, sample.failures)))
        });
        reported.collect()
    }

    /// A closed circuit with the built-in policy, as `change` changes it.
    fn with_policy(change: impl FnOnce(&mut EffectivePolicy)) -> Test {
        let mut circuit = closed(1, 1);
        let mut status = status(StateName::Closed, 1, 2);
        change(&mut status.policy);
        circuit.on_status(&status);
        circuit
    }

    fn make_calls(circuit: &mut Test, outcomes: &[Outcome]) {
        outcomes.iter().for_each(|outcome| circuit.call(*outcome));
    }

    #[test]
    fn only_regular_reports_count_for_rates() {
        use Outcome::{Failure, Success};
        let mut circuit = with_policy(|policy| policy.failure_rate_threshold = 0.5);
        make_calls(&mut circuit, &[Success, Success, Failure]);
        assert_eq!(
            report(&mut circuit, ReportKind::Early),
            [((2, 1), Some((0, 0)))],
            "a failure is urgent"
        );
        make_calls(&mut circuit, &[Success, Failure]);
        assert_eq!(report(&mut circuit, ReportKind::Early), [((1, 1), Some((0, 0)))]);
        make_calls(&mut circuit, &[Success, Success]);
        assert_eq!(
            report(&mut circuit, ReportKind::Regular),
            [((2, 0), Some((7, 2)))]
        );
        // Without an early report before it, the sample equals the summary, and is left out.
        make_calls(&mut circuit, &[Success, Failure, Success]);
        assert_eq!(report(&mut circuit, ReportKind::Regular), [((2, 1), None)]);

        // All outcomes were reported early.
        make_calls(&mut circuit, &[Failure]);
        assert_eq!(report(&mut circuit, ReportKind::Early), [((0, 1), Some((0, 0)))]);
        assert_eq!(
            report(&mut circuit, ReportKind::Regular),
            [((0, 0), Some((1, 1)))]
        );
        assert!(report(&mut circuit, ReportKind::Regular).is_empty());
    }

    #[test]
    fn calls_before_a_change_of_the_state_do_not_count_after_it() {
        use Outcome::{Failure, Success};
        let mut circuit = with_policy(|policy| policy.failure_rate_threshold = 0.5);
        make_calls(&mut circuit, &[Success, Failure]);
        report(&mut circuit, ReportKind::Early);
        let mut next = status(StateName::Closed, 3, 3);
        next.policy.failure_rate_threshold = 0.5;
        circuit.on_status(&next);
        make_calls(&mut circuit, &[Success]);
        assert_eq!(report(&mut circuit, ReportKind::Regular), [((1, 0), None)]);
    }

    #[test]
    fn a_full_batch_changes_no_rate() {
        use Outcome::{Failure, Success};
        let mut circuit = with_policy(|policy| policy.failure_rate_threshold = 0.5);
        let mut taken = 0;
        for kind in [ReportKind::Early, ReportKind::Regular] {
            // A batch has room for one item here, and one of another generation takes it.
            circuit
                .gate
                .pending
                .items
                .push_front(PendingItem::new(Some(7), None, Success.into()));
            make_calls(&mut circuit, &[Success, Failure]);
            let take = |_| {
                taken += 1;
                false
            };
            assert!(!circuit.gate.take_items(kind, take, circuit.now));
        }
        assert_eq!(taken, 2);
        make_calls(&mut circuit, &[Success]);
        let reported = report(&mut circuit, ReportKind::Regular);
        let calls: u64 = reported
            .iter()
            .map(|(summary, sample)| sample.map_or(summary.0 + summary.1, |sample| sample.0))
            .sum();
        // Each of the 2 + 2 + 1 calls counts exactly once for the rates.
        assert_eq!(calls, 5, "{reported:?}");
    }

    #[test]
    fn without_rate_rules_there_are_no_samples() {
        let mut circuit = with_policy(|policy| policy.failure_count_threshold = 5);
        make_calls(&mut circuit, &[Outcome::Success, Outcome::Failure]);
        assert_eq!(report(&mut circuit, ReportKind::Early), [((1, 1), None)]);
    }

    #[test]
    fn failures_of_ignored_classes_are_not_in_the_sample() {
        let mut circuit = with_policy(|policy| {
            policy.failure_rate_threshold = 0.5;
            policy.classes.insert("404".into(), ClassRule::Ignored);
        });
        let fail = |circuit: &mut Test, class: &str| {
            let call = circuit.admit();
            circuit.fail(call, Outcomes::failure("boom", Some(class.into()), None));
        };
        make_calls(&mut circuit, &[Outcome::Success]);
        fail(&mut circuit, "404");
        report(&mut circuit, ReportKind::Early);
        fail(&mut circuit, "503");
        assert_eq!(
            report(&mut circuit, ReportKind::Regular),
            [((0, 1), Some((2, 1)))]
        );
    }

    #[test]
    fn the_interval_is_a_tenth_of_the_window() {
        let interval = |window, rate| {
            with_policy(|policy| (policy.window, policy.failure_rate_threshold) = (window, rate))
                .gate
                .report_interval()
        };
        // With a rate, regular reports come ten times in a window.
        assert_eq!(interval(Window::Ms(1000), 0.5), Some(Duration::from_millis(100)));
        assert_eq!(
            interval(Window::Ms(60_000), 0.5),
            Some(Duration::from_secs(1)),
            "at most"
        );
        assert_eq!(interval(Window::Ms(1000), 0.0), None);
        assert_eq!(interval(Window::Calls(100), 0.5), None);
    }
}
