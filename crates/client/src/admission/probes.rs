//! Tracks the probes of this client, and its requests for their permits.
//!
//! A half-open circuit admits only a few calls of the whole fleet, the *probes*, which test the
//! dependency. For each probe, a client must ask the cluster for a *permit*. If the permit comes
//! after its caller has left, it is kept as a *spare* for the next call.
//!
//! A busy process must not send a request for each call. So the client pauses after a refusal, and
//! doubles the pause after each further one: 20 ms, 40 ms, and so on up to a second.
//!
//! A cluster can be reachable and still too slow for permits. If the requests get no answer for
//! `unreachable_after` (3 s by default), the circuit is *offline*: the client decides about its
//! calls alone. Those calls still cause requests for permits, but do not wait for them. These
//! *background* requests are needed, because the cluster cannot close its circuit without a probe.
//!
//! In two kinds of programs, the rejection of another call ends the probe, so the circuit would
//! never close. Once the client has seen that happen, it treats the calls beside its probes
//! differently, until the circuit changes its state:
//!
//! - The program starts several calls together, as with `try_join!`, and cancels all if one is
//!   rejected. A call that begins together with a probe is its *sibling*. So siblings wait for the
//!   probe instead of being rejected. A sibling that has waited too long is *overdue*. The first
//!   [`MAX_OVERDUE`] overdue siblings pass without a permit. The others keep waiting, and are
//!   rejected when their timeout has passed.
//! - The probe makes a call of the same circuit on another task, and fails when that call is
//!   rejected. The client cannot tell that the call belongs to the probe. So it admits all calls
//!   while its probe runs, and these *share* the probe's permit.
//!
//! Terms:
//!
//! - A *batch* is one request that reports outcomes. It is *in flight* until the cluster answers
//!   it, and only then does the client send the next one.
//! - A *generation* is a number that rises with each change of the circuit's state. A permit is
//!   valid for one generation.

use std::time::{Duration, Instant};

use brama_core::command::PermitId;
use rand::Rng;

use super::siblings::{ProbeEnd, SIBLING_AGE, Siblings};

/// The first pause after the cluster refused a permit. It doubles up to [`MAX_PAUSE`], so that a
/// thousand processes that wait for one probe do not keep the cluster busy.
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

/// The probes and the requests for permits of one circuit.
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
    /// The probes of this client that run now.
    running: u32,
    /// When the newest probe was admitted.
    admitted_at: Option<Instant>,
    /// `Some` from the end of a probe until the cluster has answered the report of its outcome. The
    /// value says whether that report has been sent.
    report: Option<bool>,
    /// Whether the client has rejected a call beside its current probes.
    has_rejected: bool,
    /// Decides whether siblings wait. It sees each rejected sibling and the end of each probe, and
    /// looks for a program that cancels its probe after such a rejection.
    siblings: Siblings,
    /// The overdue siblings that have passed beside the newest probe.
    passed: u8,
    /// Whether a probe has failed because this circuit rejected a call inside it. All calls then
    /// pass while a probe runs.
    shares_permit: bool,
}

impl Probes {
    /// Counts a request for a permit. Returns false if none may be sent now: `max` are in progress,
    /// or the cluster has just refused one.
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

    /// Notes that a request has ended without an answer, and sets the time at which the circuit
    /// goes offline.
    pub(super) fn on_no_answer(&mut self, why: NoAnswer, unreachable_after: Duration, now: Instant) {
        let offline_at = self.asked_at.and_then(|at| at.checked_add(unreachable_after));
        // One cancelled call says nothing about the cluster. But a short timeout in the program can
        // cancel every call before its answer. So a cancellation counts if no request has been
        // answered for `unreachable_after`.
        self.offline_at = self
            .offline_at
            .or(offline_at.filter(|at| why != NoAnswer::Cancelled || *at <= now));
        if self.is_offline(now) {
            // Background requests are a second apart.
            self.pause_until(now + MAX_PAUSE);
        }
    }

    /// Whether the requests have had no answer for too long.
    pub(super) fn is_offline(&self, now: Instant) -> bool {
        self.offline_at.is_some_and(|at| at <= now)
    }

    /// Forgets the requests that got no answer. The cluster has answered one, or the circuit has
    /// left this half-open state.
    pub(super) fn end_unanswered(&mut self) {
        (self.asked_at, self.offline_at, self.is_wanted) = (None, None, false);
    }

