//! Which share of the calls of a large fleet counts for consecutive failures.
//!
//! A large fleet cannot report each call at once. If it reports only failures at once, stray ones
//! look consecutive. So clients pick calls at random, and report those. A wrong share changes the
//! cost and the time until a circuit opens, but not the chance of a wrong opening.

use std::time::Duration;

use tokio::time::Instant;

use brama_core::command::ReportItem;

/// Picked calls a second that a node wants for all circuits together.
pub(super) const NODE_PICKS: f64 = 160.0;
/// Picked calls a second that each circuit gets, however many circuits there are.
const MIN_PICKS: f64 = 1.0;

/// A moving average of a count a second.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rate {
    value: f64,
    at: Instant,
    /// The time constant, in seconds.
    memory: f64,
}

impl Rate {
    pub(super) fn new(memory: Duration, now: Instant) -> Self {
        Self {
            value: 0.0,
            at: now,
            memory: memory.as_secs_f64(),
        }
    }

    pub(super) fn at(&self, now: Instant) -> f64 {
        self.value * (-now.saturating_duration_since(self.at).as_secs_f64() / self.memory).exp()
    }

    pub(super) fn add(&mut self, count: f64, now: Instant) {
        (self.value, self.at) = (self.at(now) + count / self.memory, now.max(self.at));
    }
}

/// The most picks a second of one circuit, so that all stay within [`NODE_PICKS`]. Rarely called
/// circuits get all that they want.
pub(super) fn fair_limit(mut wanted: Vec<f64>) -> f64 {
    wanted.sort_unstable_by(f64::total_cmp);
    let mut left = NODE_PICKS;
    for (served, picks) in wanted.iter().enumerate() {
        let each = left / (wanted.len() - served) as f64;
        if *picks > each {
            return each.max(MIN_PICKS);
        }
        left -= picks;
    }
    NODE_PICKS
}

/// The number of calls for which the picked ones of an item stand. The others are reported much
/// later, so they do not show a change of the rate.
pub(super) fn estimated_calls(item: &ReportItem, share: f64, failure_factor: f64) -> f64 {
    match item.picked() {
        // A burst has failures that were not picked by chance.
        Some(picked) => (picked.successes as f64 + picked.failures.min(1) as f64 / failure_factor) / share,
        None => item.summary.sample().calls as f64,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_circuits_share_what_rare_ones_leave() {
        assert_eq!(fair_limit(vec![100.0, 3.0]), NODE_PICKS);
        assert_eq!(fair_limit([vec![100.0; 10], vec![5.0; 20]].concat()), 6.0);
        assert_eq!(fair_limit(vec![100.0; 10_000]), MIN_PICKS);
    }
}
