//! Estimates the calls per second of a circuit from its [samples](crate::sampling).
//!
//! An average over 1.5 s follows the traffic quickly, but at 20 samples per second, chance alone
//! moves it by about 13 %. Each new [share](crate::shares) costs a message to every client, so it
//! must not follow that noise. A second average therefore covers more and more time, and restarts
//! from the short one when they differ by more than chance explains.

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
