//! One evaluation of one circuit, and the questions that its rules share.

mod opening;
mod probes;
mod rates;
mod suspended_count;
mod suspensions;

use brama_core::ClusterTime;
use brama_core::controller::decision::Action;
use brama_core::machine::ControlledCircuit;

use crate::table::Table;
use crate::table::client::Client;
use crate::table::fleet_run::Start;
use crate::tuning::{OUTLIER, REPORT_TIME};
use crate::{Reason, Tuning};

/// One evaluation of one circuit. It collects the actions of the rules.
pub(crate) struct Evaluation<'a> {
    pub(crate) table: &'a Table,
    pub(crate) circuit: &'a ControlledCircuit<'a>,
    pub(crate) tuning: &'a Tuning,
    pub(crate) now: ClusterTime,
    pub(crate) actions: Vec<(Action, Reason)>,
    /// With `adaptive`: the share of failures that an overload explains.
    pub(crate) failures_of_load: f64,
    /// With `adaptive`: the current time of a success in the fleet, in seconds.
    pub(crate) latency: f64,
    /// With `adaptive`: whether the circuit has had regular successes.
    pub(crate) has_regular_successes: bool,
    pub(crate) wake_at: Option<ClusterTime>,
}

impl<'a> Evaluation<'a> {
    pub(crate) fn new(
        table: &'a Table,
        circuit: &'a ControlledCircuit,
        tuning: &'a Tuning,
        now: ClusterTime,
    ) -> Self {
        Self {
            table,
            circuit,
            tuning,
            now,
            actions: Vec::new(),
            failures_of_load: 0.0,
            latency: 0.0,
            has_regular_successes: false,
            wake_at: None,
        }
    }

    pub(crate) fn act(&mut self, action: Action, reason: Reason) {
        self.actions.push((action, reason));
    }

    /// Whether the time `at` has come. If not, the circuit is evaluated again then.
    pub(crate) fn has_come(&mut self, at: ClusterTime) -> bool {
        if self.now < at {
            self.wake_at = self.wake_at.into_iter().chain([at]).min();
        }
        at <= self.now
    }

    /// As [`Evaluation::has_come`], for the last moment at which a decision is applied before `at`.
    pub(crate) fn is_near(&mut self, at: ClusterTime) -> bool {
        self.has_come(ClusterTime::from_micros(
            at.as_micros().saturating_sub(1000 * self.tuning.round_trip_ms),
        ))
    }

    /// When clients have been able to report for `ms` milliseconds since `from`. Each rule that
    /// concludes anything from silence uses it.
    pub(crate) fn silence_ends(&self, from: ClusterTime, ms: u64) -> ClusterTime {
        self.circuit.stalls.deadline(from, ms)
    }

    pub(crate) fn clients(&self) -> impl Iterator<Item = (u128, &'a Client)> + use<'a> {
        self.table.clients.iter().map(|(id, client)| (*id, &**client))
    }

    /// Whether the usual failure rate cannot explain a run: `usual^failures <= chance`.
    pub(crate) fn is_no_chance(&self, failures: u64) -> bool {
        let (usual, failures) = (&self.table.usual_failures, failures as f64);
        // During an incident, the recent runs are those of the incident.
        let needs_longer_run = self.circuit.policy.adaptive && self.circuit.shed.is_none();
        usual.highest().powf(failures) <= self.tuning.chance
            && (!needs_longer_run || usual.is_unusual(failures))
    }

    /// With `adaptive`: whether neither wrong requests, nor the stray failures of the fleet, nor
    /// its load explain the run of this client.
    pub(crate) fn fails_alone(&self, client: &Client) -> bool {
        let Some(run) = &client.run else { return true };
        let stray = &self.table.stray_failures;
        let failures = (run.failures - run.invalid) as f64;
        let meets_rule = run.rule.as_ref().is_none_or(|rule| failures >= rule.threshold);
        // The successes of long calls are still on their way, and a probe would take as long.
        // The fleet bounds that time, or one wrong time would keep a sick client calling.
        let latency = match client.load.latency > 0.0 {
            true => client.load.latency.min((OUTLIER * self.latency).max(REPORT_TIME)),
            false => self.latency,
        };
        let lasts = latency < REPORT_TIME || client.failed_at.since(run.began_at).as_secs_f64() >= latency;
        // When all clients begin to fail often, the usual rate is outdated. But if nobody succeeds,
        // a suspension spares the dependency, and with quick calls a wrong one ends soon.
        let is_quick = latency < REPORT_TIME && !run.has_timeouts;
        let meanwhile = match is_quick && self.table.run.length() >= run.failures {
            true => 0.0,
            false => self.table.stray_calls.failure_rate_since(run.stray_calls),
        };
        let usual = stray.highest().max(meanwhile).max(self.failures_of_load);
        meets_rule && lasts && stray.is_unusual(failures) && usual.powf(failures) <= self.tuning.chance
    }

    pub(crate) fn present(&self) -> impl Iterator<Item = (u128, &'a Client)> {
        self.clients().filter(|(_, client)| self.is_present(client))
    }

    pub(crate) fn is_present(&self, client: &Client) -> bool {
        let (run, tuning) = (&self.table.run, self.tuning);
        let has_had_no_time = |began_at: ClusterTime| {
            self.now < self.silence_ends(began_at, tuning.min_silence_ms)
                && began_at < self.silence_ends(client.reported_at, tuning.max_silence_ms)
        };
        self.now < self.silence_ends(client.reported_at, client.overdue_ms(tuning))
            || matches!(run.start(), Start::WithoutSampling(at) if has_had_no_time(at))
    }

    /// Until when a success of a client can be expected. An adaptive circuit waits twice as long,
    /// because its stop ends the suspensions, and the sick clients then take the trickle.
    pub(crate) fn expected_until(&self, client: &Client) -> ClusterTime {
        let factor = 1 + u64::from(self.circuit.policy.adaptive);
        self.silence_ends(client.reported_at, factor * client.overdue_ms(self.tuning))
    }

    pub(crate) fn is_suspended(&self, id: u128) -> bool {
        self.circuit.suspended.contains_key(&id)
    }

    pub(crate) fn is_sick(&self, id: u128, client: &Client) -> bool {
        client.met_rule().is_some() || self.is_suspended(id)
    }

    pub(crate) fn healthy(&self) -> impl Iterator<Item = (u128, &'a Client)> {
        self.clients().filter(|(id, client)| {
            client.successes > 0
                && client.failures() <= 1
                && (self.is_present(client) || self.now < self.expected_until(client))
                && !self.is_sick(*id, client)
        })
    }

    /// Whether further outcomes can be expected of `clients`, which must be present.
    pub(crate) fn make_calls(&self, mut clients: impl Iterator<Item = (u128, &'a Client)>) -> bool {
        let mut successes = 0;
        clients.any(|(_, client)| {
            successes += client.successes.min(self.tuning.busy_successes);
            successes >= self.tuning.busy_successes || client.is_steady(self.tuning)
        })
    }
}
