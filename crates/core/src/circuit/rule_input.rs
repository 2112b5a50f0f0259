//! A report item, as the rules see it.
//!
//! An *item* is the part of a client's report for one circuit. What it means depends on the policy
//! and on the feature level. For example, if the policy ignores the class `404`, an item with three
//! such failures has no failure for the rules. [`RuleInput`] works that out once for all rules.
//!
//! An item describes its calls in up to three ways:
//!
//! - `calls` has each call once. A slow call is there from the moment at which it exceeds its
//!   limit.
//! - `results` has the calls when they end, so that a slow call can still count as a failure.
//! - The *sampled* calls are the random part that counts for a large fleet's *run* of failures in a
//!   row.
//!
//! A *client error* is a failure such as a 404, which shows that the dependency is
//! reachable. The rules *spare* it: it neither continues nor ends a run, and is no failure for the
//! window. Below feature level 15, only the built-in `max_attempts` of `adaptive` does so.

use std::borrow::Cow;

use super::Rules;
use super::fleet::Controlled;
use super::meanings::{Failures, Meanings};
use super::rule_definitions::longest_expiry_ms;
use super::rules::classes::{FailuresCount, without_failures};
use super::rules::run_limit;
use crate::command::ReportItem;
use crate::controller::observation::{AdaptiveCalls, ReportedCalls, WrongCalls, WrongResponses};
use crate::feature_level::FeatureLevel;
use crate::policy::relevance::has_rate_rules;
use crate::policy::{ClassRule, EffectivePolicy, Expiry, class_entry};
use crate::report::meaning::{Finding, Meaning};
use crate::report::{ClientErrors, FailureTimes, Load, Order, Sample, Streams, Summary};
use crate::types::ids::Name;

/// The shortest open period after a throttled probe, in milliseconds.
const MIN_THROTTLED_MS: u64 = 1000;

/// Who sends a report.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reporter {
    /// See [`crate::circuit::rules::reporters`].
    pub(crate) id: u128,
    /// Whether it is a deciding client, and the feature level has the rules for fleets.
    pub(crate) decides: bool,
}

/// What the rules need of a report item.
#[derive(Clone, Debug)]
pub(super) struct RuleInput<'a> {
    /// Each call once: a slow call when it exceeds the limit.
    pub(super) calls: Calls<'a>,
    /// See [`CallResults`](crate::report::CallResults).
    pub(super) results: Option<Box<Calls<'a>>>,
    /// See [`ReportDetails::consecutive`](crate::report::ReportDetails).
    consecutive: Option<&'a Summary>,
    /// See [`ReportDetails::calls_per_pick`](crate::report::ReportDetails).
    pub(super) calls_per_pick: u64,
    retry_after_ms: Option<u64>,
    times: FailureTimes,
    pub(super) reporter: Reporter,
    pub(super) has_reason: bool,
    /// Only with `adaptive`, or if the item has facts.
    pub(super) meanings: Meanings,
    /// Those among the successes that have ended.
    pub(super) client_errors: ClientErrors,
    /// The part of `client_errors` that counts as client errors.
    pub(super) wrong_responses: Option<WrongResponses>,
    pub(super) streams: Streams,
}

/// Outcomes of calls. Failures of ignored classes are ignored outcomes here.
#[derive(Clone, Debug)]
pub(super) struct Calls<'a> {
    pub(super) summary: Summary,
    pub(super) failures_count: FailuresCount<'a>,
    pub(super) classes: &'a [(Name, u64)],
    pub(super) sample: Option<Sample>,
    /// Of `sample`, or without one of `summary`.
    order: Option<Cow<'a, Order>>,
}

impl<'a> Calls<'a> {
    fn new(
        summary: &Summary,
        classes: &'a [(Name, u64)],
        sample: Option<Sample>,
        order: Option<&'a Order>,
        policy: &'a EffectivePolicy,
        level: FeatureLevel,
    ) -> Self {
        let mut calls = Self {
            summary: *summary,
            failures_count: FailuresCount::of(summary, classes, &policy.classes, level.has_status_ranges()),
            classes,
            sample,
            order: order.filter(|order| !order.is_empty()).map(Cow::Borrowed),
        };
        if calls.ignores_failures() {
            calls.summary = without_failures(summary);
            if let Some(order) = calls.order_of_summary() {
                calls.order = Some(Cow::Owned(order.runs().filter(|run| run.failures == 0).collect()));
            }
        }
        calls
    }

