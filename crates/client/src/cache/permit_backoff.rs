//! Limits how often this client asks for a permit of a half-open circuit.
//!
//! Without a limit, each call of a busy process would send a request. So the client pauses after a
//! refusal, and doubles the pause after each further one.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use super::CachedCircuit;
use crate::random;

/// The first pause after the cluster refused a permit. Without it, each call of a busy process
/// would send a request. The pause doubles with each further refusal, up to [`MAX_PAUSE`], so that
/// a thousand processes that wait for one probe do not keep the cluster busy.
const MIN_PAUSE: Duration = Duration::from_millis(20);
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// The pause after refused permits. A new view of the circuit resets it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PermitBackoff {
    refusals: u32,
    until: Option<Instant>,
}

impl PermitBackoff {
    fn allows_request(&self) -> bool {
        self.until.is_none_or(|until| until <= Instant::now())
    }

    /// `free_in`: when the cluster expects to have a permit again.
    fn refused(&mut self, free_in: Option<Duration>, min_pause: Duration) {
        let doubled = MIN_PAUSE.saturating_mul(1 << self.refusals.min(16));
        let pause = doubled
            .min(MAX_PAUSE)
            .max(min_pause)
            .min(free_in.unwrap_or(Duration::MAX));
        // Jitter: clients that were refused together do not ask again together.
        let pause = pause.mul_f64(random::factor(0.75, 1.25));
        self.refusals += 1;
        self.until = Some(Instant::now() + pause);
    }
}

impl CachedCircuit {
    /// Counts a request for a permit, which ends with [`CachedCircuit::end_permit_request`].
    /// Returns false if no request may be sent now: as many are in progress as the circuit has
    /// permits, or the cluster has just refused one.
    pub(crate) fn begin_permit_request(&self) -> bool {
        let max = self
            .details
            .load()
            .policy()
            .map_or(1, |policy| policy.half_open_max_probes);
        if !self.locked.lock().admission.permit_backoff.allows_request() {
            return false;
        }
        let may_begin = self.permit_requests.fetch_add(1, Ordering::Relaxed) < max;
        if !may_begin {
            self.end_permit_request();
        }
        may_begin
    }

    /// Asks for no permit during this time. A whole fleet learns at once that a circuit is
    /// half-open, and only one of its clients gets the permit.
    pub(crate) fn delay_permit_requests(&self, delay: Duration) {
        self.locked.lock().admission.permit_backoff.until = Some(Instant::now() + delay);
    }

    pub(crate) fn end_permit_request(&self) {
        self.permit_requests.fetch_sub(1, Ordering::Relaxed);
    }

    /// The cluster refused a permit. `free_in`: when it expects to have one again.
    pub(crate) fn permit_refused(&self, free_in: Option<Duration>, min_pause: Duration) {
        self.locked
            .lock()
            .admission
            .permit_backoff
            .refused(free_in, min_pause);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_pause_doubles_up_to_a_second() {
        let mut backoff = PermitBackoff::default();
        let pause = |backoff: &PermitBackoff| {
            let until = backoff.until;
            until.map_or(Duration::ZERO, |until| {
                until.saturating_duration_since(Instant::now())
            })
        };
        assert!(backoff.allows_request());
        backoff.refused(Some(Duration::from_secs(30)), Duration::ZERO);
        assert!(pause(&backoff) <= MIN_PAUSE.mul_f64(1.25));
        for _ in 0..20 {
            backoff.refused(Some(Duration::from_secs(30)), Duration::ZERO);
        }
        assert!(pause(&backoff) > MAX_PAUSE / 2 && pause(&backoff) < MAX_PAUSE * 2);
        assert!(!backoff.allows_request());
        backoff.refused(Some(Duration::from_millis(10)), Duration::ZERO);
        assert!(pause(&backoff) <= Duration::from_millis(13));
    }
}
