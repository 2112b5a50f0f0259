//! Gives each call that an adaptive circuit rejects its own time to retry.
//!
//! An adaptive circuit protects an overloaded dependency by rejecting a part of the calls, which is
//! called *shedding*. If 100 rejected jobs all got the same time to retry, they would return
//! together, and most would be rejected again.
//!
//! So the client gives them times one after the other, as if they stood in a queue. This imagined
//! queue is the *backlog*, and only the time of its end is stored. The cluster supplies three
//! values: a base time to retry, the *spacing* between two calls, and the longest backlog.
//!
//! A rejected call is told the base time, plus one spacing for each call ahead of it in the
//! backlog. For example, the base time is 1 s, the spacing is 50 ms, and 100 calls are rejected
//! together. The first is told about 1 s. The last is told 1 s + 99 × 50 ms, which is about 6 s.
//! For each call, the base time is multiplied by a random factor from 0.5 to 1.5.
//!
//! The time is only advice. A call that returns earlier is decided as usual.

use std::time::{Duration, Instant};

use rand::Rng;

use super::view::SheddingRejection;

/// The rejected calls whose time to retry has not come yet.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// When the next rejected call has its turn. If that is `None` or in the past, the backlog is
    /// empty.
    ends_at: Option<Instant>,
}

impl Backlog {
    /// Appends a rejected call, and returns its time to retry. `advice` has the base time, the
    /// spacing and the longest backlog.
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
        // Most rejected callers never return, so a long backlog would delay the others for nothing.
        // A backlog that exceeds the longest one therefore begins again at 0.
        let ahead = ahead
            .filter(|ahead| *ahead <= advice.max_backlog)
            .unwrap_or_default();
        self.ends_at = now.checked_add(ahead + advice.spacing);
        ahead + advice.retry_after.mul_f64(random.random_range(0.5..1.5))
    }
}
