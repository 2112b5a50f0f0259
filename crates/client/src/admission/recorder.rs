//! Records the outcomes of calls in their order, and says when their report is urgent.
//!
//! The position of some outcomes does not matter, such as that of a success after a success. These
//! only raise a [counter](Counted). The code here also begins holds, and feeds the offline breaker.
//!
//! See "When to report" and "Sampling" in docs/internals/mechanisms.md.

pub(super) mod rate_alarm;
pub(super) mod rate_sample;
pub(super) mod sampler;

use std::time::Instant;

use brama_core::command::{PermitId, ReportItem};
use brama_core::report::{Outcome, Summary};
use brama_proto::view::calls_per_pick;

use super::failure_rule::{FailureRule, Kind};
use super::gate::{Gate, OnUnreachable, Phase, reported};
use super::offline_breaker::Transition;
use super::outcomes::STALE_GENERATION;
use super::outcomes::recorded::Outcomes;
use super::recorder::rate_sample::ReportKind;
use super::schedule::Urgency;
use super::shadow_breaker::ShadowBreaker;
use super::ticket::{HeldPermit, Ticket};
use crate::outcome::secrets::Reason;

/// Outcomes of the current generation that are in no item yet.
#[derive(Debug, Default)]
pub(super) struct Counted {
    successes: u64,
    ignored: u64,
    pub(super) rejected: u64,
    /// A serial number for the counted successes. It decides which of them are sampled.
    number: u64,
    /// The calls since the last regular report, if the view has `every_calls`.
    calls: u32,
}

impl Gate {
    /// Passes the waiting items to `take`, which returns whether the batch has room for another.
    /// Returns false if items are left for the next batch.
    pub fn take_items(
        &mut self,
        kind: ReportKind,
        mut take: impl FnMut(ReportItem) -> bool,
        now: Instant,
    ) -> bool {
        self.collect(now);
        let mut is_regular = kind == ReportKind::Regular;
        if self.reporting.rates {
            // Rates count only regular reports. So an early one becomes regular if the cluster
            // needs the rate now.
            let is_full = (1..=self.counted.calls).contains(&self.reporting.every_calls);
            let is_due = std::mem::take(&mut self.rate_alarm.is_due) || is_full;
            let kind = if is_due { ReportKind::Regular } else { kind };
            if kind == ReportKind::Regular {
                self.counted.calls = 0;
            }
            self.pending
                .add_samples(kind, self.reported_generation(), &self.view);
        }
        // `calls_per_pick` tells the cluster for how many calls each sampled call stands.
        let load = self.reporting.load.then(|| self.load.report(now));
        let share = self.reporting.share.unwrap_or(1.0).min(self.max_share);
        while let Some(item) = self.pending.items.pop_front() {
            let mut item = item.into_item(&self.name);
            if load.is_some() {
                let details = item.details.get_or_insert_default();
                (details.load, details.calls_per_pick) = (load, calls_per_pick(share));
            }
            if !take(item) {
                if !self.pending.items.is_empty() || self.has_offline_item() {
                    return false;
                }
                // The next regular report can tell of unanswered calls.
                is_regular = false;
            }
        }
        let has_capacity = self.take_offline_item(now).is_none_or(&mut take);
        if has_capacity
            && is_regular
            && let Some(item) = self.take_unanswered_item(now)
        {
            take(item);
        }
        // All outcomes are in this batch, so its answer ends a hold and the wait for a probe.
        self.holds.on_sent();
        self.probes.on_sent();
        true
    }

    /// Handles the answer to the last batch, after its views. That can end a hold.
    pub fn on_batch_done(&mut self) {
        self.effects.wakes |= self.probes.on_answered();
        if self.holds.on_answered() {
            self.effects.wakes = true;
            // If the answer was late, the offline breaker has decided meanwhile.
            if !self.offline.is_suspended && self.phase == Phase::Closed {
                self.offline.drop_breaker();
                self.obeyed_state = self.view.state;
            }
        }
    }

    /// Adds the successes of the [fast path](Gate::fast_path), which `generation` has admitted.
    pub(crate) fn add_successes(&mut self, successes: u64, generation: u64, now: Instant) {
        if successes > 0 {
            self.shadow_breaker = ShadowBreaker::default();
            self.unanswered.add_running(-successes.cast_signed());
            self.unanswered.on_answer();
        }
        if generation == self.generation {
            self.counted.successes += successes;
        } else if successes > 0 {
            self.append_unordered(reported(generation), of_successes(successes), now);
        }
    }

