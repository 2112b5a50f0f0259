//! Records the outcomes of calls until they are reported, and says when that is urgent.
//!
//! A report for each call would overload the cluster, and a report each second would open a circuit
//! late. So most outcomes wait for a *regular* report, about once a second. An outcome that can
//! change a decision causes an *early* report. For example, 100 successes cause no request. The
//! failure after them is reported at once, together with them. The next success is reported at once
//! too, because it ends the consecutive failures.
//!
//! The cluster gets the outcomes of a circuit in the order in which the calls have ended. But the
//! exact position of some outcomes does not matter, such as that of a success after a success.
//! These only raise a [counter](Counted), and are moved into the sequence later. The code here also
//! begins holds, and passes outcomes to the offline breaker.
//!
//! Terms:
//!
//! - The *gate* is the object that holds all that one process knows about one circuit. It admits or
//!   rejects that circuit's calls. Its *owner* is the code that uses it and sends the reports.
//! - A *view* is the cluster's message about one circuit. It says whether to admit calls, and when
//!   to report them.
//! - A *ticket* stands for an admitted call, and has what the client needs to count the call's end.
//! - A *generation* is a number that rises with each change of the circuit's state. A call belongs
//!   to the generation that has admitted it, and only calls of the current one can change the
//!   state.
//! - An *item* is one entry of a report to the cluster. It sums up calls of one circuit and one
//!   generation.
//! - A *probe* is a call that a half-open circuit admits to test the dependency. A *permit* is the
//!   cluster's permission for one probe.
//! - A *run* is a sequence of consecutive failures of this client that one rule of the policy
//!   counts.
//! - A *hold* makes new calls wait for the cluster's answer, after this client's own failures were
//!   enough to open the circuit.
//! - A large fleet cannot report every call at once. So each client chooses some calls at random,
//!   and reports those *sampled* calls at once. Only sampled calls then count for the rule about
//!   consecutive failures. The view's `share` is the fraction of the calls that is sampled.
//! - The *offline breaker* is a circuit breaker in this process. It decides while the client is
//!   *offline*, which means that it cannot reach a working cluster. It also decides during a
//!   *suspension*, in which the cluster stops this client alone because only its calls fail.
//! - A call is *slow* from the moment at which it has run for the policy's `slow_call_duration`,
//!   even if it never ends.

pub(super) mod own_rate;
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
use super::own_breaker::OwnBreaker;
use super::recorder::rate_sample::ReportKind;
use super::schedule::Urgency;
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
    /// The calls since the last regular report. They are counted only if the view has
    /// `every_calls`, which asks for a regular report after that many calls.
    calls: u32,
}

impl Gate {
    /// Passes the waiting items to `take`, in order, to fill a *batch*: one request that reports
    /// outcomes. `take` returns whether the batch has room for another item. This method returns
    /// false if items are left, and the caller must then call it again for the next batch.
    pub fn take_items(
        &mut self,
        kind: ReportKind,
        mut take: impl FnMut(ReportItem) -> bool,
        now: Instant,
    ) -> bool {
        self.collect(now);
        if self.reporting.rates {
            // The policy has a rule for a rate, and the cluster computes rates only from regular
            // reports. So an early report becomes a regular one if the cluster needs the rate now:
            // the view's `every_calls` calls have ended, or this client's own calls have reached
            // the failure rate that opens the circuit (`own_rate`).
            let is_full = (1..=self.counted.calls).contains(&self.reporting.every_calls);
            let is_due = std::mem::take(&mut self.own_rate.is_due) || is_full;
            let kind = if is_due { ReportKind::Regular } else { kind };
            if kind == ReportKind::Regular {
                self.counted.calls = 0;
            }
            // `add_samples` has nothing to do with sampled calls. It states in each item which
            // calls count for rates: none in an early report, and in a regular report all calls
            // since the previous regular one.
            self.pending
                .add_samples(kind, self.reported_generation(), &self.view);
        }
        // An adaptive circuit adds its *load* to each item, such as the number of running calls.
        // `calls_per_pick` tells the cluster for how many calls each sampled call stands.
        let load = self.reporting.load.then(|| self.load.report(now));
        let share = self.reporting.share.unwrap_or(1.0).min(self.max_share);
        while let Some(item) = self.pending.items.pop_front() {
            let mut item = item.into_item(&self.name);
            if load.is_some() {
                let details = item.details.get_or_insert_default();
                (details.load, details.calls_per_pick) = (load, calls_per_pick(share));
            }
            if !take(item) && (!self.pending.items.is_empty() || self.has_offline_item()) {
                return false;
            }
        }
        // After a time offline, one extra item tells the cluster what the calls have shown
        // meanwhile, such as a successful probe. That can close the cluster's circuit.
        if let Some(item) = self.take_offline_item(now) {
            take(item);
        }
        // All outcomes are in this batch now. So its answer ends a hold, and ends the wait of calls
        // for the result of a probe.
        self.holds.on_sent();
        self.probes.on_sent();
        true
    }

