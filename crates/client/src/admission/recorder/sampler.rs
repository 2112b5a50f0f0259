//! Chooses the random calls that a client in a large fleet reports at once and in order.
//!
//! Such a fleet cannot report every call at once. If it reported only failures at once, they would
//! overtake the successes between them and look consecutive. So only sampled calls count as
//! consecutive failures. See "Sampling" in docs/internals/protocol.md.

use std::time::Instant;

use brama_core::report::{Outcome, Summary};
use rand::RngExt;

use crate::admission::failure_rule::Kind;
use crate::admission::gate::{Gate, reported};
use crate::admission::schedule::Urgency;

/// 2^32 divided by the golden ratio. Its multiples are spread evenly, like random numbers.
const STEP: u32 = 0x9e37_79b9;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Sampler {
    /// The share of sampled calls, times 2^32.
    pub(crate) threshold: u32,
    /// A random offset, so that replicas that make the same calls sample different ones.
    pub(crate) phase: u32,
}

impl Sampler {
    /// Returns a sampler that samples no call until it has a share.
    pub(in crate::admission) fn new(phase: u32) -> Self {
        Self { threshold: 0, phase }
    }

    pub(in crate::admission) fn set_share(&mut self, share: f64) {
        self.threshold = (share * f64::from(u32::MAX)) as u32;
    }

    /// Whether the success with this serial number is sampled. A random number would be slower.
    #[inline]
    pub(crate) fn samples_nth(self, number: u64) -> bool {
        (number as u32).wrapping_mul(STEP).wrapping_add(self.phase) < self.threshold
    }

    /// Whether a call is sampled, with the probability `factor` times the share.
    fn samples(self, factor: f64, random: &mut impl RngExt) -> bool {
        f64::from(random.random::<u32>()) < f64::from(self.threshold) * factor
    }
}

impl Gate {
    pub(super) fn samples(&mut self, kind: Kind) -> bool {
        let factor = match kind {
            Kind::Success => 1.0,
            Kind::Failure => self.reporting.failure_factor,
            Kind::Slow | Kind::Ignored => return false,
        };
        self.sampler.samples(factor, &mut self.random)
    }

    /// Marks a success that is already counted as sampled, and asks for an early report.
    pub(crate) fn sample_success(&mut self, generation: u64, now: Instant) {
        self.collect(now);
        self.pending
            .mark_sampled(reported(generation), &Summary::of(Outcome::Success));
        self.announce(Urgency::Early);
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::SmallRng;

    use super::*;

    #[test]
    fn numbered_and_random_calls_have_the_same_share() {
        let (mut sampler, mut random) = (Sampler::new(7), SmallRng::seed_from_u64(1));
        assert!(!(0..1000).any(|number| sampler.samples_nth(number)));
        sampler.set_share(0.05);
        let numbered = (0..100_000).filter(|number| sampler.samples_nth(*number)).count();
        let random = (0..100_000).filter(|_| sampler.samples(1.0, &mut random)).count();
        assert!(
            numbered.abs_diff(5000) < 50 && random.abs_diff(5000) < 500,
            "{numbered}, {random}"
        );
    }
}
