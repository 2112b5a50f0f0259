//! Says when this process should try its next call: "Readiness" in docs/internals/protocol.md.
//!
//! A consumer of a queue pauses while its calls would be rejected. It cannot wait for the circuit
//! to close: only a call shows that the dependency is back, and a fleet that waits makes none. So
//! each pause ends without a call, and the circuit is then *ready*.
//!
//! An open circuit rejects all calls, so its pause is the rest of the open period. If it opened
//! 20 s ago for 60 s, the answer is 40 s.
//!
//! A half-open circuit admits a few calls. So does a *stop*, in which an adaptive circuit lets only
//! a trickle of calls through. The process cannot know which calls pass. So such a circuit is ready
//! until it rejects a call. That rejection begins a pause of 0.5 to 5 s, the *backoff*, which ends
//! early if its cause ends. The backoff delays no admission.
//!
//! Terms:
//!
//! - A *view* is the cluster's message about one circuit: whether to admit calls, and when to
//!   report them.
//! - A *generation* is a number that rises with each change of the circuit's state. A call belongs
//!   to the generation that has admitted it, and only calls of the current one can change the
//!   state.
//! - A *hold* makes new calls wait for the cluster's answer, after this client's own failures were
//!   enough to open the circuit.
//! - The *offline breaker* is a circuit breaker in this process. It decides while the cluster
//!   cannot, and during a suspension, in which the cluster stops this client alone.

use std::time::{Duration, Instant};

use brama_core::circuit::StateName;

use super::gate::{Gate, OnUnreachable, Phase};
use crate::types::call_error::Rejection;

/// The shortest backoff. It is also the answer for a circuit that is still open after its open
/// period.
const SHORTEST: Duration = Duration::from_millis(500);
/// The longest backoff, and the answer for a time without an end.
const LONGEST: Duration = Duration::from_secs(5);
/// The answer of a client that rejects all calls while it is offline.
const WHILE_OFFLINE: Duration = Duration::from_secs(1);

/// The pause after a rejection. It delays no admission.
#[derive(Clone, Copy, Debug)]
pub(super) struct Backoff {
    cause: Cause,
    until: Instant,
}

/// What admits only some calls. A backoff applies only while its cause stays the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    HalfOpen { generation: u64 },
    Stop { generation: u64 },
    OfflineBreaker { number: u64, generation: u64 },
}

/// What the client knows about its next call.
enum Outlook {
    /// Nothing speaks against a call.
    Ready,
    /// All calls are rejected for this time.
    Rejected(Duration),
    /// Some calls pass, and the client cannot know whether the next one does.
    Unsure(Cause),
}

impl Gate {
    /// The time until this process should try its next call. It changes no decision and no count.
    pub fn ready_in(&mut self, now: Instant) -> Duration {
        match (self.outlook(now), self.backoff) {
            (Outlook::Rejected(left), _) => left,
            (Outlook::Unsure(cause), Some(backoff)) if backoff.cause == cause => {
                backoff.until.saturating_duration_since(now)
            }
            _ => Duration::ZERO,
        }
    }

    /// Begins the backoff, if the client could not know that this call is rejected.
    pub(super) fn back_off(&mut self, rejection: &Rejection, now: Instant) {
        // A rejection by an open circuit is frequent, and was known.
        let may_be_unsure = rejection.state != StateName::Open || self.phase == Phase::HalfOpen;
        if may_be_unsure && let Outlook::Unsure(cause) = self.outlook(now) {
            let until = now + rejection.retry_after.unwrap_or(LONGEST).clamp(SHORTEST, LONGEST);
            self.backoff = Some(Backoff { cause, until });
        }
    }

    /// Ends the backoff if a new view has ended its cause. Otherwise it would apply again to a
    /// later stop of the same generation.
    pub(super) fn review_backoff(&mut self, now: Instant) {
        if let Some(backoff) = self.backoff
            && !matches!(self.outlook(now), Outlook::Unsure(cause) if cause == backoff.cause)
        {
            self.backoff = None;
        }
    }

    /// Predicts the decision about the next call. It makes the checks 2 to 7 of `decide` in
    /// `decide.rs`, in the same order.
    fn outlook(&mut self, now: Instant) -> Outlook {
        let generation = self.generation;
        match (self.phase, self.holds.current().map(|hold| hold.until)) {
            (Phase::NotRegistered, _) if self.decides_missing_alone(now) => self.offline_outlook(now),
            (Phase::Unknown | Phase::NotRegistered, _) => Outlook::Ready,
            (Phase::Offline, _) => self.offline_outlook(now),
            (Phase::Closed, None) if self.offline.is_suspended => self.breaker_outlook(now),
            (Phase::Closed, Some(hold_until)) if now >= hold_until => self.offline_outlook(now),
            (Phase::Closed, Some(_)) => Outlook::Ready,
            (Phase::Open, _) => Outlook::Rejected(match self.view.retry_at {
                Some(at) if at > now => at - now,
                Some(_) => SHORTEST,
                None => LONGEST,
            }),
            // Also while requests for permits get no answer: only a call sends the next one.
            (Phase::HalfOpen, _) => Outlook::Unsure(Cause::HalfOpen { generation }),
            (Phase::Closed, None) => match &self.view.shedding_rejection {
                Some(advice) if advice.is_down && !self.view.has_mode => {
                    Outlook::Unsure(Cause::Stop { generation })
                }
                _ => Outlook::Ready,
            },
        }
    }

    /// Whether the client decides alone about a circuit that the cluster does not have, because its
    /// registration or its policy was refused.
    fn decides_missing_alone(&self, now: Instant) -> bool {
        match self.registration.get() {
            Some(_) => self.registration.was_refused(now),
            None => self.registration.has_invalid_policy,
        }
    }

    fn offline_outlook(&mut self, now: Instant) -> Outlook {
        match self.settings.on_unreachable {
            OnUnreachable::Allow => Outlook::Ready,
            OnUnreachable::Reject => Outlook::Rejected(WHILE_OFFLINE),
            OnUnreachable::LocalBreaker => self.breaker_outlook(now),
        }
    }

    fn breaker_outlook(&mut self, now: Instant) -> Outlook {
        self.prepare_offline_breaker(now);
        let number = self.offline.number;
        let Some(circuit) = self
            .offline
            .breaker(now)
            .and_then(|breaker| breaker.unless_closed())
        else {
            return Outlook::Ready;
        };
        match circuit.state {
            StateName::Closed => Outlook::Ready,
            StateName::Open => {
                Outlook::Rejected(circuit.retry_after_ms.map_or(LONGEST, Duration::from_millis))
            }
            StateName::HalfOpen => Outlook::Unsure(Cause::OfflineBreaker {
                number,
                generation: circuit.generation,
            }),
        }
    }
}

#[cfg(test)]
mod tests;
