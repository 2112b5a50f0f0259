//! The consecutive failures of a whole fleet, its *run*: the failures since the last success of any
//! client.

use brama_core::ClusterTime;
use brama_core::controller::observation::ReportedCalls;

/// The failures since the last success of any caller.
#[derive(Debug, Default)]
pub(crate) struct FleetRun {
    pub(crate) start: Start,
    /// The failures that the state machine counts.
    pub(crate) counted: u64,
    /// Whether the last failure was sampled. Successes are then reported as fast as failures.
    pub(crate) is_sampled: bool,
    /// The part of `counted` that comes from proven clients and from the plain API.
    pub(crate) proven: u64,
    /// All failures, also of suspended clients and of calls that were not sampled.
    pub(crate) failures: u64,
    /// The broken streams among `failures`, without those of suspended clients.
    pub(crate) broken: u64,
    /// When `failures` reached the limit of their rule.
    pub(crate) met_at: Option<ClusterTime>,
    /// Whether the run has stopped an adaptive fleet.
    pub(crate) has_stopped: bool,
}

/// How and when a run has begun.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Start {
    /// No call has failed yet.
    #[default]
    NotBegun,
    /// The clients were reporting their calls at the first failure.
    WhileReporting(ClusterTime),
    /// The first failure was not sampled, so the node may have turned sampling off. A client that
    /// works is then silent until its regular report.
    WithoutSampling(ClusterTime),
}

/// The last failures of a report, without client errors.
pub(super) struct NewFailures {
    pub(super) all: u64,
    /// The part of `all` that the state machine counts.
    pub(super) counted: u64,
    /// Whether the client of the report is proven.
    pub(super) are_proven: bool,
}

impl FleetRun {
    /// The time of the first failure. `None`: no call has failed yet.
    pub(crate) fn began_at(&self) -> Option<ClusterTime> {
        match self.start {
            Start::NotBegun => None,
            Start::WhileReporting(at) | Start::WithoutSampling(at) => Some(at),
        }
    }

    /// The length of the run by the count that has more. In a large fleet, late reports of earlier
    /// successes keep resetting `failures`.
    pub(crate) fn length(&self) -> u64 {
        self.failures.max(self.counted)
    }

    /// The run that follows this one when a stop begins. It keeps the counted failures: if the stop
    /// is wrong, they show the new failure rate.
    pub(super) fn after_stop(&self) -> Self {
        Self {
            counted: self.counted,
            has_stopped: true,
            ..Self::default()
        }
    }

    /// Follows a success that the state machine does not count, so that its run goes on.
    pub(super) fn on_uncounted_success(&mut self) {
        self.failures = 0;
        self.broken = 0;
        self.met_at = None;
        self.has_stopped = false;
    }

    /// Begins or continues the run with the last failures of a report.
    pub(super) fn on_failures(&mut self, new: &NewFailures, calls: &ReportedCalls, at: ClusterTime) {
        if let Start::NotBegun = self.start {
            let has_no_sample = calls.sampled.is_some_and(|sample| sample.calls == 0);
            self.start = match calls.adaptive.is_none() && has_no_sample {
                true => Start::WithoutSampling(at),
                false => Start::WhileReporting(at),
            };
        }
        self.counted += new.counted;
        self.is_sampled = calls.sampled.is_some();
        if new.are_proven {
            self.proven += new.counted;
        }
        self.failures += new.all;
        if !calls.is_suspended {
            self.broken += calls.streams.broken.min(new.all);
        }
        if self.failures >= calls.limit {
            self.met_at.get_or_insert(at);
        }
    }
}
