//! The first seconds of many failures, in which the successes can all be those of earlier calls.
//!
//! If a dependency with calls of 2 s begins to refuse them, its successes go on for 2 s. They end
//! each run of failures, so the usual failure rate learns the outage, and then explains its runs.
//! Without `adaptive`, clients do not say when a call began. But as many calls fail as still
//! succeed, and sampling favours failures, while a partial failure leaves more successes.

use brama_core::ClusterTime;
use brama_core::controller::observation::ReportedCalls;
use brama_core::event::DecidingRule;

use super::failure_rate::{EndedRun, SPIKE_SHARE};
use super::fleet_run::FleetRun;
use super::run::run_rule;
use crate::Tuning;

/// How long successes can be taken for those of earlier calls, in milliseconds. A busy fleet has
/// its evidence within a second, and a lasting failure rate must become the usual one.
pub(super) const MAX_ONSET_MS: u64 = 5000;
/// The lead of the failures that chance rarely gives if a third of the calls fail.
const MIN_LEAD: u64 = 10;
/// The weight of a success of a client that has not failed during the onset. An outage reaches all
/// clients, so such a success suggests that only some of them are sick.
const UNHARMED_WEIGHT: u64 = 2;

/// The counted calls since the failure rate began to rise.
#[derive(Debug)]
pub(crate) struct Onset {
    began_at: ClusterTime,
    /// The usual failure rate at `began_at`.
    earlier_rate: f64,
    failures: u64,
    /// With their weights.
    successes: u64,
    /// The rule of the last run that speaks for an outage.
    met: Option<DecidingRule>,
}

impl Onset {
    pub(super) fn new(began_at: ClusterTime, earlier_rate: f64) -> Self {
        Self {
            began_at,
            earlier_rate,
            failures: 0,
            successes: 0,
            met: None,
        }
    }

    /// Counts a run whose successes come from a client that last failed at `failed_at`. `None`: the
    /// onset is over.
    pub(super) fn continued_by(mut self, run: &EndedRun, failed_at: ClusterTime) -> Option<Self> {
        let weight = if failed_at < self.began_at {
            UNHARMED_WEIGHT
        } else {
            1
        };
        self.failures = self.failures.saturating_add(run.failures);
        self.successes = self
            .successes
            .saturating_add(run.successes.saturating_mul(weight));
        let (failures, successes) = (self.failures as f64, self.successes as f64);
        (self.lasts(run.called_at) && failures > SPIKE_SHARE * (failures + successes)).then_some(self)
    }

    /// Notes a run for which the circuit waits, and which the failures of `calls` have continued.
    ///
    /// One log entry of a busy cluster has many reports, so most runs begin and end between two
    /// evaluations.
    pub(super) fn on_waiting(&mut self, run: &FleetRun, calls: &ReportedCalls, tuning: &Tuning) {
        let failures = run.counted as f64;
        // Without sampling, failures overtake the successes between them.
        let is_evident = run.is_sampled
            && run.witnesses >= tuning.witnesses
            && run.proven >= calls.limit
            && self.earlier_rate.powf(failures) <= tuning.chance;
        if is_evident && self.failures_lead(run.counted) {
            self.met = Some(run_rule(calls, run.counted));
        }
    }

    /// The rule that the fleet has met, if all successes since the onset can be those of earlier
    /// calls. `run`: the failures since the last success.
    pub(crate) fn outage(&self, run: u64, now: ClusterTime) -> Option<&DecidingRule> {
        self.met
            .as_ref()
            .filter(|_| self.lasts(now) && self.failures.saturating_add(run) > self.successes)
    }

    fn failures_lead(&self, run: u64) -> bool {
        self.failures.saturating_add(run).saturating_sub(self.successes) >= MIN_LEAD
    }

    fn lasts(&self, at: ClusterTime) -> bool {
        at < self.began_at.plus_ms(MAX_ONSET_MS)
    }
}
