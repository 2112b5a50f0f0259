//! The *ticket* of an admitted call, and how the call's end is counted.
//!
//! The *gate* is the object that decides about the calls of one circuit. With each admission it
//! gives out a ticket, which has what the gate needs to count the call's end. It gets the ticket
//! back in [`Gate::end`]. What happens between the admission and the end can change how the call
//! counts:
//!
//! - A call that has run for the policy's `slow_call_duration` is *slow* at that moment, even if it
//!   never ends. The gate *watches* running calls to notice that. When a slow call ends, it also
//!   counts as a success or a failure, like any other call.
//! - A *stall* is a time in which the process did not run. Stalls do not make a call slow.
//! - A timeout is ignored if the call has *lost its time*, because the dependency is then not at
//!   fault. That is so if the wait for the admission took over a tenth of the call's whole time, or
//!   if the wait and the stalls together took over half. For example, a call times out after 2 s.
//!   After a stall of 0.3 s it is a failure. After a stall of 1.2 s, which is over half, it is
//!   ignored.
//! - A stall of 3 s or more is a *pause*, which may have broken the call's connection. A failure
//!   then counts only in the *totals*. These are the circuit's statistics, which change no state.
//!
//! Terms:
//!
//! - A *generation* is a number that rises with each change of the circuit's state. A call belongs
//!   to the generation that has admitted it, and only calls of the current one can change the
//!   state.
//! - A *probe* is a call that a half-open circuit admits to test the dependency. A *permit* is the
//!   cluster's permission for one probe.
//! - A *sibling* is a call that begins together with a probe, and may have to wait for it. It is
//!   *overdue* when it has waited too long. A few overdue siblings pass without a permit.
//! - A *slot* is the place of one running call under the limit of an adaptive circuit. An *inner*
//!   call begins inside another call of the same circuit, and shares the slot of that outer call.
//! - The *load* is what an adaptive circuit reports about its calls: how many run, how long the
//!   last success took, and their timeout.
//! - The *offline breaker* is a circuit breaker in this process. It decides while the client is
//!   *offline*, which means that it cannot reach a working cluster. It also decides during a
//!   *suspension*, in which the cluster stops this client alone because only its calls fail.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use brama_core::command::PermitId;
use brama_core::command::reply::Admission;
use brama_core::report::Outcome;

use super::decide::Inside;
use super::gate::Gate;
use super::outcomes::recorded::Outcomes;
use super::siblings::ProbeEnd;
use crate::base::lost_time::{MIN_LOST, MIN_PAUSE, Stalled};
use crate::outcome::class;
use crate::outcome::ending::{CallOutcome, Ending};

/// What is needed to count the outcome of an admitted call.
#[derive(Clone, Copy, Debug)]
pub struct Ticket {
    /// The generation that has admitted the call.
    pub(super) generation: u64,
    pub(super) permit: HeldPermit,
    /// When the call was admitted. `None`: the client has not read the clock, to save time.
    pub(super) admitted_at: Option<Instant>,
    /// How long the call has waited for the client before its admission.
    waited: Duration,
    /// The call's key in [`WatchedCalls`]. `None`: the call cannot become slow.
    number: Option<u64>,
    /// The call's slot. `None`: the call does not count for the load.
    slot: Option<Slot>,
}

/// The slot of a call among the running calls.
#[derive(Clone, Copy, Debug)]
enum Slot {
    /// The call counts as running. Running calls are counted by periods of time, so that a call
    /// that hangs loses its slot. The number is that of the period in which this call began.
    Own(u32),
    /// The call shares the slot of the call inside which it has begun.
    Shared,
    /// The call goes on, but has given its slot back, as a stream does after its first response.
    /// The number is the microseconds until then, which count as the call's duration.
    Returned(u32),
}

/// Which permit an admitted call holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HeldPermit {
    /// The call has no permit. The circuit was closed, or the client is offline and
    /// [allows all calls](super::OnUnreachable::Allow).
    None,
    /// The cluster granted it: the call is a probe.
    Cluster(PermitId),
    /// The outcome changes no state: the call is inside a probe, or has run through a pause of
    /// the process.
    TotalsOnly,
    /// The call is an overdue sibling that has passed without a permit. It counts only in the
    /// totals. Calls inside it pass too. If one were rejected, the sibling would fail, and the
    /// program would cancel the probe.
    OverdueSibling,
    /// The offline breaker admitted the call.
    OfflineBreaker {
        /// Says which offline breaker has admitted the call. The gate numbers the breakers that it
        /// creates.
        number: u64,
        /// The generation of that breaker.
        generation: u64,
        /// Set if the call is a probe.
        permit: Option<PermitId>,
    },
}

