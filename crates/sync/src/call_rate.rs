//! Estimates how many calls a second a circuit gets, from the few calls that its clients
//! [sample](crate::sampling).
//!
//! The node derives the [share](crate::shares) from this estimate. Suppose that a circuit has 1,000
//! calls a second and a share of 0.02. Then only 20 samples arrive in a second, each standing for
//! 50 calls. An average over 1.5 s follows a change of the traffic quickly, but chance alone moves
//! it by about 13 %. Each new share costs a message to every client, so the share must not follow
//! that noise.
//!
//! So a long average, over up to 30 s, stands beside the short one. While the two agree, the long
//! one covers more and more time. When they differ by more than chance explains, the traffic has
//! really changed, and the long average begins again from the short one.

use std::time::Duration;

use tokio::time::Instant;

use crate::TICK;
use crate::sampling::Rate;

/// The time constant of the short average.
pub(crate) const MEMORY: Duration = Duration::from_millis(1500);
/// The longest time constant of the long average.
const LONG_MEMORY: Duration = Duration::from_secs(30);
/// The long average begins again if the two averages differ by more than this many standard
/// deviations.
const DEVIATIONS: f64 = 3.5;

/// The calls a second of one circuit. The caller adds the calls to `recent`.
#[derive(Debug)]
pub(crate) struct CallRate {
    /// The short average.
    pub(crate) recent: Rate,
    /// The long average, and the time that it covers.
    steady: (f64, Duration),
}

impl CallRate {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            recent: Rate::new(MEMORY, now),
            steady: (0.0, Duration::ZERO),
        }
    }

    /// Updates the long average, and returns it. Call this method once in each [`TICK`]. `share` is
    /// the current sampling rate.
    pub(crate) fn tick(&mut self, share: f64, now: Instant) -> f64 {
        let (recent, (steady, age)) = (self.recent.at(now), self.steady);
        // The short average is as exact as a count of `2 * MEMORY * share * rate` samples. Twice
        // the square root of such a count has a standard deviation of 1.
        let scaled = |rate: f64| 2.0 * (2.0 * MEMORY.as_secs_f64() * share * rate).sqrt();
        let age = match (scaled(recent) - scaled(steady)).abs() > DEVIATIONS {
            true => TICK,
            false => (age + TICK).min(LONG_MEMORY),
        };
        // The short average needs its own time to reach a new rate.
        let weight = TICK.div_duration_f64(age.saturating_sub(2 * MEMORY).max(TICK));
        self.steady = (steady + (recent - steady) * weight, age);
        self.steady.0
    }
}
