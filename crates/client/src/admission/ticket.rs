//! Tracks an admitted call with a [`Ticket`], and decides how the call counts when it ends.
//!
//! A call can count as slow while it still runs. A timeout is ignored if the client's own wait or a
//! process pause used up too much of the call's time, because that says nothing about the
//! dependency. See "Decide" and "Stalls" in docs/internals/protocol.md.

mod stream;

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::time::{Duration, Instant};

use brama_core::command::PermitId;
use brama_core::command::reply::Admission;
use brama_core::report::Outcome;

use self::stream::Progress;
use super::decide::Inside;
use super::gate::Gate;
use super::outcomes::recorded::Outcomes;
use super::siblings::ProbeEnd;
use crate::base::lost_time::{MIN_LOST, MIN_PAUSE, Stalled};
use crate::outcome::class;
use crate::outcome::ending::{CallOutcome, Ending};

/// So many probes in a row may return a query that has not run. The last one is a success, because
/// the circuit would otherwise never close.
const MAX_UNRUN_PROBES: u8 = 3;

/// What is needed to count the outcome of an admitted call.
#[derive(Clone, Copy, Debug)]
pub struct Ticket {
    pub(super) generation: u64,
    pub(super) permit: HeldPermit,
    /// When the call was admitted. `None`: the client has not read the clock, to save time.
    pub(super) admitted_at: Option<Instant>,
    /// How long the call has waited before its admission. Microseconds keep the ticket small.
    waited_us: u32,
    /// The call's key in [`WatchedCalls`]. `None`: the call cannot become slow.
    number: Option<NonZeroU64>,
    /// The call's slot. `None`: the call does not count for the load.
    slot: Option<Slot>,
    /// Whether the call goes on after a first answer, as a stream does.
    has_delivered: bool,
    /// Whether the call is a probe, or was admitted while the dependency was down.
    tests_recovery: bool,
    progress: Progress,
}

