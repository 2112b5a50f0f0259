//! Decides whether the calls beside a probe wait for it, instead of being rejected.
//!
//! A half-open circuit admits one call to test the dependency, the *probe*. Suppose that a program
//! starts three calls of the circuit together, and cancels all when one fails. The first becomes
//! the probe, the other two are rejected, and so the program cancels the probe. That repeats with
//! each probe, and the circuit never closes.
//!
//! A call that begins before a probe is 100 ms old is its *sibling*. The cure is that siblings wait
//! for the probe instead of being rejected. But most programs want their rejections at once. And a
//! rejected sibling alone proves nothing, because a busy process always has some call beside a
//! probe. So siblings wait only after one of these two kinds of evidence:
//!
//! - The program cancels a probe within 250 ms after a sibling was rejected. The client *blames*
//!   the cancellation on that rejection, and siblings wait from then on. A rejection is not blamed
//!   if the program's fallback has answered it with a value, because the caller has then seen no
//!   error.
//! - The program cancels a probe after a sibling was rejected, but the rejection is not blamed, for
//!   example because it was over 250 ms ago. That is a *late round*. Probes that run at the same
//!   time count as one round. After three late rounds, the siblings of the next probe wait, as a
//!   *trial*. If that probe succeeds, siblings keep waiting.
//!
//! `try_join!` is an example of code that cancels calls in this way. Siblings stop waiting when the
//! circuit changes its state.

use std::time::{Duration, Instant};

/// A call that begins before a probe has this age is its sibling.
pub(super) const SIBLING_AGE: Duration = Duration::from_millis(100);
/// A rejection is blamed if the probe is cancelled within this time after it.
const BLAME_WINDOW: Duration = Duration::from_millis(250);
/// After this many late rounds, the next probe is a trial.
const MAX_LATE_ROUNDS: u8 = 3;

/// How a probe has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProbeEnd {
    Success,
    Failure,
    Ignored,
    /// The probe has ended because a half-open circuit has rejected a call inside it.
    Rejected,
    /// The program has cancelled the probe before its end.
    Cancelled,
    /// The program has cancelled the probe after it had run for the circuit's `drop_limit`. Such a
    /// late cancellation counts as a failure, and opens the circuit again.
    CancelledAsFailure,
}

/// The rejected siblings of the current probes.
#[derive(Clone, Copy, Debug)]
struct Rejections {
    /// When the last rejected sibling began.
    began: Instant,
    /// When the last rejected sibling was rejected.
    at: Instant,
    /// The number of these rejections that no fallback has answered.
    unanswered: u32,
}

/// The evidence that one circuit has gathered so far.
#[derive(Debug, Default)]
pub(super) struct Siblings {
    rejections: Option<Rejections>,
    /// Whether siblings wait until the circuit changes its state.
    keep_waiting: bool,
    /// The late rounds so far. A trial runs while this is [`MAX_LATE_ROUNDS`].
    late_rounds: u8,
    /// When the last late round was counted. A probe that was admitted before this time belongs to
    /// that round, and does not count again.
    counted_at: Option<Instant>,
    /// The rejection of a call that began before this time is no evidence. Such a call may have
    /// waited during a failed trial, and is then close to its own timeout. One of those calls
    /// becomes the next probe. Its timeout then cancels it, and not the rejection of a sibling.
    unreliable_until: Option<Instant>,
}

impl Siblings {
    /// Whether siblings wait for a probe now.
    pub(super) fn wait(&self) -> bool {
        self.keep_waiting || self.late_rounds == MAX_LATE_ROUNDS
    }

    /// Notes that a sibling is rejected. `began` is when the sibling began.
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

    /// Notes that the fallback of a rejected sibling begins, or has failed. A rejection counts as
    /// answered from the start of its fallback, unless that fallback fails.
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

    /// Updates the evidence with the end of a probe that was admitted at `admitted_at`.
    pub(super) fn on_probe_end(&mut self, end: ProbeEnd, admitted_at: Instant, now: Instant) {
        let is_new_round = Some(admitted_at) >= self.counted_at;
        let is_blamed = self.rejections.is_some_and(|last| {
            last.unanswered > 0 && last.began < admitted_at + SIBLING_AGE && now <= last.at + BLAME_WINDOW
        });
        match end {
            ProbeEnd::Success => {
                self.keep_waiting = self.wait();
                self.late_rounds = 0;
            }
            // The trial has not succeeded, so the count begins again.
            _ if is_new_round && self.late_rounds == MAX_LATE_ROUNDS => {
                self.late_rounds = 0;
                self.unreliable_until = Some(now + BLAME_WINDOW);
            }
            ProbeEnd::Failure => self.late_rounds = 0,
            ProbeEnd::Cancelled if is_blamed => self.keep_waiting = true,
            ProbeEnd::Cancelled | ProbeEnd::CancelledAsFailure
                if is_new_round && self.rejections.is_some() =>
            {
                self.late_rounds += 1;
                self.counted_at = Some(now);
            }
            _ => {}
        }
    }

    /// Ends the waiting, because the circuit has changed its state. If the circuit has closed, the
    /// late rounds are forgotten too. An opening keeps them.
    pub(super) fn on_transition(&mut self, is_closed: bool) {
        self.keep_waiting = false;
        if is_closed {
            *self = Self::default();
        }
    }
}
