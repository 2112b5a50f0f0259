//! Stops a fleet in which nothing succeeds, and lets a trickle of calls look for the recovery.

use brama_core::ClusterTime;
use brama_core::observation::ReportedCalls;
use brama_core::shedding::MAX_PAUSE_MS;

use super::allot::Demands;
use super::traffic::Traffic;
use super::{after, seconds};
use crate::judge::Judge;

/// The shortest run of picked failures that stops a fleet.
const MIN_RUN: u64 = 10;
/// A single client with a lower rate has a plain breaker: it has no load to shed.
const FEW_CALLS: f64 = 10.0;
/// The highest rate of the trickle.
pub(super) const TRICKLE: f64 = 4.0;
/// The pause after a failed call is this part of the age of the outage, and at most 3 s.
const PAUSE_PER_AGE: f64 = 0.3;
/// Calls that hang can be in a queue. It drains if the trickle is at most this part of the demand.
const DRAINING: f64 = 0.15;

#[derive(Debug)]
pub(super) struct Outage {
    since: ClusterTime,
    failed_at: ClusterTime,
    pub(super) has_success: bool,
}

impl Outage {
    pub(super) fn new(since: ClusterTime) -> Self {
        Self {
            since,
            failed_at: since,
            has_success: false,
        }
    }

    /// Returns whether the report has an outcome of the trickle.
    pub(super) fn count(&mut self, calls: &ReportedCalls, at: ClusterTime) -> bool {
        if calls.is_late || calls.summary.successes + calls.summary.failures == 0 {
            return false;
        }
        self.has_success = calls.summary.trailing_failures == 0;
        self.failed_at = at;
        true
    }

    /// The rate of the trickle now. It pauses after each failure, because a constant low share
    /// would leave long gaps by chance.
    pub(super) fn trickle(&self, judge: &mut Judge, demands: &Demands, traffic: &Traffic) -> f64 {
        let (age, longest) = (seconds(self.since, self.failed_at), MAX_PAUSE_MS as f64 / 1000.0);
        // It slows down later where breakers in the processes would send many probes.
        let own_pause = judge
            .circuit
            .policy
            .opening_ms(1)
            .map_or(f64::MAX, |ms| ms as f64 / 1000.0);
        let pause =
            (PAUSE_PER_AGE * age * (own_pause / demands.clients() / longest).min(1.0).powi(2)).min(longest);
        let steady = 1.0 / (pause + 1.0 / TRICKLE);
        if traffic.times_out {
            // The failure comes too late for a pause.
            steady
                .max((60.0 / age).min(1.0))
                .min(DRAINING * demands.total.max(1.0))
        } else if pause < 1.0 / TRICKLE {
            steady
        } else if judge.has_come(after(self.failed_at, pause)) {
            TRICKLE
        } else {
            0.0
        }
    }
}

impl Judge<'_> {
    /// Opens the circuit of a single client with few calls at `max_attempts`.
    pub(super) fn opens_for_single_client(&mut self) -> bool {
        let mut present = self.clients().filter(|(_, client)| self.is_present(client));
        let (Some((_, client)), None) = (present.next(), present.next()) else {
            return false;
        };
        drop(present);
        let has_few_calls = 1000.0 * client.rate() < FEW_CALLS || (client.successes as f64) < FEW_CALLS;
        let is_alone = self.table.clients.len() == 1 && self.circuit.policy.min_reporters <= 1;
        let rule = client
            .met_rule()
            .filter(|_| has_few_calls && is_alone && self.circuit.shed.is_none());
        rule.inspect(|rule| self.open(Some((*rule).clone()))).is_some()
    }

    /// Whether the failures since the last success are neither chance nor those of a few clients.
    pub(super) fn nothing_succeeds(&mut self, traffic: &Traffic, has_queue: bool) -> bool {
        let run = &self.table.run;
        let Some(began_at) = run.began_at else {
            return false;
        };
        // A limit drains a queue by itself, and a client with a longer timeout can still succeed.
        let timeout_ms = traffic.failed_timeout_ms;
        let is_early = traffic.times_out
            && (has_queue
                || self
                    .healthy()
                    .any(|(_, client)| client.load.timeout_ms > 2 * timeout_ms));
        if is_early
            && !self.has_come(began_at.plus_ms(timeout_ms.saturating_mul(2).min(self.tuning.max_silence_ms)))
        {
            return false;
        }
        let failing = || self.clients().filter(|(_, client)| client.failures() > 0).count();
        if run.failures >= MIN_RUN && failing().max(1) >= self.circuit.policy.min_reporters as usize {
            let is_certain = run.proven >= MIN_RUN && self.is_no_chance(run.counted);
            let is_alone = self.is_no_chance(run.failures) && !self.make_calls(self.healthy());
            if is_alone
                || (is_certain && self.has_witnesses())
                || self.has_come(began_at.plus_ms(self.tuning.max_silence_ms))
            {
                return true;
            }
        }
        !self.circuit.suspended.is_empty() && self.rule_if_none_works().is_some()
    }
}