/// The running calls that can become slow, numbered in the order of their admission. The same
/// `slow_call_duration` applies to all, so they become slow in that order.
#[derive(Debug, Default)]
pub(super) struct WatchedCalls {
    /// The `slow_call_duration` in effect.
    pub(super) limit: Option<Duration>,
    /// The calls by their numbers. A call is removed when it ends or becomes slow.
    calls: BTreeMap<u64, Ticket>,
    next_number: u64,
    /// When the oldest call may have become slow.
    pub(super) check_at: Option<Instant>,
}

impl HeldPermit {
    pub(super) fn counts_only_in_totals(self) -> bool {
        matches!(self, Self::TotalsOnly | Self::OverdueSibling)
    }

    pub(super) fn of(admission: &Admission) -> Self {
        admission
            .permit
            .map_or(Self::None, |(permit, _)| Self::Cluster(permit))
    }
}

impl Ticket {
    /// The ticket of a call that the client has admitted to a closed circuit without asking the
    /// gate, and without reading the clock.
    pub(crate) fn untimed(generation: u64) -> Self {
        Self::new(generation, HeldPermit::None, None)
    }

    /// A call inside a probe of its circuit.
    pub(super) fn nested(now: Instant) -> Self {
        Self::new(0, HeldPermit::TotalsOnly, Some(now))
    }

    pub(super) fn overdue_sibling(now: Instant) -> Self {
        Self::new(0, HeldPermit::OverdueSibling, Some(now))
    }

    pub(super) fn new(generation: u64, permit: HeldPermit, admitted_at: Option<Instant>) -> Self {
        Self {
            generation,
            permit,
            admitted_at,
            waited: Duration::ZERO,
            number: None,
            slot: None,
        }
    }

    /// Returns this ticket for a call that has waited so long for its admission.
    pub(super) fn after(self, waited: Duration) -> Self {
        Self { waited, ..self }
    }

    /// The generation of the circuit at the admission. 0: the cluster had not sent one.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Whether the call is a probe of the cluster or of the offline breaker.
    pub fn is_probe(&self) -> bool {
        match self.permit {
            HeldPermit::None | HeldPermit::TotalsOnly | HeldPermit::OverdueSibling => false,
            HeldPermit::Cluster(_) => true,
            HeldPermit::OfflineBreaker { permit, .. } => permit.is_some(),
        }
    }

    /// What a call that begins inside this one shares with it. Only a call with its own slot shares
    /// that slot. An inner call does not pass it on, so the sharing ends when the outer call ends.
    pub(crate) fn shares(&self) -> Inside {
        match self.slot {
            _ if self.is_probe() || self.permit == HeldPermit::OverdueSibling => Inside::Probe,
            Some(Slot::Own(_)) => Inside::Call,
            Some(Slot::Shared | Slot::Returned(_)) | None => Inside::Nothing,
        }
    }

    /// The time since the admission, if it is measured.
    pub(crate) fn age(&self, now: Instant) -> Option<Duration> {
        self.admitted_at.map(|at| now.saturating_duration_since(at))
    }

    /// Whether a timeout of this call is not the dependency's fault. That is so if the wait took
    /// over a tenth of the whole time, or the wait and the stalls together over half of it. The
    /// bound for the wait is lower, because the client itself causes the wait. A lost time below
    /// [`MIN_LOST`] never counts.
    fn has_lost_its_time(&self, stalled: Stalled, now: Instant) -> bool {
        let whole = self.waited + self.age(now).unwrap_or(stalled.span);
        let exceeds = |lost: Duration, part| lost >= MIN_LOST && lost > whole / part;
        exceeds(self.waited, 10) || exceeds(self.waited + stalled.total, 2)
    }
}

impl WatchedCalls {
    /// Sets the `slow_call_duration`. The new value also applies to the running calls.
    pub(super) fn set_limit(&mut self, limit: Option<Duration>, now: Instant) {
        if std::mem::replace(&mut self.limit, limit) != limit {
            self.check_at = limit.filter(|_| !self.calls.is_empty()).map(|_| now);
        }
    }
}

