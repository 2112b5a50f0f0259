//! Computes the `retry_after` of a call that is rejected after the open period has ended.
//!
//! Jobs that obey `retry_after` all return when the open period ends, but only one of them can be
//! the probe. The delay for the others grows while the probe runs, so that they do not use up their
//! attempts. See "Retry delay" in docs/internals/protocol.md.

use std::ops::Range;
use std::time::{Duration, Instant};

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

/// The first delay, before the random factor.
const SHORTEST: Duration = Duration::from_millis(500);
/// The delay stops growing here, before the random factor.
const LONGEST: Duration = Duration::from_secs(20);
/// The delay starts over if no call is rejected for this long after the last suggested retry.
const IDLE: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct RetryDelay {
    /// The time from the first rejection to the last suggested retry.
    span: Option<Range<Instant>>,
    /// Separate, so that these delays change no decision of a simulation with a fixed seed.
    random: SmallRng,
}

impl RetryDelay {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            span: None,
            random: SmallRng::seed_from_u64(!seed),
        }
    }

    pub(super) fn next(&mut self, now: Instant) -> Duration {
        self.span.take_if(|span| now > span.end + IDLE);
        let span = self.span.get_or_insert(now..now);
        let grown = SHORTEST + 2 * now.saturating_duration_since(span.start);
        let time = grown.min(LONGEST).mul_f64(self.random.random_range(1.0..1.5));
        span.end = span.end.max(now + time);
        time
    }

    /// Starts over with the shortest delay, because the circuit has opened or closed.
    pub(super) fn reset(&mut self) {
        self.span = None;
    }
}
