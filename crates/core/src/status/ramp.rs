//! The ramp after a circuit closed: clients admit a rising share of the calls.
//!
//! A dependency that has just recovered can fail again under the full load of a fleet. Each client
//! computes the share from the cluster time, so the ramp needs no requests.

use crate::types::time::ClusterTime;

/// The reason of a rejection during a ramp.
pub const REASON: &str = "the circuit has just closed, and admits only a part of the calls";

/// After how many milliseconds a rejected call can be tried again. Each call is decided by chance,
/// so the next one need not wait for the end of the ramp.
pub fn retry_after_ms(ends_at: ClusterTime, now: ClusterTime) -> u64 {
    now.ms_until(ends_at).clamp(1, 100)
}

/// The share of calls that a client admits at `now`: from `min` to 1, in proportion to the time
/// since `began_at`. 1 after the ramp.
pub fn share(began_at: ClusterTime, ends_at: ClusterTime, min: f64, now: ClusterTime) -> f64 {
    let whole = ends_at.since(began_at).as_micros();
    if now >= ends_at || whole == 0 {
        return 1.0;
    }
    let passed = now.since(began_at).as_micros();
    (passed as f64 / whole as f64).max(min)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_share_rises_from_the_minimum_to_all_calls() {
        let at = |ms| ClusterTime::from_micros(1_000_000).plus_ms(ms);
        let share = |ms| share(at(0), at(1000), 0.1, at(ms));
        assert_eq!(
            [0, 50, 100, 500, 999, 1000, 5000].map(share),
            [0.1, 0.1, 0.1, 0.5, 0.999, 1.0, 1.0]
        );
        let before = ClusterTime::from_micros(1);
        assert_eq!(super::share(at(0), at(1000), 0.1, before), 0.1);
        assert_eq!(super::share(at(0), at(0), 0.1, at(0)), 1.0, "no ramp");
    }
}
