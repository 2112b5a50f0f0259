//! The rules by which a circuit with many clients keeps one client's trouble from stopping all.
//!
//! Whether a client is sick or the dependency is down is a judgement, which the *controller*
//! (`brama-control`) makes. The state machine gives it the time for that, and enforces its
//! [decisions](super::decisions). This file has four such mechanisms:
//!
//! - **The wait.** If a rule is met while other clients have successes, the circuit waits for a
//!   decision. Without one, it opens after [`MAX_WAIT_MS`]. If the rule is a *run* of failures in a
//!   row, a success ends the run and the wait.
//! - **Suspensions.** A [suspended](super::suspended) client rejects its own calls, and tries one
//!   after each *pause*. Its failures count for no rule. Its success after a pause ends the
//!   suspension. So do an operator's mode and a manual closing, but not an opening.
//! - **The grace period.** After a probe has closed the circuit, quick failures arrive before slow
//!   successes. So for 1.5 times the duration of the probe, only `retry_after` can open the
//!   circuit.
//! - **The order of probes.** The probe of a sick client would fail, and keep the circuit open. So
//!   a half-open circuit gives its permits to healthy clients first.
//!
//! For example, client A reports five failures in a row, while B and C have had successes. The
//! circuit waits. If B then reports a success, the circuit stays closed, and the controller
//! suspends A. If B and C fail too, the controller opens the circuit.
//!
//! # Terms
//!
//! - An *item* is the part of a report for one circuit. It is *late* if its calls began before the
//!   circuit's last change of state, which raises the *generation*.
//! - A client *decides* if it is a Brama library, and not a caller of the plain API.
//! - In a large fleet, only [sampled](crate::command::ReportItem::sampled) calls count for a run.
//! - Methods that end in `_8` have the frozen rules of feature [level 8](level_8).

use std::sync::Arc;

use super::suspended::Suspended;
use super::{Controlled, FleetState, Grace, Wait};
use crate::circuit::rule_input::{Reporter, RuleInput};
use crate::circuit::rules::{MetRule, NewPause, RuleEffect};
use crate::circuit::{Circuit, Rules, State, Transition, level_8};
use crate::controller::decision::MAX_CLIENTS;
use crate::controller::observation::{Observation, Observations, ReportedCalls};
use crate::event::DecidingRule;
use crate::limits::MAX_EXPIRY_MS;
use crate::report::Summary;
use crate::types::ids::CircuitId;
use crate::types::time::ClusterTime;

/// The longest wait for a decision, in milliseconds. An opening may be half a second late in all,
/// and the timer and telling the clients need the rest.
const MAX_WAIT_MS: u64 = 450;
/// The shortest probes that give a grace period, in milliseconds: in a fleet, and for one client.
/// The time of a shorter probe is mostly that of the requests to the cluster, and few failures
/// would fit into its grace period.
const FLEET_GRACE_FROM_MS: u64 = 100;
const SINGLE_GRACE_FROM_MS: u64 = 250;

impl Circuit {
    pub(crate) fn fleet(&self) -> Option<&FleetState> {
        self.rule_state.as_ref()?.fleet.as_deref()
    }

    pub(crate) fn fleet_mut(&mut self) -> Option<&mut FleetState> {
        self.rule_state.as_mut()?.fleet.as_deref_mut()
    }

    pub(crate) fn controlled(&self) -> Option<&Controlled> {
        match self.fleet()? {
            FleetState::Controlled(fleet) => Some(fleet),
            FleetState::Level8(_) => None,
        }
    }

    pub(crate) fn controlled_mut(&mut self) -> Option<&mut Controlled> {
        match self.fleet_mut()? {
            FleetState::Controlled(fleet) => Some(fleet),
            FleetState::Level8(_) => None,
        }
    }

    /// Creates the state of a fleet, or converts it after an upgrade.
    fn prepare_fleet(&mut self, rules: Rules<'_>) {
        let fleet = match (self.fleet(), rules.level.has_controller()) {
            (None, true) => FleetState::Controlled(Controlled::default()),
            (None, false) => FleetState::Level8(level_8::Fleet::default()),
            (Some(FleetState::Level8(old)), true) => FleetState::Controlled(old.to_controlled(rules.now)),
            _ => return,
        };
        self.rule_state.get_or_insert_default().fleet = Some(Box::new(fleet));
    }

