//! Records the outcomes of calls until they are reported.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use brama_core::Name;
use brama_core::circuit::StateName;
use brama_core::report::{Outcome, Summary};

use super::admitted_call::{AdmittedCall, HeldPermit};
use super::counters::Counter;
use super::failure_rule::FailureRule;
use super::local_breaker::Transition;
use super::outcome_state::Kind;
use super::packed_state::{PackedState, Tag};
use super::pending_outcomes::{PendingOutcomes, STALE_GENERATION};
use super::rate_sample::ReportKind;
use super::slow_calls::EndedCall;
use super::{CachedCircuit, LockedState};
use crate::hooks::CallOutcome;
use crate::outcome::secrets::Reason;
use crate::reports::item::{Item, fitting_reason};

/// Outcomes of calls, with what the last failed call says.
#[derive(Clone, Debug, Default)]
pub(crate) struct Outcomes {
    pub(crate) summary: Summary,
    pub(crate) reason: Option<Reason>,
    pub(crate) class: Option<Name>,
    pub(crate) retry_after_ms: Option<u64>,
    /// The failure has no class, but its text may be that of a timeout.
    pub(crate) may_be_timeout: bool,
    /// This is the result of a call that was counted as slow before.
    pub(crate) ends_slow_call: bool,
    /// The calls do not count for consecutive failures, see [`super::picker`].
    pub(crate) is_unpicked: bool,
}

impl From<Summary> for Outcomes {
    fn from(summary: Summary) -> Self {
        Self {
            summary,
            ..Self::default()
        }
    }
}

impl From<Outcome> for Outcomes {
    fn from(outcome: Outcome) -> Self {
        Summary::of(outcome).into()
    }
}

impl Outcomes {
    /// A failed call whose reason has no secrets. An empty reason says nothing.
    pub(crate) fn failure(reason: &str, class: Option<Name>, retry_after: Option<Duration>) -> Self {
        Self {
            reason: (!reason.is_empty()).then(|| Reason::Public(fitting_reason(reason))),
            class,
            retry_after_ms: retry_after.map(|after| u64::try_from(after.as_millis()).unwrap_or(u64::MAX)),
            ..Outcome::Failure.into()
        }
    }

    /// A call that takes longer than this limit.
    pub(super) fn slow(limit: Duration) -> Self {
        let summary = Summary {
            slow: 1,
            ..Summary::default()
        };
        Self {
            reason: Some(Reason::Public(format!("took longer than {limit:?}").into())),
            ..summary.into()
        }
    }
}

impl CachedCircuit {
    /// Wait-free and without allocation while the circuit is closed and a success does not matter.
    #[inline]
    pub(crate) fn success(&self, call: AdmittedCall) {
        if !self.count_success(call.state) {
            self.success_in_order(call);
        }
    }

    /// Counts a success if it cannot change a decision, and returns whether it did. `admitted_at`
    /// is the state at the call's admission.
    #[inline]
    pub(crate) fn count_success(&self, admitted_at: PackedState) -> bool {
        // The state at admission has no flag `success_matters`. So if it equals the current state,
        // the generation is the same and a success does not matter.
        let is_irrelevant = self.packed_state() == admitted_at && admitted_at.is_closed_and_unchecked();
        if is_irrelevant {
            self.add_success(admitted_at);
        }
        is_irrelevant
    }

    #[inline]
    fn add_success(&self, admitted_at: PackedState) {
        if self.picker.picks_nth(self.counters.add(Counter::Success)) {
            self.pick_success(admitted_at);
        }
    }

    #[cold]
    fn success_in_order(&self, call: AdmittedCall) {
        let Some(ended) = self.end_watch(call) else { return };
        let call = ended.call;
        // As in `count_success`, for a circuit whose calls are checked.
        let is_irrelevant = !ended.was_slow
            && matches!(call.permit, HeldPermit::None)
            && self.packed_state() == call.state
            && call.state.is_closed();
        if !is_irrelevant {
            return self.record_result(ended, Outcome::Success.into());
        }
        self.add_success(call.state);
        if self.call_window.count() {
            self.announce_early(&mut self.locked.lock().outcomes.pending);
        }
    }

    /// `failure`: of one call, see [`Outcomes::failure`].
    pub(crate) fn failure(&self, call: AdmittedCall, failure: Outcomes) -> CallOutcome {
        let ended = self.end_watch(call);
        ended.map_or(CallOutcome::Failure, |ended| self.record_failure(ended, failure))
    }

