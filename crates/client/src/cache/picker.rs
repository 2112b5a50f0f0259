//! Picks the calls that count for consecutive failures in a large fleet.
//!
//! A large fleet cannot report every call at once. If it reported only its failures at once, stray
//! ones would look consecutive. So the client picks a random share of its calls, and reports picked
//! successes as fast as picked failures.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use brama_core::report::{Outcome, Summary};
use brama_proto::v1;

use super::CachedCircuit;
use super::outcome_state::OutcomeState;
use super::packed_state::PackedState;
use crate::random;

/// 2^32 divided by the golden ratio. Its multiples are spread evenly.
const STEP: u32 = 0x9e37_79b9;

#[derive(Debug)]
pub(super) struct Picker {
    /// The share of picked calls, times 2^32.
    threshold: AtomicU32,
    /// Replicas that make the same calls pick different ones.
    phase: u32,
}

impl Picker {
    pub(super) fn new() -> Self {
        Self {
            threshold: AtomicU32::new(0),
            phase: random::random(),
        }
    }

    /// Whether the success with this number is picked. Much faster than a random number.
    #[inline]
    pub(super) fn picks_nth(&self, number: u64) -> bool {
        (number as u32).wrapping_mul(STEP).wrapping_add(self.phase) < self.threshold.load(Relaxed)
    }

    /// Picks a call with `factor` times the share.
    pub(super) fn picks(&self, factor: f64) -> bool {
        f64::from(random::random::<u32>()) < f64::from(self.threshold.load(Relaxed)) * factor
    }
}

impl CachedCircuit {
    /// Reports a success that is counted already.
    #[cold]
    pub(super) fn pick_success(&self, admitted_at: PackedState) {
        let pending = &mut self.locked.lock().outcomes.pending;
        self.collect_counted(pending, self.packed_state());
        pending.pick(admitted_at.reported_generation(), &Summary::of(Outcome::Success));
        self.announce_early(pending);
    }

    /// Reports as a view says. The caller sets the packed state afterwards.
    pub(super) fn set_reporting(&self, outcomes: &mut OutcomeState, reporting: v1::Reporting) {
        self.collect_counted(&mut outcomes.pending, self.packed_state());
        outcomes.set_reporting(reporting);
        self.apply_share(outcomes);
        self.call_window.set_max_calls(reporting.every_calls);
        if let Some(interval) = outcomes.report_interval() {
            self.client.short_interval.shorten(interval);
        }
    }

    /// The limit for the shares of all circuits has changed.
    pub(crate) fn update_share(&self) {
        self.apply_share(&self.locked.lock().outcomes);
    }

    fn apply_share(&self, outcomes: &OutcomeState) {
        let share = outcomes.reporting().share;
        let share = share.unwrap_or(0.0).min(self.client.pace.max_share());
        self.picker
            .threshold
            .store((share * f64::from(u32::MAX)) as u32, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbered_and_random_calls_have_the_same_share() {
        let picker = Picker::new();
        assert!(!(0..1000).any(|number| picker.picks_nth(number)));
        picker.threshold.store(u32::MAX / 20, Relaxed);
        let numbered = (0..100_000).filter(|number| picker.picks_nth(*number)).count();
        let random = (0..100_000).filter(|_| picker.picks(1.0)).count();
        assert!(
            numbered.abs_diff(5000) < 50 && random.abs_diff(5000) < 500,
            "{numbered}, {random}"
        );
    }
}
