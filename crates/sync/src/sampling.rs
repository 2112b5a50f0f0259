//! The arithmetic of sampling: how many samples a node wants, and how many calls they stand for.
//!
//! "Sampling" in docs/internals/protocol.md explains why a large fleet samples its calls. A share
//! that is too high costs more reports, and one that is too low delays an opening. Neither makes a
//! wrong opening more likely.
//!
//! Note that `item.sampled()` returns an item's samples, while `item.summary.sample()` returns its
//! counts for the failure rate, which include the calls that were not sampled.

use std::time::Duration;

use tokio::time::Instant;

use brama_core::command::ReportItem;

/// The samples per second that a node wants for all [busy](crate::shares) circuits together.
pub(crate) const BUSY_SAMPLES: f64 = 160.0;
/// The same for all quiet circuits.
pub(crate) const QUIET_SAMPLES: f64 = 320.0;
/// During a flood, [`flood_share`] keeps the samples per second of all circuits within this number.
const MAX_SAMPLES: f64 = 1000.0;
/// By chance, a client can make more calls for one sample than its share lets one expect.
/// [`stated_calls`] believes at most this many times the expected number.
const MAX_LUCK: f64 = 8.0;
/// [`stated_calls`] counts at most this many samples of one item. An item with more samples sums up
/// a long time, and says little about the current calls a second.
const MAX_SAMPLES_OF_ITEM: u64 = 64;
/// The samples per second that a circuit gets however many circuits there are, unless it
/// [rests](crate::reduced_sampling).
pub(crate) const MIN_SAMPLES: f64 = 1.0;

/// A moving average of a count a second, with exponential decay.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rate {
    value: f64,
    at: Instant,
    /// The time constant of the decay, in seconds.
    memory: f64,
}

impl Rate {
    pub(crate) fn new(memory: Duration, now: Instant) -> Self {
        Self {
            value: 0.0,
            at: now,
            memory: memory.as_secs_f64(),
        }
    }

    pub(crate) fn at(&self, now: Instant) -> f64 {
        self.value * (-now.saturating_duration_since(self.at).as_secs_f64() / self.memory).exp()
    }

    pub(crate) fn add(&mut self, count: f64, now: Instant) {
        // The decay integrates to `memory`, so a steady input converges to its count per second.
        (self.value, self.at) = (self.at(now) + count / self.memory, now.max(self.at));
    }

    /// Skips the decay until `now`.
    pub(crate) fn hold(&mut self, now: Instant) {
        self.at = now.max(self.at);
    }

    pub(crate) fn set(&mut self, rate: f64, now: Instant) {
        (self.value, self.at) = (rate, now.max(self.at));
    }

    /// Sets the average to `rate` if it is lower.
    pub(crate) fn raise_to(&mut self, rate: f64, now: Instant) {
        self.set(self.at(now).max(rate), now);
    }
}

/// The most samples a second that one circuit gets, so that all circuits stay within `budget`.
/// `wanted` has the samples a second that each circuit wants.
///
/// A circuit that wants little gets all of it, and the others divide the rest equally (max-min
/// fairness). For example, the budget is 160, 20 circuits want 5 each, and 10 want 100 each. The
/// result is (160 - 20 * 5) / 10 = 6.
pub(crate) fn fair_limit(mut wanted: Vec<f64>, budget: f64) -> f64 {
    wanted.sort_unstable_by(f64::total_cmp);
    let mut left = budget;
    for (served, samples) in wanted.iter().enumerate() {
        let each = left / (wanted.len() - served) as f64;
        if *samples > each {
            return each.max(MIN_SAMPLES);
        }
        left -= samples;
    }
    budget
}

/// The cap on all shares that keeps the samples within [`MAX_SAMPLES`]. The cap is a power of two,
/// so that it rarely changes. `circuits` has the calls a second and the share of each circuit.
pub(crate) fn flood_share(circuits: &[(f64, f64)]) -> f64 {
    let samples = |limit: f64| {
        circuits
            .iter()
            .map(|(calls, share)| calls * share.min(limit))
            .sum::<f64>()
    };
    let mut limit = 1.0;
    while samples(limit) > MAX_SAMPLES {
        limit /= 2.0;
    }
    limit
}

pub(crate) fn has_samples(item: &ReportItem) -> bool {
    item.sampled().is_some_and(|sampled| sampled.calls() > 0)
}

/// The number of calls for which the samples of an item stand, if its client samples successes with
/// `share`, and failures `failure_factor` times as often.
///
/// The estimate uses the samples, because the other calls are reported much later and would show a
/// change of the rate too late.
pub(crate) fn estimated_calls(item: &ReportItem, share: f64, failure_factor: f64) -> f64 {
    match item.sampled() {
        // Only one failure counts, because a client samples all quick failures, whatever its share.
        Some(sampled) => (sampled.successes as f64 + sampled.failures.min(1) as f64 / failure_factor) / share,
        None => item.summary.sample().calls as f64,
    }
}

/// The number of calls that an item states, but not far more than its samples make likely. The node
/// uses this number instead of [`estimated_calls`] if it does not know which share the client uses.
/// `share` is the current share of the circuit.
pub(crate) fn stated_calls(item: &ReportItem, share: f64) -> f64 {
    let calls = item.summary.sample().calls as f64;
    match item.sampled() {
        // The generation says in which state of the circuit the calls began. With 0, they belong to
        // no state that the client had from the cluster, and count only for the totals.
        _ if item.generation == Some(0) => 0.0,
        // An item that sums up a long time must not distort the calls per second.
        Some(sampled) => calls.min(MAX_LUCK * (sampled.calls().min(MAX_SAMPLES_OF_ITEM) + 1) as f64 / share),
        None => calls,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_circuits_share_what_rare_ones_leave() {
        assert_eq!(fair_limit(vec![100.0, 3.0], 160.0), 160.0);
        assert_eq!(fair_limit([vec![100.0; 10], vec![5.0; 20]].concat(), 160.0), 6.0);
        assert_eq!(fair_limit(vec![100.0; 10_000], 160.0), MIN_SAMPLES);
    }

    #[test]
    fn only_the_number_of_circuits_limits_all_shares() {
        assert_eq!(flood_share(&[(1e6, 1e-5), (10.0, 1.0)]), 1.0);
        assert_eq!(flood_share(&vec![(1.0, 1.0); 3000]), 0.25);
    }
}
