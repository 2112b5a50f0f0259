//! One evaluation of the rules for one circuit. It collects the actions to propose, and has the
//! checks that several rules share. The modules have the rules.

mod opening;
mod probes;
mod rates;
mod single_client;
mod suspended_count;
mod suspensions;

use brama_core::ClusterTime;
use brama_core::controller::decision::Action;
use brama_core::machine::ControlledCircuit;

use crate::table::Table;
use crate::table::client::Client;
use crate::table::fleet_run::Start;
use crate::verdict::Verdict;
use crate::{Reason, Tuning};

/// An adaptive circuit waits this many times as long for the success of a client, because its stop
/// ends the suspensions, and the sick clients then take the probe traffic.
const ADAPTIVE_WAIT_FACTOR: u64 = 2;
/// The most failures in a row of a healthy client. One failure can be chance.
const MAX_HEALTHY_FAILURES: u64 = 1;

/// One evaluation of one circuit. It collects the actions of the rules.
pub(crate) struct Evaluation<'a> {
    pub(crate) table: &'a Table,
    pub(crate) circuit: &'a ControlledCircuit<'a>,
    pub(crate) tuning: &'a Tuning,
    pub(crate) now: ClusterTime,
    /// With `adaptive`: the share of failures that an overload explains.
    pub(crate) failures_of_load: f64,
    /// With `adaptive`: the current time of a success in the fleet, in seconds.
    pub(crate) latency: f64,
    /// Whether the circuit has had regular successes.
    pub(crate) has_regular_successes: bool,
    actions: Vec<(Action, Reason)>,
    /// The earliest time that a rule has scheduled.
    next_at: Option<ClusterTime>,
}

pub(crate) struct Outcome {
    pub(crate) actions: Vec<(Action, Reason)>,
    /// When the circuit must be evaluated again, even without a report.
    pub(crate) next_at: Option<ClusterTime>,
}

// The effects.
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
            failures_of_load: 0.0,
            latency: 0.0,
            has_regular_successes: false,
            actions: Vec::new(),
            next_at: None,
        }
    }

    /// Adds an action for the leader to propose.
    pub(crate) fn act(&mut self, action: Action, reason: Reason) {
        self.actions.push((action, reason));
    }

    /// Has the circuit evaluated again at `at`, at the latest. A time that has come has no effect.
    pub(crate) fn schedule(&mut self, at: ClusterTime) {
        if self.now < at {
            self.next_at = Some(self.next_at.map_or(at, |earlier| earlier.min(at)));
        }
    }

    /// Ends the evaluation. A circuit with actions stays due until they are applied.
    pub(crate) fn finish(self) -> Outcome {
        Outcome {
            next_at: if self.has_acted() {
                Some(self.now)
            } else {
                self.next_at
            },
            actions: self.actions,
        }
    }
}

// The questions.
impl<'a> Evaluation<'a> {
    pub(crate) fn has_acted(&self) -> bool {
        !self.actions.is_empty()
    }

    /// The verdict of a rule that applies from `at` on.
    pub(crate) fn met_from(&self, at: ClusterTime) -> Verdict {
        Verdict::from_time(at, self.now)
    }

    /// The verdict of a rule whose decision must be applied by `at`. It is met one round trip
    /// earlier.
    pub(crate) fn met_shortly_before(&self, at: ClusterTime) -> Verdict {
        let round_trip_us = 1000 * self.tuning.round_trip_ms;
        self.met_from(ClusterTime::from_micros(
            at.as_micros().saturating_sub(round_trip_us),
        ))
    }

    /// When clients have been able to report for `ms` milliseconds since `from`. Each rule that
    /// concludes anything from silence uses it.
    pub(crate) fn silence_ends(&self, from: ClusterTime, ms: u64) -> ClusterTime {
        self.circuit.stalls.deadline(from, ms)
    }

    /// All clients that have a row, with their sessions.
    pub(crate) fn clients(&self) -> impl Iterator<Item = (u128, &'a Client)> + use<'a> {
        self.table.clients.iter().map(|(id, client)| (*id, &**client))
    }

    /// Whether the usual failure rate cannot explain a run: `usual^failures <= chance`.
    pub(crate) fn is_significant(&self, failures: u64) -> bool {
        let (usual, failures) = (&self.table.usual_failures, failures as f64);
        // During an incident, the recent runs are those of the incident.
        let needs_longer_run = self.circuit.policy.adaptive && self.circuit.shed.is_none();
        usual.highest().powf(failures) <= self.tuning.chance
            && (!needs_longer_run || usual.is_unusual(failures))
    }

    /// The clients that [are present](Self::is_present).
    pub(crate) fn present(&self) -> impl Iterator<Item = (u128, &'a Client)> {
        self.clients().filter(|(_, client)| self.is_present(client))
    }

    /// Whether the next report of a client is not overdue.
    pub(crate) fn is_present(&self, client: &Client) -> bool {
        self.now < self.silence_ends(client.reported_at, client.overdue_ms(self.tuning))
            || self.awaits_first_sample(client)
    }

    /// Whether sampling has begun so recently that this client has had no time to report.
    fn awaits_first_sample(&self, client: &Client) -> bool {
        let Start::WithoutSampling(began_at) = self.table.run.start else {
            return false;
        };
        self.now < self.silence_ends(began_at, self.tuning.min_silence_ms)
            && began_at < self.silence_ends(client.reported_at, self.tuning.max_silence_ms)
    }

    /// Until when a success of a client can be expected.
    pub(crate) fn expected_until(&self, client: &Client) -> ClusterTime {
        let factor = if self.circuit.policy.adaptive {
            ADAPTIVE_WAIT_FACTOR
        } else {
            1
        };
        self.silence_ends(client.reported_at, factor * client.overdue_ms(self.tuning))
    }

    pub(crate) fn is_suspended(&self, id: u128) -> bool {
        self.circuit.suspended.contains_key(&id)
    }

    /// Whether the run of a client meets a rule, or the client is suspended.
    pub(crate) fn is_sick(&self, id: u128, client: &Client) -> bool {
        client.met_rule().is_some() || self.is_suspended(id)
    }

    /// The clients that have had a success, and of which another one can be expected.
    pub(crate) fn healthy(&self) -> impl Iterator<Item = (u128, &'a Client)> {
        self.clients().filter(|(id, client)| {
            client.successes > 0
                && client.failures() <= MAX_HEALTHY_FAILURES
                && (self.is_present(client) || self.now < self.expected_until(client))
                && !self.is_sick(*id, client)
        })
    }

    /// Whether further outcomes can be expected of `clients`, which must be present.
    pub(crate) fn are_calling(&self, mut clients: impl Iterator<Item = (u128, &'a Client)>) -> bool {
        let mut successes = 0;
        clients.any(|(_, client)| {
            successes += client.successes.min(self.tuning.busy_successes);
            successes >= self.tuning.busy_successes || client.is_steady(self.tuning)
        })
    }
}