impl Gate {
    /// Remembers the timeout of a call, for the load in reports.
    pub fn on_time_limit(&mut self, limit: Option<Duration>) {
        self.load.on_time_limit(limit);
    }

    /// Makes the ticket of an admitted call, and watches the call if it can become slow.
    pub(super) fn admit(&mut self, generation: u64, permit: HeldPermit, now: Instant) -> Ticket {
        let mut call = Ticket::new(generation, permit, Some(now));
        if call.is_probe() {
            // Calls that begin in the next moment are the siblings of this probe.
            self.probes.begin(now);
        }
        let watched = &mut self.watched_calls;
        if let Some(limit) = watched.limit {
            call.number = Some(watched.next_number);
            watched.calls.insert(watched.next_number, call);
            watched.next_number += 1;
            watched.check_at = watched.check_at.or(now.checked_add(limit));
        }
        call
    }

    /// Gives a call its own slot or a shared one, if the circuit counts its running calls. This is
    /// the last step of each admission.
    pub(super) fn give_slot(&mut self, call: Ticket, inside: Inside, now: Instant) -> Ticket {
        // The cluster sets `reporting.load` for an adaptive circuit.
        let is_measured = self.reporting.load && !call.permit.counts_only_in_totals();
        let slot = is_measured.then(|| match inside {
            Inside::Nothing => Slot::Own(self.load.begin(now)),
            Inside::Call | Inside::Probe => Slot::Shared,
        });
        Ticket { slot, ..call }
    }

    /// Counts the calls that have become slow, and gives back a permit that no call has taken in
    /// time. `stalled(d)` returns for how long the process has stalled during the last `d`.
    pub fn on_deadline(&mut self, stalled: impl Fn(Duration) -> Duration, now: Instant) {
        if self.probes.spare_until().is_some_and(|until| until <= now) {
            self.return_spare_permit(now);
        }
        self.watched_calls.check_at = None;
        while let Some(limit) = self.watched_calls.limit
            && let Some(first) = self.watched_calls.calls.first_entry()
        {
            let age = first.get().age(now).unwrap_or_default();
            let left = limit.saturating_sub(age.saturating_sub(stalled(age)));
            if !left.is_zero() {
                self.watched_calls.check_at = now.checked_add(left);
                break;
            }
            let call = first.remove();
            self.record(call, Outcomes::slow(limit), now);
        }
    }

    /// Ends the measured time of a call that goes on, such as a stream after its first response.
    /// The call frees its slot, and can no longer become slow. Returns the ticket for its end.
    pub(crate) fn stop_timing(
        &mut self,
        mut call: Ticket,
        stalled: impl Fn() -> Stalled,
        now: Instant,
    ) -> Ticket {
        // A call that is slow already keeps its number. [`Gate::end`] sees a number that is no
        // longer watched, and knows by it that the call was slow.
        if !self.end_watch(call, stalled, now) {
            call.number = None;
        }
        if let Some((slot @ (Slot::Own(_) | Slot::Shared), took)) = call.slot.zip(call.age(now)) {
            if let Slot::Own(period) = slot {
                self.load.end(period, took, &mut self.random);
            }
            call.slot = Some(Slot::Returned(took.as_micros().try_into().unwrap_or(u32::MAX)));
        }
        call
    }

