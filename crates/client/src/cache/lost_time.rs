//! Measures the time that a call has lost by waiting for this client, or by stalls of its process.
//! A timeout that this time explains is not the dependency's fault: see [`crate::stalls`].

use std::time::Duration;

// The clock of timeouts, which a test can pause.
use tokio::time::Instant;

use super::CachedCircuit;
use super::admitted_call::CallKey;
use crate::stalls::{MIN_SUSPENSION, Tick};

/// Less lost time explains no timeout.
const MIN_LOST: Duration = Duration::from_millis(10);

/// When a call was admitted, and what has delayed it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timing {
    /// The last tick before the admission.
    pub(super) tick: Tick,
    /// Set if the call has waited, or if a hook needs its duration.
    admitted_at: Option<Instant>,
    /// For the client, before the admission.
    waited: Duration,
    /// How long the runtime has stalled while the call was pending.
    runtime_stalled: Duration,
}

/// What the time that a failed call has lost means.
pub(super) struct LostTime {
    /// It is over a tenth of the whole time.
    pub(super) explains_timeout: bool,
    pub(super) was_suspended: bool,
}

impl Timing {
    #[inline]
    pub(crate) fn at(tick: Tick) -> Self {
        Self {
            tick,
            admitted_at: None,
            waited: Duration::ZERO,
            runtime_stalled: Duration::ZERO,
        }
    }

    /// Of a call that is admitted now, after this wait.
    pub(crate) fn after(waited: Duration) -> Self {
        Self {
            admitted_at: Some(Instant::now()),
            waited,
            ..Self::at(Tick::last())
        }
    }

    /// Whether the tick says all.
    pub(super) fn is_tick(&self) -> bool {
        self.admitted_at.is_none() && self.runtime_stalled.is_zero()
    }

    /// The time since the admission, if it is measured.
    pub(super) fn elapsed(&self) -> Option<Duration> {
        self.admitted_at.map(|at| at.elapsed())
    }
}

impl CachedCircuit {
    /// Adds the stalls of the runtime to a call that was pending from `since` until now. So the
    /// time for which the call itself blocks the runtime is left out.
    pub(crate) fn add_runtime_stalls(&self, key: &mut CallKey, since: std::time::Instant) {
        if since.elapsed() < MIN_LOST {
            return;
        }
        let stalled = self.client.stalls.of_runtime(since);
        if !stalled.is_zero() {
            let mut call = self.take_call(*key);
            call.timing.runtime_stalled += stalled;
            *key = self.store_call(call);
        }
    }

    /// How long a call that ends now has stalled. A stall of the process is one of the runtime,
    /// too.
    pub(super) fn stalled(&self, timing: &Timing) -> Duration {
        let of_process = self.client.stalls.of_process(timing.tick.instant());
        of_process.total.max(timing.runtime_stalled)
    }

    /// The most that a call in progress can have stalled.
    pub(super) fn stalled_at_most(&self, timing: &Timing) -> Duration {
        let of_runtime = self.client.stalls.of_runtime(timing.tick.instant());
        self.stalled(timing).max(of_runtime)
    }

    pub(super) fn lost_time(&self, timing: &Timing) -> LostTime {
        let start = timing.tick.instant();
        let of_process = self.client.stalls.of_process(start);
        let lost = timing.waited + of_process.total.max(timing.runtime_stalled);
        let whole = timing.waited + timing.elapsed().unwrap_or_else(|| start.elapsed());
        LostTime {
            explains_timeout: lost >= MIN_LOST && lost > whole / 10,
            was_suspended: of_process.longest >= MIN_SUSPENSION,
        }
    }
}
