//! Checks once whether the queue exists for which a limit has begun.
//!
//! If 30 calls run and the dependency answers 5 a second, the last of them waits for 6 s. That is
//! Little's formula, and the *prediction* on which a limit for a queue begins. But a small fleet
//! measures its answers badly, above all while calls become slower. If those 30 calls then end
//! after 2 s each, there was no queue. A limit cannot lower such a latency, so its formula would
//! reject ever more calls.

use brama_core::ClusterTime;

use super::numbers::{LAG, MANY_TIMEOUTS_SHARE, MIN_EVIDENCE_CALLS};
use super::{Fleet, seconds};
use crate::{Reason, Rule};

/// There was no queue if the latency stays below this part of the predicted one. A higher part
/// would also end limits for real queues, whose answers are measured as badly.
const UNREACHED_PART: f64 = 2.0 / 3.0;

/// The latency that the calls from before a limit must reach.
#[derive(Clone, Copy, Debug)]
pub(super) struct Prediction {
    /// `running / answers` at the start of the limit, in seconds.
    latency: f64,
    since: ClusterTime,
    /// The highest latency of the fleet since then.
    highest: f64,
}

impl Prediction {
    pub(super) fn new(latency: f64, now: ClusterTime) -> Self {
        Self {
            latency,
            since: now,
            highest: 0.0,
        }
    }

    /// Follows the latency. Returns whether the calls from before the limit have ended.
    pub(super) fn is_due(&mut self, fleet: &Fleet) -> bool {
        self.highest = self.highest.max(fleet.traffic.latency);
        seconds(self.since, fleet.now) > self.highest + LAG
    }

    /// The reason to end the limit, if those calls have not waited as predicted.
    pub(super) fn refutation(self, fleet: &Fleet) -> Option<Reason> {
        let calls = fleet.traffic.last_since(self.since, f64::MAX, 0.0, fleet.now);
        // A timeout hides how long the call would have waited, unless longer timeouts show that.
        let shows_latency = calls.failure_rate() <= MANY_TIMEOUTS_SHARE || fleet.only_long_timeouts_succeed();
        let is_refuted = calls.samples >= MIN_EVIDENCE_CALLS
            && shows_latency
            && self.highest < UNREACHED_PART * self.latency;
        is_refuted.then(|| Rule::NoQueue.with([("latency", self.highest), ("predicted", self.latency)]))
    }
}