    /// Learns from an item about its client, also from a late item. A success makes the client a
    /// recent caller, and can end its suspension. Only the rules of level 8 begin a pause here, and
    /// return it.
    pub(in crate::circuit) fn follow_client(
        &mut self,
        input: &RuleInput<'_>,
        is_late: bool,
        reason: Option<&Arc<str>>,
        rules: Rules<'_>,
    ) -> Option<NewPause> {
        let (Reporter { id, decides }, now) = (input.reporter, rules.now);
        if decides || self.fleet().is_some() {
            self.prepare_fleet(rules);
        }
        let is_closed = self.state == State::Closed;
        let Some(fleet) = self.controlled_mut() else {
            return self.follow_client_8(input, is_late, reason, rules);
        };
        if is_closed {
            fleet.sweep(now);
        }
        if input.ended().summary.successes > 0 {
            if decides {
                fleet.add_caller(id, now);
            }
            // A success during a pause is that of an earlier call, unless it had a permit.
            let has_permit = !is_closed && !is_late;
            // A suspended client reports its own probes as late. The success of one can arrive just
            // after the next pause has begun, and still counts.
            let is_own_probe = is_late && input.calls.summary.successes > 0;
            if fleet
                .suspended
                .get(&id)
                .is_some_and(|own| has_permit || !own.is_paused(now) || (is_own_probe && own.is_renewed()))
            {
                fleet.suspended.remove(&id);
            }
        }
        None
    }

    /// Moves the last successes of the remembered clients forward, but not beyond `now`. Clients
    /// could not report while the cluster was stalled, and must not be forgotten for that.
    pub(crate) fn postpone_callers(&mut self, ms: u64, now: ClusterTime) {
        for caller in self
            .controlled_mut()
            .into_iter()
            .flat_map(|fleet| &mut fleet.callers)
        {
            caller.succeeded_at = caller.succeeded_at.plus_ms(ms).min(now);
        }
    }

    /// Whether the item has only failures of a suspended client.
    pub(in crate::circuit) fn is_own_failure(&self, input: &RuleInput<'_>) -> bool {
        input.reporter.decides
            && input.ended().summary.successes == 0
            && self
                .fleet()
                .is_some_and(|fleet| fleet.suspension(input.reporter.id).is_some())
    }

    /// Suspends a client, or begins its next pause. `None`: too many are suspended.
    pub(in crate::circuit) fn suspend(
        &mut self,
        client: u128,
        rule: DecidingRule,
        pause_ms: Option<u64>,
        rules: Rules<'_>,
    ) -> Option<NewPause> {
        self.prepare_fleet(rules);
        let Some(fleet) = self.controlled_mut() else {
            return self.stop_client(client, level_8::Stop::new(rule, pause_ms, rules.now));
        };
        let mut suspended = Suspended::new(rule, pause_ms, rules.now);
        match fleet.suspended.remove(&client) {
            Some(earlier) => (suspended.since, suspended.reason) = (earlier.since, earlier.reason),
            None if fleet.suspended.len() >= MAX_CLIENTS => return None,
            None => {}
        }
        let pause = NewPause::of(client, &suspended);
        fleet.suspended.insert(client, suspended);
        Some(pause)
    }

    /// Gives the new pauses of these clients the revision of their event, and their reason. Call it
    /// after that event was recorded.
    pub(crate) fn on_pause_recorded(&mut self, clients: &[u128], reason: Option<&Arc<str>>) {
        let revision = self.revision;
        for client in clients {
            if let Some(suspended) = self.fleet_mut().and_then(|fleet| fleet.suspension_mut(*client)) {
                suspended.revision = revision;
                suspended.reason = reason.cloned().or(suspended.reason.take());
            }
        }
    }

    /// Whether deciding clients are suspended.
    pub(in crate::circuit) fn has_suspensions(&self, now: ClusterTime) -> bool {
        self.fleet().is_some_and(|fleet| fleet.suspended_count() > 0)
            && self.fleet_8().is_none_or(|fleet| fleet.is_active(now))
    }

    pub(crate) fn current_wait(&self) -> Option<&Wait> {
        self.controlled()?.wait.as_ref()
    }

    /// Whether the circuit waits because a rate or a count of its window is met.
    pub(in crate::circuit) fn waits_with_window(&self) -> bool {
        self.current_wait().is_some_and(|wait| wait.window_rule.is_some())
    }

