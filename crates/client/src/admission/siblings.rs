//! Decides whether calls that begin together with a probe wait for it instead of being rejected.
//!
//! A task group such as `try_join!` cancels all its calls when one is rejected. That cancels the
//! probe too, so the circuit would never close. Most programs want their rejections at once, so
//! these calls, the probe's siblings, wait only after the client has seen such a cancellation. See
//! "Siblings" in docs/internals/protocol.md.

use std::time::{Duration, Instant};

/// A call that begins before a probe has this age is its sibling.
pub(super) const SIBLING_AGE: Duration = Duration::from_millis(100);
/// A rejection counts as the cause if the probe is cancelled within this time after it.
const CAUSE_WINDOW: Duration = Duration::from_millis(250);
/// After this many late rounds, the next probe is a trial.
const MAX_LATE_ROUNDS: u8 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProbeEnd {
    Success,
    Failure,
    Ignored,
    /// The probe has ended because a half-open circuit has rejected a call inside it.
    Rejected,
    Cancelled,
    /// Cancelled so late that it counts as a timeout.
    CancelledAsFailure,
}

/// The rejected siblings of the current probes.
#[derive(Clone, Copy, Debug)]
struct Rejections {
    began: Instant,
    at: Instant,
    /// The number of these rejections that no fallback has answered.
    unanswered: u32,
}

#[derive(Debug, Default)]
pub(super) struct Siblings {
    rejections: Option<Rejections>,
    /// Whether siblings wait until the circuit changes its state.
    keep_waiting: bool,
    /// The late rounds so far. A trial runs while this is [`MAX_LATE_ROUNDS`].
    late_rounds: u8,
    /// When the last late round was counted. Probes from before belong to that round.
    counted_at: Option<Instant>,
    /// The rejection of an earlier call is no evidence. It may have waited during a failed trial,
    /// and its own timeout then cancels it as the next probe.
    unreliable_until: Option<Instant>,
}

impl Siblings {
    pub(super) fn wait(&self) -> bool {
        self.keep_waiting || self.late_rounds == MAX_LATE_ROUNDS
    }

    pub(super) fn on_rejection(&mut self, began: Instant, now: Instant) {
        if Some(began) >= self.unreliable_until {
            let earlier = self.rejections.map_or(0, |rejections| rejections.unanswered);
            self.rejections = Some(Rejections {
                began,
                at: now,
                unanswered: earlier.saturating_add(1),
            });
        }
    }

    /// A rejection counts as answered from the start of its fallback, unless that fails.
    #[cfg(feature = "macros")]
    pub(super) fn on_fallback(&mut self, has_failed: bool) {
        if let Some(Rejections { unanswered, .. }) = &mut self.rejections {
            *unanswered = unanswered.saturating_add_signed(if has_failed { 1 } else { -1 });
        }
    }

    /// Forgets the rejected siblings, because no probe runs any more.
    pub(super) fn forget_rejections(&mut self) {
        self.rejections = None;
    }

    /// Whether a rejected sibling explains why this probe is cancelled now.
    fn has_caused_cancellation(&self, admitted_at: Instant, now: Instant) -> bool {
        self.rejections.is_some_and(|last| {
            last.unanswered > 0 && last.began < admitted_at + SIBLING_AGE && now <= last.at + CAUSE_WINDOW
        })
    }

    pub(super) fn on_probe_end(&mut self, end: ProbeEnd, admitted_at: Instant, now: Instant) {
        let is_new_round = Some(admitted_at) >= self.counted_at;
        match end {
            ProbeEnd::Success => {
                self.keep_waiting = self.wait();
                self.late_rounds = 0;
            }
            // The trial has not succeeded, so the count begins again.
            _ if is_new_round && self.late_rounds == MAX_LATE_ROUNDS => {
                self.late_rounds = 0;
                self.unreliable_until = Some(now + CAUSE_WINDOW);
            }
            ProbeEnd::Failure => self.late_rounds = 0,
            ProbeEnd::Cancelled if self.has_caused_cancellation(admitted_at, now) => self.keep_waiting = true,
            ProbeEnd::Cancelled | ProbeEnd::CancelledAsFailure
                if is_new_round && self.rejections.is_some() =>
            {
                self.late_rounds += 1;
                self.counted_at = Some(now);
            }
            _ => {}
        }
    }

    /// Ends the waiting. An opening keeps the late rounds, and a closing forgets them.
    pub(super) fn on_transition(&mut self, is_closed: bool) {
        self.keep_waiting = false;
        if is_closed {
            *self = Self::default();
        }
    }
}
