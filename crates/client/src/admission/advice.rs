//! Computes the time to retry of a call that is rejected after a circuit's open period.
//!
//! A rejection tells its caller when to try again. So all jobs that an open circuit has rejected
//! return when its open period ends. Only one of them can be the *probe*, the call that tests the
//! dependency. If the others were told to return at once, they would use up their attempts while
//! the probe runs.
//!
//! So they get a time that grows, the *advice*. It is 0.5 s plus twice the time since the first
//! such rejection, and at most 20 s. A random factor from 1 to 1.5 then spreads the jobs. For
//! example, the first job is told 0.5 to 0.75 s, and one that is rejected 2 s later is told 4.5 to
//! 6.75 s. The advice delays no admission: a call that returns earlier is decided as usual.

use std::ops::Range;
use std::time::{Duration, Instant};

use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

/// The first advice, before the random factor.
const SHORTEST: Duration = Duration::from_millis(500);
/// The advice stops growing here, before the random factor.
const LONGEST: Duration = Duration::from_secs(20);
/// The advice begins again at [`SHORTEST`] if no call is rejected for this long after the last
/// advised time.
const IDLE: Duration = Duration::from_secs(1);

/// The advice of one circuit.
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

    /// Returns the time to retry for a call that is rejected now.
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
