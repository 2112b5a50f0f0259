//! Gives each call that load shedding rejects a different `retry_after`.
//!
//! With equal delays, the rejected jobs would return together and be rejected again. So they get
//! delays as if they stood in a queue, of which only the end is stored. See "Shedding" in
//! docs/internals/protocol.md.

use std::time::{Duration, Instant};

use rand::RngExt;

use super::view::SheddingRejection;

/// The rejected calls whose time to retry has not come yet.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// When the next rejected call has its turn. `None` or in the past: the backlog is empty.
    ends_at: Option<Instant>,
}

impl Backlog {
    /// Appends a rejected call, and returns its time to retry.
    pub(super) fn push(
        &mut self,
        shedding: &SheddingRejection,
        random: &mut impl RngExt,
        now: Instant,
    ) -> Duration {
        if shedding.spacing.is_zero() {
            return shedding.retry_after;
        }
        let ahead = self.ends_at.map(|end| end.saturating_duration_since(now));
        // Most rejected callers never return, so a long backlog would delay the others for nothing.
        let ahead = ahead
            .filter(|ahead| *ahead <= shedding.max_backlog)
            .unwrap_or_default();
        self.ends_at = now.checked_add(ahead + shedding.spacing);
        ahead + shedding.retry_after.mul_f64(random.random_range(0.5..1.5))
    }
}
