//! Which share of the calls of a large fleet counts for consecutive failures.
//!
//! A large fleet cannot report each call at once. If it reports only failures at once, stray ones
//! look consecutive. So clients pick calls at random, whatever their outcome, and report those. A
//! wrong share changes the cost and the time until a circuit opens, but not the chance that a
//! picked call has failed.

use std::time::Duration;

use tokio::time::Instant;

use brama_core::command::ReportItem;
use brama_core::report::Summary;

/// Picked calls a second that a node wants for all circuits together.
pub(super) const NODE_PICKS: f64 = 500.0;
/// Picked calls a second that each circuit gets, however many circuits there are.
const MIN_PICKS: f64 = 2.0;
/// Clients get another share when it is off by this factor.
const TOLERANCE: f64 = 1.3;
/// The failures of one client are a burst if the node gets at most this many calls for each.
const BURST_CALLS: f64 = 4.0;
/// Or if each takes at most this long: no report of another client comes between them.
const MIN_BURST_MS: u32 = 3;
/// From this length on, a run is no accident, and failures that were not picked count too.
/// Otherwise a high `max_attempts` would be multiplied.
const CERTAIN_RUN: u32 = 20;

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

    pub(super) fn add(&mut self, count: u64, now: Instant) {
        (self.value, self.at) = (self.at(now) + count as f64 / self.memory, now.max(self.at));
    }
}

/// What the clients of a circuit pick.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Sampling {
    pub(super) share: f64,
    pub(super) burst_ms: u32,
}

impl Sampling {
    pub(super) const ALL: Self = Self {
        share: 1.0,
        burst_ms: MIN_BURST_MS,
    };

    /// Adapts to the calls and the wanted picks a second. Returns whether it has changed.
    pub(super) fn update(&mut self, calls: f64, picks: f64) -> bool {
        let next = if calls <= picks {
            Self::ALL
        } else {
            Self {
                share: picks / calls,
                burst_ms: MIN_BURST_MS.max((BURST_CALLS * 1000.0 / calls) as u32),
            }
        };
        let factor = (next.share / self.share).max(self.share / next.share);
        let changes = factor > TOLERANCE || (next == Self::ALL && *self != next);
        if changes {
            *self = next;
        }
        changes
    }
}

/// Picked calls a second that a node wants of a circuit with this many clients.
pub(super) fn wanted_picks(clients: usize) -> f64 {
    (50.0 + clients as f64 / 8.0).min(100.0)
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

/// The outcomes of an item that count for consecutive failures.
pub(super) fn consecutive(item: &ReportItem) -> &Summary {
    let Some(details) = &item.details else {
        return &item.summary;
    };
    let results = details.results.as_ref().map(|results| &results.summary);
    details.consecutive.as_ref().or(results).unwrap_or(&item.summary)
}

/// See [`CERTAIN_RUN`]. `run`: the consecutive failures of the circuit.
pub(super) fn extend_certain_run(item: &mut ReportItem, run: u32) {
    let picked = item
        .details
        .as_mut()
        .and_then(|details| details.consecutive.as_mut());
    if let Some(picked) = picked.filter(|picked| run >= CERTAIN_RUN && picked.successes == 0) {
        *picked = Summary::of_failures(picked.failures.max(item.summary.trailing_failures));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_circuits_share_what_rare_ones_leave() {
        assert_eq!(fair_limit(vec![100.0, 3.0]), NODE_PICKS);
        assert_eq!(fair_limit([vec![100.0; 10], vec![5.0; 20]].concat()), 40.0);
        assert_eq!(fair_limit(vec![100.0; 10_000]), MIN_PICKS);
    }

    #[test]
    fn the_share_ignores_noise_and_returns_to_all_calls() {
        let mut sampling = Sampling::ALL;
        assert!(!sampling.update(110.0, 100.0));
        assert!(sampling.update(1000.0, 100.0));
        assert!(!sampling.update(1200.0, 100.0));
        assert_eq!(
            sampling,
            Sampling {
                share: 0.1,
                burst_ms: 4
            }
        );
        assert!(sampling.update(110.0, 100.0));
        assert!(sampling.update(99.0, 100.0));
        assert_eq!(sampling, Sampling::ALL);
    }
}
