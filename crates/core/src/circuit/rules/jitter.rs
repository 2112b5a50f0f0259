//! Makes open periods longer by a random part, so that circuits that opened together do not all
//! become half-open together.
//!
//! The state machine has no randomness of its own. So the leader draws a number for each log entry,
//! and the part for a circuit follows from that number and the circuit's id.

use xxhash_rust::xxh3::xxh3_64;

use crate::types::ids::CircuitId;

/// The source of the random part for one circuit in one log entry.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Draw {
    pub(crate) random: u64,
    pub(crate) circuit: CircuitId,
}

impl Draw {
    /// The random part, in units of 2^-32.
    pub(crate) fn fraction(self) -> u32 {
        let input = [self.random.to_le_bytes(), self.circuit.0.to_le_bytes()];
        (xxh3_64(input.as_flattened()) >> 32) as u32
    }
}

/// An open period of `ms`, lengthened by up to `jitter` times itself. Never shorter than `ms`.
///
/// Multiplications and divisions of IEEE doubles have the same results on every platform.
pub(crate) fn lengthened(ms: u64, jitter: f64, fraction: u32) -> u64 {
    let part = f64::from(fraction) / 4_294_967_296.0;
    ms.saturating_add((ms as f64 * jitter * part) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_periods_are_spread_over_the_whole_range() {
        let lengths: Vec<u64> = (0..1000)
            .map(|id| {
                let circuit = CircuitId(id);
                lengthened(1000, 0.5, Draw { random: 7, circuit }.fraction())
            })
            .collect();
        assert!(lengths.iter().all(|ms| (1000..1500).contains(ms)));
        for tenth in (1000..1500).step_by(50) {
            let inside = lengths
                .iter()
                .filter(|ms| (tenth..tenth + 50).contains(*ms))
                .count();
            assert!((60..140).contains(&inside), "{inside} of 1000 from {tenth} ms on");
        }
    }

    #[test]
    fn without_jitter_the_length_is_exact() {
        for ms in [1, 999, u64::MAX] {
            assert_eq!(lengthened(ms, 0.0, u32::MAX), ms);
            assert_eq!(lengthened(ms, 1.0, 0), ms);
            assert!(lengthened(ms, 1.0, u32::MAX) >= ms);
        }
    }
}
