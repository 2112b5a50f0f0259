//! Decides whether a call is admitted, and limits how long it waits for that decision.
//!
//! Most calls are decided from memory, by [`Gate::try_decide`]. A call that needs something from
//! the cluster uses [`Gate::poll`], which does no I/O: it tells the caller to wait or to send a
//! request. For example, a call with a timeout of 200 ms finds the circuit half-open. It may wait
//! for a quarter of its timeout. So `poll` tells it to ask for a permit, and to give up after
//! 50 ms.
//!
//! Terms:
//!
//! - The *gate* is the object that holds all that one process knows about one circuit. It admits or
//!   rejects that circuit's calls.
//! - A *verdict* is the decision about a call: a rejection, or a *ticket*. The ticket has what the
//!   gate needs to count the end of the admitted call.
//! - A *registration* is the request that creates a circuit in the cluster, with the policy that
//!   the program declares.
//! - A *view* is the cluster's message about one circuit: whether to admit calls, and when to
//!   report them.
//! - A *probe* is a call that a half-open circuit admits to test the dependency. A *permit* is the
//!   cluster's permission for one probe.
//! - A *sibling* is a call that begins together with a probe. Some programs cancel the probe when a
//!   sibling is rejected, so their siblings wait for the probe instead. A sibling is *overdue* when
//!   it has waited too long. A few overdue siblings pass without a permit.
//! - A *hold* makes new calls wait for the cluster's answer, after this client's own failures were
//!   enough to open the circuit.
//! - A *suspension* is the cluster's order that only this client stops, because only its calls
//!   fail.
//! - The *offline breaker* is a circuit breaker in this process. It decides during a suspension,
//!   and while the client is *offline*: it cannot reach a working cluster.
//! - The *open period* is the time for which a circuit stays open before it admits a probe.
//! - A *ramp* admits a rising share of the calls after the circuit has closed.
//! - *Shedding* is how an adaptive circuit rejects calls without opening: it admits only a share of
//!   them, or limits how many run at a time.
//! - A *slot* is the place of one running call under the limit of an adaptive circuit. An *inner*
//!   call begins inside another call of the same circuit, and uses the slot of that outer call.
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
//! If a call has a timeout, it spends only a part of that time on the wait. The code calls that
//! timeout the call's `limit`. The *view timeout* and the *acquire timeout* in this table are
//! settings of the client, by default 250 ms and 1 s.
//!
//! | a call waits for | part of its limit | at most | then it is |
//! | --- | --- | --- | --- |
//! | the first view, a registration | a tenth | the view timeout | decided offline |
//! | the end of a hold | a tenth | the acquire timeout | rejected |
//! | a permit | a quarter | the acquire timeout | rejected |
//! | the probe of a sibling | a quarter | [`MAX_SIBLING_WAIT`] | overdue, see [`super::probes`] |
//!
//! If the client's latest attempt to reach each node has failed, no call waits for the cluster.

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
/// How long an overdue sibling without a timeout keeps waiting, if enough others have already
/// passed without a permit.
const MAX_OVERDUE_WAIT: Duration = Duration::from_secs(120);
/// After this many failures of its inner calls, an outer call no longer shares its slot. An outer
/// call can be a loop that retries, and its first attempts should pass. But it can also be a job
/// that runs for hours, whose calls must obey the limit on running calls.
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
    /// The cluster's answer that ends a hold. If the answer has not come by the given time, the
    /// client decides as if it were offline.
    Answer(Instant),
    /// A permit of the cluster.
    Permit,
    /// The end of a probe of this client.
    Probe,
}

/// The wait of one call.
#[derive(Clone, Copy, Debug)]
pub struct Wait {
    /// When the call began to wait.
    began: Instant,
    /// The time from which `acquire_timeout` counts. It counts anew after a wait for a probe.
    since: Instant,
    /// The timeout of the call, if the client knows it.
    limit: Option<Duration>,
    inside: Inside,
    /// Whether the call may still send a registration. It sends at most one.
    may_register: bool,
    /// Whether the last poll told the call to wait for a probe.
    waits_for_probe: bool,
}

