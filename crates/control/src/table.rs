//! The table of the clients of one circuit.

pub(crate) mod client;
mod eviction;
mod failure_rate;
pub(crate) mod load;
mod timeout;
pub(crate) mod window;

use std::collections::BTreeMap;

use brama_core::ClusterTime;
use brama_core::circuit::StateName;
use brama_core::controller::observation::{Observation, ReportedCalls};
use brama_core::limits::SESSION_IDLE_MS;
use brama_core::machine::ControlledCircuit;

use self::client::{Client, StrayCalls};
use self::eviction::ProvenClients;
use self::failure_rate::{EndedRun, FailureRate};
use self::window::WindowClock;
use crate::Tuning;
use crate::tuning::REPORT_TIME;

/// The time between two searches for sessions that have ended, in milliseconds.
const SWEEP_MS: u64 = 60_000;

#[derive(Debug, Default)]
pub(crate) struct Table {
    /// The rows, by the session of each client.
    pub(crate) clients: BTreeMap<u128, Box<Client>>,
    /// The sum of [`Client::bytes`].
    row_bytes: usize,
    proven: ProvenClients,
    /// The number of reports for this circuit. Each sweep halves it.
    reports: u64,
    /// The share of the recent reports whose clients had no row, once rows were removed.
    missed_share: Option<f64>,
    /// When the circuit is evaluated next. Only a new table has no such time.
    pub(crate) due_at: Option<ClusterTime>,
    /// The time of the first observation.
    pub(crate) began_at: Option<ClusterTime>,
    sweep_at: ClusterTime,
    generation: u64,
    /// When the circuit left the closed state.
    pub(crate) outage_since: Option<ClusterTime>,
    /// Counts the reports that show a success of just now.
    pub(crate) successes: u64,
    /// The share of failures among the calls that count for runs, before the current run.
    pub(crate) usual_failures: FailureRate,
    /// The share of failures among the calls of the clients that also have successes.
    pub(crate) stray_failures: FailureRate,
    /// The calls of the clients that work, against which a run of one client is evaluated.
    pub(crate) stray_calls: StrayCalls,
    pub(crate) run: FleetRun,
    pub(crate) window: WindowClock,
}

/// The failures since the last success of any caller.
#[derive(Debug, Default)]
pub(crate) struct FleetRun {
    pub(crate) began_at: Option<ClusterTime>,
    /// Whether the first failure was not sampled. The circuit can have been calm then: without
    /// samples, a client is silent until its regular report.
    pub(crate) began_unsampled: bool,
    /// The failures that the state machine counts.
    pub(crate) counted: u64,
    /// Whether the last failure was sampled. Successes are then reported as fast as failures.
    pub(crate) is_sampled: bool,
    /// The part of `counted` that comes from proven clients and from the plain API.
    pub(crate) proven: u64,
    /// All failures, also of suspended clients and of calls that were not sampled.
    pub(crate) failures: u64,
    /// When `failures` reached the limit of their rule.
    pub(crate) met_at: Option<ClusterTime>,
    /// Whether the run has stopped an adaptive fleet.
    pub(crate) has_stopped: bool,
}

impl FleetRun {
    /// The length of the run by the count that has more. In a large fleet, late reports of earlier
    /// successes keep resetting `failures`.
    pub(crate) fn length(&self) -> u64 {
        self.failures.max(self.counted)
    }
}

impl Table {
    /// Returns whether the circuit must be evaluated. `is_stopped`: whether it is adaptive, and
    /// admits only a trickle.
    pub(crate) fn observe(&mut self, observation: &Observation, is_stopped: bool, tuning: &Tuning) -> bool {
        self.began_at.get_or_insert(observation.at);
        let has_changed =
            std::mem::replace(&mut self.generation, observation.generation) != observation.generation;
        if observation.state != StateName::Closed {
            self.outage_since.get_or_insert(observation.at);
        } else if has_changed {
            self.on_closed(is_stopped);
        }
        let Some(calls) = &observation.calls else {
            return true;
        };
        self.window
            .count_clients(&self.clients, calls, tuning, observation.at);
        self.reports += 1;
        let is_new = calls.client.is_some_and(|id| self.take_row(id));
        let is_suspect = self.count(calls, is_stopped, observation.at, tuning);
        let row = calls.client.and_then(|id| self.clients.get(&id));
        self.row_bytes += row.map_or(0, |client| client.bytes());
        has_changed
            || self.due_at.is_none()
            || observation.is_waiting
            || (is_suspect && observation.state == StateName::Closed)
            || ((is_new || calls.is_probe) && observation.state == StateName::HalfOpen)
    }

