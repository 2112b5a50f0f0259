//! Decides whether a call is admitted, and limits how long it waits for that decision.
//!
//! Most calls are decided from memory, by [`Gate::try_decide`]. A call that needs something from
//! the cluster uses [`Gate::poll`], which does no I/O: it tells the caller to wait or to send a
//! request. For example, a call with a time limit of 200 ms finds the circuit half-open. `poll`
//! tells it to ask for a permit, and to give up after 50 ms.
//!
//! Terms:
//!
//! - The *gate* is all that one process knows about one circuit. It admits or rejects its calls.
//! - A *view* is the cluster's message about one circuit: whether to admit calls, and when to
//!   report them.
//! - A *probe* is a call that a half-open circuit admits to test the dependency. A *permit* is the
//!   cluster's permission for one probe.
//! - A *sibling* is a call that begins together with a probe, and may have to wait for it. It is
//!   *overdue* when it has waited too long. A few overdue siblings pass without a permit.
//! - A *hold* makes new calls wait for the cluster's answer, after this client's own failures were
//!   enough to open the circuit.
//! - A *suspension* is the cluster's order that this client alone stops calling, because only its
//!   calls fail.
//! - The *offline breaker* is a circuit breaker in this process. It decides while the cluster
//!   cannot, and during a suspension, in which the cluster stops this client alone.
//! - A *ramp* admits a rising share of the calls after the circuit has closed.
//! - *Shedding* is how an adaptive circuit rejects calls without opening: it admits only a share of
//!   them, or limits how many run at a time.
//! - A *slot* is the place of one running call under the limit of an adaptive circuit. An *inner*
//!   call begins inside another call of the same circuit, and shares the slot of that outer call.
//!
//! | state of the circuit | decision |
//! | --- | --- |
//! | closed | admitted, unless a ramp, shedding or a suspension stops the call |
//! | closed, inside an admitted call of the circuit | the same, but shedding does not stop it |
//! | closed, but the failures of this client would open it | waits, see [`super::hold`] |
//! | open | rejected |
//! | half-open | the cluster grants or refuses a permit, see [`super::probes`] |
//! | not closed, inside a probe of the circuit | admitted |
//! | not registered | not found, unless this program can register the circuit again |
//! | unknown: first use | waits for the view, then one of the others |
//! | offline, or half-open without answers about permits | as [`OnUnreachable`] says |
//!
//! A call with a time limit spends only a part of that limit on the wait:
//!
//! | a call waits for | part of its limit | at most | then it is |
//! | --- | --- | --- | --- |
//! | the first view, a registration | a tenth | the view timeout | decided offline |
//! | the end of a hold | a tenth | the acquire timeout | rejected |
//! | a permit | a quarter | the acquire timeout | rejected |
//! | the probe of a sibling | a quarter | [`MAX_SIBLING_WAIT`] | overdue, see [`super::probes`] |
//!
//! No call waits for the cluster while the latest attempt on every node has failed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use brama_core::circuit::StateName;
use brama_core::command::PermitId;
use brama_core::command::reply::Admission;
use rand::Rng;

use super::gate::{Gate, OnUnreachable, Phase};
use super::probes::NoAnswer;
use super::ticket::{HeldPermit, Ticket};
use crate::types::call_error::{Rejection, RejectionCause};
use crate::types::requests::Register;

/// A sibling is overdue at the latest after this time.
const MAX_SIBLING_WAIT: Duration = Duration::from_secs(30);
/// The longest wait of an overdue sibling that may not pass, if the call has no time limit.
const MAX_OVERDUE_WAIT: Duration = Duration::from_secs(120);
/// After this many failures of its inner calls, an outer call no longer shares its slot. So the
/// first attempts of a retry loop share it, but a long job does not escape the limit.
const MAX_INNER_FAILURES: u8 = 3;

/// An admitted call, or why the call is rejected.
pub type Verdict = Result<Ticket, Rejection>;

/// Whether a call begins inside another call of the same circuit, and what it shares with that
/// call.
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
    /// The first view of the circuit.
    View,
    /// The registration of the circuit, which the cluster does not have.
    Registration,
    /// The cluster's answer that ends a hold. From the given time on, the client decides without
    /// it.
    Answer(Instant),
    /// A permit of the cluster.
    Permit,
    /// The end of a probe of this client.
    Probe,
}

