//! Decides whether a call is admitted, and limits how long it waits for that. See "Decide" in
//! docs/internals/protocol.md.

use std::sync::Arc;
use std::time::{Duration, Instant};

use brama_core::circuit::StateName;
use brama_core::command::PermitId;
use brama_core::command::reply::Admission;
use rand::RngExt;

use super::gate::{Gate, OnUnreachable, Phase};
use super::probes::NoAnswer;
use super::ticket::{HeldPermit, Ticket};
use crate::types::call_error::{Rejection, RejectionCause};
use crate::types::requests::Register;

const MAX_SIBLING_WAIT: Duration = Duration::from_secs(30);
/// How long an overdue sibling without a timeout waits, if enough others have passed.
const MAX_OVERDUE_WAIT: Duration = Duration::from_secs(120);
/// After this many failed inner calls, an outer call shares its slot no more. The first attempts of
/// a retry should pass, but the calls of a job that runs for hours must obey the limit.
const MAX_INNER_FAILURES: u8 = 3;

/// An admitted call, or why the call is rejected.
pub type Verdict = Result<Ticket, Rejection>;

/// What a call shares with another call of its circuit, inside which it begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Inside {
    /// The call is inside no other call.
    Nothing,
    /// The outer call has not ended. The inner call shares its slot, so shedding does not apply.
    Call,
    /// The outer call is a probe that has not ended. The inner call also shares its permit.
    Probe,
}

/// What a call needs before it has a verdict.
enum Need {
    View,
    Registration,
    /// The answer that ends a hold. The hold is overdue at this time.
    Answer(Instant),
    Permit,
    /// The end of a probe of this client.
    Probe,
}

/// The wait of one call.
#[derive(Clone, Copy, Debug)]
pub struct Wait {
    began: Instant,
    /// The time from which `acquire_timeout` counts. It counts anew after a wait for a probe.
    since: Instant,
    /// The timeout of the call, if the client knows it.
    limit: Option<Duration>,
    inside: Inside,
    may_register: bool,
    waits_for_probe: bool,
}

/// What a waiting call does next.
#[derive(Debug)]
pub enum Next {
    /// The call has its verdict.
    Decided(Verdict),
    /// The call is polled again at this time, after [`Effects::wakes`](super::Effects::wakes), or
    /// when the last node becomes unreachable.
    Wait(Instant),
    /// The call asks the cluster for a permit. Each request ends with [`Gate::on_permit`],
    /// [`Gate::on_late_permit`] or [`Gate::on_no_answer`].
    Acquire {
        /// The id for the request.
        permit: PermitId,
        /// When the call [gives up](Gate::give_up), and leaves the request to go on. `None`: at
        /// `deadline`.
        until: Option<Instant>,
        /// When the request ends.
        deadline: Instant,
    },
    /// The call registers the circuit, and is then polled again. If it stops waiting earlier, the
    /// report of its outcome registers the circuit.
    Register {
        /// The registration that the program has made.
        register: Arc<Register>,
        /// When the call stops waiting.
        until: Instant,
        /// When the request ends.
        deadline: Instant,
    },
}

impl Wait {
    /// The wait of a call that begins now. `limit` is the call's timeout, if the client knows it.
    pub fn new(limit: Option<Duration>, now: Instant) -> Self {
        Self {
            began: now,
            since: now,
            limit,
            inside: Inside::Nothing,
            may_register: true,
            waits_for_probe: false,
        }
    }

    /// Returns this wait for a call that has begun inside another one.
    #[must_use]
    pub fn inside(self, inside: Inside) -> Self {
        Self { inside, ..self }
    }

    /// The end of a wait for the call's timeout divided by `divisor`.
    fn end(&self, divisor: u32, latest: Instant) -> Instant {
        let end = self
            .limit
            .and_then(|limit| self.began.checked_add(limit / divisor));
        end.map_or(latest, |end| end.min(latest))
    }

    /// Until when an overdue sibling keeps waiting. `None`: its time is over.
    fn overdue_until(&self, now: Instant) -> Option<Instant> {
        let end = self.began.checked_add(self.limit.unwrap_or(MAX_OVERDUE_WAIT));
        Some(end.unwrap_or(now + MAX_OVERDUE_WAIT)).filter(|end| now < *end)
    }