    pub(crate) fn ignored(&self, call: AdmittedCall) {
        if let Some(ended) = self.end_watch(call) {
            self.record_ignored(ended);
        }
    }

    pub(super) fn record_ignored(&self, EndedCall { call, was_slow }: EndedCall) {
        match call.permit {
            // The totals have it already.
            _ if was_slow => {}
            // Its place in the order does not matter.
            HeldPermit::None | HeldPermit::TotalsOnly => _ = self.counters.add(Counter::Ignored),
            _ => self.record(call, Outcome::Ignored.into()),
        }
    }

    /// Records the success or the failure of a call.
    pub(super) fn record_result(&self, ended: EndedCall, mut result: Outcomes) {
        result.ends_slow_call = ended.was_slow;
        self.record(ended.call, result);
    }

    /// Records the outcome of a call behind all that ended before it.
    pub(super) fn record(&self, call: AdmittedCall, outcomes: Outcomes) {
        self.record_locked(&mut self.lock_to_change(), call, outcomes);
    }

    /// As [`CachedCircuit::record`]. The caller holds the lock, see
    /// [`CachedCircuit::lock_to_change`].
    pub(super) fn record_locked(&self, locked: &mut LockedState, call: AdmittedCall, outcomes: Outcomes) {
        let admitted_in = call.state.reported_generation();
        let state = self.packed_state();
        self.collect_counted(&mut locked.outcomes.pending, state);
        let details = self.details.load();
        let reporting = *locked.outcomes.reporting();
        let rule = FailureRule::of(&outcomes, &details.rules, &reporting);
        let kind = Kind::of(&outcomes.summary, rule.as_ref());
        let (pending, reports) = (&mut locked.outcomes.pending, &self.client.reports);
        match call.permit {
            HeldPermit::Cluster(permit) => {
                reports.add_recorded(pending.append_probe(admitted_in, permit, outcomes));
                self.announce(pending);
            }
            HeldPermit::TotalsOnly => {
                let outcomes = Outcomes {
                    retry_after_ms: None,
                    ..outcomes
                };
                reports.add_recorded(pending.append(Some(STALE_GENERATION), outcomes, rule));
            }
            HeldPermit::None => {
                let is_sampled = pending.is_sampled && state.is_closed();
                let is_picked = is_sampled
                    && match kind {
                        Kind::Success => self.picker.picks(1.0),
                        Kind::Failure => self.picker.picks(reporting.failure_factor),
                        Kind::Slow | Kind::Ignored => false,
                    };
                let is_current = state.is_closed()
                    && state.generation() == call.state.generation()
                    && details.counts_outcomes();
                let own_failure = (is_current && kind == Kind::Failure).then(|| Outcomes {
                    is_unpicked: is_sampled && !is_picked,
                    ..outcomes.clone()
                });
                // A `retry_after` can extend an opening, also if the call was admitted before it.
                if rule == Some(FailureRule::RetryAfter) {
                    self.announce(pending);
                }
                let summary = outcomes.summary;
                reports.add_recorded(pending.append(
                    admitted_in,
                    Outcomes {
                        is_unpicked: is_sampled,
                        ..outcomes
                    },
                    rule,
                ));
                if is_picked {
                    pending.pick(admitted_in, &summary);
                }
                if self.call_window.count() || is_picked {
                    self.announce_early(pending);
                }
                if is_current && reporting.rates && pending.own_rate.check() {
                    self.announce(pending);
                }
                self.recorded(locked, state, call, kind);
                if let Some(failure) = own_failure {
                    self.count_own_failure(locked, &failure);
                }
            }
            HeldPermit::LocalBreaker {
                number,
                generation,
                permit,
            } => {
                // If the circuit is closed in the cluster, the client is suspended.
                let decides_alone = !state.is_closed();
                let is_closed = locked
                    .offline
                    .breaker()
                    .is_some_and(|breaker| breaker.is_closed());
                if let Some(policy) = details.policy().filter(|_| decides_alone && is_closed) {
                    pending.end_window(policy, Instant::now());
                }
                let reported = if kind == Kind::Slow && details.rules.slow_limit.is_none() {
                    // Only the program has this option yet, and perhaps the cluster does not know
                    // it.
                    Outcome::Ignored.into()
                } else {
                    outcomes.clone()
                };
                reports.add_recorded(pending.append(admitted_in, reported, rule));
                if !decides_alone && permit.is_some() {
                    // The cluster answers a failed probe with the next suspension.
                    self.announce(pending);
                }
                match locked.offline.breaker_with(number) {
                    Some(breaker) => {
                        let transition = breaker.report(outcomes, generation, permit);
                        if transition != Transition::None {
                            let state = breaker.state();
                            self.on_local_transition(locked, transition, state);
                        }
                        if !decides_alone {
                            self.recorded(locked, self.packed_state(), call, kind);
                        }
                    }
                    None => self.recorded(locked, state, call, kind),
                }
            }
        }
    }

