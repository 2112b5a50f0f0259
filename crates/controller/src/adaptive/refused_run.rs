//! Detects an outage in which all new calls are refused, while older calls still succeed and so
//! keep resetting the count of consecutive failures.

use brama_core::ClusterTime;
use brama_core::controller::observation::AdaptiveCalls;

use super::numbers::CHANCE_CALLS;
use super::tally::Tally;
use super::{Fleet, seconds};
use crate::evaluation::Evaluation;

/// The fewest refusals that stop a fleet. It is more than a run needs, because successes still
/// arrive.
const MIN_OUTAGE_REFUSALS: f64 = 40.0;
/// The shortest time in which the refusals of an outage come, in seconds. A blip is shorter.
const MIN_REFUSED_TIME: f64 = 1.0;
/// A wrong stop lasts as long as a call. So failures must go on for this part of the latency.
pub(super) const BLIP_OF_LATENCY: f64 = 0.25;
/// The dependency accepts nothing while `accepted <= ACCEPTED_PER_REFUSAL * refusals`. A call that
/// is about to be refused runs too.
const ACCEPTED_PER_REFUSAL: f64 = 0.02;
/// The part of the clients that must have been refused. A long call is reported only at its end.
const REFUSED_CLIENTS_SHARE: f64 = 0.8;

/// The calls that have begun since the dependency last accepted some.
#[derive(Debug, Default)]
pub(super) struct RefusedRun {
    since: ClusterTime,
    refused_at: ClusterTime,
    /// The failures that are neither timeouts nor throttled.
    refusals: f64,
    /// `successes + change of the running calls`. That leaves out the calls which began earlier.
    accepted: f64,
}

impl RefusedRun {
    /// Counts a report with the calls of one client between `from` and `at`.
    pub(super) fn count(
        &mut self,
        new: &Tally,
        wrong: u64,
        details: &AdaptiveCalls,
        from: ClusterTime,
        at: ClusterTime,
    ) {
        let refusals = new.failures - new.throttled - details.timeouts as f64;
        if self.refusals == 0.0 || self.accepted >= self.accepted_by_chance() {
            *self = Self {
                since: at,
                refused_at: at,
                refusals: f64::from(refusals > 0.0),
                accepted: 0.0,
            };
        } else if from >= self.since {
            self.accepted = (self.accepted + new.successes + wrong as f64 + new.begun).max(0.0);
            if refusals > 0.0 {
                self.refused_at = at;
                self.refusals += refusals;
            }
        }
    }

    /// The calls that a dead dependency can seem to accept.
    fn accepted_by_chance(&self) -> f64 {
        CHANCE_CALLS + ACCEPTED_PER_REFUSAL * self.refusals
    }

    /// Whether the refusals are neither a blip, nor chance, nor those of a few clients.
    pub(super) fn is_outage(&self, fleet: &Fleet, evaluation: &Evaluation) -> bool {
        let traffic = fleet.traffic;
        // Only clients that state times count their running calls.
        if traffic.latency == 0.0 {
            return false;
        }
        let longest_blip = MIN_REFUSED_TIME.max(BLIP_OF_LATENCY * traffic.latency);
        self.refusals >= MIN_OUTAGE_REFUSALS
            && self.accepted <= ACCEPTED_PER_REFUSAL * self.refusals
            && seconds(self.since, self.refused_at) >= longest_blip
            && evaluation.is_significant(self.refusals as u64)
            && self.hits_whole_fleet(evaluation)
    }

    fn hits_whole_fleet(&self, evaluation: &Evaluation) -> bool {
        let failing = (evaluation.present()).filter(|(_, client)| client.failed_at >= self.since);
        let least = evaluation.circuit.policy.min_reporters.max(1).into();
        failing.count() as f64 >= (REFUSED_CLIENTS_SHARE * evaluation.present().count() as f64).max(least)
    }
}
