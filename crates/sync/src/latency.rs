//! Notices when the calls of an adaptive circuit become slower.
//!
//! An overload begins with slower calls, and not with failures. The cluster limits calls when they
//! take about half of their timeout, and needs all samples by then. So a rise of the latency ends
//! [reduced sampling](crate::reduced_sampling).
//!
//! Each report states how long its client's last success took. The latency has *risen* if the
//! recent average of these times is above a *threshold*: [`RISEN`] times the usual latency, moved
//! into the range [`OF_TIMEOUT`]. For calls that usually take 20 ms, that is 30 ms without a
//! timeout, and 125 ms with one of a second.
//!
//! A success without a duration counts as a rise, because a false alarm costs only some samples.

use brama_core::command::ReportItem;

/// The number of reports in the moving average of the current latency.
const RECENT_REPORTS: f64 = 5.0;
/// The number of reports in the moving average of the usual latency.
const USUAL_REPORTS: f64 = 1000.0;
/// The usual latency counts as known after this many reports.
const KNOWN_REPORTS: f64 = 100.0;
/// The threshold as a multiple of the usual latency.
const RISEN: f64 = 1.5;
/// The lowest threshold without a timeout, in microseconds. A busy host can add this to any call.
const JITTER_US: f64 = 2000.0;
/// The range of the threshold, as fractions of the timeout. Changes below it are harmless. The
/// upper end catches a latency that grows so slowly that the usual latency grows with it.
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

    /// Adds the duration that `item` states to both averages. Returns whether the latency has
    /// risen.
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