    /// The last client with a success. It stands for the reporter when a timer finds a rule met.
    pub(in crate::circuit) fn last_caller(&self) -> Option<Reporter> {
        let id = self.controlled()?.callers.last()?.client;
        Some(Reporter { id, decides: true })
    }

    /// Whether a rule that this reporter meets begins or continues a wait.
    pub(in crate::circuit) fn may_wait(&self, reporter: Reporter, now: ClusterTime) -> bool {
        self.controlled().is_some_and(|fleet| {
            fleet.wait.is_some() || fleet.grace.is_some() || fleet.has_others(reporter, now)
        })
    }

    /// Begins a wait, unless one lasts. `window_rule`: `None` for a run of failures.
    pub(in crate::circuit) fn wait(
        &mut self,
        window_rule: Option<MetRule>,
        reporter: Reporter,
        now: ClusterTime,
    ) {
        let Some(fleet) = self.controlled_mut() else {
            return;
        };
        let ends_at = now.plus_ms(if fleet.has_others(reporter, now) {
            MAX_WAIT_MS
        } else {
            0
        });
        let wait = fleet.wait.get_or_insert(Wait {
            began_at: now,
            ends_at: fleet.grace.map_or(ends_at, |grace| grace.ends_at.max(ends_at)),
            window_rule: None,
        });
        wait.window_rule = wait.window_rule.take().or(window_rule.map(Box::new));
    }

    /// Returns the outcomes of an item that count for the runs of failures. If the circuit waits
    /// because of a run, a success among them ends the wait.
    ///
    /// `until_opening`: if a call of the item has met a rule of the window, the outcomes up to that
    /// call.
    pub(in crate::circuit) fn count_for_wait(
        &mut self,
        input: &RuleInput<'_>,
        until_opening: Option<Summary>,
    ) -> Summary {
        let summary = input.sampled().or(until_opening).unwrap_or(input.ended().summary);
        let Some(fleet) = self.controlled_mut() else {
            return summary;
        };
        if let Some(grace) = &mut fleet.grace {
            grace.has_success |= input.ended().summary.successes > 0;
        }
        if fleet.wait.is_some() && !input.has_samples() && summary.trailing_failures > 0 {
            // A client reports its first failure together with its earlier successes. These can be
            // older than the run, so they must not end the wait.
            return Summary::of_failures(summary.trailing_failures);
        }
        fleet
            .wait
            .take_if(|wait| summary.successes > 0 && wait.window_rule.is_none());
        summary
    }

    /// Ends the wait, and opens the circuit unless its policy has lost the rule meanwhile.
    pub(in crate::circuit) fn open_after_wait(
        &mut self,
        rules: Rules<'_>,
        effect: &mut Option<Box<RuleEffect>>,
    ) -> Option<Transition> {
        let wait = self.controlled_mut()?.wait.take()?;
        let (met, reason) = match self.run_at_limit(rules) {
            Some(run) => (run, self.last_reason.clone()),
            None => (
                *wait.window_rule.filter(|_| rules.rule_set.window.is_some())?,
                None,
            ),
        };
        Some(self.open_by(met, None, reason.as_ref(), rules, effect))
    }

    /// Begins the grace period after a probe has closed the circuit. It lasts 1.5 times as long as
    /// the probe took, because other successes can be slower.
    pub(in crate::circuit) fn begin_grace(&mut self, reporter: Reporter, probe_ms: u64, now: ClusterTime) {
        let Some(fleet) = self.controlled_mut() else {
            return self.begin_grace_8(reporter.id, probe_ms, now);
        };
        let from_ms = if fleet.has_others(reporter, now) {
            FLEET_GRACE_FROM_MS
        } else {
            SINGLE_GRACE_FROM_MS
        };
        fleet.grace = (probe_ms >= from_ms).then_some(Grace {
            ends_at: now.plus_ms(probe_ms + probe_ms / 2),
            has_success: false,
        });
    }

    /// Ends the grace period if its time is over. Returns whether it still lasts.
    ///
    /// The window has the failures of the whole period, but only the successes of its end. So it
    /// begins again, unless nothing has succeeded.
    pub(in crate::circuit) fn continue_grace(&mut self, rules: Rules<'_>) -> bool {
        let Some(fleet) = self.controlled_mut() else {
            return false;
        };
        let Some(grace) = fleet.grace.take_if(|grace| grace.ends_at <= rules.now) else {
            return fleet.grace.is_some();
        };
        if grace.has_success {
            self.change_rule_state(|state| state.begin_window(rules.rule_set.window));
        }
        false
    }

