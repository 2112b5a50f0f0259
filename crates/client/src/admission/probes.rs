//! Tracks the probes of this client, and its requests for their permits.
//!
//! The client recognizes a call inside a probe only on the probe's task. If a probe fails because a
//! call on another task was rejected, all calls pass while a probe runs, until the state changes.
//!
//! See "Probes" and "Siblings" in docs/internals/protocol.md.

use std::time::{Duration, Instant};

use brama_core::command::PermitId;
use rand::RngExt;

use super::siblings::{ProbeEnd, SIBLING_AGE, Siblings};

/// The first pause after a refused permit. It doubles, so that a thousand processes that wait for
/// one probe do not keep the cluster busy.
const MIN_PAUSE: Duration = Duration::from_millis(20);
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// The most overdue siblings of one probe that pass without a permit.
const MAX_OVERDUE: u8 = 8;

/// Why a request for a permit has no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoAnswer {
    /// The request has failed before the cluster could grant the permit.
    NotApplied,
    /// The request has failed, and the cluster may have granted the permit.
    MayBeApplied,
    /// The program has cancelled the call that asked for the permit.
    Cancelled,
}

#[derive(Debug, Default)]
pub(super) struct Probes {
    /// Requests for a permit in progress.
    requests: u32,
    /// When the first request since the last answer began.
    asked_at: Option<Instant>,
    /// When the circuit goes offline, if a request has ended without an answer.
    offline_at: Option<Instant>,
    /// Whether a call has asked for a request in the background, which has not begun yet.
    pub(super) is_wanted: bool,
    /// The refusals in a row. Each doubles the pause.
    refusals: u32,
    /// No request for a permit begins before this time.
    paused_until: Option<Instant>,
    /// The spare permit, with its generation and the time at which the client gives it back.
    spare: Option<(PermitId, u64, Instant)>,
    running: u32,
    admitted_at: Option<Instant>,
    /// `Some` from the end of a probe until its report is answered: whether that has been sent.
    report: Option<bool>,
    /// Whether the client has rejected a call beside its current probes.
    has_rejected: bool,
    siblings: Siblings,
    /// The overdue siblings that have passed beside the newest probe.
    passed: u8,
    /// Whether a probe has failed because this circuit rejected a call inside it.
    shares_permit: bool,
}

impl Probes {
    /// Counts a request. False: `max` are in progress, or the cluster has just refused one.
    pub(super) fn begin_request(&mut self, max: u32, now: Instant) -> bool {
        let may_begin = self.may_request(max, now);
        if may_begin {
            self.asked_at.get_or_insert(now);
        }
        // This is the first request for a new probe. Earlier rejections cannot end that probe.
        if may_begin && self.requests + self.running == 0 {
            self.has_rejected = false;
            self.siblings.forget_rejections();
        }
        self.requests += u32::from(may_begin);
        may_begin
    }

    pub(super) fn may_request(&self, max: u32, now: Instant) -> bool {
        self.requests < max && self.paused_until.is_none_or(|until| until <= now)
    }

    pub(super) fn on_no_answer(&mut self, why: NoAnswer, unreachable_after: Duration, now: Instant) {
        let offline_at = self.asked_at.and_then(|at| at.checked_add(unreachable_after));
        // One cancelled call says nothing about the cluster. But a short timeout can cancel every
        // call before its answer.
        self.offline_at = self
            .offline_at
            .or(offline_at.filter(|at| why != NoAnswer::Cancelled || *at <= now));
        if self.is_offline(now) {
            self.pause_until(now + MAX_PAUSE);
        }
    }

    pub(super) fn is_offline(&self, now: Instant) -> bool {
        self.offline_at.is_some_and(|at| at <= now)
    }

    /// The cluster has answered a request, or the circuit has left this half-open state.
    pub(super) fn end_unanswered(&mut self) {
        (self.asked_at, self.offline_at, self.is_wanted) = (None, None, false);
    }

    /// If the program has cancelled the only request, siblings take that for a cancelled probe.
    pub(super) fn end_request(&mut self, is_cancelled: bool, now: Instant) {
        self.requests = self.requests.saturating_sub(1);
        if is_cancelled && self.requests + self.running == 0 {
            self.siblings.on_probe_end(ProbeEnd::Cancelled, now, now);
        }
    }

    /// Pauses after a refusal: for at least `min`, but only until a permit is free, in `free_in`.
    pub(super) fn pause(
        &mut self,
        free_in: Option<Duration>,
        min: Duration,
        random: &mut impl RngExt,
        now: Instant,
    ) {
        let doubled = MIN_PAUSE.saturating_mul(1 << self.refusals.min(16));
        let pause = doubled
            .min(MAX_PAUSE)
            .max(min)
            .min(free_in.unwrap_or(Duration::MAX));
        self.refusals += 1;
        // Jitter: clients that were refused together do not ask again together.
        self.pause_until(now + pause.mul_f64(random.random_range(0.75..1.25)));
    }

    pub(super) fn pause_until(&mut self, until: Instant) {
        self.paused_until = Some(until);
    }