    /// Handles the cluster's answer to the last batch, which can end a hold. The views in that
    /// answer must be applied first. `effects.wakes` tells the owner to decide again about the
    /// calls that wait.
    pub fn on_batch_done(&mut self) {
        self.effects.wakes |= self.probes.on_answered();
        if self.holds.on_answered() {
            self.effects.wakes = true;
            // If the answer was late, the offline breaker has decided meanwhile. The view decides
            // again now.
            if !self.offline.is_suspended && self.phase == Phase::Closed {
                self.offline.drop_breaker();
                self.obeyed_state = self.view.state;
            }
        }
    }

    /// Adds successes that the owner has counted by itself. It does so on the
    /// [fast path](Gate::fast_path), where the calls of a healthy circuit do not ask the gate.
    /// `generation` is the one that has admitted these calls.
    pub(crate) fn add_successes(&mut self, successes: u64, generation: u64, now: Instant) {
        if successes > 0 {
            // A success resets the model of a lone breaker, as in `record`.
            self.own = OwnBreaker::default();
        }
        if generation == self.generation {
            self.counted.successes += successes;
        } else if successes > 0 {
            self.append_unordered(reported(generation), of_successes(successes), now);
        }
    }

    /// Marks one success as sampled, and asks for an early report. The success must have been
    /// counted already.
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
        // `own` is not the offline breaker, and decides about no call. It is a model of a lone
        // breaker that has seen only this client's calls. The offline breaker probes earlier if
        // that model would. A success resets the model, and a failure counts in it below.
        if outcomes.summary.successes > 0 {
            self.own = OwnBreaker::default();
        }
        if self.count(call, &outcomes, now) {
            return;
        }
        self.collect(now);
        // `rule` says which rule of the policy counts a failure: the general one, or that of its
        // class, such as `timeout`. If the policy ignores that class, `kind` is `Ignored`.
        let rule = FailureRule::of(&outcomes, &self.view.rules, &self.reporting);
        let kind = Kind::of(&outcomes.summary, rule.as_ref());
        if kind == Kind::Failure || (kind == Kind::Slow && call.is_probe()) {
            self.own.on_failure(self.view.rules.offline, now);
        }
        // While offline, remember the call for the extra item that `take_items` sends later.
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
            // These calls must not change the state. A `TotalsOnly` call has run inside a probe, or
            // has failed after the process stood still for seconds. An `OverdueSibling` has waited
            // too long for a probe, and has then passed without a permit. No circuit has
            // `STALE_GENERATION`, so the cluster adds the outcome only to its statistics.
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