    /// Marks a success that is already counted as sampled, and asks for an early report.
    pub(crate) fn sample_success(&mut self, generation: u64, now: Instant) {
        self.collect(now);
        self.pending
            .mark_sampled(reported(generation), &Summary::of(Outcome::Success));
        self.announce(Urgency::Early);
    }

    /// Moves the counted outcomes into an item. Returns whether any item waits.
    pub(crate) fn collect(&mut self, now: Instant) -> bool {
        let counted = &mut self.counted;
        let summary = Summary {
            ignored: std::mem::take(&mut counted.ignored),
            rejected: std::mem::take(&mut counted.rejected),
            ..of_successes(std::mem::take(&mut counted.successes))
        };
        if summary != Summary::default() {
            self.append_unordered(self.reported_generation(), summary, now);
        }
        !self.pending.items.is_empty()
    }

    /// Drops the items that wait, and counts their outcomes as lost.
    pub(crate) fn drop_items(&mut self) {
        let items = self.pending.items.drain(..);
        self.effects.dropped += items.map(|item| item.calls.summary.calls()).sum::<u64>();
    }

    /// Gives an unused permit back to the cluster, by reporting an ignored call with it.
    pub(super) fn return_permit(&mut self, permit: PermitId, generation: u64, now: Instant) {
        let call = Ticket::new(generation, HeldPermit::Cluster(permit), None);
        self.record(call, Outcome::Ignored.into(), now);
    }

    /// Records the outcome of a call, after those of all calls that have ended before it.
    pub(super) fn record(&mut self, call: Ticket, outcomes: Outcomes, now: Instant) {
        if outcomes.summary.successes > 0 {
            self.shadow_breaker = ShadowBreaker::default();
        }
        if self.count(call, &outcomes, now) {
            return;
        }
        self.collect(now);
        let rule = FailureRule::of(&outcomes, &self.view.rules, &self.reporting);
        let kind = Kind::of(&outcomes.summary, rule.as_ref());
        if (kind == Kind::Failure && !self.spares(&outcomes)) || (kind == Kind::Slow && call.is_probe()) {
            self.shadow_breaker.on_failure(self.view.rules.offline, now);
        }
        self.follow_offline_call(call, kind, now);
        match call.permit {
            // The call is a probe. The whole fleet waits for its outcome.
            HeldPermit::Cluster(permit) => {
                let generation = reported(call.generation);
                self.pending
                    .append_probe(generation, permit, outcomes, &mut self.effects);
                self.probes.on_outcome();
                self.announce(Urgency::AtOnce);
            }
            // These calls must not change the state.
            HeldPermit::TotalsOnly | HeldPermit::OverdueSibling => {
                let outcomes = Outcomes {
                    retry_after_ms: None,
                    ..outcomes
                };
                self.append(Some(STALE_GENERATION), outcomes, rule, now);
            }
            HeldPermit::None => self.record_plain(call, outcomes, rule, now),
            HeldPermit::OfflineBreaker { .. } => self.record_offline(call, outcomes, rule, now),
        }
    }

    /// Only raises a counter if the outcome's position does not matter. Returns whether it has.
    fn count(&mut self, call: Ticket, outcomes: &Outcomes, now: Instant) -> bool {
        let is_plain = call.permit == HeldPermit::None;
        if outcomes.summary.ignored > 0 && (is_plain || call.permit.counts_only_in_totals()) {
            self.counted.ignored += 1;
            return true;
        }
        let is_irrelevant =
            self.phase == Phase::Closed && self.generation == call.generation && !self.success_matters;
        let has_details = outcomes.ends_slow_call || outcomes.client_error.is_some();
        if !(is_plain && is_irrelevant && outcomes.summary.successes > 0) || has_details {
            return false;
        }
        self.counted.successes += 1;
        self.counted.number += 1;
        if self.sampler.samples_nth(self.counted.number) {
            self.sample_success(call.generation, now);
        }
        self.count_in_window();
        true
    }