/// What a waiting call does next.
#[derive(Debug)]
pub enum Next {
    /// The call has its verdict.
    Decided(Verdict),
    /// The call fails, because the circuit is not registered and this program cannot register it.
    NotRegistered,
    /// The call waits, and is polled again at this time. It is polled earlier if the gate sets
    /// [`Effects::wakes`](super::Effects::wakes), or if the last node becomes unreachable.
    Wait(Instant),
    /// The call asks the cluster for a permit. Each request ends with [`Gate::on_permit`],
    /// [`Gate::on_late_permit`] or [`Gate::on_no_answer`].
    Acquire {
        /// The id for the request.
        permit: PermitId,
        /// When the call [gives up](Gate::give_up). The request goes on, and the next call gets its
        /// permit. `None`: the call waits until `deadline`.
        until: Option<Instant>,
        /// When the request ends.
        deadline: Instant,
    },
    /// The call registers the circuit, and is then polled again. If the call stops waiting before
    /// the registration is done, the report of its outcome registers the circuit.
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

    /// Returns the end of this wait. The call waits for its timeout divided by `divisor`, but not
    /// beyond `latest`.
    fn end(&self, divisor: u32, latest: Instant) -> Instant {
        let end = self
            .limit
            .and_then(|limit| self.began.checked_add(limit / divisor));
        end.map_or(latest, |end| end.min(latest))
    }

    /// Returns until when an overdue sibling keeps waiting. `None`: its whole timeout has passed,
    /// or [`MAX_OVERDUE_WAIT`] if it has no timeout.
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

    /// Decides about a call that can wait. `is_down` says that the client's latest attempt to reach
    /// each node has failed.
    pub fn poll(&mut self, wait: &mut Wait, is_down: bool, now: Instant) -> Next {
        // A program's tests can set `ignores_deadlines`, so that timeouts do not shorten the waits.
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
                    // `effects` has the gate's requests to the rest of the client, which does the
                    // I/O. This one asks for the view, and says how long the call can wait.
                    self.effects.needs_view = Some(wait.end(10, began + self.settings.view_timeout) - began);
                    // This time counts from the first call that has waited, and holds for all
                    // calls. If each call had its own, the program could cancel each one earlier,
                    // and the client would never go offline.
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
                    // The registration got no answer or was refused, for example because the
                    // cluster is full or the policy is invalid. That must not fail the call, so the
                    // client decides alone.
                    _ => self.offline_decision(began, now),
                },
                Err(Need::Answer(_)) if is_down => self.offline_decision(began, now),
                Err(Need::Answer(overdue_at)) if now < wait.end(10, deadline) => {
                    return Next::Wait(wait.end(10, deadline).min(overdue_at));
                }
                Err(Need::Answer(_)) => Ok(Err(self.reject_by_hold(now))),
                Err(Need::Permit) if is_down => Ok(Err(self.reject(StateName::HalfOpen, now))),
                // `begin_request` is false while enough requests are in progress, and during the
                // pause after a refusal. The call then gets no permit without asking.
                Err(Need::Permit) if self.probes.begin_request(self.view.max_probes(), now) => {
                    return Next::Acquire {
                        permit: PermitId(self.random.random()),
                        until: Some(wait.end(4, deadline)).filter(|until| *until < deadline),
                        deadline,
                    };
                }
                Err(Need::Permit) => self.refuse(self.view.rejection(StateName::HalfOpen, now), began, now),
                // A sibling first waits for the probe. Once it is overdue, it passes if it is one
                // of the first few. Otherwise it waits on, until the probe or its own timeout ends.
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

    /// Notes that the program's fallback for a rejected call begins, or has failed. `began` is when
    /// that call began. A rejection that a fallback answers does not make the program cancel a
    /// probe.
    #[cfg(feature = "macros")]
    pub(crate) fn on_fallback(&mut self, began: Instant, has_failed: bool) {
        self.probes.on_fallback(began, has_failed);
    }

    /// Handles the cluster's answer to the request of a call that waits for a permit. If the
    /// cluster has refused, `pause` is the time that it wants the client to leave before the next
    /// request.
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

