//! Picks the calls that count for consecutive failures in a large fleet.
//!
//! Picked successes and failures are reported equally fast. Otherwise stray failures would look
//! consecutive.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use brama_core::report::{Outcome, Summary};
use brama_proto::v1;

use super::packed_state::PackedState;
use super::{CachedCircuit, LockedState};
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
        let pending = &mut self.locked.lock().pending;
        self.collect_counted(pending, self.packed_state());
        pending.pick(admitted_at.reported_generation(), &Summary::of(Outcome::Success));
        self.announce_early(pending);
    }

    /// Reports as the node says. `None`: the node sends no views, and the policy says it.
    pub(crate) fn set_reporting(&self, reporting: Option<v1::Reporting>) {
        let mut locked = self.locked.lock();
        self.collect_counted(&mut locked.pending, self.packed_state());
        locked.reporting = reporting;
        self.apply_share(&mut locked);
        if let Some(reporting) = reporting.filter(|reporting| reporting.every_ms > 0) {
            self.client
                .rate_reports
                .shorten(Duration::from_millis(reporting.every_ms.into()));
        }
    }

    /// The limit for the shares of all circuits has changed.
    pub(crate) fn update_share(&self) {
        self.apply_share(&mut self.locked.lock());
    }

    fn apply_share(&self, locked: &mut LockedState) {
        let share = locked.reporting.and_then(|reporting| reporting.share);
        locked.pending.is_sampled = share.is_some();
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