    /// Records the end of a call, and returns what it counts as. Each call ends once.
    pub fn end(
        &mut self,
        mut call: Ticket,
        mut ending: Ending<Outcomes>,
        stalled: impl Fn() -> Stalled,
        now: Instant,
    ) -> CallOutcome {
        let was_slow = self.end_watch(call, &stalled, now);
        // `Dropped`: the program has cancelled the call. That is ignored, unless the call has run
        // for the program's `drop_limit`. Then it counts as a timeout.
        let is_dropped = matches!(ending, Ending::Dropped);
        let drop_limit = self
            .settings
            .drop_limit
            .filter(|_| is_dropped && !call.permit.counts_only_in_totals());
        if let Some(limit) = drop_limit.filter(|limit| call.age(now) >= Some(*limit)) {
            let reason = format!("dropped after more than {limit:?} without a result");
            ending = Ending::Failure(Outcomes::failure(&reason, Some(class::TIMEOUT), None));
        }
        // Free the slot, and note the duration for the load. A failure's *facts* are the details by
        // which the cluster judges it. They get the duration too.
        if let Some((slot, took)) = call.slot.and_then(|slot| Some((slot, call.age(now)?))) {
            if let Slot::Own(period) = slot {
                self.load.end(period, took, &mut self.random);
            }
            let latency = match slot {
                Slot::Returned(micros) => Some(Duration::from_micros(micros.into())),
                Slot::Own(_) | Slot::Shared => None,
            };
            match &mut ending {
                Ending::Success => self.load.on_success(latency.unwrap_or(took)),
                Ending::Failure(failure) => {
                    if failure.class == Some(class::TIMEOUT) {
                        // A stream can time out long after its first response. Its duration is then
                        // no good guess for the timeout of calls.
                        if !is_dropped && latency.is_none() {
                            self.load.on_timeout(took);
                        }
                        failure.facts.get_or_insert_default().timeout = true;
                    }
                    if let Some(facts) = failure.facts.as_mut().filter(|_| latency.is_none()) {
                        facts.duration_ms = took.as_millis().try_into().unwrap_or(u64::MAX);
                    }
                }
                _ => {}
            }
        }
        if call.is_probe() {
            // Calls may wait for this probe, so they must be decided again. `probes.end` learns
            // from the way in which the probe has ended whether later siblings must wait.
            self.effects.wakes = true;
            let end = match ending {
                Ending::Success => ProbeEnd::Success,
                Ending::Failure(_) if is_dropped => ProbeEnd::CancelledAsFailure,
                Ending::Failure(_) => ProbeEnd::Failure,
                Ending::Ignored => ProbeEnd::Ignored,
                Ending::Rejected => ProbeEnd::Rejected,
                Ending::Dropped => ProbeEnd::Cancelled,
            };
            self.probes.end(end, call.admitted_at.unwrap_or(now), now);
        }
        let (outcome, mut result) = match ending {
            Ending::Success => (CallOutcome::Success, Outcomes::from(Outcome::Success)),
            // This probe was reported as failed when it became slow.
            Ending::Failure(_) | Ending::Dropped if was_slow && call.is_probe() => {
                return CallOutcome::Failure;
            }
            Ending::Failure(failure) => {
                let stalled = stalled();
                let was_paused = stalled.longest >= MIN_PAUSE;
                let is_timeout = failure.may_be_timeout || failure.class == Some(class::TIMEOUT);
                if (is_timeout && call.has_lost_its_time(stalled, now)) || (was_paused && call.is_probe()) {
                    return self.ignore(call, was_slow, now);
                }
                if was_paused {
                    call.permit = HeldPermit::TotalsOnly;
                }
                // The policy can ignore a class of failures, such as `404`. The failure is still
                // reported with its class.
                match self.view.rules.class(failure.class.as_ref()) {
                    Some(rule) if rule.ignored => (CallOutcome::Ignored, failure),
                    _ => (CallOutcome::Failure, failure),
                }
            }
            Ending::Ignored | Ending::Rejected | Ending::Dropped => return self.ignore(call, was_slow, now),
        };
        if !(was_slow && call.is_probe()) {
            result.ends_slow_call = was_slow;
            self.record(call, result, now);
        }
        outcome
    }

    fn ignore(&mut self, call: Ticket, was_slow: bool, now: Instant) -> CallOutcome {
        // A slow call was added to the totals when it became slow, and must not count twice.
        if !was_slow {
            self.record(call, Outcome::Ignored.into(), now);
        }
        CallOutcome::Ignored
    }

    /// Stops watching a call, and returns whether it is slow. It is counted as slow here if the
    /// timer has not done that yet.
    fn end_watch(&mut self, call: Ticket, stalled: impl Fn() -> Stalled, now: Instant) -> bool {
        let Some(number) = call.number else { return false };
        if self.watched_calls.calls.remove(&number).is_none() {
            return true;
        }
        let age = call.age(now).unwrap_or_default();
        let is_passed = |limit: &Duration| age >= *limit && age - *limit >= stalled().total;
        let passed = self.watched_calls.limit.filter(is_passed);
        passed
            .inspect(|limit| self.record(call, Outcomes::slow(*limit), now))
            .is_some()
    }
}

#[cfg(test)]
mod tests;
