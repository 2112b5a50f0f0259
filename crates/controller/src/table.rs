//! The table of the clients of one circuit, with the recent successes and failures of each. The
//! rules read it to tell a few broken clients from a broken dependency.

pub(crate) mod client;
mod eviction;
mod failure_rate;
pub(crate) mod fleet_run;
pub(crate) mod load;
mod proven;
mod returns;
pub(crate) mod run;
mod timeout;
pub(crate) mod window;

use std::collections::BTreeMap;

use brama_core::ClusterTime;
use brama_core::circuit::StateName;
use brama_core::controller::observation::{Observation, ReportedCalls};
use brama_core::limits::SESSION_IDLE_MS;
use brama_core::machine::ControlledCircuit;

use self::client::{Client, Suspension};
use self::failure_rate::{EndedRun, FailureRate};
use self::fleet_run::{FleetRun, NewFailures};
use self::proven::ProvenClients;
use self::returns::Returns;
use self::run::StrayCalls;
use self::window::WindowClock;
use crate::Tuning;
use crate::tuning::REPORT_TIME;

/// The time between two searches for sessions that have ended, in milliseconds. A search reads all
/// rows, so it is rare.
const SWEEP_MS: u64 = 60_000;

/// What the reports say about the clients of one circuit.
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
    /// The time of the next sweep. Zero: the table has not been updated yet.
    sweep_at: ClusterTime,
    /// The generation of the circuit at the last observation.
    pub(crate) generation: u64,
    /// When the circuit left the closed state.
    pub(crate) outage_since: Option<ClusterTime>,
    /// The number of reports that have ended the run of the fleet with a client's success.
    pub(crate) successes: u64,
    /// The share of failures among the calls that count for runs, before the current run.
    pub(crate) usual_failures: FailureRate,
    /// The share of failures among the calls of the clients that also have successes.
    pub(crate) stray_failures: FailureRate,
    /// The calls of the clients that work, against which a run of one client is evaluated.
    pub(crate) stray_calls: StrayCalls,
    pub(crate) run: FleetRun,
    pub(crate) window: WindowClock,
    pub(crate) returns: Returns,
}

/// The outcomes of a report that the state machine counts for the run of the fleet.
#[derive(Default)]
struct CountedCalls {
    successes: u64,
    failures: u64,
}

impl CountedCalls {
    fn of(calls: &ReportedCalls, is_closed: bool) -> Self {
        if calls.is_late || !is_closed {
            return Self::default();
        }
        let summary = &calls.summary;
        let (successes, failures) = match calls.sampled {
            Some(sample) => (sample.calls - sample.failures - sample.slow, sample.failures),
            // A failure brings earlier successes along, and those can be old.
            None if summary.trailing_failures > 0 => (0, summary.trailing_failures),
            None => (summary.successes, 0),
        };
        let failures = match calls.is_suspended {
            true => 0,
            false => failures.saturating_sub(calls.wrong.failures),
        };
        Self { successes, failures }
    }
}

/// The earliest time at which the last success of a report can have begun.
fn last_success_began_at(calls: &ReportedCalls, at: ClusterTime) -> ClusterTime {
    let load = calls.adaptive.and_then(|details| details.load);
    let took_us = load.map_or(0, |load| load.success_us);
    let age_us = took_us + (1e6 * REPORT_TIME) as u64;
    ClusterTime::from_micros(at.as_micros().saturating_sub(age_us))
}

/// The run of one client that the successes of its report end.
fn ended_run(client: &Client, calls: &ReportedCalls, at: ClusterTime) -> EndedRun {
    let summary = &calls.summary;
    let in_report = (summary.failures - summary.trailing_failures).saturating_sub(calls.wrong.failures);
    EndedRun {
        failures: client.failures() + in_report,
        successes: summary.successes,
        began_at: client.run.as_ref().map_or(at, |run| run.began_at),
        called_at: last_success_began_at(calls, at),
    }
}

impl Table {
    /// Counts an observation, and returns whether the circuit must be evaluated. `is_stopped`:
    /// whether the circuit is adaptive, and admits only probe traffic.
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
        if self.run.has_stopped && calls.wrong.failures > 0 && !calls.is_late {
            self.end_runs_of_stop();
        }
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

    /// The answer to a client error ends a stop. The failures of that outage must not begin the
    /// next one.
    fn end_runs_of_stop(&mut self) {
        self.run = FleetRun::default();
        self.clients.values_mut().for_each(|client| client.run = None);
        self.count_row_bytes();
    }

    /// Gives a client a row, which is not in `row_bytes` afterwards. Returns whether the client is
    /// new.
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