    /// Only raises a counter if the outcome's position in the sequence does not matter. That is so
    /// for an ignored call, and for a success that ends no run. Returns whether it has done so.
    fn count(&mut self, call: Ticket, outcomes: &Outcomes, now: Instant) -> bool {
        let is_plain = call.permit == HeldPermit::None;
        if outcomes.summary.ignored > 0 && (is_plain || call.permit.counts_only_in_totals()) {
            self.counted.ignored += 1;
            return true;
        }
        // `success_matters` is set while the next success would end consecutive failures, of this
        // client or of others.
        let is_irrelevant =
            self.phase == Phase::Closed && self.generation == call.generation && !self.success_matters;
        if !(is_plain && is_irrelevant && outcomes.summary.successes > 0 && !outcomes.ends_slow_call) {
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

    /// Counts a call, and asks for a report after the view's `every_calls` calls. The cluster sets
    /// that field if the policy computes a rate from the last N calls, its *window*. The cluster
    /// needs the calls in time to decide about them. And one large report of one client would fill
    /// the whole window.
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
        // A success is sampled with the probability `share`, and a failure `failure_factor` times
        // as often.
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
        // If this client's own calls have reached the failure rate that opens the circuit, do not
        // wait for the next regular report.
        if is_current && self.reporting.rates && self.own_rate.check(now) {
            self.announce(Urgency::AtOnce);
        }
        self.follow_run(call, kind);
        if is_current && kind == Kind::Failure {
            self.count_own_failure(outcomes, has_share && !is_sampled, now);
        }
    }

    /// Records the outcome of a call that the offline breaker has admitted.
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
        // The offline breaker can also decide while the cluster is reachable and its circuit is
        // closed: during a suspension, or after a hold got no answer. `decides_alone` is false
        // then.
        let decides_alone = self.phase != Phase::Closed;
        let is_closed = self
            .offline
            .breaker(now)
            .is_some_and(|breaker| breaker.is_closed());
        if let Some(policy) = self.view.policy().filter(|_| decides_alone && is_closed) {
            // A rule for a rate or a count looks only at recent calls. So the waiting outcomes that
            // are too old for it now count only in the statistics.
            self.pending.end_window(policy, now);
        }
        let for_cluster = if kind == Kind::Slow && self.view.rules.slow_limit.is_none() {
            // Only the program's policy has a `slow_call_duration` so far. The cluster may be too
            // old to know slow calls, so it gets the call as an ignored one.
            Outcome::Ignored.into()
        } else {
            outcomes.clone()
        };
        self.append(reported(call.generation), for_cluster, rule, now);
        if !decides_alone && permit.is_some() {
            // This is a probe of a suspended client. If it has failed, the cluster answers with the
            // next suspension.
            self.announce(Urgency::AtOnce);
        }
        // The gate numbers its offline breakers. A newer one must not count a call of an older one.
        let is_same_breaker = self.offline.number == number;
        let Some(breaker) = self.offline.breaker(now).filter(|_| is_same_breaker) else {
            return self.follow_run(call, kind);
        };
        // A wrong request, such as a 404 of an adaptive circuit, must not open the breaker.
        let is_spared =
            permit.is_none() && !has_retry_after && self.view.rules.spares(outcomes.class.as_ref());
        let outcomes = if is_spared {
            Outcome::Ignored.into()
        } else {
            outcomes
        };
        let transition = breaker.report(outcomes, generation, permit);
        if transition != Transition::None {
            self.obeyed_state = Some(breaker.state());
            // Forget what belonged to the old state: the treatment of calls beside a probe, the
            // growing `retry_after` of rejections (`advice`), and the pause that consumers of a
            // queue are told to make (`backoff`).
            self.probes.on_transition(transition == Transition::Closed);
            self.advice.reset();
            self.backoff = None;
        }
        if transition == Transition::Opened && !has_retry_after {
            // Probe earlier if the model of a lone breaker would. A time to retry that the
            // dependency has stated is never shortened.
            self.follow_own_breaker(now, now);
        }
        if transition == Transition::Closed {
            if decides_alone {
                // The dependency has recovered, so the failures that still wait must not open the
                // cluster's circuit. They now count only in the statistics.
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

    /// Notes whether the outcome begins or ends consecutive failures. Asks for an early report if
    /// the outcome can change a decision of the cluster.
    fn follow_run(&mut self, call: Ticket, kind: Kind) {
        // A *mode* is an operator's order, such as `forced_open`. It can reject calls while the
        // circuit is closed by its policy. Calls from before the mode still count for that state.
        let is_closed = self.phase == Phase::Closed || (self.phase == Phase::Open && self.view.has_mode);
        let is_counted = is_closed && self.view.counts_outcomes() && self.generation == call.generation;
        // The view's flags `failures`, `next_success` and `slow_calls` say which outcomes the
        // cluster wants at once.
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

    /// Adds a failure to this client's run, and begins a hold if the run is long enough. The
    /// failure must be of the current generation, and must be in an item already.
    fn count_own_failure(&mut self, failure: Outcomes, is_unsampled: bool, now: Instant) {
        let (rules, class) = (&self.view.rules, failure.class.as_ref());
        // `hold_after` is the length of the run that begins a hold. A class of failures, such as
        // `timeout`, can have its own length and its own run.
        let limit = rules
            .class(class)
            .map_or(rules.hold_after, |rule| rule.hold_after);
        let Some(run) = self
            .holds
            .count_failure(rules.rule_name(class), is_unsampled, limit, now)
        else {
            return;
        };
        // If the failures of a run come within `burst_ms` each on average, they are unlikely to be
        // chance. So they all count as sampled.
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
            // A lone breaker would have opened at this failure, so its model opens too.
            self.own.open(self.view.rules.offline, now);
        }
    }

    /// A success or another generation ends the consecutive failures of this client.
    pub(super) fn end_own_runs(&mut self) {
        self.holds.end_runs();
        self.has_failed = false;
    }

    /// Asks the gate's owner for an early report. The client sends it at once with either urgency.
    /// With `Early`, the node of a large fleet may delay the report for a moment, to store it
    /// together with others. With `AtOnce`, the node must not delay it.
    pub(super) fn announce(&mut self, urgency: Urgency) {
        self.effects.report = self.effects.report.max(Some(urgency));
    }

    /// Appends outcomes that were only counted.
    fn append_unordered(&mut self, generation: Option<u64>, summary: Summary, now: Instant) {
        let outcomes = Outcomes {
            is_unsampled: self.reporting.share.is_some(),
            ..summary.into()
        };
        self.append(generation, outcomes, None, now);
    }

    /// Adds outcomes to the waiting items, and to the failure rate of this client's own calls.
    fn append(
        &mut self,
        generation: Option<u64>,
        outcomes: Outcomes,
        rule: Option<FailureRule>,
        now: Instant,
    ) {
        if rule != Some(FailureRule::Ignored) {
            self.own_rate.add(generation, &outcomes.summary, now);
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
