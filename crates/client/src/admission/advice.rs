//! The time to retry of a call that is rejected after the open period.
//!
//! Jobs that obey `retry_after` all return when that period ends, and only one is the probe. The
//! time of the others grows while they keep returning. It delays no admission.

use std::ops::Range;
use std::time::{Duration, Instant};

use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

const SHORTEST: Duration = Duration::from_millis(500);
const LONGEST: Duration = Duration::from_secs(20);
/// The growth begins again this long after the last advised time.
const IDLE: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Advice {
    /// The time from the first rejection to the last advised retry.
    span: Option<Range<Instant>>,
    /// A generator of its own, so that advice changes no decision of a seeded simulation.
    random: SmallRng,
}

impl Advice {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            span: None,
            random: SmallRng::seed_from_u64(!seed),
        }
    }

    /// The time for a call that is rejected now.
    pub(super) fn next(&mut self, now: Instant) -> Duration {
        self.span.take_if(|span| now > span.end + IDLE);
        let span = self.span.get_or_insert(now..now);
        let grown = SHORTEST + 2 * now.saturating_duration_since(span.start);
        let time = grown.min(LONGEST).mul_f64(self.random.random_range(1.0..1.5));
        span.end = span.end.max(now + time);
        time
    }

    /// The circuit has opened or closed.
    pub(super) fn reset(&mut self) {
        self.span = None;
    }
}