    /// Until when a sibling waits for the probe. `None`: it is overdue.
    fn until_probe_ends(&mut self, now: Instant) -> Option<Instant> {
        self.waits_for_probe = true;
        Some(self.end(4, self.began + MAX_SIBLING_WAIT)).filter(|end| now < *end)
    }
}

impl Gate {
    /// Decides about a call without waiting. `None`: the call needs [`Gate::poll`].
    pub fn try_decide(&mut self, inside: Inside, now: Instant) -> Option<Verdict> {
        let verdict = self.decide(inside, now, now).ok()?;
        Some(verdict.map(|call| self.give_slot(call, inside, now)))
    }

    /// Decides about a call that can wait. `is_down`: the latest attempt on each node has failed.
    pub fn poll(&mut self, wait: &mut Wait, is_down: bool, now: Instant) -> Next {
        wait.limit = wait.limit.filter(|_| !self.settings.ignores_deadlines);
        if std::mem::take(&mut wait.waits_for_probe) {
            wait.since = now;
        }
        let (began, deadline) = (wait.began, wait.since + self.settings.acquire_timeout);
        let mut decision = self.decide(wait.inside, began, now);
        loop {
            decision = match decision {
                Ok(verdict) => return Next::Decided(self.after_wait(verdict, wait, now)),
                Err(Need::View) => {
                    self.effects.needs_view = Some(wait.end(10, began + self.settings.view_timeout) - began);
                    // One time for all calls. Otherwise the program could cancel each call earlier,
                    // and the client would never go offline.
                    let give_up_at = *self.first_wait.get_or_insert(now) + self.settings.view_timeout;
                    if is_down || now >= give_up_at {
                        // Until the cluster sends the state, further calls do not wait for it.
                        self.go_offline(now);
                    } else if now < wait.end(10, give_up_at) {
                        return Next::Wait(wait.end(10, give_up_at));
                    }
                    self.offline_decision(wait.inside, began, now)
                }
                Err(Need::Registration) => match self.registration.get().cloned() {
                    Some(register)
                        if std::mem::take(&mut wait.may_register) && !self.registration.was_refused(now) =>
                    {
                        return Next::Register {
                            register,
                            until: wait.end(10, wait.since + self.settings.view_timeout),
                            deadline,
                        };
                    }
                    // A removed circuit, or an unanswered or refused registration, fails no call.
                    _ => self.offline_decision(wait.inside, began, now),
                },
                Err(Need::Answer(_)) if is_down => self.offline_decision(wait.inside, began, now),
                Err(Need::Answer(overdue_at)) if now < wait.end(10, deadline) => {
                    return Next::Wait(wait.end(10, deadline).min(overdue_at));
                }
                Err(Need::Answer(_)) => Ok(Err(self.reject_by_hold(now))),
                Err(Need::Permit) if is_down => Ok(Err(self.reject(StateName::HalfOpen, now))),
                // Otherwise enough requests are in progress, or the client pauses after a refusal.
                Err(Need::Permit) if self.probes.begin_request(self.view.max_probes(), now) => {
                    return Next::Acquire {
                        permit: PermitId(self.random.random()),
                        until: Some(wait.end(4, deadline)).filter(|until| *until < deadline),
                        deadline,
                    };
                }
                Err(Need::Permit) => self.refuse(self.view.rejection(StateName::HalfOpen, now), began, now),
                // Only the first few overdue siblings pass. The others wait on.
                Err(Need::Probe) => match wait.until_probe_ends(now) {
                    Some(until) => return Next::Wait(until),
                    None if self.probes.passes_overdue() => Ok(Ok(Ticket::overdue_sibling(now))),
                    None => match wait.overdue_until(now).filter(|_| self.probes.is_running()) {
                        Some(until) => return Next::Wait(until),
                        None => Ok(Err(self.reject(StateName::HalfOpen, now))),
                    },
                },
            };
        }
    }

    #[cfg(feature = "macros")]
    pub(crate) fn decide_at_once(&mut self, inside: Inside, now: Instant) -> Verdict {
        match self.decide(inside, now, now) {
            Ok(verdict) => verdict.map(|call| self.give_slot(call, inside, now)),
            Err(Need::View | Need::Registration) => {
                self.effects.needs_view = self.awaits_view().then_some(self.settings.view_timeout);
                self.decide_offline(&Wait::new(None, now).inside(inside), now)
            }
            Err(Need::Answer(_)) => Err(self.reject_by_hold(now)),
            Err(Need::Probe) if self.probes.passes_overdue() => Ok(Ticket::overdue_sibling(now)),
            Err(Need::Permit | Need::Probe) => Err(self.give_up(now)),
        }
    }

