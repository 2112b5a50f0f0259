//! Notices when the calls of an adaptive circuit become slower.
//!
//! While nothing fails, a circuit is [calm](crate::calm): its clients report only a quarter of the
//! usual [samples](crate::sampling), the random calls that they send at once. But an overload
//! begins with slower calls, and not with failures. The controller (`brama-control`) limits calls
//! when they take about half of their timeout, and it needs all samples by then. So a rise of the
//! latency ends the calm.
//!
//! Each report states how long its client's last success took. This module compares a short average
//! of these times with a long one. For example, calls usually take 20 ms. Without a timeout, more
//! than 30 ms is a rise. With a timeout of 1 s, only more than 125 ms is one.
//!
//! In doubt it finds a rise, because a wrong one costs only some samples.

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
    /// Whether enough reports have come to know the usual latency.
    pub(crate) fn is_known(&self) -> bool {
        self.reports >= KNOWN_REPORTS
    }

    /// Adds the time that a report item states, whether its success was sampled or not. Returns
    /// whether the latency may have risen. That is always so if the client states no time. An item
    /// without a success, or of a client that does not sample, is left out.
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
