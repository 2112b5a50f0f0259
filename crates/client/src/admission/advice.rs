//! Computes the time to retry of a call that is rejected after the open period. See "Advice" in
//! docs/internals/mechanisms.md.

use std::ops::Range;
use std::time::{Duration, Instant};

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

/// The first advice, before the random factor.
const SHORTEST: Duration = Duration::from_millis(500);
/// The advice stops growing here, before the random factor.
const LONGEST: Duration = Duration::from_secs(20);
/// The advice begins again after this time without a rejection, once all advised times have passed.
const IDLE: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Advice {
    /// The time from the first rejection to the last advised retry.
    span: Option<Range<Instant>>,
    /// Separate, so that advice changes no decision of a simulation with a fixed seed.
    random: SmallRng,
}

impl Advice {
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

    /// Lets the advice begin again, because the circuit has opened or closed.
    pub(super) fn reset(&mut self) {
        self.span = None;
    }
}
