//! Records the outcome of a call that the offline breaker has admitted.
//!
//! Such an outcome counts twice: in the offline breaker, which decides about the next calls, and in
//! the report that the cluster gets when it is reachable again. See "Offline breaker" in
//! docs/internals/protocol.md.

use std::time::Instant;

use brama_core::report::Outcome;

use crate::admission::failure_rule::{FailureRule, Kind};
use crate::admission::gate::{Gate, Phase, reported};
use crate::admission::offline_breaker::Transition;
use crate::admission::outcomes::recorded::Outcomes;
use crate::admission::schedule::Urgency;
use crate::admission::ticket::{HeldPermit, Ticket};

impl Gate {
    pub(super) fn record_offline(
        &mut self,
        call: Ticket,
        outcomes: Outcomes,
        rule: Option<FailureRule>,
        now: Instant,
    ) {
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
            return self.follow_streak(call, kind);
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
            self.follow_streak(call, kind);
        }
    }
}
