//! Gives each call that an adaptive circuit rejects its own time to retry.
//!
//! An adaptive circuit protects an overloaded dependency by rejecting a part of the calls, which is
//! called *shedding*. If 100 rejected jobs all got the same time to retry, they would return
//! together, and most would be rejected again.
//!
//! So the client gives them times one after the other, as if they stood in a queue. This imagined
//! queue is the *backlog*, and only the time of its end is stored. The cluster supplies three
//! values: a base time to retry, the *spacing* between two calls, and the longest backlog. For
//! example, the base time is 1 s and the spacing is 50 ms. Of 100 calls that are rejected together,
//! the first is told about 1 s, and the last about 6 s. The base time varies at random by up to a
//! half.
//!
//! The time is only advice. A call that returns earlier is decided as usual.

use std::time::{Duration, Instant};

use rand::Rng;

use super::view::SheddingRejection;

/// The rejected calls whose time to retry has not come yet.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// When the next rejected call has its turn. `None`: no call is in the backlog.
    ends_at: Option<Instant>,
}

impl Backlog {
    /// Appends a rejected call, and returns its time to retry. `advice` has the cluster's three
    /// values.
    pub(super) fn push(
        &mut self,
        advice: &SheddingRejection,
        random: &mut impl Rng,
        now: Instant,
    ) -> Duration {
        if advice.spacing.is_zero() {
            return advice.retry_after;
        }
        let ahead = self.ends_at.map(|end| end.saturating_duration_since(now));
        // Most rejected callers never return. So a backlog that is too long begins again at 0.
        let ahead = ahead
            .filter(|ahead| *ahead <= advice.max_backlog)
            .unwrap_or_default();
        self.ends_at = now.checked_add(ahead + advice.spacing);
        ahead + advice.retry_after.mul_f64(random.random_range(0.5..1.5))
    }
}