    /// Handles an answer about a permit that comes after its call has given up. The gate keeps the
    /// permit as a *spare* for the next call. Otherwise a program whose calls cannot wait for a
    /// round trip would never probe.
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
            // The client does not know the permit's generation, so it passes 0. The report then has
            // no generation, and the cluster takes the permit back in any generation.
            self.return_permit(permit, 0, now);
        }
    }

    /// Begins a request for a permit for which no call waits. While requests for permits get no
    /// answer, the client decides alone, and its calls only ask for such a request in the
    /// background.
    ///
    /// Returns the permit's id and the request's deadline, or `None` if no request is due. The
    /// request ends with [`Gate::on_late_permit`] or [`Gate::on_no_answer`].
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
    /// works, so the client stops deciding alone. After a refusal, the client pauses its requests.
    fn end_request(&mut self, admission: &Admission, pause: Duration, now: Instant) {
        self.probes.end_request(false, now);
        self.probes.end_unanswered();
        // The view decides again. `end_offline_calls` makes the next report say what the calls have
        // shown while the client decided alone.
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

    /// Makes the checks about a call in their order. The first check that applies gives the
    /// verdict, or says what the call must wait for. `began` is when the call began to wait. The
    /// checks have the same numbers in all clients, and in docs/internals/protocol.md.
    fn decide(&mut self, inside: Inside, began: Instant, now: Instant) -> Result<Verdict, Need> {
        self.view.end_ramp(now);
        // 1. Inside a probe. `shares_permit` covers inner calls that the client cannot recognize.
        // After a probe has failed because such a call was rejected, all calls pass while a probe
        // runs.
        if !self.allows_all() && (inside == Inside::Probe || self.probes.shares_permit()) {
            return Ok(Ok(Ticket::nested(now)));
        }
        match (self.phase, self.holds.current().map(|hold| hold.until)) {
            // 2. View.
            (Phase::Unknown, _) => Err(Need::View),
            (Phase::NotRegistered, _) => Err(Need::Registration),
            // 3. Offline breaker. It also decides if the answer that should end a hold is late.
            (Phase::Offline, _) => self.offline_decision(began, now),
            // The requests for permits get no answer. The call does not wait, but causes a request
            // in the background, because the cluster needs a probe to close.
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
                // A spare permit, whose own call has given up, goes to this call.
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
                // 9. Admit.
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
            // The limit on running calls has rejected the call. `reject_by_ramp` rejects each call
            // whose draw is 1, so it serves here only to build the rejection.
            Some(_) => 1.0,
            None => self.random.random(),
        };
        let mut rejection = self.view.reject_by_ramp(draw, now)?;
        if let Some(advice) = &self.view.shedding_rejection {
            // Give the rejected calls times to retry one after the other, as in a queue, so that
            // they do not all return together.
            rejection.retry_after = Some(self.backlog.push(advice, &mut self.random, now));
        }
        Some(rejection)
    }

    /// Whether an outer call still shares its slot with new inner calls. `generation` is the number
    /// that the circuit's state had at the outer call's admission, and rises with each change of
    /// the state. `failures` counts the inner calls that have failed.
    ///
    /// The sharing must end, because all calls inside a long outer call would otherwise escape
    /// shedding. While the cluster takes the dependency for down, one failure ends it.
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
        // If the circuit is closed and has no hold, the cluster has just taken over again. No
        // breaker is needed then.
        if self.offline.breaker(now).is_none() && (hold.is_some() || self.phase != Phase::Closed) {
            self.start_offline_breaker(hold, now);
            if let Some(at) = overdue_at {
                // Probe earlier if a breaker that knew only this client's calls would. The open
                // period counts from the time at which the hold's answer was due.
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
        // A *mode* is an operator's order, such as `forced_open`. It also holds offline.
        let has_mode = self.offline.breaker(now).is_some_and(|breaker| breaker.has_mode);
        if !admission.admitted {
            let mut rejection = Rejection::from(admission);
            // The offline breaker has a clock of its own, whose times mean nothing to the program.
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
            // An offline client obeys a ramp, but no shedding. Only the cluster can end a shedding,
            // so it would last for the whole outage of the cluster.
            && self.view.shedding.is_none()
            && let Some(rejection) = self.view.reject_by_ramp(self.random.random(), now)
        {
            return self.refuse(rejection, began, now);
        }
        // The ticket names the breaker by its `number`, so that only this breaker counts the call's
        // end.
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
        // Begin the pause that `ready_in` recommends to a consumer of a queue.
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

    /// Sets the time to retry of a call that is rejected after the open period. Nobody knows when a
    /// probe will succeed, so `advice` gives a time that grows while the rejections go on. The time
    /// is never shorter than the pause before this client's next request for a permit.
    fn advise(&mut self, rejection: &mut Rejection, now: Instant) {
        rejection.retry_after = Some(self.advice.next(now).max(self.probes.rest_of_pause(now)));
    }

    fn count_rejection(&mut self, rejection: &Rejection, now: Instant) {
        self.counted.rejected += 1;
        // A ramp and shedding reject the calls of a closed circuit, and `forced_open` is an
        // operator's order. The model of a breaker in this process alone, `own`, counts only the
        // other rejections.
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