    pub(super) fn rest_of_pause(&self, now: Instant) -> Duration {
        self.paused_until
            .map_or(Duration::ZERO, |until| until.saturating_duration_since(now))
    }

    /// Ends the pause, because a permit may be free again.
    pub(super) fn end_pause(&mut self) {
        (self.refusals, self.paused_until) = (0, None);
    }

    pub(super) fn keep_spare(&mut self, permit: PermitId, generation: u64, until: Instant) {
        self.spare = Some((permit, generation, until));
    }

    pub(super) fn spare_until(&self) -> Option<Instant> {
        self.spare.map(|(_, _, until)| until)
    }

    /// Takes the spare permit if it has this generation. `None`: of any generation.
    pub(super) fn take_spare(&mut self, generation: Option<u64>) -> Option<(PermitId, u64)> {
        let spare = self
            .spare
            .take_if(|(_, own, _)| generation.is_none_or(|wanted| wanted == *own));
        spare.map(|(permit, generation, _)| (permit, generation))
    }

    pub(super) fn begin(&mut self, now: Instant) {
        self.running += 1;
        (self.admitted_at, self.passed) = (Some(now), 0);
    }

    pub(super) fn is_running(&self) -> bool {
        self.running > 0
    }

    /// Whether an overdue sibling passes. If so, it is counted.
    pub(super) fn passes_overdue(&mut self) -> bool {
        let passes = self.is_running() && self.passed < MAX_OVERDUE;
        self.passed += u8::from(passes);
        passes
    }

    pub(super) fn end(&mut self, end: ProbeEnd, admitted_at: Instant, now: Instant) {
        self.siblings.on_probe_end(end, admitted_at, now);
        // Some circuit has rejected a call inside the probe. If this one has rejected any, it has
        // probably been this one.
        self.shares_permit |= end == ProbeEnd::Rejected && self.has_rejected;
        self.running = self.running.saturating_sub(1);
        if self.running == 0 {
            self.has_rejected = false;
            self.siblings.forget_rejections();
        }
    }

    pub(super) fn on_outcome(&mut self) {
        self.report = Some(false);
    }

    /// Notes that all outcomes so far are in the batch in flight.
    pub(super) fn on_sent(&mut self) {
        self.report = self.report.map(|_| true);
    }

    /// Returns whether the answered batch had the outcome of a probe.
    pub(super) fn on_answered(&mut self) -> bool {
        self.report.take_if(|is_sent| *is_sent).is_some()
    }

    /// After a change of the state, the calls beside probes are treated as usual again.
    pub(super) fn on_transition(&mut self, is_closed: bool) {
        self.siblings.on_transition(is_closed);
        self.shares_permit = false;
    }

    pub(super) fn shares_permit(&self) -> bool {
        self.shares_permit && self.running > 0
    }

    /// Whether a sibling must keep waiting, because the report of its probe has no answer yet.
    pub(super) fn awaits_report(&self, began: Instant) -> bool {
        self.siblings.wait() && self.report.is_some() && self.was_young_at(began)
    }

    /// Whether a call that gets no permit waits for a probe. Otherwise it is rejected.
    pub(super) fn on_refused_call(&mut self, began: Instant, now: Instant) -> bool {
        self.has_rejected |= self.running > 0;
        if self.siblings.wait() {
            return self.requests > 0 || self.is_sibling(began) || self.awaits_report(began);
        }
        if self.is_sibling(began) {
            // If the program now cancels the probe, this rejection is the likely cause.
            self.siblings.on_rejection(began, now);
        }
        false
    }

    /// The fallback of a rejected call begins, or has failed. A rejection that a fallback answers
    /// cannot be why the program cancels the probe.
    #[cfg(feature = "macros")]
    pub(super) fn on_fallback(&mut self, began: Instant, has_failed: bool) {
        if self.is_sibling(began) {
            self.siblings.on_fallback(has_failed);
        }
    }

    /// Whether the call is a sibling of the running probe, or of the one whose permit is requested.
    fn is_sibling(&self, began: Instant) -> bool {
        if self.is_running() {
            self.was_young_at(began)
        } else {
            self.requests > 0
        }
    }

    /// Whether a call that began at `time` is early enough to be a sibling of the newest probe.
    fn was_young_at(&self, time: Instant) -> bool {
        self.admitted_at.is_some_and(|at| time < at + SIBLING_AGE)
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::SmallRng;

    use super::*;
    use crate::admission::tests::start;

    #[test]
    fn the_pause_doubles_up_to_a_second() {
        let (mut probes, mut random, now) = (Probes::default(), SmallRng::seed_from_u64(1), start());
        let mut pause = |free_in| {
            probes.pause(Some(free_in), Duration::ZERO, &mut random, now);
            assert!(!probes.begin_request(1, now));
            probes.paused_until.unwrap() - now
        };
        let pauses: Vec<_> = (0..20).map(|_| pause(Duration::from_secs(30))).collect();
        assert!(pauses[0] <= MIN_PAUSE.mul_f64(1.25));
        assert!(pauses[19] > MAX_PAUSE / 2 && pauses[19] < MAX_PAUSE * 2);
        assert!(pause(Duration::from_millis(10)) <= Duration::from_millis(13));
    }
}