    #[cfg(feature = "macros")]
    pub(crate) fn on_fallback(&mut self, began: Instant, has_failed: bool) {
        self.probes.on_fallback(began, has_failed);
    }

    /// Handles the answer for a call that waits for a permit. `pause`: the time that the cluster
    /// wants between a refusal and the next request.
    pub fn on_permit(
        &mut self,
        admission: Admission,
        pause: Duration,
        wait: &mut Wait,
        now: Instant,
    ) -> Next {
        self.end_request(&admission, pause, now);
        if admission.admitted {
            let call = self.admit(admission.generation, HeldPermit::of(&admission), now);
            return Next::Decided(self.after_wait(Ok(call), wait, now));
        }
        match self.refuse(admission.into(), wait.began, now) {
            Ok(verdict) => Next::Decided(verdict),
            Err(_) => self.poll(wait, false, now),
        }
    }

    /// Handles an answer whose call has given up, and keeps its permit as a spare.
    pub fn on_late_permit(&mut self, admission: &Admission, pause: Duration, now: Instant) {
        self.end_request(admission, pause, now);
        if let Some((permit, _)) = admission.permit.filter(|_| admission.admitted) {
            self.return_spare_permit(now);
            let until = now + self.settings.acquire_timeout;
            self.probes.keep_spare(permit, admission.generation, until);
        }
    }

    /// Handles a request without an answer. Returns the permit, if the cluster may have granted it.
    pub fn on_no_answer(&mut self, permit: PermitId, why: NoAnswer, now: Instant) {
        self.probes.end_request(why == NoAnswer::Cancelled, now);
        self.probes
            .on_no_answer(why, self.settings.unreachable_after, now);
        self.effects.wakes = true;
        if why != NoAnswer::NotApplied {
            // With generation 0, the cluster takes the permit back in any generation.
            self.return_permit(permit, 0, now);
        }
    }

    /// Begins a request for which no call waits, if one is due. Returns the permit's id and the
    /// deadline. The request ends with [`Gate::on_late_permit`] or [`Gate::on_no_answer`].
    pub fn request_in_background(&mut self, now: Instant) -> Option<(PermitId, Instant)> {
        let begins = std::mem::take(&mut self.probes.is_wanted) && self.probes.begin_request(1, now);
        let timeout = self.settings.acquire_timeout;
        begins.then(|| (PermitId(self.random.random()), now + timeout))
    }

    /// Rejects a call that has got no permit in time.
    pub fn give_up(&mut self, now: Instant) -> Rejection {
        self.reject(StateName::HalfOpen, now)
    }

    pub(crate) fn decide_offline(&mut self, wait: &Wait, now: Instant) -> Verdict {
        let verdict = self.offline_decision(wait.inside, wait.began, now);
        let verdict = verdict.unwrap_or_else(|_| Err(self.give_up(now)));
        self.after_wait(verdict, wait, now)
    }

    pub(crate) fn return_spare_permit(&mut self, now: Instant) {
        if let Some((permit, generation)) = self.probes.take_spare(None) {
            self.return_permit(permit, generation, now);
        }
    }

    /// Any answer shows that the cluster works, so the client stops deciding alone.
    fn end_request(&mut self, admission: &Admission, pause: Duration, now: Instant) {
        self.probes.end_request(false, now);
        self.probes.end_unanswered();
        if self.phase == Phase::HalfOpen {
            self.offline.drop_breaker();
            self.obeyed_state = self.view.state;
        }
        self.effects.wakes = true;
        if !admission.admitted {
            let free_in = admission.retry_after_ms.map(Duration::from_millis);
            self.probes.pause(free_in, pause, &mut self.random, now);
        }
    }

