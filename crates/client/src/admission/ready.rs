//! Says how long a consumer of a queue should pause before its next call. See "Readiness" in
//! docs/internals/protocol.md.

use std::time::{Duration, Instant};

use brama_core::circuit::StateName;

use super::gate::{Gate, OnUnreachable, Phase};
use crate::types::call_error::Rejection;

/// The shortest backoff, and the pause while the view of an expired opening is late.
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
    HalfOpen {
        generation: u64,
    },
    Stop {
        generation: u64,
    },
    /// The offline breaker with this number is half-open.
    OfflineBreaker {
        number: u64,
        generation: u64,
    },
}

enum Outlook {
    Ready,
    Rejected(Duration),
    /// Some calls pass, and the client cannot know whether the next one does.
    Unsure(Cause),
}

impl Gate {
    /// The time until this process should try its next call. Asking changes no decision or count.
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

    /// Ends a backoff with its cause. It would otherwise apply to a later stop of this generation.
    pub(super) fn review_backoff(&mut self, now: Instant) {
        if let Some(backoff) = self.backoff
            && !matches!(self.outlook(now), Outlook::Unsure(cause) if cause == backoff.cause)
        {
            self.backoff = None;
        }
    }

    /// Predicts the decision about the next call, with the checks of `decide` in their order.
    fn outlook(&mut self, now: Instant) -> Outlook {
        let generation = self.generation;
        match (self.phase, self.hold.as_ref().map(|hold| hold.until)) {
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
            // Also without answers about permits: only a call causes the next request.
            (Phase::HalfOpen, _) => Outlook::Unsure(Cause::HalfOpen { generation }),
            (Phase::Closed, None) => match &self.view.shedding_rejection {
                Some(shedding) if shedding.is_down && !self.view.has_mode => {
                    Outlook::Unsure(Cause::Stop { generation })
                }
                _ => Outlook::Ready,
            },
        }
    }

    /// Whether the next call would not register the missing circuit.
    fn decides_missing_alone(&self, now: Instant) -> bool {
        self.registration.get().is_none() || self.registration.was_refused(now)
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