    pub(super) fn ignores_failures(&self) -> bool {
        self.failures_count == FailuresCount::NotAtAll
    }

    /// Lets so many failures count as good calls in the window. A client that sends a sample has
    /// done that itself.
    fn spare_in_window(&mut self, failures: u64) {
        if self.sample.is_none() && self.summary.failures > 0 {
            let mut sample = self.summary.sample();
            sample.failures = sample.failures.saturating_sub(failures);
            (self.sample, self.order) = (Some(sample), None);
        }
    }

    /// What the calls add to the rates.
    pub(super) fn for_rates(&self) -> Sample {
        self.sample.unwrap_or_else(|| self.summary.sample())
    }

    /// What the calls add to the rates, in consecutive parts, as far as the order is known.
    pub(super) fn parts(&self) -> impl Iterator<Item = Sample> {
        let runs = self.order.iter().flat_map(|order| order.runs());
        let sample = self.sample.filter(|_| self.order.is_none());
        let of_summary = (self.order.is_none() && self.sample.is_none()).then(|| self.summary.parts());
        runs.chain(sample).chain(of_summary.into_iter().flatten())
    }

    pub(super) fn order_of_summary(&self) -> Option<&Order> {
        self.order.as_deref().filter(|_| self.sample.is_none())
    }

    /// The summary of the first calls of the [parts](Self::parts). `None`: their order is not
    /// known.
    pub(super) fn first(&self, mut calls: u64) -> Option<Summary> {
        let mut first = Summary::default();
        for part in self.parts() {
            let taken = calls.min(part.calls);
            if self.sample.is_some() || (taken > 0 && !part.is_run()) {
                return None;
            }
            first = first.then(&Summary::of_calls(&part.first(taken)));
            calls -= taken;
        }
        Some(first)
    }
}

impl<'a> RuleInput<'a> {
    pub(super) fn new(
        item: &'a ReportItem,
        reporter: Reporter,
        policy: &'a EffectivePolicy,
        level: FeatureLevel,
    ) -> Self {
        let details = item.details.as_deref();
        let classes = details.map_or(&[][..], |details| &details.classes);
        let sample = details.and_then(|details| details.sample);
        let with_results = details.filter(|_| level.has_call_results());
        let order = with_results.map(|details| &details.order);
        let results = with_results.and_then(|details| details.results.as_deref());
        let mut input = Self {
            calls: Calls::new(&item.summary, classes, sample, order, policy, level),
            results: results.map(|ended| {
                Box::new(Calls::new(
                    &ended.summary,
                    &ended.classes,
                    ended.sample,
                    Some(&ended.order),
                    policy,
                    level,
                ))
            }),
            consecutive: details
                .and_then(|details| details.consecutive.as_ref())
                .filter(|_| level.has_fleet_protocol()),
            calls_per_pick: details.map_or(0, |details| details.calls_per_pick.into()),
            retry_after_ms: details.and_then(|details| details.retry_after_ms),
            times: (details.filter(|_| level.has_failure_times()))
                .map_or_else(FailureTimes::default, |details| details.times),
            reporter,
            has_reason: item.reason.is_some(),
            meanings: Meanings::default(),
            client_errors: ClientErrors::default(),
            wrong_responses: None,
            streams: item.streams(level),
        };
        // The failures of an ignored class break no stream.
        input.streams.broken = input.streams.broken.min(input.ended().summary.failures);
        if let Some(details) = details.filter(|_| level.counts_client_errors()) {
            input.client_errors = details.client_errors.within(input.ended().summary.successes);
            input.wrong_responses = wrong_responses(&input.client_errors, policy);
        }
        let findings = details
            .filter(|_| level.has_meanings())
            .map_or(&[][..], |details| &details.findings);
        if policy.adaptive || !findings.is_empty() {
            let failures = Failures {
                total: input.ended().summary.failures,
                classes: input.ended().classes,
                findings,
                has_retry_after: input.retry_after_ms.is_some(),
                has_rate_limit: input.times.throttled_for_ms.is_some(),
            };
            input.meanings = Meanings::of(&failures, policy, level.has_status_ranges());
        }
        if level.spares_client_errors() && input.meanings.wrong_by_facts > 0 {
            for calls in [&mut input.calls].into_iter().chain(input.results.as_deref_mut()) {
                calls.spare_in_window(input.meanings.wrong_by_facts);
            }
        }
        input
    }