    /// The first check that applies decides. `began`: when the call began to wait. The checks have
    /// their numbers from docs/internals/protocol.md.
    fn decide(&mut self, inside: Inside, began: Instant, now: Instant) -> Result<Verdict, Need> {
        self.view.end_ramp(now);
        // 1. Inside a probe. `shares_permit` covers inner calls on other tasks.
        if !self.allows_all() && (inside == Inside::Probe || self.probes.shares_permit()) {
            return Ok(Ok(Ticket::nested(now)));
        }
        match (self.phase, self.hold.as_ref().map(|hold| hold.until)) {
            // 2. View.
            (Phase::Unknown, _) => Err(Need::View),
            (Phase::NotRegistered, _) => Err(Need::Registration),
            // 3. Offline breaker. It also decides if the answer that should end a hold is late.
            (Phase::Offline, _) => self.offline_decision(inside, began, now),
            // Requests for permits get no answer. The cluster still needs a probe to close.
            (Phase::HalfOpen, _) if self.probes.is_offline(now) => {
                if self.probes.may_request(1, now) {
                    self.effects.wants_permit |= !std::mem::replace(&mut self.probes.is_wanted, true);
                }
                self.offline_decision(inside, began, now)
            }
            (Phase::Closed, None) if self.offline.is_suspended => self.by_offline_breaker(inside, began, now),
            (Phase::Closed, Some(hold_until)) if now >= hold_until => {
                self.offline_decision(inside, began, now)
            }
            // 4. Hold.
            (Phase::Closed, Some(hold_until)) => Err(Need::Answer(hold_until)),
            // 5. Open.
            (Phase::Open, _) => Ok(Err(self.reject(StateName::Open, now))),
            // 6. Half-open.
            (Phase::HalfOpen, _) => match self.probes.take_spare(Some(self.generation)) {
                Some((permit, generation)) => {
                    Ok(Ok(self.admit(generation, HeldPermit::Cluster(permit), now)))
                }
                // This sibling's probe has ended. The answer to its report may close the circuit.
                None if self.probes.awaits_report(began) => Err(Need::Probe),
                None => Err(Need::Permit),
            },
            // 7. Shedding and limit. 8. Ramp.
            (Phase::Closed, None) => match self.reject_by_load(inside, now) {
                Some(rejection) => self.refuse(rejection, began, now),
                // 9. Throttle.
                None if !self.view.has_mode
                    && let Some(rejection) = self.reject_by_throttle(inside, now) =>
                {
                    self.refuse(rejection, began, now)
                }
                // 10. Admit.
                None => Ok(Ok(self.admit(self.generation, HeldPermit::None, now))),
            },
        }
    }

    /// Applies the ramp or the shedding, if the view has one. `None`: the call passes.
    fn reject_by_load(&mut self, inside: Inside, now: Instant) -> Option<Rejection> {
        if inside != Inside::Nothing && self.view.shedding.is_some() {
            return None;
        }
        let draw = match &self.view.limit {
            Some(limit) if self.load.admits(limit, &mut self.random, now) => return None,
            // The limit has rejected the call. With a draw of 1, the ramp builds the rejection.
            Some(_) => 1.0,
            None => self.random.random(),
        };
        let mut rejection = self.view.reject_by_ramp(draw, now)?;
        if let Some(shedding) = &self.view.shedding_rejection {
            rejection.retry_after = Some(self.backlog.push(shedding, &mut self.random, now));
        }
        Some(rejection)
    }

    /// Whether an outer call of this generation still shares its slot, after so many failed inner
    /// calls. Otherwise all calls inside a long one would escape shedding.
    pub fn shares_slot(&self, generation: u64, failures: u8) -> bool {
        let has_failed = failures >= MAX_INNER_FAILURES || (failures > 0 && self.view.is_down());
        generation == self.generation && !has_failed
    }

    /// Decides without the cluster, as the program's [`OnUnreachable`] says.
    fn offline_decision(&mut self, inside: Inside, began: Instant, now: Instant) -> Result<Verdict, Need> {
        self.effects.decided_alone = true;
        match self.settings.on_unreachable {
            OnUnreachable::Allow => Ok(Ok(self.admit(self.generation, HeldPermit::None, now))),
            OnUnreachable::Reject => Ok(Err(Rejection {
                reason: Some(Arc::from("the cluster is unreachable")),
                retry_after: Some(Duration::from_secs(1)),
                cause: RejectionCause::Offline,
                ..self.reject(self.view.state.unwrap_or(StateName::Open), now)
            })),
            OnUnreachable::LocalBreaker => self.by_offline_breaker(inside, began, now),
        }
    }

    /// Creates the offline breaker when it is first needed. During a hold, it begins open.
    pub(super) fn prepare_offline_breaker(&mut self, now: Instant) {
        let overdue_at = self.hold.as_ref().map(|hold| hold.until.min(now));
        let hold = self.hold.as_ref().map(|hold| (None, hold.reason.clone()));
        // A closed circuit without a hold needs none: the cluster has just taken over again.
        if self.offline.breaker(now).is_none() && (hold.is_some() || self.phase != Phase::Closed) {
            self.start_offline_breaker(hold, now);
            if let Some(at) = overdue_at {
                self.follow_shadow_breaker(at, now);
            }
        }
    }

