//! Limits this process to about one call at a time while the dependency seems to hang.
//!
//! If the program's timeout is outside the guarded call, the client sees a hang only as calls that
//! are all cancelled after the same wait. Cancellations never count against the dependency, so the
//! circuit stays closed, and only this throttle keeps calls from piling up. See "Cancelled calls"
//! in docs/internals/protocol.md.

use std::time::{Duration, Instant};

/// A call that is cancelled sooner has not waited for an answer.
pub(super) const MIN_WAIT: Duration = Duration::from_millis(250);
/// Calls that begin or end within this time count once. Equal waits can also differ by this much.
const TOGETHER: Duration = Duration::from_millis(50);
/// The cancellations in a row that begin the throttle.
const EQUAL_WAITS: u8 = 5;
/// After so many changes of the wait without an answer, it takes twice as many. Among scattered
/// waits, five equal ones would sooner or later occur by chance.
const SCATTERED_CHANGES: u8 = 3;
/// The throttle admits a call at least this often.
const MAX_INTERVAL: Duration = Duration::from_secs(2);

/// The cancellations of one circuit in this process, since its last answer.
#[derive(Debug, Default)]
pub(super) struct Throttle {
    /// The cancellations in a row with about the same wait.
    count: u8,
    /// The shortest and the longest of those waits.
    waits: Option<(Duration, Duration)>,
    /// When the last call that has counted began, and when it was cancelled.
    counted: Option<(Instant, Instant)>,
    changes: u8,
    /// When the last call was admitted, while it still runs.
    admitted_at: Option<Instant>,
}

impl Throttle {
    /// Whether the last outcome was no answer. Calls then cannot take the fast path.
    pub(super) fn needs_calls(&self) -> bool {
        self.count > 0 || self.changes > 0
    }

    pub(super) fn is_on(&self) -> bool {
        self.count >= EQUAL_WAITS * (1 + u8::from(self.changes >= SCATTERED_CHANGES))
    }

    /// Admits a call, or returns the time until the next one can pass.
    pub(super) fn admit(&mut self, now: Instant) -> Result<(), Duration> {
        if let Some((admitted_at, (shortest, _))) = self.admitted_at.zip(self.waits)
            && let next_at = admitted_at + shortest.min(MAX_INTERVAL)
            && now < next_at
            && self.is_on()
        {
            return Err(next_at - now);
        }
        self.admitted_at = Some(now);
        Ok(())
    }

    /// Counts a call that is cancelled now, after at least [`MIN_WAIT`].
    pub(super) fn on_cancel(&mut self, wait: Duration, now: Instant) {
        let began = now.checked_sub(wait).unwrap_or(now);
        // So a loop that makes one call after another is never rejected.
        self.admitted_at.take_if(|at| *at <= began);
        let (shortest, longest) = self.waits.unwrap_or((wait, wait));
        let (shortest, longest) = (shortest.min(wait), longest.max(wait));
        self.waits = Some((shortest, longest));
        if longest - shortest > TOGETHER.max(shortest / 10) {
            self.on_other_end();
            self.waits = Some((wait, wait));
        }
        if (self.counted).is_none_or(|(other, at)| began > other + TOGETHER && now > at + TOGETHER) {
            (self.count, self.counted) = (self.count.saturating_add(1), Some((began, now)));
        }
    }

    /// Follows a cancelled call whose wait is not known. It can only be the first of a row.
    pub(super) fn on_untimed_cancel(&mut self) {
        self.count = self.count.max(1);
    }

    /// Follows a call that has ended without an answer, but not after the same wait. A rejection by
    /// the throttle can cause that, and would otherwise keep every call from its answer.
    pub(super) fn on_other_end(&mut self) {
        self.changes = self.changes.saturating_add((self.count > 0).into());
        (self.count, self.waits, self.counted) = (0, None, None);
    }
}

#[cfg(test)]
mod tests;
