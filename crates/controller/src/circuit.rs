//! What the controller remembers of one circuit, and the order in which the rules evaluate it.

use brama_core::circuit::StateName;
use brama_core::command::CircuitId;
use brama_core::controller::decision::Action;
use brama_core::controller::observation::{AdaptiveCalls, Observation, ReportedCalls};
use brama_core::machine::ControlledCircuit;
use brama_core::{ClusterTime, Machine};

use crate::adaptive::{Adaptive, LARGE_WORKING_FLEET, Reporter};
use crate::evaluation::{Evaluation, Outcome};
use crate::goodput::Meter;
use crate::incidents::IncidentDetector;
use crate::table::Table;
use crate::{Rule, Tuning};

/// The most rows of a table that is evaluated after each report, also during a stop.
const MAX_UNPAUSED_ROWS: usize = 512;
/// The pause between two evaluations of a stop for each further row, in microseconds. It is about
/// 50 times the cost of the row, and far shorter than the time in which views reach such a fleet.
const PAUSE_PER_ROW_US: u64 = 30;

/// What the controller remembers of one circuit.
#[derive(Debug, Default)]
pub(crate) struct Circuit {
    pub(crate) table: Table,
    /// `None`: the circuit is not adaptive, or has had no report.
    pub(crate) adaptive: Option<Box<Adaptive>>,
    /// With `adaptive`: the successes before and under a limit.
    meter: Option<Box<Meter>>,
    pub(crate) incidents: IncidentDetector,
    /// The end of the pause after the last evaluation: see [`PAUSE_PER_ROW_US`].
    pub(crate) paused_until: ClusterTime,
}

impl Circuit {
    /// A circuit of which only its replicated memory is known.
    pub(crate) fn restored(machine: &Machine, id: CircuitId) -> Self {
        let mut circuit = Self::default();
        circuit.restore_incidents(machine, id);
        circuit
    }

    /// Replaces the measurements of harm with the stored ones.
    pub(crate) fn restore_incidents(&mut self, machine: &Machine, id: CircuitId) {
        self.incidents = IncidentDetector::restored(&machine.memory(id), machine.last_success_at(id));
    }

    /// Counts an observation. Returns whether the circuit must be evaluated.
    pub(crate) fn observe(&mut self, observation: &Observation, machine: &Machine, tuning: &Tuning) -> bool {
        let Observation { at, state, .. } = *observation;
        let calls = observation.calls.as_ref();
        let has_no_answers = self.incidents.count_unanswered(observation);
        // Such a report has no calls. It would only distort the rhythm of its client.
        if calls.is_some_and(|calls| calls.unanswered.is_some()) {
            return has_no_answers || self.table.due_at.is_none();
        }
        let begins_anew = calls.is_none()
            && observation.generation != self.table.generation
            && state == StateName::Closed
            && !observation.is_shedding;
        if let Some(adaptive) = self.adaptive.as_mut().filter(|_| begins_anew) {
            adaptive.forget_signs();
        }
        let row = calls.and_then(|calls| self.table.clients.get(&calls.client?));
        let previous_report_at = row
            .map(|client| client.reported_at)
            .filter(|at| *at != ClusterTime::ZERO);

        let mut is_due = self.table.observe(observation, self.is_stopped(), tuning) || has_no_answers;
        is_due |= self.incidents.observe(observation, &self.table, machine, tuning);
        if let Some(calls) = calls
            && let Some(details) = &calls.adaptive
        {
            let meter = self.meter.get_or_insert_with(|| Box::new(Meter::new(at)));
            meter.count(calls, at);
            let has_sign = self.count_load(calls, details, previous_report_at, at);
            if let Some(adaptive) = &mut self.adaptive
                && let Some(service) = calls.client.and_then(|session| machine.service_of(session))
            {
                adaptive.count_service(service, calls, at);
            }
            let has_run = calls.summary.trailing_failures > 0
                && self.table.run.length() >= tuning.min_failing_clients as u64;
            is_due |= (has_sign || has_run) && state == StateName::Closed;
        }
        is_due
    }

    /// Counts a report for the option `adaptive`. Returns whether it can change a limit or a stop.
    fn count_load(
        &mut self,
        calls: &ReportedCalls,
        details: &AdaptiveCalls,
        previous_report_at: Option<ClusterTime>,
        at: ClusterTime,
    ) -> bool {
        let rows = &mut self.table.clients;
        let clients = rows.len();
        // The rows of jobs and of sick clients confirm no time. Only a success needs this count.
        let working = match calls.summary.successes {
            0 => 0,
            _ => rows
                .values()
                .filter(|client| client.successes > 0)
                .take(LARGE_WORKING_FLEET)
                .count(),
        };
        let reporter = calls.client.and_then(|session| {
            Some(Reporter {
                session,
                working,
                load: &mut rows.get_mut(&session)?.load,
                reported_at: previous_report_at,
            })
        });
        let adaptive = self.adaptive.get_or_insert_default();
        adaptive.count(calls, details, reporter, clients, at)
    }