    /// Lets the offline breaker decide, and gives a rejection the cause that the program sees.
    fn by_offline_breaker(&mut self, inside: Inside, began: Instant, now: Instant) -> Result<Verdict, Need> {
        self.prepare_offline_breaker(now);
        let Some(admission) = self.offline.breaker(now).and_then(|breaker| breaker.acquire()) else {
            return Ok(Ok(self.admit(self.generation, HeldPermit::None, now)));
        };
        self.obeyed_state = Some(admission.state);
        let has_mode = self.offline.breaker(now).is_some_and(|breaker| breaker.has_mode);
        if !admission.admitted {
            let mut rejection = Rejection::from(admission);
            // The offline breaker has a clock of its own, whose times mean nothing to the program.
            rejection.opened_at = None;
            if has_mode {
                rejection.cause = RejectionCause::Forced;
            } else if self.offline.is_suspended {
                rejection.cause = RejectionCause::Suspended;
                rejection.message.clone_from(&self.offline.suspension_message);
            } else if !self.settings.is_standalone && rejection.cause != RejectionCause::Ramp {
                rejection.cause = RejectionCause::Offline;
            }
            return self.refuse(rejection, began, now);
        }
        if admission.state == StateName::Closed
            && self.phase == Phase::Offline
            && !has_mode
            // Only the cluster can end a shedding, so an offline client obeys only a ramp.
            && self.view.shedding.is_none()
            && let Some(rejection) = self.view.reject_by_ramp(self.random.random(), now)
        {
            return self.refuse(rejection, began, now);
        }
        if admission.state == StateName::Closed
            && !has_mode
            && let Some(rejection) = self.reject_by_throttle(inside, now)
        {
            return self.refuse(rejection, began, now);
        }
        let permit = HeldPermit::OfflineBreaker {
            number: self.offline.number,
            generation: admission.generation,
            permit: admission.permit.map(|(permit, _)| permit),
        };
        Ok(Ok(self.admit(self.generation, permit, now)))
    }

    /// Rejects a call, unless it may wait for the probe of a sibling.
    fn refuse(&mut self, mut rejection: Rejection, began: Instant, now: Instant) -> Result<Verdict, Need> {
        if rejection.state == StateName::HalfOpen {
            if self.probes.on_refused_call(began, now) {
                return Err(Need::Probe);
            }
            self.set_retry_delay(&mut rejection, now);
        }
        self.count_rejection(&rejection, began);
        self.back_off(&rejection, now);
        Ok(Err(rejection))
    }

    fn reject(&mut self, state: StateName, now: Instant) -> Rejection {
        let mut rejection = self.view.rejection(state, now);
        let has_expired = self.phase == Phase::Open && self.view.retry_at.is_some_and(|at| at <= now);
        if state == StateName::HalfOpen || has_expired {
            self.set_retry_delay(&mut rejection, now);
        }
        self.count_rejection(&rejection, now);
        self.back_off(&rejection, now);
        rejection
    }

    /// Sets the retry delay after the open period. It lasts until permits may be requested again.
    fn set_retry_delay(&mut self, rejection: &mut Rejection, now: Instant) {
        rejection.retry_after = Some(self.retry_delay.next(now).max(self.probes.rest_of_pause(now)));
    }

    fn count_rejection(&mut self, rejection: &Rejection, now: Instant) {
        self.counted.rejected += 1;
        // The shadow breaker ignores rejections by a closed circuit, and those by an operator.
        if rejection.state != StateName::Closed && rejection.cause != RejectionCause::Forced {
            self.shadow_breaker.on_rejection(self.view.rules.offline, now);
        }
    }

    fn reject_by_hold(&mut self, now: Instant) -> Rejection {
        Rejection {
            cause: RejectionCause::Hold,
            ..self.reject(StateName::Open, now)
        }
    }

    fn after_wait(&mut self, verdict: Verdict, wait: &Wait, now: Instant) -> Verdict {
        let verdict = verdict.map(|call| self.give_slot(call, wait.inside, now));
        match self.settings.ignores_deadlines {
            true => verdict,
            false => verdict.map(|call| call.after(now.saturating_duration_since(wait.began))),
        }
    }
}

#[cfg(test)]
mod tests;
