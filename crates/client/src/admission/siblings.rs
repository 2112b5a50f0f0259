//! Decides whether the calls beside a probe wait for it, instead of being rejected.
//!
//! A half-open circuit admits one call to test the dependency, the *probe*. Suppose that a program
//! starts three calls of the circuit together, and cancels all when one fails. The first becomes
//! the probe, the other two are rejected, and so the program cancels the probe. That repeats with
//! each probe, and the circuit never closes.
//!
//! A call that begins before a probe is 100 ms old is its *sibling*. The cure is that siblings wait
//! for the probe instead of being rejected. But a busy process always rejects some sibling, and
//! other programs want their rejections at once. So siblings wait only after evidence:
//!
//! - A probe is cancelled within 250 ms of the rejection of a sibling. The client *blames* that
//!   rejection, and siblings wait from then on. A rejection that a fallback has answered is not
//!   blamed, because its caller has seen no error.
//! - A probe is cancelled after such a rejection, but without blame. That is a *late round*. Probes
//!   that run at the same time are one round. After three rounds, the siblings of one probe wait as
//!   a *trial*. If that probe succeeds, siblings keep waiting.
//!
//! `try_join!` cancels calls in this way. The waiting ends when the circuit changes its state.

use std::time::{Duration, Instant};

/// A call that begins before a probe has this age is its sibling.
pub(super) const SIBLING_AGE: Duration = Duration::from_millis(100);
/// A cancellation within this time of a rejection blames that rejection.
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
    /// The program has dropped the probe before its end.
    Cancelled,
    /// The program has dropped the probe after the `drop_limit`. That counts as a failure, and
    /// opens the circuit again.
    CancelledAsFailure,
}

/// The rejected siblings of the current probes.
#[derive(Clone, Copy, Debug)]
struct Rejections {
    /// When the last of these calls began, and when it was rejected.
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
    /// Probes from before this time belong to a round that has counted.
    counted_at: Option<Instant>,
    /// The rejection of a call that began before this time is no evidence. Such a call may have
    /// waited in a failed trial, and is then close to its own time limit. One of them becomes the
    /// next probe, which that limit cancels.
    unreliable_until: Option<Instant>,
}

impl Siblings {
    /// Whether siblings wait for a probe now.
    pub(super) fn wait(&self) -> bool {
        self.keep_waiting || self.late_rounds == MAX_LATE_ROUNDS
    }

    /// A sibling that began at `began` is rejected.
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

    /// The fallback of a rejected sibling begins, or has failed.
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

    /// Draws the conclusion from the end of a probe that was admitted at `admitted_at`.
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

    /// Ends the waiting, because the circuit has another state. Only a closing also resets the late
    /// rounds.
    pub(super) fn on_transition(&mut self, is_closed: bool) {
        self.keep_waiting = false;
        if is_closed {
            *self = Self::default();
        }
    }
}