    /// Asks for a report after `every_calls` calls. The cluster needs a window of calls in time,
    /// and one large report of one client would fill it.
    fn count_in_window(&mut self) {
        if self.reporting.every_calls > 0 {
            self.counted.calls = self.counted.calls.saturating_add(1);
            if self.counted.calls == self.reporting.every_calls {
                self.announce(Urgency::Early);
            }
        }
    }

    /// Records the outcome of a call without a permit.
    fn record_plain(&mut self, call: Ticket, outcomes: Outcomes, rule: Option<FailureRule>, now: Instant) {
        let (kind, generation) = (
            Kind::of(&outcomes.summary, rule.as_ref()),
            reported(call.generation),
        );
        let is_closed = self.phase == Phase::Closed;
        let has_share = is_closed && self.reporting.share.is_some();
        let is_sampled = has_share
            && match kind {
                Kind::Success => self.sampler.samples(1.0, &mut self.random),
                Kind::Failure => self
                    .sampler
                    .samples(self.reporting.failure_factor, &mut self.random),
                Kind::Slow | Kind::Ignored => false,
            };
        // Whether this outcome can still open the circuit.
        let is_current = is_closed && self.generation == call.generation && self.view.counts_outcomes();
        // A `retry_after` can extend an opening, also if the call was admitted before it.
        if rule == Some(FailureRule::RetryAfter) {
            self.announce(Urgency::AtOnce);
        }
        // The outcome enters its item as not sampled. A sampled one is marked afterwards.
        let outcomes = Outcomes {
            is_unsampled: has_share,
            ..outcomes
        };
        self.append(generation, outcomes.clone(), rule, now);
        if is_sampled {
            self.pending.mark_sampled(generation, &outcomes.summary);
            self.announce(Urgency::Early);
        }
        self.count_in_window();
        // Do not wait for the regular report if this client's own rate would open the circuit.
        if is_current && self.reporting.rates && self.rate_alarm.check(now) {
            self.announce(Urgency::AtOnce);
        }
        self.follow_run(call, kind);
        if is_current && kind == Kind::Failure && !self.spares(&outcomes) {
            self.count_own_failure(outcomes, has_share && !is_sampled, now);
        }
    }

    fn record_offline(&mut self, call: Ticket, outcomes: Outcomes, rule: Option<FailureRule>, now: Instant) {
        let HeldPermit::OfflineBreaker {
            number,
            generation,
            permit,
        } = call.permit
        else {
            return;
        };
        let kind = Kind::of(&outcomes.summary, rule.as_ref());
        let has_retry_after = rule == Some(FailureRule::RetryAfter);
        // False during a suspension or an overdue hold, when the cluster's circuit is closed.
        let decides_alone = self.phase != Phase::Closed;
        let is_closed = self
            .offline
            .breaker(now)
            .is_some_and(|breaker| breaker.is_closed());
        if let Some(policy) = self.view.policy().filter(|_| decides_alone && is_closed) {
            // Outcomes that have left the window count only in the totals.
            self.pending.end_window(policy, now);
        }
        let for_cluster = if kind == Kind::Slow && self.view.rules.slow_limit.is_none() {
            // Only the program's policy has a `slow_call_duration`, so the cluster counts no slow
            // call.
            Outcome::Ignored.into()
        } else {
            outcomes.clone()
        };
        self.append(reported(call.generation), for_cluster, rule, now);
        if !decides_alone && permit.is_some() {
            // A probe of a suspended client. The answer to its failure has the next suspension.
            self.announce(Urgency::AtOnce);
        }
        let is_spared = kind == Kind::Failure && !has_retry_after && self.spares(&outcomes);
        // A newer breaker must not count a call of an older one.
        let is_same_breaker = self.offline.number == number;
        let Some(breaker) = self.offline.breaker(now).filter(|_| is_same_breaker) else {
            return self.follow_run(call, kind);
        };
        // A client error does not open the breaker. As a probe, it shows that answers come again.
        let outcomes = match (is_spared, permit) {
            (true, None) => Outcome::Ignored.into(),
            (true, Some(_)) => Outcome::Success.into(),
            (false, _) => outcomes,
        };
        let transition = breaker.report(outcomes, generation, permit);
        if transition != Transition::None {
            self.obeyed_state = Some(breaker.state());
            self.probes.on_transition(transition == Transition::Closed);
            self.retry_delay.reset();
            self.backoff = None;
        }
        if transition == Transition::Opened && !has_retry_after {
            // A time to retry that the dependency has stated is never shortened.
            self.follow_shadow_breaker(now, now);
        }
        if transition == Transition::Closed {
            if decides_alone {
                // The dependency has recovered, so the waiting failures must not open the circuit.
                self.pending.mark_stale();
            }
            if std::mem::take(&mut self.offline.is_suspended) && !decides_alone {
                self.offline.drop_breaker();
            }
        }
        if !decides_alone {
            self.follow_run(call, kind);
        }
    }

