//! What the controller remembers of one circuit, and the order in which the rules judge it.

use brama_core::circuit::StateName;
use brama_core::controller::decision::Action;
use brama_core::controller::observation::Observation;
use brama_core::machine::ControlledCircuit;
use brama_core::{ClusterTime, Machine};

use crate::adaptive::{Adaptive, Reporter};
use crate::evaluation::Evaluation;
use crate::goodput::Meter;
use crate::harm::{LostCalls, WrongRequests};
use crate::table::Table;
use crate::{Reason, Rule, Tuning};

/// The rows of a table that the controller judges after each report, also during a stop.
const FEW_ROWS: usize = 512;
/// The pause between two such evaluations for each further row, in microseconds. It is about 50
/// times the cost of the row, and far shorter than the time in which views reach such a fleet.
const PAUSE_PER_ROW_US: u64 = 30;

#[derive(Debug, Default)]
pub(crate) struct Circuit {
    pub(crate) table: Table,
    /// `None`: the circuit is not adaptive, or has had no report.
    pub(crate) adaptive: Option<Box<Adaptive>>,
    /// Only with `adaptive`.
    meter: Option<Box<Meter>>,
    /// Only with `adaptive`.
    wrong_requests: Option<Box<WrongRequests>>,
    /// `None`: no suspension has hit a client lately.
    pub(crate) lost_calls: Option<Box<LostCalls>>,
    /// The end of the pause after the last evaluation: see [`PAUSE_PER_ROW_US`].
    pub(crate) paused_until: ClusterTime,
}

impl Circuit {
    /// Counts an observation. Returns whether the circuit must be evaluated.
    pub(crate) fn observe(&mut self, observation: &Observation, machine: &Machine, tuning: &Tuning) -> bool {
        let (table, session) = (
            &mut self.table,
            observation.calls.as_ref().and_then(|calls| calls.client),
        );
        let reported_at = session.and_then(|id| Some(table.clients.get(&id)?.reported_at));
        let is_stopped = self.adaptive.as_deref().is_some_and(Adaptive::is_stopped);
        let mut is_due = table.observe(observation, is_stopped, tuning);
        if observation.state != StateName::Closed || observation.is_shedding {
            self.lost_calls = None;
        } else if let Some(calls) =
            (observation.calls.as_ref()).filter(|calls| calls.is_suspended || self.lost_calls.is_some())
        {
            is_due |= self
                .lost_calls
                .get_or_insert_default()
                .count(calls, table, machine, observation.at);
        }
        let Some((calls, details)) =
            (observation.calls.as_ref()).and_then(|calls| Some((calls, calls.adaptive.as_ref()?)))
        else {
            return is_due;
        };
        let meter = self
            .meter
            .get_or_insert_with(|| Box::new(Meter::new(observation.at)));
        meter.count(calls, observation.at);
        is_due |= (self.wrong_requests.get_or_insert_default()).count(
            calls,
            details,
            machine.stalls(),
            tuning,
            observation.at,
        );
        let has_run = calls.summary.trailing_failures > 0 && table.run.length() >= tuning.witnesses as u64;
        let clients = table.clients.len();
        // The rows of jobs and of sick clients confirm no time. Only a success needs this count.
        let rows = table.clients.values().take_while(|_| calls.summary.successes > 0);
        let working = rows.filter(|client| client.successes > 0).take(3).count();
        let reporter = session.and_then(|session| {
            Some(Reporter {
                session,
                working,
                load: &mut table.clients.get_mut(&session)?.load,
                reported_at: reported_at.filter(|at| *at != ClusterTime::ZERO),
            })
        });
        let adaptive = self.adaptive.get_or_insert_default();
        let has_sign = adaptive.count(calls, details, reporter, clients, observation.at);
        is_due || ((has_sign || has_run) && observation.state == StateName::Closed)
    }

