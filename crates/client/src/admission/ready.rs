//! Says how long a consumer of a queue should pause before it tries its next call.
//!
//! Such a consumer pauses while its calls would be rejected. It cannot wait for the circuit to
//! close. Only a call shows that the dependency is back, and if the whole fleet waits, nobody makes
//! that call. So each pause has an end that needs no call. After it, the circuit is *ready*, which
//! means that the consumer should try a call. That call can still be rejected.
//!
//! An open circuit rejects all calls for its *open period*. So the pause is the rest of that
//! period. If the circuit opened 20 s ago for 60 s, the pause is 40 s.
//!
//! A half-open circuit admits a few calls, and rejects the others. The same is true during a
//! *stop*, in which an adaptive circuit lets only a trickle of calls through. The process cannot
//! know whether its next call would pass. So such a circuit is ready until it rejects a call. That
//! rejection begins a pause, the *backoff*. The backoff lasts for the rejection's `retry_after`,
//! but at least 0.5 s and at most 5 s. It ends early if the half-open state or the stop ends.
//!
//! These pauses are only advice. A call that is made during one is decided as usual.
//!
//! Terms:
//!
//! - The *gate* is the object that holds all that one process knows about one circuit. It admits or
//!   rejects that circuit's calls.
//! - A *view* is the cluster's message about one circuit. It says whether to admit calls, and when
//!   to report them.
//! - A *permit* is the cluster's permission for one call of a half-open circuit.
//! - A *generation* is a number that rises with each change of the circuit's state. A call belongs
//!   to the generation that has admitted it, and only calls of the current one can change the
//!   state.
//! - A *hold* makes new calls wait for the cluster's answer, after this client's own failures were
//!   enough to open the circuit.
//! - The *offline breaker* is a circuit breaker in this process. It decides while the client is
//!   *offline*, which means that it cannot reach a working cluster. It also decides during a
//!   *suspension*, in which the cluster stops this client alone because only its calls fail.

use std::time::{Duration, Instant};

use brama_core::circuit::StateName;

use super::gate::{Gate, OnUnreachable, Phase};
use crate::types::call_error::Rejection;

/// The shortest backoff. It is also the pause if the open period has passed, but the cluster has
/// not yet said that the circuit is half-open.
const SHORTEST: Duration = Duration::from_millis(500);
/// The longest backoff. It is also the pause if the circuit is open without an end.
const LONGEST: Duration = Duration::from_secs(5);
/// The pause of an offline client that is set to reject all calls.
const WHILE_OFFLINE: Duration = Duration::from_secs(1);

/// The pause after a rejection by a circuit that admits some calls.
#[derive(Clone, Copy, Debug)]
pub(super) struct Backoff {
    cause: Cause,
    until: Instant,
}

/// Why the circuit admits only some calls. A backoff applies only while its cause stays the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    /// The cluster's circuit is half-open.
    HalfOpen { generation: u64 },
    /// The cluster has stopped the fleet.
    Stop { generation: u64 },
    /// The offline breaker is half-open. `number` tells the breakers apart that a gate creates one
    /// after the other.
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
    /// The time until this process should try its next call. Asking is no call: it changes no
    /// decision and no count.
    pub fn ready_in(&mut self, now: Instant) -> Duration {
        match (self.outlook(now), self.backoff) {
            (Outlook::Rejected(left), _) => left,
            (Outlook::Unsure(cause), Some(backoff)) if backoff.cause == cause => {
                backoff.until.saturating_duration_since(now)
            }
            _ => Duration::ZERO,
        }
    }

    /// Handles a rejection. Begins the backoff if the circuit admits some calls.
    pub(super) fn back_off(&mut self, rejection: &Rejection, now: Instant) {
        // An open circuit needs no backoff, and rejects many calls. So skip the prediction for it.
        let may_be_unsure = rejection.state != StateName::Open || self.phase == Phase::HalfOpen;
        if may_be_unsure && let Outlook::Unsure(cause) = self.outlook(now) {
            let until = now + rejection.retry_after.unwrap_or(LONGEST).clamp(SHORTEST, LONGEST);
            self.backoff = Some(Backoff { cause, until });
        }
    }

    /// Ends the backoff if a new view has ended its cause. Otherwise the old backoff would apply
    /// again to a later stop of the same generation.
    pub(super) fn review_backoff(&mut self, now: Instant) {
        if let Some(backoff) = self.backoff
            && !matches!(self.outlook(now), Outlook::Unsure(cause) if cause == backoff.cause)
        {
            self.backoff = None;
        }
    }

    /// Predicts the decision about the next call. It asks the same questions as the real decision,
    /// in the same order. Does the client have a view? Does the offline breaker decide? Is there a
    /// hold? Is the circuit open, half-open or stopped?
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
            // This also applies if the client decides alone because its requests for permits get no
            // answer. Only a call causes the next request, so the consumer must not pause for long.
            (Phase::HalfOpen, _) => Outlook::Unsure(Cause::HalfOpen { generation }),
            (Phase::Closed, None) => match &self.view.shedding_rejection {
                Some(advice) if advice.is_down && !self.view.has_mode => {
                    Outlook::Unsure(Cause::Stop { generation })
                }
                _ => Outlook::Ready,
            },
        }
    }

    /// Whether the client decides alone about a circuit that the cluster does not have. It does so
    /// after the cluster has refused to create the circuit, or if the program's policy is invalid.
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