    /// Notes that a request has ended. If the program has cancelled the only request, that counts
    /// for the siblings like a cancelled probe.
    pub(super) fn end_request(&mut self, is_cancelled: bool, now: Instant) {
        self.requests = self.requests.saturating_sub(1);
        if is_cancelled && self.requests + self.running == 0 {
            self.siblings.on_probe_end(ProbeEnd::Cancelled, now, now);
        }
    }

    /// Begins the pause after a refused permit. The pause is at least `min`, which the cluster asks
    /// for. But it ends after about `free_in`, when the cluster expects to have a permit again.
    pub(super) fn pause(
        &mut self,
        free_in: Option<Duration>,
        min: Duration,
        random: &mut impl Rng,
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

    /// Takes the spare permit if it has this generation. Without a `generation`, any spare is
    /// taken.
    pub(super) fn take_spare(&mut self, generation: Option<u64>) -> Option<(PermitId, u64)> {
        let spare = self
            .spare
            .take_if(|(_, own, _)| generation.is_none_or(|wanted| wanted == *own));
        spare.map(|(permit, generation, _)| (permit, generation))
    }

    /// Counts a probe that is admitted now.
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

    /// Notes that a probe has ended in this way.
    pub(super) fn end(&mut self, end: ProbeEnd, admitted_at: Instant, now: Instant) {
        self.siblings.on_probe_end(end, admitted_at, now);
        // `Rejected`: the probe has failed because some half-open circuit rejected a call inside
        // it. If this circuit has rejected a call meanwhile, it has probably been this one.
        self.shares_permit |= end == ProbeEnd::Rejected && self.has_rejected;
        self.running = self.running.saturating_sub(1);
        if self.running == 0 {
            self.has_rejected = false;
            self.siblings.forget_rejections();
        }
    }

    /// Notes that the outcome of a probe with a permit waits for its report.
    pub(super) fn on_outcome(&mut self) {
        self.report = Some(false);
    }

    /// Notes that all outcomes so far are in the batch in flight.
    pub(super) fn on_sent(&mut self) {
        self.report = self.report.map(|_| true);
    }

    /// Notes that the cluster has answered the batch in flight. Returns whether that batch had the
    /// outcome of a probe.
    pub(super) fn on_answered(&mut self) -> bool {
        self.report.take_if(|is_sent| *is_sent).is_some()
    }

    /// Notes that the circuit has changed its state. The calls beside probes are then treated as
    /// usual again.
    pub(super) fn on_transition(&mut self, is_closed: bool) {
        self.siblings.on_transition(is_closed);
        self.shares_permit = false;
    }

    /// Whether all calls pass now, because they share the permit of a running probe.
    pub(super) fn shares_permit(&self) -> bool {
        self.shares_permit && self.running > 0
    }

    /// Whether a call that began at this time is a sibling that must keep waiting. Its probe has
    /// ended, but the cluster has not answered the report of that probe yet.
    pub(super) fn awaits_report(&self, began: Instant) -> bool {
        self.siblings.wait() && self.report.is_some() && self.was_young_at(began)
    }

    /// Handles a call that gets no permit. `began`: when the call began. Returns true if it waits
    /// for a probe, and false if it is rejected.
    pub(super) fn on_refused_call(&mut self, began: Instant, now: Instant) -> bool {
        self.has_rejected |= self.running > 0;
        if self.siblings.wait() {
            // The call waits if a probe may begin soon, has just begun, or has its report on the
            // way.
            return self.requests > 0 || self.is_sibling(began) || self.awaits_report(began);
        }
        if self.is_sibling(began) {
            // If the program now cancels the probe, this rejection is the likely cause.
            self.siblings.on_rejection(began, now);
        }
        false
    }

    /// Notes that the program's fallback for a rejected call begins, or has failed. `began` is when
    /// that call began. If a fallback answers the call, the program sees no error, so that
    /// rejection cannot be why it cancels the probe.
    #[cfg(feature = "macros")]
    pub(super) fn on_fallback(&mut self, began: Instant, has_failed: bool) {
        if self.is_sibling(began) {
            self.siblings.on_fallback(has_failed);
        }
    }

    /// Whether a call that began at this time is a sibling: of the running probe, or of the probe
    /// whose permit is being requested.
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
