//! The arithmetic of sampling: how many samples a node wants, and how many calls they stand for.
//!
//! A circuit opens after some failures in a row, counted over all its clients. A large fleet cannot
//! report each call at once. If it reported only its failures at once, stray ones would look
//! consecutive: with 10,000 calls a second of which 0.1 % fail, five failures arrive within half a
//! second, before the successes between them.
//!
//! So each client chooses some of its calls at random, both successes and failures, and reports
//! them at once. These calls are the *samples*, and only they count as "in a row". The *share* is
//! the sampling rate: at 0.002, that fleet sends 20 samples a second. A wrong share changes the
//! cost and the time until a circuit opens, but not the chance of a wrong opening.
//!
//! [`crate::shares`] keeps the share of each circuit, and uses the functions here. An *item* is the
//! part of a report for one circuit. Its `summary.sample()` is something else than these samples:
//! it has all the calls that count for rates.

use std::time::Duration;

use tokio::time::Instant;

use brama_core::command::ReportItem;

/// The samples a second that a node wants for all busy circuits together. A busy circuit has more
/// calls than it needs samples.
pub(crate) const BUSY_SAMPLES: f64 = 160.0;
/// The samples a second that a node wants for all quiet circuits together. A quiet circuit has no
/// more calls than it needs samples.
pub(crate) const QUIET_SAMPLES: f64 = 320.0;
/// The most samples a second of all circuits together during a flood, in which more samples arrive
/// than the two budgets above allow. If the sampling rates give more, [`flood_share`] caps all of
/// them.
const MAX_SAMPLES: f64 = 1000.0;
/// An item counts for at most this many times the calls that its samples make likely. See
/// [`stated_calls`].
const MAX_LUCK: f64 = 8.0;
/// The most samples of one item that count in `stated_calls`. An item with more samples has the
/// calls of a long time.
const MAX_SAMPLES_OF_ITEM: u64 = 64;
/// The samples a second that each circuit gets, however many circuits there are.
const MIN_SAMPLES: f64 = 1.0;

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
        // `rate = value * exp(-elapsed / memory)`
        self.value * (-now.saturating_duration_since(self.at).as_secs_f64() / self.memory).exp()
    }

    pub(crate) fn add(&mut self, count: f64, now: Instant) {
        // `rate += count / memory`. The decay integrates to `memory`, so a steady input converges
        // to its count a second.
        (self.value, self.at) = (self.at(now) + count / self.memory, now.max(self.at));
    }

    pub(crate) fn raise_to(&mut self, rate: f64, now: Instant) {
        (self.value, self.at) = (self.at(now).max(rate), now.max(self.at));
    }
}

/// The most samples a second of one circuit, so that all circuits stay within `budget` (max-min
/// fairness). Rarely called circuits get all the samples that they want.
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

/// The limit for all sampling rates that keeps the samples within [`MAX_SAMPLES`]. The limit is a
/// power of two, so that it rarely changes. `circuits`: the calls a second and the sampling rate of
/// each circuit.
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
        // `calls = (successes + min(failures, 1) / failure_factor) / share`. Only one failure
        // counts, because a client also adds a quick series of failures to its samples as a whole.
        Some(sampled) => (sampled.successes as f64 + sampled.failures.min(1) as f64 / failure_factor) / share,
        None => item.summary.sample().calls as f64,
    }
}

/// The number of calls that an item states, within a bound. It replaces [`estimated_calls`] if this
/// node does not know the sampling rate of the client. `share`: the current sampling rate of the
/// circuit.
pub(crate) fn stated_calls(item: &ReportItem, share: f64) -> f64 {
    let calls = item.summary.sample().calls as f64;
    match item.sampled() {
        _ if item.generation == Some(0) => 0.0,
        // `calls <= MAX_LUCK * (min(samples, MAX_SAMPLES_OF_ITEM) + 1) / share`, so that an item
        // with the calls of a long time does little.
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