/// The wait of one call.
#[derive(Clone, Copy, Debug)]
pub struct Wait {
    began: Instant,
    /// When the acquire timeout began. It begins again after a wait for a probe.
    since: Instant,
    /// The time limit of the call, if the client knows it.
    limit: Option<Duration>,
    inside: Inside,
    /// Whether the call may still send a registration. It sends at most one.
    may_register: bool,
    waits_for_probe: bool,
}

/// What a waiting call does next.
#[derive(Debug)]
pub enum Next {
    /// The call has its verdict.
    Decided(Verdict),
    /// It fails, because the circuit is not registered and this program cannot register it.
    NotRegistered,
    /// It is polled again at this time, after [`Effects::wakes`](super::Effects::wakes), or when
    /// the last node goes down.
    Wait(Instant),
    /// It asks the cluster for a permit. Each request ends with [`Gate::on_permit`],
    /// [`Gate::on_late_permit`] or [`Gate::on_no_answer`].
    Acquire {
        /// The id for the request.
        permit: PermitId,
        /// When the call [gives up](Gate::give_up), and leaves the answer to the next one.
        until: Option<Instant>,
        /// When the request ends.
        deadline: Instant,
    },
    /// It registers the circuit, and is then polled again. If the wait ends before, the report of
    /// its outcome registers the circuit.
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
    /// The wait of a call that begins now. `limit`: its time limit, if the client knows it.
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

    /// Returns when the call has waited for its time limit divided by `divisor`, or `latest` if
    /// that is earlier.
    fn end(&self, divisor: u32, latest: Instant) -> Instant {
        let end = self
            .limit
            .and_then(|limit| self.began.checked_add(limit / divisor));
        end.map_or(latest, |end| end.min(latest))
    }

    /// Returns until when an overdue sibling keeps waiting. `None`: its whole time has passed.
    fn overdue_until(&self, now: Instant) -> Option<Instant> {
        let end = self.began.checked_add(self.limit.unwrap_or(MAX_OVERDUE_WAIT));
        Some(end.unwrap_or(now + MAX_OVERDUE_WAIT)).filter(|end| now < *end)
    }

    /// Returns until when a sibling waits for the probe. `None`: the sibling is overdue.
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

