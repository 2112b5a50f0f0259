//! The load that one client of an adaptive circuit states.

use brama_core::controller::observation::{AdaptiveCalls, ReportedCalls};

use super::timeout::ObservedTimeout;

/// The time constant with which the demand of a client decays, in seconds.
pub(crate) const DEMAND_TIME: f64 = 1.0;
/// The demand of a client covers at least this many calls, however rarely it calls.
const DEMAND_CALLS: f64 = 8.0;
/// The time constant with which the peak of a demand decays, in seconds.
const PEAK_TIME: f64 = 20.0;
/// The number of successes in the moving average [`ClientLoad::excess`].
const EXCESS_SUCCESSES: f64 = 8.0;

/// What one client asks of the dependency.
#[derive(Debug, Default)]
pub(crate) struct ClientLoad {
    /// The client's recent calls, with the rejected ones. They decay exponentially.
    pub(crate) calls: f64,
    /// The seconds in which the client has made `calls`. Its demand is `calls / time`.
    pub(crate) time: f64,
    /// The part of `calls` that has ended. The rest is only the client's claim.
    pub(crate) ended: f64,
    /// The highest recent demand, in calls a second.
    pub(crate) peak: f32,
    /// The recent reports with rejections. They show how the client reacts to those.
    pub(crate) rejecting_reports: f32,
    pub(crate) running: u32,
    /// The milliseconds after which the client's calls fail. 0: that is not known.
    pub(crate) timeout_ms: u64,
    observed: ObservedTimeout,
    /// The seconds that the client's last success took. 0: it states none.
    pub(crate) latency: f64,
    /// The mean seconds that the client's calls take beyond the latency of the fleet, as on a slow
    /// path.
    pub(crate) excess: f64,
}

impl ClientLoad {
    /// Counts a report, and returns the change of the client's running calls. `gap`: the seconds
    /// since its previous report. `None`: this is its first. `fleet_latency`: the seconds that the
    /// fleet's successes take.
    pub(crate) fn count(
        &mut self,
        calls: &ReportedCalls,
        details: &AdaptiveCalls,
        gap: Option<f64>,
        fleet_latency: f64,
    ) -> f64 {
        let load = details.load.unwrap_or_default();
        let begun = f64::from(load.running) - f64::from(self.running);
        self.running = load.running;
        self.latency = load.success_us as f64 / 1e6;
        self.observed.pass(gap.unwrap_or(0.0));
        if calls.summary.successes > 0 {
            self.observed.on_success(self.latency);
        }
        if details.timeouts > 0 && details.timed_out_after_ms > 0 {
            self.observed
                .on_timeout(details.timed_out_after_ms, load.timeout_ms, fleet_latency);
        }
        self.timeout_ms = self.observed.or_stated(load.timeout_ms);
        let Some(gap) = gap else { return 0.0 };
        let all = &calls.summary;
        let ended = (all.successes + all.failures + all.ignored) as f64;
        let added = ended + all.rejected as f64 + begun;
        let expected = gap * self.calls / self.time.max(f64::MIN_POSITIVE);
        // `kept = exp(-min(gap / DEMAND_TIME, calls / DEMAND_CALLS))`
        let kept = (-(gap / DEMAND_TIME).min(added.max(expected) / DEMAND_CALLS)).exp();
        self.calls = (kept * self.calls + added).max(0.0);
        self.time = kept * self.time + gap;
        self.ended = kept * self.ended + ended;
        let kept = (-gap / PEAK_TIME).exp() as f32;
        self.peak = (kept * self.peak).max((self.calls / self.time.max(DEMAND_TIME)) as f32);
        self.rejecting_reports = kept * self.rejecting_reports + f32::from(all.rejected > 0);
        begun
    }

    /// Counts the time that a success has taken beyond the latency of the fleet.
    pub(crate) fn count_excess(&mut self, excess: f64) {
        self.excess += (excess.max(0.0) - self.excess) / EXCESS_SUCCESSES;
    }

    /// The client's timeout in seconds. `None`: it states none, or the usual call of the fleet
    /// would not fit into it.
    pub(crate) fn timeout(&self, usual_latency: f64) -> Option<f64> {
        Some(self.timeout_ms as f64 / 1000.0).filter(|timeout| *timeout > usual_latency)
    }
}
