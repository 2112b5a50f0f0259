//! Reads what monitoring needs of many circuits, without resolving their policies.

use std::sync::Arc;

use super::Machine;
use crate::circuit::Circuit;
use crate::event::incident::{BEFORE_INCIDENT_MS, Incident};
use crate::event::{Event, EventKind};
use crate::report::Totals;
use crate::selector::Selector;
use crate::status::condition::Condition;
use crate::status::division::Division;
use crate::status::mode::Mode;
use crate::status::shedding::{
    Rejection, RejectionCause, RunningLimit, Shedding, SheddingCause, stated_retry_after_ms,
};
use crate::status::state::StateName;
use crate::types::ids::CircuitName;
use crate::types::time::ClusterTime;

/// A view of a registered circuit. Its methods resolve no policy, and copy no table.
#[derive(Clone, Copy, Debug)]
pub struct CircuitHealth<'a>(pub(super) &'a Circuit);

impl<'a> CircuitHealth<'a> {
    /// The name of the circuit.
    pub fn name(self) -> &'a CircuitName {
        &self.0.name
    }

    /// The state that clients obey.
    pub fn state(self) -> StateName {
        self.0.shown_name()
    }

    /// What decides about its calls.
    pub fn mode(self) -> Mode {
        self.0.mode()
    }

    /// The circuit's condition at `now`. `calls_fail`: whether its recent calls fail or are slow,
    /// which only a node knows.
    pub fn condition(self, now: ClusterTime, calls_fail: bool) -> Condition {
        let fleet = self.0.fleet().filter(|fleet| fleet.suspended_count() > 0);
        let has_suspended = || fleet.is_some_and(|fleet| fleet.suspended().any(|(_, own)| own.lasts(now)));
        let has_incident = self.0.end_of_closed_incident().is_some();
        let calls_fail = calls_fail
            || self
                .0
                .controlled()
                .is_some_and(|fleet| fleet.no_answers.is_some());
        match self.0.condition_at(now) {
            Condition::Healthy if calls_fail || has_incident || has_suspended() => Condition::Failing,
            condition => condition,
        }
    }

    /// What a caller learns whose call its shedding rejects. `None`: that rejects no calls.
    pub fn rejection(self, now: ClusterTime) -> Option<Rejection> {
        self.rejection_under(None, now)
    }

    /// As [`CircuitHealth::rejection`], for the clients on one side of a division. `side` is a
    /// position in [`Division::portions`].
    pub fn rejection_under(self, side: Option<usize>, now: ClusterTime) -> Option<Rejection> {
        let side = self.division().zip(side);
        let portion = side.and_then(|(division, side)| division.portions().nth(side));
        let mut shedding = self.shedding().filter(|_| self.admitted_share() < 1.0)?;
        let mut client_rate = self.0.shed().map_or(0.0, |shed| shed.client_rate);
        if let Some(portion) = portion {
            (shedding.share_ppm, client_rate) = (portion.share_ppm, portion.client_rate);
        }
        let is_down = self.0.has_probe_traffic();
        let is_of_incident = |at: ClusterTime| at.plus_ms(BEFORE_INCIDENT_MS) >= shedding.since;
        let usual_ms = match is_down {
            true => shedding.stop_retry_after_ms(now),
            false => shedding.limit_retry_after_ms(),
        };
        let stated_ms = (self.0.shed()).and_then(|shed| stated_retry_after_ms(shed.retry_at?, now));
        // A client that spreads the time also shortens it, so its jobs would return too early.
        let spreads = !is_down && stated_ms.is_none();
        let yields = side.is_some_and(|(division, side)| side < division.yielding.len());
        Some(Rejection {
            is_down,
            cause: match shedding.cause {
                _ if yields && !is_down => RejectionCause::Yielding,
                SheddingCause::Outage => RejectionCause::Outage,
                SheddingCause::Overload => RejectionCause::Overload,
                SheddingCause::Throttling => RejectionCause::Quota,
            },
            retry_after_ms: usual_ms.max(stated_ms.unwrap_or(0)),
            backlog: shedding.backlog(client_rate).filter(|_| spreads),
            reason: (self.0.last_reason.clone())
                .filter(|_| self.last_failure_at().is_some_and(is_of_incident)),
        })
    }

    /// The sessions of the clients that are exempt from the share of its stop.
    pub fn exempt_clients(self) -> impl Iterator<Item = u128> + 'a {
        let fleet = self.0.controlled().filter(|_| self.admitted_share() < 1.0);
        let order = fleet.and_then(|fleet| fleet.probe_order.as_ref());
        order
            .into_iter()
            .flat_map(|order| order.delays_ms.keys().copied())
    }

    /// Whether a [stream](crate::report::Streams) has broken, and none has ended well since.
    pub fn streams_break(self) -> bool {
        (self.0.controlled()).is_some_and(|fleet| fleet.stream_broke_at.is_some())
    }

    /// The circuit's generation, which rises with each transition and each stop.
    pub fn generation(self) -> u64 {
        self.0.generation
    }

    /// The circuit's consecutive failures.
    pub fn failure_count(self) -> u32 {
        self.0.longest_run()
    }

    /// When the state by its policy last changed.
    pub fn changed_at(self) -> ClusterTime {
        self.0.changed_at
    }

    /// The incident that lasts.
    pub fn incident(self) -> Option<Incident> {
        self.0.incident()
    }

    /// What it admits, if it is adaptive and sheds calls. With a mode: what it would admit.
    pub fn shedding(self) -> Option<Shedding> {
        self.0.shedding()
    }

    /// The share of the calls that its shedding lets clients admit: more than 0, and at most 1.
    pub fn admitted_share(self) -> f64 {
        let obeyed = self.shedding().filter(|_| self.mode() == Mode::Normal);
        obeyed.map_or(1.0, |shedding| shedding.share())
    }

    /// The limit of running calls that belongs to [`CircuitHealth::shedding`].
    pub fn running_limit(self) -> Option<RunningLimit> {
        self.0.running_limit()
    }

    /// The limits that replace [`CircuitHealth::running_limit`] for the clients of known services.
    pub fn division(self) -> Option<&'a Arc<Division>> {
        self.0.shed()?.division.as_ref()
    }

    /// Whether it has been adaptive at its last report.
    pub fn is_adaptive(self) -> bool {
        self.0.fleet_8().is_some_and(|fleet| fleet.adaptive.is_some())
            || self
                .0
                .controlled()
                .is_some_and(|fleet| fleet.adaptive_at.is_some())
    }

    /// The number of its suspended clients. It includes those that have left in the last minute.
    pub fn suspended_clients(self) -> usize {
        let fleet = self.0.fleet().filter(|_| self.mode() == Mode::Normal);
        fleet.map_or(0, |fleet| fleet.suspended_count())
    }

    /// The calls since it was registered, without the slow ones.
    pub fn totals(self) -> Totals {
        self.0.totals
    }

    /// The slow calls since it was registered.
    pub fn slow_calls(self) -> u64 {
        self.0.rule_state.as_ref().map_or(0, |state| state.slow_calls)
    }

    /// The failed calls since it was registered, slow or not.
    pub fn failed_calls(self) -> u64 {
        self.0.failed_calls()
    }

    /// The failed calls that were client errors while the policy was adaptive.
    pub fn wrong_requests(self) -> u64 {
        self.0.rule_state.as_ref().map_or(0, |state| state.wrong_requests)
    }

    /// The time of the last report with a failure.
    pub fn last_failure_at(self) -> Option<ClusterTime> {
        self.0.last_failure_at.get()
    }

    /// When it was registered.
    pub fn registered_at(self) -> ClusterTime {
        self.0.registered_at
    }

    /// Whether a selector matches, apart from its `conditions` and its idle time.
    pub fn matches(self, selector: &Selector) -> bool {
        self.0.matches(selector)
    }
}

