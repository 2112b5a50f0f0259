//! Takes the outcome of each finished call, and passes it to the submodules that need it.

pub(super) mod consecutive_failures;
mod offline_recorder;
pub(super) mod rate_alarm;
pub(super) mod rate_sample;
pub(super) mod report_buffer;
pub(super) mod sampler;

use std::time::Instant;

use brama_core::command::PermitId;
use brama_core::report::Outcome;

use self::report_buffer::of_successes;
use super::failure_rule::{FailureRule, Kind};
use super::gate::{Gate, Phase, reported};
use super::outcomes::STALE_GENERATION;
use super::outcomes::pending_item::PendingItem;
use super::outcomes::recorded::Outcomes;
use super::schedule::Urgency;
use super::shadow_breaker::ShadowBreaker;
use super::ticket::{HeldPermit, Ticket};

impl Gate {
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
        match call.permit {
            // The call is a probe. The whole fleet waits for its outcome.
            HeldPermit::Cluster(permit) => {
                let item = PendingItem::new(reported(call.generation), Some(permit), outcomes);
                self.pending.push(item, &mut self.effects);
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

    /// Adds the successes of the [fast path](Gate::fast_path), which `generation` has admitted.
    pub(crate) fn add_successes(&mut self, successes: u64, generation: u64, now: Instant) {
        if successes > 0 {
            self.shadow_breaker = ShadowBreaker::default();
            self.unanswered.add_running(-successes.cast_signed());
            self.unanswered.on_answer();
        }
        if generation == self.generation {
            self.counted.successes += successes;
            self.longest_break.take_if(|_| successes > 0);
        } else if successes > 0 {
            self.append_unordered(reported(generation), of_successes(successes).into(), now);
        }
    }

    /// Gives an unused permit back to the cluster, by reporting an ignored call with it.
    pub(super) fn return_permit(&mut self, permit: PermitId, generation: u64, now: Instant) {
        let call = Ticket::new(generation, HeldPermit::Cluster(permit), None);
        self.record(call, Outcome::Ignored.into(), now);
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
        self.counted.streams.first_items += outcomes.streams.first_items;
        self.counted.number += 1;
        if self.sampler.samples_nth(self.counted.number) {
            self.sample_success(call.generation, now);
        }
        self.count_in_window();
        true
    }

    /// Records the outcome of a call without a permit.
    fn record_plain(&mut self, call: Ticket, outcomes: Outcomes, rule: Option<FailureRule>, now: Instant) {
        let (kind, generation) = (
            Kind::of(&outcomes.summary, rule.as_ref()),
            reported(call.generation),
        );
        let is_closed = self.phase == Phase::Closed;
        let has_share = is_closed && self.reporting.share.is_some();
        let is_sampled = has_share && self.samples(kind);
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
        let is_own_failure = is_current && kind == Kind::Failure && !self.spares(&outcomes);
        let own_failure = is_own_failure.then(|| (outcomes.class.clone(), outcomes.reason.clone()));
        let summary = outcomes.summary;
        self.append(generation, outcomes, rule, now);
        if is_sampled {
            self.pending.mark_sampled(generation, &summary);
            self.announce(Urgency::Early);
        }
        self.count_in_window();
        // Do not wait for the regular report if this client's own rate would open the circuit.
        if is_current && self.reporting.rates && self.rate_alarm.check(now) {
            self.announce(Urgency::AtOnce);
        }
        self.follow_streak(call, kind);
        if let Some((class, reason)) = own_failure {
            self.count_own_failure(class.as_ref(), reason, has_share && !is_sampled, now);
        }
    }

    /// Asks the owner for an early report.
    pub(super) fn announce(&mut self, urgency: Urgency) {
        self.effects.report = self.effects.report.max(Some(urgency));
    }
}