    /// The number of successes that have ended, and were no client errors.
    pub(super) fn served(&self) -> u64 {
        let wrong = self.wrong_responses.map_or(0, |wrong| wrong.count);
        self.ended().summary.successes.saturating_sub(wrong)
    }

    /// [`ReportedCalls::success_status`] and [`ReportedCalls::failure_status`].
    fn only_statuses(&self) -> [Option<u16>; 2] {
        let ended = self.ended();
        let of_successes = (self.client_errors.commonest())
            .filter(|_| self.client_errors.total() >= ended.summary.successes);
        let of_failures = match ended.classes {
            [(class, failures)] if *failures == ended.summary.failures => ClientErrors::status_of(class),
            _ => None,
        };
        [of_successes, of_failures]
    }

    /// The number of client errors that do not count for `max_attempts`.
    pub(super) fn spared(&self, rules: Rules<'_>) -> u64 {
        match rules.spares_wrong_requests {
            true => self.meanings.wrong,
            false => self.spared_by_facts(rules),
        }
    }

    /// The number of client errors that count for no rule of any policy.
    fn spared_by_facts(&self, rules: Rules<'_>) -> u64 {
        self.meanings.wrong_by_facts * u64::from(rules.level.spares_client_errors())
    }

    /// The number of client errors, as the status and the controller get it.
    pub(super) fn wrong_requests(&self, rules: Rules<'_>) -> u64 {
        match rules.policy.adaptive {
            true => self.meanings.wrong,
            false => self.spared_by_facts(rules),
        }
    }

    /// Whether the item fails no probe, because all its failures are client errors that no rule
    /// counts.
    pub(super) fn has_only_answers(&self, rules: Rules<'_>) -> bool {
        let calls = &self.calls.summary;
        (1..=self.spared(rules)).contains(&calls.failures)
            && self.results.is_none()
            && calls.slow == 0
            && (rules.rule_set.window.is_none() || calls.failures <= self.spared_by_facts(rules))
            && self.retry_after(rules.policy).is_none()
    }

    /// Keeps only these outcomes: the successes before them were probes that closed the circuit.
    pub(super) fn keep_last(&mut self, rest: Summary) {
        let probes = self
            .calls
            .summary
            .sample()
            .calls
            .saturating_sub(rest.sample().calls);
        if let Some(order) = self.calls.order_of_summary() {
            self.calls.order = Some(Cow::Owned(order.skip(probes)));
        }
        self.calls.summary = rest;
        self.consecutive = None;
        if let Some(results) = &mut self.results {
            let probes = probes.min(results.summary.leading_successes);
            if let Some(order) = results.order_of_summary() {
                results.order = Some(Cow::Owned(order.skip(probes)));
            }
            if probes > 0 {
                results.summary = results.summary.after_successes(probes);
            }
        }
    }