    /// Follows consecutive failures, and asks for an early report if a decision can change.
    fn follow_run(&mut self, call: Ticket, kind: Kind) {
        // Calls from before a mode still count for the closed circuit underneath.
        let is_closed = self.phase == Phase::Closed || (self.phase == Phase::Open && self.view.has_mode);
        let is_counted = is_closed && self.view.counts_outcomes() && self.generation == call.generation;
        let reporting = self.reporting;
        let is_urgent = match kind {
            Kind::Failure if is_counted => {
                (self.has_failed, self.success_matters) = (true, true);
                reporting.failures
            }
            Kind::Success if is_counted && self.success_matters => {
                (self.reporting.next_success, self.success_matters) = (false, false);
                self.end_own_runs();
                reporting.next_success || (reporting.failures && reporting.share.is_none())
            }
            Kind::Slow => is_counted && reporting.slow_calls,
            // The state of the circuit was not known: the cluster counts the failure.
            Kind::Failure => call.generation == 0,
            Kind::Success | Kind::Ignored => false,
        };
        if is_urgent {
            self.announce(Urgency::AtOnce);
        }
    }

    /// Adds a recorded failure of the current generation to its run, which can begin a hold.
    fn count_own_failure(&mut self, failure: Outcomes, is_unsampled: bool, now: Instant) {
        let (rules, class) = (&self.view.rules, failure.class.as_ref());
        let limit = rules
            .class(class)
            .map_or(rules.hold_after, |rule| rule.hold_after);
        let Some(run) = self
            .holds
            .count_failure(rules.rule_name(class), is_unsampled, limit, now)
        else {
            return;
        };
        // Failures within `burst_ms` each are unlikely to be chance, so they all count as sampled.
        let burst_ms = u128::from(self.reporting.burst_ms) * u128::from(limit);
        if run.unsampled > 0 && now.saturating_duration_since(run.began).as_millis() <= burst_ms {
            self.pending
                .mark_sampled(Some(self.view.generation), &Summary::of_failures(run.unsampled));
        }
        self.announce(Urgency::AtOnce);
        if self.settings.on_unreachable != OnUnreachable::Allow {
            let reason = failure.reason.and_then(Reason::into_public);
            let reason = reason.unwrap_or_else(|| "the last calls of this client have failed".into());
            self.holds.begin(now + self.settings.acquire_timeout, reason);
            self.shadow_breaker.open(self.view.rules.offline, now);
        }
    }

    pub(super) fn end_own_runs(&mut self) {
        self.holds.end_runs();
        self.has_failed = false;
    }

    /// Asks the owner for an early report.
    pub(super) fn announce(&mut self, urgency: Urgency) {
        self.effects.report = self.effects.report.max(Some(urgency));
    }

    fn append_unordered(&mut self, generation: Option<u64>, summary: Summary, now: Instant) {
        let outcomes = Outcomes {
            is_unsampled: self.reporting.share.is_some(),
            ..summary.into()
        };
        self.append(generation, outcomes, None, now);
    }

    fn append(
        &mut self,
        generation: Option<u64>,
        outcomes: Outcomes,
        rule: Option<FailureRule>,
        now: Instant,
    ) {
        if outcomes.is_spared {
            self.rate_alarm.add(generation, &of_successes(1), now);
        } else if rule != Some(FailureRule::Ignored) {
            self.rate_alarm.add(generation, &outcomes.summary, now);
        }
        self.pending.append(generation, outcomes, rule, &mut self.effects);
    }
}

fn of_successes(successes: u64) -> Summary {
    Summary {
        successes,
        leading_successes: successes,
        ..Summary::default()
    }
}
