//! Estimates the calls a second of a circuit from its samples.
//!
//! A short average follows a change at once, but it is noisy, and each new share costs a view for
//! each stream. So a long average stands beside it. That begins again when the two differ by more
//! than chance explains.

use std::time::Duration;

use tokio::time::Instant;

use crate::TICK;
use crate::sampling::Rate;

/// The time constant of the short average.
pub(crate) const MEMORY: Duration = Duration::from_millis(1500);
/// The longest time constant of the long average.
const LONG_MEMORY: Duration = Duration::from_secs(30);
/// The standard deviations from which a difference between the averages is no chance.
const DEVIATIONS: f64 = 3.5;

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

    /// Returns the long average after another tick. `share`: the share of the calls that is
    /// sampled.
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