    /// Gives a client a row, which is not in `row_bytes` afterwards. Returns whether it is new.
    fn take_row(&mut self, id: u128) -> bool {
        self.count_miss(id);
        if let Some(client) = self.clients.get(&id) {
            self.row_bytes -= client.bytes();
            return false;
        }
        let client = self.clients.entry(id).or_default();
        client.is_proven = self.proven.contains(id);
        !client.is_proven
    }

    /// Forgets the runs and the suspensions of the clients. [`Table::update`] restores a suspension
    /// that the state machine still has.
    fn on_closed(&mut self, is_stop: bool) {
        // A stop raises the generation too. If it is wrong, its run shows the new failure rate.
        let counted = if is_stop { self.run.counted } else { 0 };
        (self.outage_since, self.run, self.proven) = Default::default();
        (self.run.counted, self.run.has_stopped) = (counted, is_stop);
        for client in self.clients.values_mut() {
            (client.run, client.suspension, client.recent) = Default::default();
            (client.is_proven, client.needs_pause) = (false, false);
        }
        self.count_row_bytes();
    }

    /// Returns whether the calls can lead to a suspension or an opening.
    fn count(&mut self, calls: &ReportedCalls, is_trickle: bool, at: ClusterTime, tuning: &Tuning) -> bool {
        let (summary, is_closed) = (&calls.summary, self.outage_since.is_none());
        let mut plain = Client::default();
        let client = calls
            .client
            .map_or(&mut plain, |id| self.clients.entry(id).or_default());
        // With `adaptive`, the answer to a wrong request says nothing against the dependency.
        let invalid = calls.adaptive.map_or(0, |details| details.invalid);
        let trailing_failures = summary.trailing_failures.saturating_sub(invalid);
        let took_us = calls
            .adaptive
            .and_then(|details| details.load)
            .map_or(0, |load| load.success_us);
        let called_at = ClusterTime::from_micros(
            at.as_micros()
                .saturating_sub(took_us + (1e6 * REPORT_TIME) as u64),
        );
        if summary.successes > 0 && !calls.is_late && client.suspension.is_none() {
            let earlier = client.run.as_ref().map_or(0, |run| run.failures - run.invalid);
            let failures = (summary.failures - summary.trailing_failures).saturating_sub(invalid);
            let run = EndedRun {
                failures: earlier + failures,
                successes: summary.successes,
                began_at: client.run.as_ref().map_or(at, |run| run.began_at),
                called_at,
            };
            self.stray_failures.count(&run, tuning);
            self.stray_calls.failures += run.failures;
        }
        client.on_report(calls, at);
        // After a closing, late failures are those of the outage, or the probes of a suspension.
        let was_suspended = calls.is_suspended || client.suspension.is_some();
        if calls.is_late && is_closed && !was_suspended {
            return false;
        }
        client.is_proven |= summary.successes > 0 || calls.client.is_none();
        // A failure brings earlier successes along, and those that are not sampled can be old.
        let (successes, counted) = match calls.picked {
            _ if calls.is_late || !is_closed => (0, 0),
            Some(picked) => (picked.calls - picked.failures - picked.slow, picked.failures),
            None if summary.trailing_failures > 0 => (0, summary.trailing_failures),
            None => (summary.successes, 0),
        };
        if successes > 0 {
            let FleetRun {
                counted: failures,
                began_at,
                ..
            } = std::mem::take(&mut self.run);
            let began_at = began_at.unwrap_or(at);
            self.usual_failures.count(
                &EndedRun {
                    failures,
                    successes,
                    began_at,
                    called_at,
                },
                tuning,
            );
            self.successes += u64::from(calls.client.is_some());
            self.stray_calls.successes += successes;
        } else if summary.successes > 0 {
            (self.run.failures, self.run.met_at, self.run.has_stopped) = (0, None, false);
        }
        self.run.has_stopped &= invalid == 0 || calls.is_late;
        let counted = if calls.is_suspended {
            0
        } else {
            counted.saturating_sub(invalid)
        };
        let has_failed = summary.trailing_failures > 0 || summary.slow > 0;
        if has_failed {
            // The failures of a trickle are those of the outage.
            (client.failed_at, client.needs_pause) = (at, !is_trickle);
        }
        if summary.trailing_failures > 0 {
            let own = client.on_failures(calls, self.successes, self.stray_calls, at);
            own.witness_of = (counted > 0).then_some(self.successes).or(own.witness_of);
        }
        if trailing_failures > 0 {
            let run = &mut self.run;
            if run.began_at.is_none() {
                run.began_at = Some(at);
                run.began_unsampled =
                    calls.adaptive.is_none() && calls.picked.is_some_and(|picked| picked.calls == 0);
            }
            run.counted += counted;
            run.is_sampled = calls.picked.is_some();
            run.proven += if client.is_proven { counted } else { 0 };
            run.failures += trailing_failures;
            run.met_at = run.met_at.or((run.failures >= calls.limit).then_some(at));
        }
        self.window.count(&mut client.recent, calls, at);
        let has_own_rate = calls.window_per_client && client.recent.has_bad_calls(tuning);
        let is_sick = client.met_rule().is_some() || was_suspended || has_own_rate;
        (has_failed && (is_sick || self.run.met_at == Some(at)))
            || (was_suspended && client.needs_pause && client.is_rejecting)
    }

