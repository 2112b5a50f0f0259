//! Computes the time to retry of a call that is rejected after a circuit's open period.
//!
//! The *open period* is the time for which a circuit stays open. A rejection tells its caller when
//! to try again. So all jobs that an open circuit has rejected return when its open period ends.
//! Only one of them can be the *probe*, the call that tests the dependency. If the others were told
//! to return at once, they would use up their attempts while the probe runs.
//!
//! So they get a time to retry that grows, the *advice*. It is 0.5 s plus twice the time since the
//! first rejection after the open period, and at most 20 s. It is then multiplied by a random
//! factor from 1 to 1.5, so that the jobs do not return together.
//!
//! For example, the first job is told 0.5 to 0.75 s. For a job that is rejected 2 s later, the
//! advice is 0.5 + 2 × 2 = 4.5 s, so that job is told 4.5 to 6.75 s.
//!
//! The client does not enforce the advice. A call that returns earlier is decided as usual.

use std::ops::Range;
use std::time::{Duration, Instant};

use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

/// The first advice, before the random factor.
const SHORTEST: Duration = Duration::from_millis(500);
/// The advice stops growing here, before the random factor.
const LONGEST: Duration = Duration::from_secs(20);
/// The advice begins again at [`SHORTEST`] if all advised times have passed, and no call is
/// rejected for this long after them.
const IDLE: Duration = Duration::from_secs(1);

/// The advice of one circuit.
#[derive(Debug)]
pub(super) struct Advice {
    /// The time from the first rejection to the last advised retry.
    span: Option<Range<Instant>>,
    /// A separate random generator. If advice drew from the circuit's generator, it would change
    /// the random decisions of a simulation with a fixed seed.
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