#[derive(Clone, Copy, Debug)]
enum Slot {
    /// The call counts as running, in the period with this number.
    Own(u32),
    Shared,
    /// The call goes on without its slot, as a stream does. It had it for so many microseconds.
    Returned(u32),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HeldPermit {
    /// The circuit was closed, or the client [allows all calls](super::OnUnreachable::Allow).
    None,
    Cluster(PermitId),
    /// The call is inside a probe, or has run through a pause of the process.
    TotalsOnly,
    /// It counts only in the totals. Calls inside it pass, or the program would cancel the probe.
    OverdueSibling,
    OfflineBreaker {
        number: u64,
        generation: u64,
        /// Set if the call is a probe.
        permit: Option<PermitId>,
    },
}

/// The running calls that can become slow. They do so in the order of their admission.
#[derive(Debug, Default)]
pub(super) struct WatchedCalls {
    pub(super) limit: Option<Duration>,
    /// The calls by their numbers. A call is removed when it ends or becomes slow.
    calls: BTreeMap<u64, Ticket>,
    last_number: u64,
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
    /// A call of the fast path, for which no clock was read.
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
            waited_us: 0,
            number: None,
            slot: None,
            has_delivered: false,
            tests_recovery: false,
            progress: Progress::NoItem,
        }
    }

    pub(super) fn after(self, waited: Duration) -> Self {
        let waited_us = waited.as_micros().try_into().unwrap_or(u32::MAX);
        Self { waited_us, ..self }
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

    /// What an inner call shares with this one. It passes no slot on, so sharing ends with this
    /// call.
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

    /// Whether a timeout of this call is not the dependency's fault. The bound for the wait is
    /// lower than that for stalls, because the client itself causes the wait.
    fn has_lost_its_time(&self, stalled: Stalled, now: Instant) -> bool {
        let waited = Duration::from_micros(self.waited_us.into());
        let whole = waited + self.age(now).unwrap_or(stalled.span);
        let exceeds = |lost: Duration, part| lost >= MIN_LOST && lost > whole / part;
        exceeds(waited, 10) || exceeds(waited + stalled.total, 2)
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
        call.tests_recovery = call.is_probe() || self.view.is_down();
        if call.is_probe() {
            self.probes.begin(now);
        }
        let watched = &mut self.watched_calls;
        if let Some(limit) = watched.limit {
            watched.last_number += 1;
            call.number = NonZeroU64::new(watched.last_number);
            watched.calls.insert(watched.last_number, call);
            watched.check_at = watched.check_at.or(now.checked_add(limit));
        }
        call
    }

    /// The last step of each admission: counts the call as running.
    pub(super) fn give_slot(&mut self, call: Ticket, inside: Inside, now: Instant) -> Ticket {
        let counts = !call.permit.counts_only_in_totals();
        self.unanswered.add_running(counts.into());
        self.load.has_nested |= inside != Inside::Nothing;
        let is_measured = self.reporting.load && counts;
        let slot = is_measured.then(|| match inside {
            Inside::Nothing => Slot::Own(self.load.begin(now)),
            Inside::Call | Inside::Probe => Slot::Shared,
        });
        Ticket { slot, ..call }
    }

    /// Counts slow calls, and returns an unused spare permit. `stalled(d)`: the stalls in the last
    /// `d`.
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

    /// Ends the measured time of a call that goes on, such as a stream. Returns its new ticket.
    pub(crate) fn stop_timing(
        &mut self,
        mut call: Ticket,
        stalled: impl Fn() -> Stalled,
        now: Instant,
    ) -> Ticket {
        if !std::mem::replace(&mut call.has_delivered, true) && !call.permit.counts_only_in_totals() {
            self.unanswered.add_running(-1);
            self.unanswered.on_answer();
        }
        // A slow call keeps its number: [`Gate::end`] knows it by a number that is not watched.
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
        // This stream has already counted as a success, and must not hide newer failures.
        if call.progress == Progress::Counted
            && matches!(ending, Ending::Success)
            && self.judges_by_first_item()
        {
            self.counted.streams.completed += 1;
            return CallOutcome::Success;
        }
        let was_slow = self.end_watch(call, &stalled, now);
        let is_dropped = matches!(ending, Ending::Dropped);
        let is_stream = call.progress != Progress::NoItem;
        if !call.permit.counts_only_in_totals() {
            if is_dropped
                && !is_stream
                && let Some(limit) = self
                    .settings
                    .drop_limit
                    .filter(|limit| call.age(now) >= Some(*limit))
            {
                let reason = format!("dropped after more than {limit:?} without a result");
                ending = Ending::Failure(Outcomes::failure(&reason, Some(class::TIMEOUT), None));
            }
            self.unanswered.add_running(-i64::from(!call.has_delivered));
            match ending {
                Ending::Success | Ending::ClientError(_) | Ending::Failure(_) => self.unanswered.on_answer(),
                _ if call.has_delivered => {}
                Ending::Dropped => self.on_cancel(call, &stalled, now),
                Ending::Ignored | Ending::Unrun | Ending::Rejected => self.unanswered.throttle.on_other_end(),
            }
        }
        if call.is_probe() || self.view.is_down() {
            let is_unrun = matches!(ending, Ending::Unrun);
            self.unrun_probes = if is_unrun {
                self.unrun_probes % MAX_UNRUN_PROBES + 1
            } else {
                0
            };
            if self.unrun_probes == MAX_UNRUN_PROBES {
                ending = Ending::Success;
            }
        }
        if let Some((slot, took)) = call.slot.and_then(|slot| Some((slot, call.age(now)?))) {
            if let Slot::Own(period) = slot {
                self.load.end(period, took, &mut self.random);
            }
            let latency = match slot {
                Slot::Returned(micros) => Some(Duration::from_micros(micros.into())),
                Slot::Own(_) | Slot::Shared => None,
            };
            match &mut ending {
                Ending::Success if !is_stream => self.load.on_success(latency.unwrap_or(took)),
                Ending::Failure(failure) => {
                    if failure.class == Some(class::TIMEOUT) {
                        // The late timeout of a stream is no good guess for the timeout of calls.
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
        let probe_end = match ending {
            Ending::Success | Ending::ClientError(_) => ProbeEnd::Success,
            Ending::Failure(_) if is_dropped => ProbeEnd::CancelledAsFailure,
            Ending::Failure(_) => ProbeEnd::Failure,
            Ending::Ignored | Ending::Unrun => ProbeEnd::Ignored,
            Ending::Rejected => ProbeEnd::Rejected,
            Ending::Dropped => ProbeEnd::Cancelled,
        };
        self.end_probe(call, probe_end, now);
        let (outcome, mut result) = match ending {
            Ending::Success => (CallOutcome::Success, Outcomes::from(Outcome::Success)),
            Ending::ClientError(status) => {
                let success = Outcomes {
                    client_error: Some(status),
                    ..Outcome::Success.into()
                };
                (CallOutcome::Success, success)
            }
            // This probe was reported as failed when it became slow.
            Ending::Failure(_) | Ending::Dropped if was_slow && call.is_probe() => {
                return CallOutcome::Failure;
            }
            Ending::Failure(mut failure) => {
                self.judge_client_error(&mut failure);
                let stalled = stalled();
                let was_paused = stalled.longest >= MIN_PAUSE;
                let is_timeout = failure.may_be_timeout || failure.class == Some(class::TIMEOUT);
                if (is_timeout && call.has_lost_its_time(stalled, now)) || (was_paused && call.is_probe()) {
                    return self.ignore(call, was_slow, now);
                }
                if was_paused {
                    call.permit = HeldPermit::TotalsOnly;
                }
                // A failure of an ignored class is still reported with its class.
                match self.view.rules.class(failure.class.as_ref()) {
                    Some(rule) if rule.ignored => (CallOutcome::Ignored, failure),
                    _ => (CallOutcome::Failure, failure),
                }
            }
            Ending::Ignored | Ending::Unrun | Ending::Rejected | Ending::Dropped => {
                return self.ignore(call, was_slow, now);
            }
        };
        if !(was_slow && call.is_probe()) {
            result.ends_slow_call = was_slow;
            if outcome != CallOutcome::Ignored {
                self.follow_breaks(call, &mut result, now);
            }
            self.record(call, result, now);
        }
        outcome
    }

    fn end_probe(&mut self, call: Ticket, end: ProbeEnd, now: Instant) {
        if call.is_probe() {
            // Siblings may wait for this probe.
            self.effects.wakes = true;
            self.probes.end(end, call.admitted_at.unwrap_or(now), now);
        }
    }

    fn ignore(&mut self, call: Ticket, was_slow: bool, now: Instant) -> CallOutcome {
        // A slow call was added to the totals when it became slow, and must not count twice.
        if !was_slow {
            self.record(call, Outcome::Ignored.into(), now);
        }
        CallOutcome::Ignored
    }

    /// Stops watching a call, and returns whether it is slow. Counts that if the timer has not.
    fn end_watch(&mut self, call: Ticket, stalled: impl Fn() -> Stalled, now: Instant) -> bool {
        let Some(number) = call.number else { return false };
        if self.watched_calls.calls.remove(&number.get()).is_none() {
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
