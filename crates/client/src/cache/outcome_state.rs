//! The locked state of the outcomes: those that wait, and how the view wants them reported.

use std::time::Duration;

use brama_core::report::Summary;
use brama_proto::v1;

use super::failure_rule::FailureRule;
use super::pending_outcomes::PendingOutcomes;
use super::slow_calls::WatchedCalls;

#[derive(Debug)]
pub(super) struct OutcomeState {
    pub(super) pending: PendingOutcomes,
    pub(super) watched_calls: WatchedCalls,
    /// Its `next_success` is cleared by that success.
    reporting: v1::Reporting,
    /// Whether a call has failed since the last success, in the current generation.
    has_failed: bool,
}

/// What the outcome of a call is to the rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Success,
    Failure,
    Slow,
    Ignored,
}

impl Kind {
    pub(super) fn of(summary: &Summary, rule: Option<&FailureRule>) -> Self {
        match rule {
            Some(FailureRule::Ignored) => Self::Ignored,
            Some(_) => Self::Failure,
            None if summary.successes > 0 => Self::Success,
            None if summary.slow > 0 => Self::Slow,
            None => Self::Ignored,
        }
    }
}

impl Default for OutcomeState {
    /// Without a view, failures are reported at once.
    fn default() -> Self {
        Self {
            pending: PendingOutcomes::default(),
            watched_calls: WatchedCalls::default(),
            reporting: v1::Reporting {
                failures: true,
                ..Default::default()
            },
            has_failed: false,
        }
    }
}

impl OutcomeState {
    pub(super) fn reporting(&self) -> &v1::Reporting {
        &self.reporting
    }

    pub(super) fn set_reporting(&mut self, reporting: v1::Reporting) {
        self.pending.keeps_order = reporting.order;
        self.pending.is_sampled = reporting.share.is_some();
        self.reporting = reporting;
    }

    /// The longest interval of regular reports. `None`: any interval is good enough.
    pub(super) fn report_interval(&self) -> Option<Duration> {
        let ms = self.reporting.every_ms;
        (ms > 0).then(|| Duration::from_millis(ms.into()))
    }

    /// Whether the next success ends consecutive failures, of this client or of others.
    pub(super) fn awaits_success(&self) -> bool {
        self.has_failed || self.reporting.next_success
    }

    /// Whether an outcome that counts is reported at once, even if it is not picked. A success
    /// counts only if it [is awaited](Self::awaits_success).
    pub(super) fn is_urgent(&self, kind: Kind) -> bool {
        let reporting = &self.reporting;
        match kind {
            Kind::Success => reporting.next_success || (reporting.failures && reporting.share.is_none()),
            Kind::Failure => reporting.failures,
            Kind::Slow => reporting.slow_calls,
            Kind::Ignored => false,
        }
    }

    pub(super) fn on_failure(&mut self) {
        self.has_failed = true;
    }

    pub(super) fn on_success(&mut self) {
        self.reporting.next_success = false;
    }

    pub(super) fn end_run(&mut self) {
        self.has_failed = false;
    }
}