    /// Learns the suspensions from the replicated state, and forgets the sessions that have ended.
    /// Returns when the next sweep is due. `None`: the table is empty.
    pub(crate) fn update(
        &mut self,
        circuit: &ControlledCircuit,
        tuning: &Tuning,
        now: ClusterTime,
    ) -> Option<ClusterTime> {
        for (id, suspended) in circuit.suspended {
            if let Some(client) = self.clients.get_mut(id) {
                self.row_bytes -= client.bytes();
                client.suspension.take_if(|last| last.0 != suspended.since);
                client
                    .suspension
                    .get_or_insert_with(|| Box::new((suspended.since, suspended.rule.clone())));
                // A failure during a pause is that of an earlier call. Clocks differ a little.
                let early_ms = tuning.round_trip_ms.min(suspended.pause_ms / 2);
                client.needs_pause &= !suspended.is_paused(client.failed_at.plus_ms(early_ms));
                self.row_bytes += client.bytes();
            }
        }
        if self.sweep_at == ClusterTime::ZERO {
            self.recall_callers(circuit, tuning, now);
        }
        if now >= self.sweep_at {
            self.sweep_at = now.plus_ms(SWEEP_MS);
            self.clients
                .retain(|_, client| now < circuit.stalls.deadline(client.reported_at, SESSION_IDLE_MS));
            self.clients.values_mut().for_each(|client| client.age());
            self.proven.age();
            self.reports /= 2;
            self.count_row_bytes();
        }
        (!self.clients.is_empty()).then_some(self.sweep_at)
    }

    /// Gives a new table the clients that worked right before a restart of all nodes. Without them,
    /// the first client to return would seem to be alone.
    fn recall_callers(&mut self, circuit: &ControlledCircuit, tuning: &Tuning, now: ClusterTime) {
        for (id, at) in circuit.last_callers() {
            let may_return = circuit.stalls.last_end().is_some_and(|end| at < end)
                && now < circuit.stalls.deadline(at, tuning.max_silence_ms);
            if may_return {
                self.clients
                    .entry(id)
                    .or_insert_with(|| Box::new(Client::recalled(at, tuning)));
            }
        }
    }
}
