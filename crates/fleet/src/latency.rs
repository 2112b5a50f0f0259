//! Notices when the calls of an adaptive circuit become slower, which ends its [calm](crate::calm).
//!
//! It errs towards a rise, which costs only samples. The controller limits calls when they take
//! about half of their timeout, or fail. So it has all samples well before that.

use brama_core::command::ReportItem;

/// The number of reports in the moving average of the current latency.
const RECENT_REPORTS: f64 = 5.0;
/// The number of reports in the moving average of the usual latency.
const USUAL_REPORTS: f64 = 1000.0;
/// The number of reports from which the usual latency is known.
const KNOWN_REPORTS: f64 = 100.0;
/// The latency has risen if `recent > max(RISEN * usual, JITTER_US)`.
const RISEN: f64 = 1.5;
/// What a busy host adds to any call, in microseconds.
const JITTER_US: f64 = 2000.0;
/// With a timeout, the threshold of a rise is between these parts of it. So noise far below the
/// timeout is no rise, and a slow growth towards the timeout is one.
const OF_TIMEOUT: (f64, f64) = (0.125, 0.25);

/// The times of the successes that this node's clients state, in microseconds.
#[derive(Debug, Default)]
pub(crate) struct Latency {
    recent: f64,
    usual: f64,
    reports: f64,
}

impl Latency {
    pub(crate) fn is_known(&self) -> bool {
        self.reports >= KNOWN_REPORTS
    }

    /// Counts an item, sampled or not. Returns whether the latency may have risen, as it may for a
    /// client that states no time.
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
        // One wrong time must not hide later rises.
        self.usual += (took.min(RECENT_REPORTS * threshold) - self.usual) / self.reports;
        if timeout > 0.0 {
            threshold = threshold.clamp(OF_TIMEOUT.0 * timeout, OF_TIMEOUT.1 * timeout);
        }
        self.is_known() && self.recent > threshold
    }
}