    /// Begins a generation of a closed circuit. A stop begins one too.
    ///
    /// The table forgets the runs and the suspensions of the clients. [`Table::update`] restores a
    /// suspension that the state machine still has.
    fn on_closed(&mut self, is_stop: bool) {
        self.run = match is_stop {
            true => self.run.after_stop(),
            false => FleetRun::default(),
        };
        self.outage_since = None;
        self.proven = ProvenClients::default();
        self.clients.values_mut().for_each(|client| client.on_closed());
        self.count_row_bytes();
    }

    /// Counts the calls of a report. Returns whether they can lead to a pause or an opening.
    fn count(&mut self, calls: &ReportedCalls, is_stopped: bool, at: ClusterTime, tuning: &Tuning) -> bool {
        let summary = &calls.summary;
        let is_closed = self.outage_since.is_none();
        // A caller of the plain API has no row.
        let mut plain_caller = Client::default();
        let client = match calls.client {
            Some(id) => self.clients.entry(id).or_default(),
            None => &mut plain_caller,
        };

        if summary.successes > 0 && !calls.is_late && client.suspension.is_none() {
            let ended = ended_run(client, calls, at);
            self.stray_failures.count(&ended, tuning);
            self.stray_calls.failures += ended.failures;
        }
        let has_returned = calls.adaptive.is_some() && self.returns.count(client, calls, at);
        client.on_report(calls, at);
        // After a closing, late failures are those of the outage, or the probes of a suspension.
        let was_suspended = calls.is_suspended || client.suspension.is_some();
        if calls.is_late && is_closed && !was_suspended {
            return false;
        }
        client.is_proven |= summary.successes > 0 || calls.client.is_none();

        // Successes end the run of the fleet.
        let counted = CountedCalls::of(calls, is_closed);
        if counted.successes > 0 {
            let run = std::mem::take(&mut self.run);
            let ended = EndedRun {
                failures: run.counted,
                successes: counted.successes,
                began_at: run.began_at().unwrap_or(at),
                called_at: last_success_began_at(calls, at),
            };
            self.usual_failures.count(&ended, tuning);
            self.successes += u64::from(calls.client.is_some());
            self.stray_calls.successes += counted.successes;
        } else if summary.successes > 0 {
            self.run.on_uncounted_success();
        }

        // The last failures continue the runs of the client and of the fleet.
        let has_failed = summary.trailing_failures > 0 || summary.slow > 0;
        if has_failed {
            client.failed_at = at;
            // The failures during a stop are those of the outage.
            client.needs_pause = !is_stopped;
        }
        if summary.trailing_failures > 0 {
            let own = client.on_failures(calls, self.successes, self.stray_calls, at);
            if counted.failures > 0 {
                own.failed_in_run = Some(self.successes);
            }
        }
        let failures = NewFailures {
            all: summary.trailing_failures.saturating_sub(calls.wrong.failures),
            counted: counted.failures,
            are_proven: client.is_proven,
        };
        if failures.all > 0 {
            self.run.on_failures(&failures, calls, at);
        }
        self.window.count(&mut client.recent, calls, at);

        let has_own_rate = calls.window_per_client && client.recent.has_bad_calls(tuning);
        let is_sick = client.met_rule().is_some() || was_suspended || has_own_rate;
        let meets_rule = has_failed && (is_sick || self.run.met_at == Some(at));
        let awaits_pause = was_suspended && client.needs_pause && client.is_rejecting;
        meets_rule || awaits_pause || has_returned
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
                client.suspension.take_if(|last| last.since != suspended.since);
                client.suspension.get_or_insert_with(|| {
                    Box::new(Suspension {
                        since: suspended.since,
                        rule: suspended.rule.clone(),
                    })
                });
                // A failure during a pause is that of an earlier call. Clocks differ a little, so
                // the last round trip of the pause does not count, up to half of the pause.
                let early_ms = tuning.round_trip_ms.min(suspended.pause_ms / 2);
                client.needs_pause &= !suspended.is_paused(client.failed_at.plus_ms(early_ms));
                self.row_bytes += client.bytes();
            }
        }
        if self.sweep_at == ClusterTime::ZERO {
            self.recall_callers(circuit, tuning, now);
        }
        if now >= self.sweep_at {
            self.sweep(circuit, now);
        }
        (!self.clients.is_empty()).then_some(self.sweep_at)
    }

    /// Removes the sessions that have ended, and halves the weight of all earlier reports.
    fn sweep(&mut self, circuit: &ControlledCircuit, now: ClusterTime) {
        self.sweep_at = now.plus_ms(SWEEP_MS);
        self.clients
            .retain(|_, client| now < circuit.stalls.deadline(client.reported_at, SESSION_IDLE_MS));
        self.clients.values_mut().for_each(|client| client.age());
        self.proven.age();
        self.reports /= 2;
        self.count_row_bytes();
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
