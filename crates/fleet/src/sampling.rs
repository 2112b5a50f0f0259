//! Which share of the calls of a large fleet counts for consecutive failures.
//!
//! A large fleet cannot report each call at once. If it reports only failures at once, stray ones
//! look consecutive. So clients pick calls at random, and report the picks. The *share* is the
//! sampling rate. A wrong share changes the cost and the time until a circuit opens, but not the
//! chance of a wrong opening.

use std::time::Duration;

use tokio::time::Instant;

use brama_core::command::ReportItem;

/// The picks a second that a node wants for all busy circuits together. A busy circuit has more
/// calls than it needs picks.
pub(crate) const BUSY_PICKS: f64 = 160.0;
/// The picks a second that a node wants for all quiet circuits together. A quiet circuit has no
/// more calls than it needs picks.
pub(crate) const QUIET_PICKS: f64 = 320.0;
/// The most picks a second of all circuits together during a flood. If their sampling rates give
/// more, `flood_share` limits all of them.
const MAX_PICKS: f64 = 1000.0;
/// The largest factor by which the counted calls of an item exceed the calls that its picks make
/// likely.
const MAX_LUCK: f64 = 8.0;
/// The most picks of one item that count in `stated_calls`. An item with more picks has the calls
/// of a long time.
const MAX_PICKS_OF_ITEM: u64 = 64;
/// The picks a second that each circuit gets, however many circuits there are.
const MIN_PICKS: f64 = 1.0;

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

/// The most picks a second of one circuit, so that all circuits stay within `budget` (max-min
/// fairness). Rarely called circuits get all the picks that they want.
pub(crate) fn fair_limit(mut wanted: Vec<f64>, budget: f64) -> f64 {
    wanted.sort_unstable_by(f64::total_cmp);
    let mut left = budget;
    for (served, picks) in wanted.iter().enumerate() {
        let each = left / (wanted.len() - served) as f64;
        if *picks > each {
            return each.max(MIN_PICKS);
        }
        left -= picks;
    }
    budget
}

/// The limit for all sampling rates that keeps the picks within [`MAX_PICKS`]. The limit is a power
/// of two, so that it rarely changes. `circuits`: the calls a second and the sampling rate of each
/// circuit.
pub(crate) fn flood_share(circuits: &[(f64, f64)]) -> f64 {
    let picks = |limit: f64| {
        circuits
            .iter()
            .map(|(calls, share)| calls * share.min(limit))
            .sum::<f64>()
    };
    let mut limit = 1.0;
    while picks(limit) > MAX_PICKS {
        limit /= 2.0;
    }
    limit
}

pub(crate) fn has_picks(item: &ReportItem) -> bool {
    item.picked().is_some_and(|picked| picked.calls() > 0)
}

/// The number of calls for which the picks of an item stand. Calls that are not picked are reported
/// much later, so they do not show a change of the rate.
pub(crate) fn estimated_calls(item: &ReportItem, share: f64, failure_factor: f64) -> f64 {
    match item.picked() {
        // `calls = (successes + min(failures, 1) / failure_factor) / share`. Only one failure
        // counts, because a burst has failures that were not picked by chance.
        Some(picked) => (picked.successes as f64 + picked.failures.min(1) as f64 / failure_factor) / share,
        None => item.summary.sample().calls as f64,
    }
}

/// The calls of an item whose client has a sampling rate that this node does not know. `share`: the
/// current sampling rate of the circuit.
pub(crate) fn stated_calls(item: &ReportItem, share: f64) -> f64 {
    let calls = item.summary.sample().calls as f64;
    match item.picked() {
        _ if item.generation == Some(0) => 0.0,
        // `calls <= MAX_LUCK * (min(picks, MAX_PICKS_OF_ITEM) + 1) / share`, so that an item with
        // the calls of a long time does little.
        Some(picked) => calls.min(MAX_LUCK * (picked.calls().min(MAX_PICKS_OF_ITEM) + 1) as f64 / share),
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
        assert_eq!(fair_limit(vec![100.0; 10_000], 160.0), MIN_PICKS);
    }

    #[test]
    fn only_the_number_of_circuits_limits_all_shares() {
        assert_eq!(flood_share(&[(1e6, 1e-5), (10.0, 1.0)]), 1.0);
        assert_eq!(flood_share(&vec![(1.0, 1.0); 3000]), 0.25);
    }
}
