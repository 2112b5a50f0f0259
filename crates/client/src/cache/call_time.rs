//! Measures how long calls take, but only for circuits with a setting that needs it.
//!
//! Reading a clock takes longer than deciding about a call of a closed circuit. So the fast path
//! reads no clock. The packed state of a circuit says whether its calls must be checked
//! ([`PackedState::with_checked_calls`]), and such calls take a slower path.

use std::num::NonZeroU64;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

// The clock of timeouts, which a test can pause.
use tokio::time::Instant;

use super::CachedCircuit;
use super::admitted_call::AdmittedCall;
use super::lost_time::Timing;
use super::outcomes::Outcomes;
use super::packed_state::PackedState;
use crate::hooks::CallOutcome;
use crate::outcome::class;

/// When a call was admitted, or for a watched call its place in [`super::slow_calls`], which has
/// the time. It has 8 bytes, so that a permit stays small.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StartTime(NonZeroU64);

/// The start time in nanoseconds of a call at [`FIRST_USE`].
const OFFSET: u64 = 1 << 62;
/// The bit that only places have. Times reach it after 146 years.
const IS_PLACE: u64 = 1 << 63;

static FIRST_USE: LazyLock<Instant> = LazyLock::new(Instant::now);

impl StartTime {
    fn now() -> Self {
        let (now, first) = (Instant::now(), *FIRST_USE);
        let later = nanos(now.saturating_duration_since(first));
        // The clocks of tests can be behind each other.
        let earlier = nanos(first.saturating_duration_since(now));
        let time = OFFSET.saturating_add(later).saturating_sub(earlier);
        Self(NonZeroU64::new(time.min(IS_PLACE - 1)).unwrap_or(NonZeroU64::MIN))
    }

    /// The time since the call was admitted. Not for places.
    pub(super) fn elapsed(self) -> Duration {
        Duration::from_nanos(Self::now().0.get().saturating_sub(self.0.get()))
    }

    pub(super) fn from_place(place: u64) -> Self {
        Self(NonZeroU64::MIN.saturating_add(place) | IS_PLACE)
    }

    /// The place of a watched call. `None`: this is a time.
    pub(super) fn place(self) -> Option<u64> {
        let is_place = self.0.get() & IS_PLACE != 0;
        is_place.then(|| (self.0.get() & !IS_PLACE) - 1)
    }
}

/// The settings that need the times of calls.
#[derive(Debug)]
pub(super) struct TimeLimits {
    /// A call that is dropped after this time counts as a failure. In nanoseconds; [`OFF`].
    drop_limit: AtomicU64,
    /// A call that takes longer is slow: `slow_call_duration` of the policy. In nanoseconds;
    /// [`OFF`].
    slow_limit: AtomicU64,
    /// Whether a hook gets the duration of each call.
    has_hook: bool,
}

const OFF: u64 = u64::MAX;

impl TimeLimits {
    pub(super) fn new(drop_limit: Option<Duration>, has_hook: bool) -> Self {
        Self {
            has_hook,
            drop_limit: AtomicU64::new(drop_limit.map_or(OFF, nanos)),
            slow_limit: AtomicU64::new(OFF),
        }
    }

    fn drop_limit(&self) -> Option<Duration> {
        read(&self.drop_limit)
    }

    pub(super) fn slow_limit(&self) -> Option<Duration> {
        read(&self.slow_limit)
    }

    /// Returns whether the limit was another one before.
    pub(super) fn set_slow_limit(&self, limit: Option<Duration>) -> bool {
        let limit = limit.map_or(OFF, nanos);
        self.slow_limit.swap(limit, Ordering::Relaxed) != limit
    }

    /// Whether a setting needs the times of calls.
    pub(super) fn are_set(&self) -> bool {
        self.has_hook || self.drop_limit().is_some() || self.slow_limit().is_some()
    }
}

fn read(limit: &AtomicU64) -> Option<Duration> {
    match limit.load(Ordering::Relaxed) {
        OFF => None,
        limit => Some(Duration::from_nanos(limit)),
    }
}