    /// Until when a client must leave the permits of the half-open circuit to others. `None`: it
    /// can have one now. `Some(None)`: it gets none in this half-open state.
    pub(crate) fn barred_until(&self, client: u128, now: ClusterTime) -> Option<Option<ClusterTime>> {
        let (State::HalfOpen { .. }, Some(fleet)) = (&self.state, self.controlled()) else {
            return self.barred_until_8(client, now);
        };
        let until = self
            .changed_at
            .plus_ms(fleet.probe_order.as_ref()?.delay_ms(client));
        (now < until).then_some(Some(until))
    }

    /// Returns whether a failed probe does not count, because its client is probably sick. That is
    /// so for a client that had to let others go first, as long as the order has spare probes. Such
    /// a client then waits for another open period.
    pub(in crate::circuit) fn excuse_probe(&mut self, reporter: Reporter, rules: Rules<'_>) -> bool {
        let period_ms = rules
            .policy
            .opening_ms(self.openings_in_a_row)
            .unwrap_or(MAX_EXPIRY_MS);
        let delay_ms = self.changed_at.ms_until(rules.now).saturating_add(period_ms);
        let Some(fleet) = self.controlled_mut() else {
            return self.excuse_probe_8(reporter, rules);
        };
        let order = fleet.probe_order.as_mut();
        let Some(order) = order.filter(|order| order.spare_probes > 0 && order.delay_ms(reporter.id) > 0)
        else {
            return false;
        };
        order.spare_probes -= 1;
        order.delays_ms.insert(reporter.id, delay_ms);
        true
    }

    /// The length of the open period that begins now, in milliseconds, if the controller chooses
    /// it. The controller begins an outage with short periods, so that a fleet recovers soon from a
    /// brief one.
    ///
    /// `None`: the policy decides. If `applies` is false, it does so for the rest of the outage.
    pub(in crate::circuit) fn next_short_period(&mut self, applies: bool) -> Option<u64> {
        let fleet = self.controlled_mut()?;
        let next_ms = fleet.probe_order.take().and_then(|order| order.next_period_ms);
        fleet.period_ms = fleet
            .period_ms
            .filter(|_| applies)
            .map(|last_ms| next_ms.unwrap_or(last_ms));
        fleet.period_ms
    }

    /// Whether the controller has chosen the last open period.
    pub(crate) fn has_short_period(&self) -> bool {
        self.controlled().is_some_and(|fleet| fleet.period_ms.is_some())
    }

    /// Ends what belongs to the state that the circuit leaves, such as a wait. `closes`: the next
    /// state is closed.
    pub(in crate::circuit) fn end_fleet_state(&mut self, closes: bool, now: ClusterTime) {
        let revision = self.revision + 1;
        match self.fleet_mut() {
            Some(FleetState::Level8(fleet)) if closes => fleet.on_closed(),
            Some(FleetState::Level8(fleet)) => fleet.on_outage(),
            Some(FleetState::Controlled(fleet)) => {
                if fleet.shed.is_some() {
                    fleet.probe_order = None;
                }
                (fleet.wait, fleet.grace, fleet.shed, fleet.outage) = (None, None, None, None);
                if closes {
                    (fleet.period_ms, fleet.probe_order) = (None, None);
                    // Clients forget a suspension with its generation, so each gets it again.
                    for suspended in fleet.suspended.values_mut() {
                        suspended.revision = revision;
                        suspended.probe_at = suspended.probe_at.map(|at| at.max(now));
                    }
                }
            }
            None => {}
        }
    }
}

impl Observations {
    /// Notes a report or another change of a circuit, for the controller to read. Does nothing for
    /// a circuit that needs no controller.
    pub(crate) fn add(
        &mut self,
        id: CircuitId,
        circuit: &Circuit,
        calls: Option<ReportedCalls>,
        at: ClusterTime,
    ) {
        let Some(fleet) = circuit.controlled() else { return };
        self.push(Observation {
            circuit: id,
            at,
            generation: circuit.generation,
            state: circuit.state_name(),
            is_waiting: fleet.wait.is_some(),
            is_shedding: fleet.shed.is_some(),
            calls,
        });
    }
}