    fn is_stopped(&self) -> bool {
        self.adaptive.as_deref().is_some_and(Adaptive::is_stopped)
    }

    /// Applies all rules to the circuit.
    pub(crate) fn evaluate(
        &mut self,
        replicated: &ControlledCircuit,
        machine: &Machine,
        tuning: &Tuning,
        now: ClusterTime,
    ) -> Outcome {
        if !replicated.policy.adaptive {
            self.adaptive = None;
            self.meter = None;
        }
        let mut evaluation = Evaluation::new(&self.table, replicated, tuning, now);
        evaluation.latency = self.adaptive.as_deref().map_or(0.0, Adaptive::latency);
        evaluation.has_regular_successes =
            replicated.level.has_incidents_while_closed() && self.incidents.has_regular_successes();

        if replicated.state != StateName::Closed {
            evaluation.resume_after_opening();
            evaluation.order_probes();
        } else if replicated.level.has_incidents_while_closed() {
            evaluation.evaluate_closed(self.adaptive.as_deref_mut(), machine);
            self.incidents.evaluate_closed(&mut evaluation, machine);
        } else {
            evaluation.evaluate_closed(self.adaptive.as_deref_mut(), machine);
            evaluation.evaluate_suspended_count();
        }
        self.incidents.evaluate_throttling(&mut evaluation, machine);
        self.incidents.evaluate_unanswered(&mut evaluation);
        evaluation.name_failing_services(machine);
        let mut outcome = evaluation.finish();

        let effect = self
            .meter
            .as_mut()
            .and_then(|meter| meter.follow(replicated, now));
        if let Some(effect) = effect.filter(|_| !outcome.actions.is_empty()) {
            // The figures come first, because another action can end the incident or the
            // generation.
            outcome
                .actions
                .insert(0, (Action::Measure(effect), Rule::Measure.with([])));
        }
        self.paused_until = self.end_of_pause(now);
        outcome
    }

    /// When a report can cause the next evaluation after one at `now`. Zero: at once.
    fn end_of_pause(&self, now: ClusterTime) -> ClusterTime {
        let rows = self.table.clients.len().saturating_sub(MAX_UNPAUSED_ROWS) as u64;
        match rows > 0 && self.is_stopped() {
            true => ClusterTime::from_micros(now.as_micros() + rows * PAUSE_PER_ROW_US),
            false => ClusterTime::ZERO,
        }
    }

    /// An estimate of the circuit's memory, in bytes. O(1).
    pub(crate) fn bytes(&self) -> usize {
        self.table.bytes()
            + size_of_val(&self.adaptive)
            + self.adaptive.as_deref().map_or(0, Adaptive::bytes)
            + size_of_val(&self.paused_until)
            + size_of_val(&self.meter)
            + self.meter.as_deref().map_or(0, Meter::bytes)
            + self.incidents.bytes()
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

    /// Whether the circuit has a stop or a limit, applied or not.
    pub(crate) fn limits_calls(&self) -> bool {
        self.adaptive.as_ref().is_some_and(|adaptive| !adaptive.is_free())
    }

    /// The controller keeps the circuits with the highest rank: see [`Table::retention_rank`]. A
    /// stop or a limit counts as trouble.
    pub(crate) fn retention_rank(&self) -> (bool, u64) {
        let (has_trouble, reports) = self.table.retention_rank();
        (has_trouble || self.limits_calls(), reports)
    }
}

impl Evaluation<'_> {
    /// Applies the rules for a closed circuit in their order.
    fn evaluate_closed(&mut self, mut adaptive: Option<&mut Adaptive>, machine: &Machine) {
        let grace_ends_at = self.circuit.grace_ends_at.filter(|end| self.now < *end);
        match grace_ends_at {
            Some(end) => self.schedule(end),
            None => self.evaluate_opening(),
        }
        match &mut adaptive {
            Some(adaptive) if !self.has_acted() && grace_ends_at.is_none() => {
                adaptive.evaluate(self, machine)
            }
            None if self.circuit.shed.is_some() && !self.circuit.policy.adaptive => {
                self.act(Action::EndShedding, Rule::NotAdaptive.with([]))
            }
            _ => {}
        }
        if self.has_acted() {
            return;
        }
        self.failures_of_load = adaptive.map_or(0.0, |adaptive| adaptive.failures_of_load(self.now));
        match grace_ends_at {
            Some(_) => self.continue_suspensions(),
            None => self.suspend_sick_clients(),
        }
    }
}
