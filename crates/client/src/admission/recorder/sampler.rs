//! Samples the calls that count for consecutive failures in a large fleet.
//!
//! A large fleet cannot report every call at once. If it reported only its failures at once,
//! scattered failures would look consecutive. For example, a fleet makes 10,000 calls a second, and
//! 1 % of them fail. These failures would reach the cluster ahead of the successes between them.
//! The cluster would see five failures in a row, and open the circuit.
//!
//! So the client *samples* its calls: it chooses a fraction of them at random, and reports these at
//! once, whether they succeed or fail. Only sampled calls count for consecutive failures. The
//! cluster sets the fraction, which is the *share*. With a share of 0.01, the fleet of the example
//! samples 10,000 × 0.01 = 100 calls a second. About one of those has failed.

use rand::Rng;

/// 2^32 divided by the golden ratio. Its multiples modulo 2^32 are spread evenly, so they can stand
/// in for random numbers.
const STEP: u32 = 0x9e37_79b9;

/// Decides which calls of one circuit are sampled.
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

    /// Whether a success is sampled. `number` is its serial number among the successes. This is
    /// much faster than drawing a random number.
    #[inline]
    pub(crate) fn samples_nth(self, number: u64) -> bool {
        (number as u32).wrapping_mul(STEP).wrapping_add(self.phase) < self.threshold
    }

    /// Whether a call is sampled, with the probability `factor` times the share. The factor is 1
    /// for a success. For a failure, the cluster can ask for a higher factor.
    pub(in crate::admission) fn samples(self, factor: f64, random: &mut impl Rng) -> bool {
        f64::from(random.random::<u32>()) < f64::from(self.threshold) * factor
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
