//! Notices when the calls of an adaptive circuit become slower.
//!
//! With [reduced sampling](crate::reduced_sampling), the clients of such a circuit send only a
//! quarter of the usual samples. But an overload begins with slower calls, and not with failures.
//! The cluster limits calls when they take about half of their timeout, and it needs all samples by
//! then. So a rise of the latency restores full sampling.
//!
//! Each report states how long its client's last success took. This module keeps two averages of
//! these times: the *recent* latency over about 5 reports, and the *usual* latency over about
//! 1,000. The latency has *risen* if the recent latency is above a *threshold*:
//!
//! 1. The threshold is 1.5 times the usual latency, and at least 2 ms.
//! 2. If the calls have a timeout, the threshold is then moved into the range from an eighth to a
//!    quarter of that timeout.
//!
//! For example, calls usually take 20 ms. Without a timeout, the threshold is 1.5 * 20 = 30 ms.
//! With a timeout of 1,000 ms, the range is 125 to 250 ms, so the threshold moves from 30 to
//! 125 ms.
//!
//! If a client does not state how long its success took, this module assumes a rise. A false alarm
//! costs only some additional samples.

use brama_core::command::ReportItem;

/// The number of reports in the moving average of the current latency.
const RECENT_REPORTS: f64 = 5.0;
/// The number of reports in the moving average of the usual latency.
const USUAL_REPORTS: f64 = 1000.0;
/// The usual latency counts as known after this many reports.
const KNOWN_REPORTS: f64 = 100.0;
/// The threshold as a multiple of the usual latency, in step 1 above.
const RISEN: f64 = 1.5;
/// The lowest threshold in step 1 above, in microseconds. A busy host can add this much to any
/// call.
const JITTER_US: f64 = 2000.0;
/// The lowest and the highest threshold in step 2 above, as fractions of the timeout. The lowest
/// one ignores changes far below the timeout, which are harmless. The highest one catches a latency
/// that grows so slowly that the usual latency grows with it.
const OF_TIMEOUT: (f64, f64) = (0.125, 0.25);

/// How long the successful calls of one circuit take, as this node's clients report it.
#[derive(Debug, Default)]
pub(crate) struct Latency {
    /// The recent latency, in microseconds.
    recent: f64,
    /// The usual latency, in microseconds.
    usual: f64,
    /// The number of reports so far, up to [`USUAL_REPORTS`].
    reports: f64,
}

impl Latency {
    /// Whether enough reports have come to know the usual latency.
    pub(crate) fn is_known(&self) -> bool {
        self.reports >= KNOWN_REPORTS
    }

    /// Adds the duration that `item` states to both averages.
    ///
    /// Returns true if the latency has risen, or if the item has a success but states no duration.
    /// An item is ignored, and the result is false, if it has no success or if its client takes no
    /// samples at all.
    pub(crate) fn count(&mut self, item: &ReportItem) -> bool {
        if item.summary.successes == 0 || item.sampled().is_none() {
            return false;
        }
        let Some(load) = item.details.as_ref().and_then(|details| details.load) else {
            return true;
        };
        let (took, timeout) = (load.success_us as f64, 1000.0 * load.timeout_ms as f64);
        let mut threshold = (RISEN * self.usual).max(JITTER_US);
        self.reports = (self.reports + 1.0).min(USUAL_REPORTS);
        self.recent += (took - self.recent) / RECENT_REPORTS;
        // One very long duration must not lift the usual latency so far that later rises stay below
        // the threshold. So it counts as at most five times the threshold.
        self.usual += (took.min(RECENT_REPORTS * threshold) - self.usual) / self.reports;
        if timeout > 0.0 {
            threshold = threshold.clamp(OF_TIMEOUT.0 * timeout, OF_TIMEOUT.1 * timeout);
        }
        self.is_known() && self.recent > threshold
    }
}