    /// Decides about a call that can wait. `is_down`: the latest attempt on every node has failed.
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
                    // All calls share this time: a timeout outside may drop each of them before its
                    // own end.
                    let give_up_at = *self.first_wait.get_or_insert(now) + self.settings.view_timeout;
                    if is_down || now >= give_up_at {
                        // Until the cluster sends the state, further calls do not wait for it.
                        self.go_offline(now);
                    } else if now < wait.end(10, give_up_at) {
                        return Next::Wait(wait.end(10, give_up_at));
                    }
                    self.offline_decision(began, now)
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
                    None if !self.registration.has_invalid_policy => return Next::NotRegistered,
                    // A call must not fail because of an election, a policy or a full cluster.
                    _ => self.offline_decision(began, now),
                },
                Err(Need::Answer(_)) if is_down => self.offline_decision(began, now),
                Err(Need::Answer(overdue_at)) if now < wait.end(10, deadline) => {
                    return Next::Wait(wait.end(10, deadline).min(overdue_at));
                }
                Err(Need::Answer(_)) => Ok(Err(self.reject_by_hold(now))),
                Err(Need::Permit) if is_down => Ok(Err(self.reject(StateName::HalfOpen, now))),
                Err(Need::Permit) if self.probes.begin_request(self.view.max_probes(), now) => {
                    return Next::Acquire {
                        permit: PermitId(self.random.random()),
                        until: Some(wait.end(4, deadline)).filter(|until| *until < deadline),
                        deadline,
                    };
                }
                Err(Need::Permit) => self.refuse(self.view.rejection(StateName::HalfOpen, now), began, now),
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

    /// Decides about a call that cannot wait. `None`: the circuit is not registered.
    #[cfg(feature = "macros")]
    pub(crate) fn decide_at_once(&mut self, inside: Inside, now: Instant) -> Option<Verdict> {
        let is_declared = self.registration.get().is_some() || self.registration.has_invalid_policy;
        Some(match self.decide(inside, now, now) {
            Ok(verdict) => verdict.map(|call| self.give_slot(call, inside, now)),
            Err(Need::Registration) if !is_declared => return None,
            // The report of the outcome registers the circuit.
            Err(Need::View | Need::Registration) => {
                self.effects.needs_view = self.awaits_view().then_some(self.settings.view_timeout);
                self.decide_offline(&Wait::new(None, now).inside(inside), now)
            }
            Err(Need::Answer(_)) => Err(self.reject_by_hold(now)),
            Err(Need::Probe) if self.probes.passes_overdue() => Ok(Ticket::overdue_sibling(now)),
            Err(Need::Permit | Need::Probe) => Err(self.give_up(now)),
        })
    }

    /// Notes that the fallback of a rejected call begins, or has failed. `began`: when that call
    /// began.
    #[cfg(feature = "macros")]
    pub(crate) fn on_fallback(&mut self, began: Instant, has_failed: bool) {
        self.probes.on_fallback(began, has_failed);
    }

    /// The cluster has answered the request of a waiting call. `pause`: the shortest time until the
    /// next request after a refusal.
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

    /// As [`Gate::on_permit`], after the call has given up. The next call gets the permit,
    /// because a program whose calls cannot wait for a round trip would otherwise never probe.
    pub fn on_late_permit(&mut self, admission: &Admission, pause: Duration, now: Instant) {
        self.end_request(admission, pause, now);
        if let Some((permit, _)) = admission.permit.filter(|_| admission.admitted) {
            self.return_spare_permit(now);
            let until = now + self.settings.acquire_timeout;
            self.probes.keep_spare(permit, admission.generation, until);
        }
    }

    /// A request for a permit has ended without an answer. If the cluster may have granted the
    /// permit, it is returned, so that another caller can get it.
    pub fn on_no_answer(&mut self, permit: PermitId, why: NoAnswer, now: Instant) {
        self.probes.end_request(why == NoAnswer::Cancelled, now);
        self.probes
            .on_no_answer(why, self.settings.unreachable_after, now);
        self.effects.wakes = true;
        if why != NoAnswer::NotApplied {
            // The generation is not known. Without one, the permit is returned in any case.
            self.return_permit(permit, 0, now);
        }
    }

    /// Begins a request for a permit for which no call waits, if a call has asked for one. The
    /// client sends these while earlier requests get no answer. Returns the permit's id and the
    /// request's deadline. The request ends with [`Gate::on_late_permit`] or
    /// [`Gate::on_no_answer`].
    pub fn request_in_background(&mut self, now: Instant) -> Option<(PermitId, Instant)> {
        (std::mem::take(&mut self.probes.is_wanted) && self.probes.begin_request(1, now)).then(|| {
            (
                PermitId(self.random.random()),
                now + self.settings.acquire_timeout,
            )
        })
    }

    /// Rejects a call that has got no permit in time.
    pub fn give_up(&mut self, now: Instant) -> Rejection {
        self.reject(StateName::HalfOpen, now)
    }

    /// Decides about a waiting call as [`OnUnreachable`] says.
    pub(crate) fn decide_offline(&mut self, wait: &Wait, now: Instant) -> Verdict {
        let verdict = self.offline_decision(wait.began, now);
        let verdict = verdict.unwrap_or_else(|_| Err(self.give_up(now)));
        self.after_wait(verdict, wait, now)
    }

    /// Gives a permit back that no call has taken.
    pub(crate) fn return_spare_permit(&mut self, now: Instant) {
        if let Some((permit, generation)) = self.probes.take_spare(None) {
            self.return_permit(permit, generation, now);
        }
    }

    /// Handles the cluster's answer to a request for a permit. Any answer shows that the cluster
    /// decides again, and a refusal begins a pause.
    fn end_request(&mut self, admission: &Admission, pause: Duration, now: Instant) {
        self.probes.end_request(false, now);
        self.probes.end_unanswered();
        if self.phase == Phase::HalfOpen {
            self.offline.drop_breaker();
            self.obeyed_state = self.view.state;
            self.end_offline_calls();
        }
        self.effects.wakes = true;
        if !admission.admitted {
            let free_in = admission.retry_after_ms.map(Duration::from_millis);
            self.probes.pause(free_in, pause, &mut self.random, now);
        }
    }

    /// The ordered checks of "Decide" in docs/internals/protocol.md. `began`: when the call began
    /// to wait.
    fn decide(&mut self, inside: Inside, began: Instant, now: Instant) -> Result<Verdict, Need> {
        self.view.end_ramp(now);
        // 1. Inside a probe.
        if !self.allows_all() && (inside == Inside::Probe || self.probes.shares_permit()) {
            return Ok(Ok(Ticket::nested(now)));
        }
        match (self.phase, self.holds.current().map(|hold| hold.until)) {
            // 2. View.
            (Phase::Unknown, _) => Err(Need::View),
            (Phase::NotRegistered, _) => Err(Need::Registration),
            // 3. Offline breaker. It also obeys a heard mode, and decides after an overdue hold.
            (Phase::Offline, _) => self.offline_decision(began, now),
            (Phase::HalfOpen, _) if self.probes.is_offline(now) => {
                if self.probes.may_request(1, now) {
                    self.effects.wants_permit |= !std::mem::replace(&mut self.probes.is_wanted, true);
                }
                self.offline_decision(began, now)
            }
            (Phase::Closed, None) if self.offline.is_suspended => self.by_offline_breaker(began, now),
            (Phase::Closed, Some(hold_until)) if now >= hold_until => self.offline_decision(began, now),
            // 4. Hold.
            (Phase::Closed, Some(hold_until)) => Err(Need::Answer(hold_until)),
            // 5. Open.
            (Phase::Open, _) => Ok(Err(self.reject(StateName::Open, now))),
            // 6. Half-open.
            (Phase::HalfOpen, _) => match self.probes.take_spare(Some(self.generation)) {
                Some((permit, generation)) => {
                    Ok(Ok(self.admit(generation, HeldPermit::Cluster(permit), now)))
                }
                None if self.probes.awaits_report(began) => Err(Need::Probe),
                None => Err(Need::Permit),
            },
            // 7. Shedding and limit. 8. Ramp.
            (Phase::Closed, None) => match self.reject_by_load(inside, now) {
                Some(rejection) => self.refuse(rejection, began, now),
                // 9. Admit.
                None => Ok(Ok(self.admit(self.generation, HeldPermit::None, now))),
            },
        }
    }

    /// Applies a ramp, the share of a shedding, or its limit. `None`: the call passes.
    fn reject_by_load(&mut self, inside: Inside, now: Instant) -> Option<Rejection> {
        if inside != Inside::Nothing && self.view.shedding.is_some() {
            return None;
        }
        let draw = match &self.view.limit {
            Some(limit) if self.load.admits(limit, &mut self.random, now) => return None,
            // The limit has rejected the call. A draw of 1 is above every share, so
            // `reject_by_ramp` builds the rejection.
            Some(_) => 1.0,
            None => self.random.random(),
        };
        let mut rejection = self.view.reject_by_ramp(draw, now)?;
        if let Some(advice) = &self.view.shedding_rejection {
            rejection.retry_after = Some(self.backlog.push(advice, &mut self.random, now));
        }
        Some(rejection)
    }

    /// Whether a call of this generation still shares its slot, after `failures` calls inside it
    /// have failed. A long call would otherwise turn the guard off.
    pub fn shares_slot(&self, generation: u64, failures: u8) -> bool {
        let is_down = self
            .view
            .shedding_rejection
            .as_ref()
            .is_some_and(|advice| advice.is_down);
        generation == self.generation && failures < if is_down { 1 } else { MAX_INNER_FAILURES }
    }

    /// Decides without the cluster, as the program's [`OnUnreachable`] says.
    fn offline_decision(&mut self, began: Instant, now: Instant) -> Result<Verdict, Need> {
        self.effects.decided_alone = true;
        match self.settings.on_unreachable {
            OnUnreachable::Allow => Ok(Ok(self.admit(self.generation, HeldPermit::None, now))),
            OnUnreachable::Reject => Ok(Err(Rejection {
                reason: Some(Arc::from("the cluster is unreachable")),
                retry_after: Some(Duration::from_secs(1)),
                cause: RejectionCause::Offline,
                ..self.reject(self.view.state.unwrap_or(StateName::Open), now)
            })),
            OnUnreachable::LocalBreaker => self.by_offline_breaker(began, now),
        }
    }

    /// Creates the offline breaker when a call or [`Gate::ready_in`] first needs it. During a hold,
    /// the breaker begins open.
    pub(super) fn prepare_offline_breaker(&mut self, now: Instant) {
        let overdue_at = self.holds.current().map(|hold| hold.until.min(now));
        let hold = self.holds.current().map(|hold| (None, hold.reason.clone()));
        // If the circuit is closed without a hold, the cluster decides again since a moment ago.
        if self.offline.breaker(now).is_none() && (hold.is_some() || self.phase != Phase::Closed) {
            self.start_offline_breaker(hold, now);
            if let Some(at) = overdue_at {
                self.follow_own_breaker(at, now);
            }
        }
    }

    /// Lets the offline breaker decide, and gives a rejection the cause that the program sees.
    fn by_offline_breaker(&mut self, began: Instant, now: Instant) -> Result<Verdict, Need> {
        self.prepare_offline_breaker(now);
        let Some(admission) = self.offline.breaker(now).and_then(|breaker| breaker.acquire()) else {
            return Ok(Ok(self.admit(self.generation, HeldPermit::None, now)));
        };
        self.obeyed_state = Some(admission.state);
        let has_mode = self.offline.breaker(now).is_some_and(|breaker| breaker.has_mode);
        if !admission.admitted {
            let mut rejection = Rejection::from(admission);
            // The machine's time means nothing to others.
            rejection.opened_at = None;
            if has_mode {
                rejection.cause = RejectionCause::Forced;
            } else if self.offline.is_suspended {
                rejection.cause = RejectionCause::Suspended;
            } else if !self.settings.is_standalone && rejection.cause != RejectionCause::Ramp {
                rejection.cause = RejectionCause::Offline;
            }
            return self.refuse(rejection, began, now);
        }
        if admission.state == StateName::Closed
            && self.phase == Phase::Offline
            && !has_mode
            // Without the cluster, nobody would raise the share of its shedding.
            && self.view.shedding.is_none()
            && let Some(rejection) = self.view.reject_by_ramp(self.random.random(), now)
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
            self.advise(&mut rejection, now);
        }
        self.count_rejection(&rejection, began);
        self.back_off(&rejection, now);
        Ok(Err(rejection))
    }

    /// Rejects a call with the reason of the view.
    fn reject(&mut self, state: StateName, now: Instant) -> Rejection {
        let mut rejection = self.view.rejection(state, now);
        let has_expired = self.phase == Phase::Open && self.view.retry_at.is_some_and(|at| at <= now);
        if state == StateName::HalfOpen || has_expired {
            self.advise(&mut rejection, now);
        }
        self.count_rejection(&rejection, now);
        self.back_off(&rejection, now);
        rejection
    }

    /// Sets the time to retry of a call that is rejected after the open period.
    fn advise(&mut self, rejection: &mut Rejection, now: Instant) {
        rejection.retry_after = Some(self.advice.next(now).max(self.probes.rest_of_pause(now)));
    }

    fn count_rejection(&mut self, rejection: &Rejection, now: Instant) {
        self.counted.rejected += 1;
        // A ramp and shedding reject the calls of a closed circuit.
        if rejection.state != StateName::Closed && rejection.cause != RejectionCause::Forced {
            self.own.on_rejection(self.view.rules.offline, now);
        }
    }

    fn reject_by_hold(&mut self, now: Instant) -> Rejection {
        Rejection {
            cause: RejectionCause::Hold,
            ..self.reject(StateName::Open, now)
        }
    }

    /// Completes the ticket of an admitted call with its slot and the time that it has waited.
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
