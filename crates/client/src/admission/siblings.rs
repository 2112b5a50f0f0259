//! Decides from cancelled probes whether their siblings wait.
//!
//! `try_join!` cancels a probe when its sibling is rejected. But a busy process always rejects some
//! sibling, so only a cancellation right after a rejection blames it. Any other one is a *late
//! round*. After three of these, the siblings of one probe wait as a trial.

use std::time::{Duration, Instant};

/// A call that begins before a probe has this age is its sibling.
pub(super) const SIBLING_AGE: Duration = Duration::from_millis(100);
/// A cancellation within this time of a rejection blames that rejection.
const BLAME_WINDOW: Duration = Duration::from_millis(250);
const MAX_LATE_ROUNDS: u8 = 3;

/// How a probe has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProbeEnd {
    Success,
    Failure,
    Ignored,
    /// A half-open circuit has rejected a call inside it.
    Rejected,
    Cancelled,
    /// It was cancelled after the `drop_limit`, so it opens the circuit again.
    CancelledAsFailure,
}

/// The rejected siblings of the current probes.
#[derive(Clone, Copy, Debug)]
struct Rejections {
    /// When the last of these calls began, and when it was rejected.
    began: Instant,
    at: Instant,
    /// The number of those that no fallback answers.
    unanswered: u32,
}

#[derive(Debug, Default)]
pub(super) struct Siblings {
    rejections: Option<Rejections>,
    /// Whether siblings wait until the circuit changes its state.
    keep_waiting: bool,
    /// A trial runs while this is [`MAX_LATE_ROUNDS`].
    late_rounds: u8,
    /// Probes from before this time belong to a round that has counted.
    counted_at: Option<Instant>,
    /// The calls that have waited in a trial are close to their own limits, and one becomes the
    /// next probe. So the rejection of a call from before this time shows nothing.
    unreliable_until: Option<Instant>,
}

impl Siblings {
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

    /// No probe runs any more.
    pub(super) fn forget_rejections(&mut self) {
        self.rejections = None;
    }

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

    /// The circuit has another state. Late rounds count across openings.
    pub(super) fn on_transition(&mut self, is_closed: bool) {
        self.keep_waiting = false;
        if is_closed {
            *self = Self::default();
        }
    }
}