    /// An outcome has changed the local breaker. `state`: the one that calls obey since.
    fn on_local_transition(&self, locked: &mut LockedState, transition: Transition, state: StateName) {
        if transition == Transition::Closed {
            if !self.packed_state().is_closed() {
                locked.outcomes.pending.mark_stale();
            }
            if locked.offline.is_suspended() {
                self.end_suspension(locked);
            }
        }
        self.set_shown_state(Some(state));
    }

    /// Updates whether the next success matters, and reports at once what can change a decision.
    fn recorded(&self, locked: &mut LockedState, state: PackedState, call: AdmittedCall, kind: Kind) {
        let details = self.details.load();
        let is_closed = match state.tag() {
            Tag::Closed => details.counts_outcomes(),
            // Calls from before the mode count for the circuit underneath.
            Tag::Open => details.has_mode && details.counts_outcomes(),
            _ => false,
        };
        let is_counted = is_closed && state.generation() == call.state.generation();
        let is_urgent = locked.outcomes.is_urgent(kind);
        match kind {
            Kind::Failure if is_counted => locked.outcomes.on_failure(),
            Kind::Success if is_counted && state.success_matters() => {
                locked.outcomes.on_success();
                locked.end_own_runs();
            }
            Kind::Slow if is_counted && is_urgent => return self.announce(&mut locked.outcomes.pending),
            // The state of the circuit was not known: the cluster counts the failure.
            Kind::Failure if call.state.reported_generation().is_none() => {
                return self.announce(&mut locked.outcomes.pending);
            }
            _ => return,
        }
        self.set_packed_state(state.with_success_matters(locked.outcomes.awaits_success()));
        if is_urgent {
            self.announce(&mut locked.outcomes.pending);
        }
    }

    /// Has the report task take the outcomes at once.
    pub(super) fn announce(&self, pending: &mut PendingOutcomes) {
        self.client.cannot_wait.store(true, Ordering::Relaxed);
        self.announce_early(pending);
    }

    /// The same, but the node of a large fleet may delay them for a moment.
    pub(super) fn announce_early(&self, pending: &mut PendingOutcomes) {
        if self.client.pace.report_interval().is_zero() {
            self.client.cannot_wait.store(true, Ordering::Relaxed);
        }
        if !pending.is_announced
            && let Some(this) = self.this.upgrade()
        {
            pending.is_announced = true;
            self.client.add_urgent(this);
        }
    }

    /// Moves what the counters have counted to the pending outcomes. `state` is the current state.
    pub(super) fn collect_counted(&self, pending: &mut PendingOutcomes, state: PackedState) {
        let generation = state.reported_generation();
        let recorded = pending.append_counted(&self.counters, generation);
        self.client.reports.add_recorded(recorded);
    }

    /// Adds what the counters have counted to the client's [`ReportStats`](crate::ReportStats).
    pub(crate) fn update_stats(&self) {
        self.collect_counted(&mut self.locked.lock().outcomes.pending, self.packed_state());
    }

    /// Passes the pending items to `take`, in order, as long as `has_room` returns true. Returns
    /// false if some are left: the caller must come back for them.
    pub(crate) fn take_items(
        &self,
        kind: ReportKind,
        mut has_room: impl FnMut() -> bool,
        mut take: impl FnMut(Item),
    ) -> bool {
        let mut locked = self.locked.lock();
        let has_rates = locked.outcomes.reporting().rates;
        let pending = &mut locked.outcomes.pending;
        let state = self.packed_state();
        self.collect_counted(pending, state);
        if has_rates {
            let kind = if std::mem::take(&mut pending.own_rate.is_due) || self.call_window.is_full() {
                ReportKind::Regular
            } else {
                kind
            };
            if kind == ReportKind::Regular {
                self.call_window.clear();
            }
            pending.add_samples(kind, state.reported_generation(), &self.details.load());
        }
        while !pending.is_empty() {
            if !has_room() {
                pending.is_announced = true;
                return false;
            }
            if let Some(item) = pending.take_first(&self.name) {
                take(item);
            }
        }
        pending.is_announced = false;
        locked.admission.on_sent();
        true
    }
}