    /// Returns the actions, and when the circuit must be evaluated again without a report.
    pub(crate) fn evaluate(
        &mut self,
        replicated: &ControlledCircuit,
        machine: &Machine,
        tuning: &Tuning,
        now: ClusterTime,
    ) -> (Vec<(Action, Reason)>, Option<ClusterTime>) {
        self.adaptive.take_if(|_| !replicated.policy.adaptive);
        self.meter.take_if(|_| !replicated.policy.adaptive);
        let mut evaluation = Evaluation::new(&self.table, replicated, tuning, now);
        evaluation.has_regular_successes = replicated.pages_for_harm
            && self
                .wrong_requests
                .as_deref()
                .is_some_and(WrongRequests::has_regular_successes);
        evaluation.run(self.adaptive.as_deref_mut());
        if replicated.state == StateName::Closed && replicated.pages_for_harm {
            // An incident must end even if this controller has not seen it begin.
            if replicated.incident.is_some() || self.lost_calls.is_some() {
                self.lost_calls
                    .get_or_insert_default()
                    .evaluate(&mut evaluation, machine);
                self.lost_calls.take_if(|lost| lost.is_empty());
            }
            if replicated.incident.is_some() || self.wrong_requests.is_some() {
                self.wrong_requests
                    .get_or_insert_default()
                    .evaluate(&mut evaluation);
            }
        } else if replicated.state == StateName::Closed {
            evaluation.evaluate_lasting_suspension();
        }
        self.wrong_requests
            .take_if(|_| !replicated.policy.adaptive && replicated.incident.is_none());
        let wake_at = if evaluation.actions.is_empty() {
            evaluation.wake_at
        } else {
            Some(now)
        };
        let mut actions = evaluation.actions;
        let effect = self
            .meter
            .as_mut()
            .and_then(|meter| meter.follow(replicated, now));
        if let Some(effect) = effect.filter(|_| !actions.is_empty()) {
            // It comes first, because another action can end the incident or the generation.
            actions.insert(0, (Action::Measure(effect), Rule::Measure.with([])));
        }
        let rows = self.table.clients.len().saturating_sub(FEW_ROWS) as u64;
        self.paused_until = match rows > 0 && self.adaptive.as_deref().is_some_and(Adaptive::is_stopped) {
            true => ClusterTime::from_micros(now.as_micros() + rows * PAUSE_PER_ROW_US),
            false => ClusterTime::ZERO,
        };
        (actions, wake_at)
    }

    /// An estimate of its memory. O(1).
    pub(crate) fn bytes(&self) -> usize {
        self.table.bytes()
            + size_of_val(&self.adaptive)
            + self.adaptive.as_deref().map_or(0, Adaptive::bytes)
            + size_of_val(&self.paused_until)
            + size_of_val(&self.meter)
            + self.meter.as_deref().map_or(0, Meter::bytes)
            + size_of_val(&self.wrong_requests)
            + self.wrong_requests.as_deref().map_or(0, WrongRequests::bytes)
            + size_of_val(&self.lost_calls)
            + self.lost_calls.as_deref().map_or(0, LostCalls::bytes)
    }

    /// Whether [`Circuit::trim`] may free anything.
    pub(crate) fn exceeds(&self, max_rows: usize) -> bool {
        self.table.clients.len() > max_rows
            || (self.adaptive.as_ref()).is_some_and(|adaptive| adaptive.slices() >= max_rows)
    }

    /// Keeps at most `max_rows` rows, and as many old slices of a circuit that admits all calls.
    pub(crate) fn trim(&mut self, max_rows: usize, tuning: &Tuning, now: ClusterTime) {
        if let Some(adaptive) = &mut self.adaptive {
            adaptive.trim(max_rows, now);
        }
        self.table.trim(max_rows, tuning, now);
    }

    /// Whether it has a stop or a limit, applied or not.
    pub(crate) fn limits_calls(&self) -> bool {
        self.adaptive.as_ref().is_some_and(|adaptive| !adaptive.is_free())
    }

    /// As [`Table::retention_rank`]. A stop or a limit counts as trouble.
    pub(crate) fn retention_rank(&self) -> (bool, u64) {
        let (has_trouble, reports) = self.table.retention_rank();
        (has_trouble || self.limits_calls(), reports)
    }
}

impl Evaluation<'_> {
    /// Applies the rules in their order.
    fn run(&mut self, mut adaptive: Option<&mut Adaptive>) {
        self.latency = adaptive.as_deref().map_or(0.0, Adaptive::latency);
        if self.circuit.state != StateName::Closed {
            self.resume_after_opening();
            self.order_probes();
        } else {
            let has_grace = self.circuit.grace_ends_at.is_some_and(|end| !self.has_come(end));
            if !has_grace {
                self.evaluate_opening();
            }
            match &mut adaptive {
                Some(adaptive) if self.actions.is_empty() && !has_grace => adaptive.evaluate(self),
                None if self.circuit.shed.is_some() && !self.circuit.policy.adaptive => {
                    self.act(Action::EndShedding, Rule::NotAdaptive.with([]))
                }
                _ => {}
            }
            if self.actions.is_empty() {
                self.failures_of_load = adaptive.map_or(0.0, |adaptive| adaptive.failures_of_load(self.now));
                self.suspend_sick_clients(has_grace);
            }
        }
    }
}
