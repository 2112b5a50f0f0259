//! The load that one client of an adaptive circuit states.

use brama_core::controller::observation::{AdaptiveCalls, ReportedCalls};

/// The demand of a client is that of about this time, and of at least these calls.
pub(crate) const DEMAND_TIME: f64 = 1.0;
const DEMAND_CALLS: f64 = 8.0;

/// What one client asks of the dependency.
#[derive(Debug, Default)]
pub(crate) struct ClientLoad {
    /// Its recent calls, the rejected ones too, and their time.
    pub(crate) calls: f64,
    pub(crate) time: f64,
    /// Those of the calls that have ended. The others are only its claim.
    pub(crate) ended: f64,
    pub(crate) running: u32,
    pub(crate) timeout_ms: u64,
    /// The time of its last success. 0: it states none.
    pub(crate) latency: f64,
    /// The mean time that its calls take beyond the latency of the fleet, as on a slow path.
    pub(crate) excess: f64,
}

impl ClientLoad {
    /// `gap`: the time since its last report. `None`: this is its first. Returns the change of
    /// its running calls.
    pub(crate) fn count(&mut self, calls: &ReportedCalls, more: &AdaptiveCalls, gap: Option<f64>) -> f64 {
        let load = more.load.unwrap_or_default();
        let begun = f64::from(load.running) - f64::from(self.running);
        (self.running, self.timeout_ms) = (load.running, load.timeout_ms);
        self.latency = load.success_us as f64 / 1e6;
        let Some(gap) = gap else { return 0.0 };
        let all = &calls.summary;
        let ended = (all.successes + all.failures + all.ignored) as f64;
        let added = ended + all.rejected as f64 + begun;
        let expected = gap * self.calls / self.time.max(f64::MIN_POSITIVE);
        let kept = (-(gap / DEMAND_TIME).min(added.max(expected) / DEMAND_CALLS)).exp();
        (self.calls, self.time) = ((kept * self.calls + added).max(0.0), kept * self.time + gap);
        self.ended = kept * self.ended + ended;
        begun
    }

    /// Counts the time that a success has taken beyond the latency of the fleet.
    pub(crate) fn count_excess(&mut self, excess: f64) {
        self.excess += (excess.max(0.0) - self.excess) / DEMAND_CALLS;
    }

    /// Its timeout, unless the usual call of the fleet would not fit into it.
    pub(crate) fn timeout(&self, usual_latency: f64) -> Option<f64> {
        Some(self.timeout_ms as f64 / 1000.0).filter(|timeout| *timeout > usual_latency)
    }
}
