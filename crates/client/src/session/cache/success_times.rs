//! The times of the successes on the fast path, by which the gate judges a dropped call.
//!
//! They are [ticks](Tick), because a clock takes longer to read than the rest of such a call. Most
//! successes write nothing here, so that the threads keep the cache line.

use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use crate::base::lost_time::TICK;
use crate::base::stalls::Tick;

#[derive(Debug, Default)]
pub(super) struct SuccessTimes {
    /// The tick before the end of the last success.
    last: AtomicU32,
    /// The longest success since [`SuccessTimes::take`], in units of ticks.
    longest: AtomicU32,
}

impl SuccessTimes {
    /// Wait-free. `began`: the tick before the call.
    #[inline]
    pub(super) fn add(&self, began: Tick) {
        let now = Tick::last();
        if self.last.load(Relaxed) != now.0 {
            self.last.store(now.0, Relaxed);
        }
        if began != now {
            self.longest.fetch_max(now.units_since(began), Relaxed);
        }
    }

    /// How long the longest success has taken at most, and about how long ago the last one ended.
    pub(super) fn take(&self) -> (Duration, Duration) {
        let now = Instant::now();
        let longest = Tick::UNIT * self.longest.swap(0, Relaxed) + TICK;
        // A call that began in the same tick counts as later.
        let age = now.saturating_duration_since(Tick(self.last.load(Relaxed)).instant(now));
        (longest, age + Tick::UNIT / 2)
    }
}