    /// What the failure rules count.
    pub(super) fn ended(&self) -> &Calls<'a> {
        self.results.as_deref().unwrap_or(&self.calls)
    }

    /// The calls that count for runs of failures, unless all do.
    pub(super) fn sampled(&self) -> Option<Summary> {
        self.consecutive.map(|sampled| {
            if self.ended().ignores_failures() {
                without_failures(sampled)
            } else {
                *sampled
            }
        })
    }

    /// Whether only sampled calls count for runs of failures.
    pub(super) fn has_samples(&self) -> bool {
        self.consecutive.is_some()
    }

    /// The class whose run the failures continue, or `None` for the general run, and the length at
    /// which that run opens the circuit.
    pub(super) fn run_and_limit(&self, rules: Rules<'_>) -> (Option<&'a Name>, u64) {
        match self.ended().failures_count {
            FailuresCount::ForClass(class, max) => (Some(class), run_limit(max)),
            _ => (None, rules.max_attempts()),
        }
    }

    /// What the controller learns of the item.
    pub(super) fn observed(
        &self,
        item: &ReportItem,
        is_late: bool,
        fleet: &Controlled,
        rules: Rules<'_>,
    ) -> ReportedCalls {
        let (class, limit) = self.run_and_limit(rules);
        let [success_status, failure_status] = self.only_statuses();
        ReportedCalls {
            client: self.reporter.decides.then_some(self.reporter.id),
            is_late,
            is_suspended: fleet.suspended.contains_key(&self.reporter.id),
            is_probe: item.permit.is_some(),
            summary: Summary {
                slow: self.calls.summary.slow,
                ignored: self.calls.summary.ignored,
                rejected: self.calls.summary.rejected,
                ..self.ended().summary
            },
            sampled: self.sampled().map(|sampled| sampled.sample()),
            class: class.cloned(),
            limit,
            reason: item.reason.clone(),
            success_status,
            failure_status,
            window: has_rate_rules(rules.policy).then_some(rules.policy.window),
            window_per_client: rules.policy.window_per_client,
            wrong: WrongCalls {
                failures: self.wrong_requests(rules),
                routine: self.meanings.routine.min(self.wrong_requests(rules)),
                spared: self.spared(rules),
                responses: self.wrong_responses,
            },
            unanswered: (item.details.as_ref().and_then(|details| details.unanswered))
                .filter(|_| rules.level.counts_unanswered_calls()),
            streams: self.streams,
            adaptive: rules.policy.adaptive.then(|| self.adaptive_calls(item, rules)),
        }
    }

    fn adaptive_calls(&self, item: &ReportItem, rules: Rules<'_>) -> AdaptiveCalls {
        let load = item.details.as_ref().and_then(|details| details.load);
        AdaptiveCalls {
            load: load.filter(|_| self.reporter.decides).map(Load::bounded),
            calls_per_sample: self
                .consecutive
                .map_or(1.0, |_| (self.calls_per_pick as f64 / 1000.0).max(1.0)),
            timeouts: self.meanings.timeouts,
            throttled: self.meanings.throttled,
            rate_limited: self.meanings.rate_limited,
            retry_after_ms: self.stated_ms().or(self.retry_after_ms).unwrap_or(0),
            timed_out_after_ms: self.times.timed_out_after_ms,
            slow_ms: rules.policy.slow_call_duration_ms,
        }
    }

    /// The time to retry that a rate limit has stated, in milliseconds.
    fn stated_ms(&self) -> Option<u64> {
        self.times.throttled_for_ms.filter(|ms| *ms > 0).map(u64::from)
    }

    /// The open period after a probe that a rate limit has refused, unless a user's rule counts it.
    pub(super) fn throttled_period(&self, rules: Rules<'_>) -> Option<Expiry> {
        let applies = rules.spares_wrong_requests
            && rules.rule_set.window.is_none()
            && self.ended().failures_count == FailuresCount::Generally
            && self.meanings.rate_limited > 0;
        let stated_ms = self.stated_ms().filter(|_| applies)?.max(MIN_THROTTLED_MS);
        Some(Expiry::Ms(stated_ms.min(rules.policy.opening_ms(1)?)))
    }

    /// Whether it reports failures or slow calls.
    pub(super) fn has_failures(&self) -> bool {
        self.ended().summary.failures > 0 || self.calls.summary.slow > 0
    }

    /// The open period that a failure asks for, if the policy honors that. In milliseconds.
    pub(super) fn retry_after_ms(&self, policy: &EffectivePolicy) -> Option<u64> {
        let is_honored = policy.honor_retry_after && self.ended().summary.failures > 0;
        self.retry_after_ms.filter(|ms| is_honored && *ms > 0)
    }

    /// The open period that a failure asks for, limited by the policy.
    pub(super) fn retry_after(&self, policy: &EffectivePolicy) -> Option<Expiry> {
        let ms = self.retry_after_ms(policy)?;
        Some(Expiry::Ms(ms.min(longest_expiry_ms(policy))))
    }
}

/// The responses that are client errors. Routine ones are not, nor those of an ignored class.
fn wrong_responses(all: &ClientErrors, policy: &EffectivePolicy) -> Option<WrongResponses> {
    let finding = Finding::unnamed(Meaning::WrongRequest);
    let is_wrong = |(status, _): &(u16, u64)| {
        let class = status.to_string();
        let rule = class_entry(&policy.classes, &class, true).map(|(_, rule)| rule);
        rule != Some(&ClassRule::Ignored) && !finding.is_routine(Some(&class))
    };
    let wrong: ClientErrors = all.iter().filter(is_wrong).collect();
    Some(WrongResponses {
        status: wrong.commonest()?,
        count: wrong.total(),
    })
}