impl Machine {
    /// The view of one circuit.
    pub fn health(&self, name: &CircuitName) -> Option<CircuitHealth<'_>> {
        self.circuit(name).map(|circuit| CircuitHealth(circuit))
    }

    /// Whether a selector matches a circuit of this machine at `now`.
    pub fn matches_at(&self, circuit: CircuitHealth<'_>, selector: &Selector, now: ClusterTime) -> bool {
        self.selects(selector, circuit.0, now)
    }

    /// The views of all circuits, in the order of their registration.
    pub fn health_of_all(&self) -> impl Iterator<Item = CircuitHealth<'_>> {
        self.circuits.iter().map(|(_, circuit)| CircuitHealth(circuit))
    }

    /// The events after a revision, as far as the event log has them. Copies nothing.
    pub fn kept_events_after(&self, revision: u64) -> impl Iterator<Item = &Event> {
        self.state.events.iter_after(revision)
    }

    /// The sessions that have stopped calling a circuit at `now`, because they alone report its
    /// failures. Below feature level 8, this reads all kept events.
    pub fn suspects(&self, name: &CircuitName, now: ClusterTime) -> Vec<u128> {
        if self.state.feature_level.has_fleet_rules() {
            let suspended = self.suspended_clients(name, now).into_iter();
            return suspended.map(|client| client.session).collect();
        }
        let circuit = self.circuit(name);
        let Some(circuit) = circuit.filter(|circuit| self.state.policy_values(circuit).min_reporters > 1)
        else {
            return Vec::new();
        };
        let events = self.state.events.older.after(0).chain(self.state.events.iter());
        let current = events.filter(|event| {
            event.kind == EventKind::ReporterSuspect
                && event.name.as_ref() == Some(name)
                && event.generation == circuit.generation
                && event.expires_at.is_none_or(|end| now < end)
        });
        let details = current.filter_map(|event| event.details.as_deref());
        details.flat_map(|details| &details.suspects).copied().collect()
    }
}