impl CachedCircuit {
    /// See [`ClientBuilder::drop_limit`](crate::ClientBuilder::drop_limit).
    pub(crate) fn set_drop_limit(&self, limit: Option<Duration>) {
        let _locked = self.locked.lock();
        let limit = limit.map_or(OFF, nanos);
        self.time_limits.drop_limit.store(limit, Ordering::Relaxed);
        self.set_packed_state(self.packed_state());
    }

    /// Measures the time of a call that is admitted now, if a setting of the circuit needs it.
    pub(crate) fn timed(&self, call: AdmittedCall) -> AdmittedCall {
        if !self.time_limits.are_set() {
            return call;
        }
        let call = AdmittedCall {
            started_at: Some(StartTime::now()),
            timing: if self.time_limits.has_hook {
                Timing::after(Duration::ZERO)
            } else {
                call.timing
            },
            ..call
        };
        match self.time_limits.slow_limit() {
            Some(_) => self.watch(call),
            None => call,
        }
    }

    /// A call that needs no permit, because the circuit has this state.
    pub(crate) fn admit(&self, state: PackedState) -> AdmittedCall {
        self.timed(AdmittedCall::without_permit(state))
    }

    /// A call was dropped: by a panic, or because nobody waits for its result any more.
    pub(crate) fn dropped(&self, call: AdmittedCall) -> CallOutcome {
        let Some(ended) = self.end_watch(call) else {
            return CallOutcome::Failure;
        };
        let time = ended.call.started_at.map(StartTime::elapsed);
        match self.time_limits.drop_limit().zip(time) {
            Some((limit, time)) if time >= limit && !std::thread::panicking() => {
                let reason = format!("dropped after more than {limit:?} without a result");
                let failure = Outcomes::failure(&reason, Some(class::TIMEOUT), None);
                self.record_failure(ended, failure)
            }
            _ => {
                self.record_ignored(ended);
                CallOutcome::Ignored
            }
        }
    }
}

/// About 292 years at most, so that sums do not overflow.
fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).map_or(OFF / 2, |nanos| nanos.min(OFF / 2))
}

#[cfg(test)]
mod tests {
    use brama_core::circuit::StateName;

    use super::*;
    use crate::cache::tests::{clock, closed, status, take_items};

    /// Tests with a paused clock pass timeouts at once.
    #[tokio::test(start_paused = true)]
    async fn a_call_is_timed_by_the_clock_of_timeouts() {
        let circuit = closed(1, 1);
        circuit.set_drop_limit(Some(Duration::from_secs(5)));
        let admitted = circuit.packed_state();
        assert!(admitted.is_closed() && !admitted.is_closed_and_unchecked());
        let calls = [circuit.admit(admitted), circuit.admit(admitted)];
        for call in calls {
            tokio::time::advance(Duration::from_secs(3)).await;
            circuit.dropped(call);
        }
        let items = take_items(&circuit);
        let ends: Vec<_> = items.iter().map(|item| &item.0.summary).collect();
        assert_eq!(ends.iter().map(|summary| summary.ignored).sum::<u64>(), 1);
        assert_eq!(ends.iter().map(|summary| summary.failures).sum::<u64>(), 1);

        // The setting outlives changes of the state, and can be turned off.
        circuit.update_from_status(&status(StateName::Open, 2, 2), &clock());
        circuit.update_from_status(&status(StateName::Closed, 3, 3), &clock());
        assert!(!circuit.packed_state().is_closed_and_unchecked());
        circuit.set_drop_limit(None);
        assert!(circuit.packed_state().is_closed_and_unchecked());
        assert!(circuit.admit(circuit.packed_state()).started_at.is_none());
    }

    #[test]
    fn a_permit_does_not_grow_with_the_time() {
        assert_eq!(size_of::<Option<StartTime>>(), 8);
        assert_eq!(size_of::<crate::Permit<'_>>(), 2 * size_of::<u64>());
        assert!(StartTime::now().place().is_none());
        for place in [0, 1, (1 << 62) + 7] {
            assert_eq!(StartTime::from_place(place).place(), Some(place));
        }
    }
}
