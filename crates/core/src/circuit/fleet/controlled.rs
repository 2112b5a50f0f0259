//! The rules that keep one broken client from opening a circuit for the whole fleet.
//!
//! The state machine gives the controller the time to judge whether the dependency is down or one
//! client is *sick*, and enforces its [decisions](super::decisions). The [parent module](super)
//! explains the idea and its terms. This file has four mechanisms:
//!
//! - **The wait.** If a rule for opening is met while other clients have successes, the circuit
//!   waits for a decision. Without one, it opens after 450 ms ([`MAX_WAIT_MS`]). If the rule is a
//!   *run*, which means failures in a row, a success ends the run and the wait.
//! - **Suspensions.** A [suspended](super::suspended) client rejects its own calls for a time, the
//!   *pause*, and then tries one call. Its failures count for no rule. Its success after a pause
//!   ends the suspension. An operator also ends it, by setting a mode or by closing the circuit. An
//!   opening does not end it.
//! - **The grace period.** After a probe has closed the circuit, quick failures arrive before slow
//!   successes. So for 1.5 times the duration of the probe, failures do not open the circuit. The
//!   exception is a failure that states a time to retry, if the policy honours that.
//! - **The order of probes.** The probe of a sick client would fail, and keep the circuit open. So
//!   a half-open circuit gives its *permits*, the permissions to probe, to healthy clients first.
//!
//! For example, client A reports five failures in a row, while B and C have had successes. The
//! circuit waits. If B then reports a success, the circuit stays closed, and the controller
//! suspends A. If B and C fail too, the controller opens the circuit.
//!
//! # Terms
//!
//! - The *generation* of a circuit is a number that grows with each change of its state.
//! - An *item* is the part of a report for one circuit. It is *late* if its calls began in an
//!   earlier generation.
//! - A *caller* is one of the last three clients with a success, which the circuit remembers.
//! - The *window* has the recent calls of the circuit, for the rules with a rate or a count.
//! - In a large fleet, only randomly chosen calls count for a run. These are the
//!   [*sampled*](crate::command::ReportItem::sampled) calls.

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

/// The longest wait for a decision, in milliseconds. The wait must not delay an opening by more
/// than 500 ms. The other 50 ms are for the timer to fire, and for telling the clients.
const MAX_WAIT_MS: u64 = 450;
/// A probe gives a grace period only if it took at least this long, in milliseconds. The time of a
/// shorter probe is mostly that of the requests to the cluster, and few failures would fit into its
/// grace period.
const FLEET_GRACE_FROM_MS: u64 = 100;
/// The same for a circuit with only one client.
const SINGLE_GRACE_FROM_MS: u64 = 250;
/// After a broken stream, clients judge streams by their ends for at least this long, in
/// milliseconds. Otherwise the stray breaks of a busy fleet would change its views all the time.
const MIN_BREAKING_MS: u64 = 2000;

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

    /// Creates the circuit's [`FleetState`] if it has none. After an upgrade from feature level 8,
    /// it converts the old one.
    fn prepare_fleet(&mut self, rules: Rules<'_>) {
        let fleet = match (self.fleet(), rules.level.has_controller()) {
            (None, true) => FleetState::Controlled(Controlled::default()),
            (None, false) => FleetState::Level8(level_8::Fleet::default()),
            (Some(FleetState::Level8(old)), true) => FleetState::Controlled(old.to_controlled(rules.now)),
            _ => return,
        };
        self.rule_state.get_or_insert_default().fleet = Some(Box::new(fleet));
    }

    /// Learns from an item about its client, even if the item is late. A success makes the client a
    /// caller, and can end its suspension.
    ///
    /// Returns the pause that the item begins for its client. Only the rules of feature level 8 do
    /// that, so from level 9 on the result is always `None`.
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
        let is_probing = !is_closed || self.has_probe_traffic();
        let Some(fleet) = self.controlled_mut() else {
            return self.follow_client_8(input, is_late, reason, rules);
        };
        if is_closed {
            fleet.sweep(now);
        }
        let ended = &input.ended().summary;
        fleet
            .no_answers
            .take_if(|_| ended.successes > 0 || ended.failures > 0);
        // A probe reports its first item only after it has flowed, so that item shows a recovery.
        let has_recovered = |broke_at: &mut ClusterTime| match is_probing {
            true => ended.successes > 0,
            false => ended.successes > input.streams.first_items && now >= broke_at.plus_ms(MIN_BREAKING_MS),
        };
        if input.streams.broken > 0 {
            fleet.stream_broke_at = Some(now);
        } else if !is_late {
            fleet.stream_broke_at.take_if(has_recovered);
        }
        // `ended` has each call by its result, a slow one too. `calls`, below, has a slow call only
        // as slow.
        if input.ended().summary.successes > 0 {
            if decides {
                fleet.add_caller(id, now);
            }
            // A success during a pause usually comes from a call that began before the pause, and
            // proves nothing. The exception is a probe of the half-open circuit, which had a
            // permit.
            let has_permit = !is_closed && !is_late;
            // A suspended client marks the call that it tries after a pause as late. The success of
            // that call can arrive just after the next pause has begun. It still ends the
            // suspension.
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

    /// Moves the last success of each caller forward by `ms`, but not beyond `now`. This is for a
    /// time in which the cluster did not work. Clients could not report then, and must not seem to
    /// have left because of that.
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

    /// Stores the revision and the reason of the event that has just begun a pause for these
    /// clients. Call this method after that event was recorded.
    pub(crate) fn on_pause_recorded(&mut self, clients: &[u128], reason: Option<&Arc<str>>) {
        let revision = self.revision;
        for client in clients {
            if let Some(suspended) = self.fleet_mut().and_then(|fleet| fleet.suspension_mut(*client)) {
                suspended.revision = revision;
                suspended.reason = reason.cloned().or(suspended.reason.take());
            }
        }
    }

    /// Whether deciding clients are suspended. With the rules of level 8, that counts only while
    /// such clients still use the circuit.
    pub(crate) fn has_suspensions(&self, now: ClusterTime) -> bool {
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

    /// The last client with a success. A timer can find that a rule is met, and then there is no
    /// reporter. This client takes the reporter's place.
    pub(in crate::circuit) fn last_caller(&self) -> Option<Reporter> {
        let id = self.controlled()?.callers.last()?.client;
        Some(Reporter { id, decides: true })
    }

    /// Whether the circuit waits instead of opening at once, if a report of this reporter meets a
    /// rule.
    pub(in crate::circuit) fn may_wait(&self, reporter: Reporter, now: ClusterTime) -> bool {
        self.controlled().is_some_and(|fleet| {
            fleet.wait.is_some() || fleet.grace.is_some() || fleet.has_others(reporter, now)
        })
    }

    /// Begins a wait, unless the circuit is waiting already. `window_rule` is the rate or count
    /// that is met, or `None` if a run has met its rule.
    pub(in crate::circuit) fn wait(
        &mut self,
        window_rule: Option<MetRule>,
        reporter: Reporter,
        now: ClusterTime,
    ) {
        let Some(fleet) = self.controlled_mut() else {
            return;
        };
        // Without other clients, there is nothing to wait for but the end of a grace period.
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

    /// Returns the outcomes of an item that count for the run. If the circuit waits because of a
    /// run, a success among them ends the wait.
    ///
    /// `until_opening` is set if a call in the middle of the item has met a rule of the window. It
    /// has the item's outcomes up to that call, and the later ones do not count.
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

    /// Ends the wait, and opens the circuit unless the policy has changed meanwhile and no longer
    /// has the rule.
    pub(in crate::circuit) fn open_after_wait(
        &mut self,
        rules: Rules<'_>,
        effect: &mut Option<Box<RuleEffect>>,
    ) -> Option<Transition> {
        let wait = self.controlled_mut()?.wait.take()?;
        // Prefer a run that is long enough as the cause, because it has a failure's reason.
        // Otherwise the cause is the rate or the count that has begun the wait.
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
    /// At the end, the window has too many failures: quick failures have arrived during the whole
    /// period, and slow successes only near its end. So the window is emptied. If no call has
    /// succeeded, the failures are real, and the window stays.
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
    /// can have one now. `Some(None)`: it gets none until the state of the circuit changes.
    pub(crate) fn barred_until(&self, client: u128, now: ClusterTime) -> Option<Option<ClusterTime>> {
        let (State::HalfOpen { .. }, Some(fleet)) = (&self.state, self.controlled()) else {
            return self.barred_until_8(client, now);
        };
        // The controller's order gives each client a delay, which counts from the start of the
        // half-open state. Healthy clients have the shortest.
        let until = self
            .changed_at
            .plus_ms(fleet.probe_order.as_ref()?.delay_ms(client));
        (now < until).then_some(Some(until))
    }

    /// Returns whether a failed probe is *excused*: it does not open the circuit again, because its
    /// client is probably sick.
    ///
    /// A probe is excused if its client had to let others go first. The order of probes allows only
    /// a certain number of such excuses, its `spare_probes`. The excused client must wait again,
    /// for as long as the policy would keep the circuit open.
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

    /// How long the circuit stays open this time, in milliseconds, if the controller chooses that.
    /// The controller begins an outage with *short periods*, so that a fleet recovers soon from a
    /// brief outage. `None`: the policy chooses the time.
    ///
    /// `applies` says whether the controller's period may be used for this opening. If it is false,
    /// the policy chooses this time and all further ones, until the circuit closes.
    pub(in crate::circuit) fn next_short_period(&mut self, applies: bool) -> Option<u64> {
        let fleet = self.controlled_mut()?;
        let next_ms = fleet.probe_order.take().and_then(|order| order.next_period_ms);
        fleet.period_ms = fleet
            .period_ms
            .filter(|_| applies)
            .map(|last_ms| next_ms.unwrap_or(last_ms));
        fleet.period_ms
    }

    /// Whether the controller has chosen how long the circuit last stayed open.
    pub(crate) fn has_short_period(&self) -> bool {
        self.controlled().is_some_and(|fleet| fleet.period_ms.is_some())
    }

    /// Ends what belongs to the state that the circuit leaves, such as a wait. `closes` says that
    /// the next state is closed.
    pub(in crate::circuit) fn end_fleet_state(&mut self, closes: bool, now: ClusterTime) {
        let revision = self.revision + 1;
        match self.fleet_mut() {
            Some(FleetState::Level8(fleet)) if closes => fleet.on_closed(),
            Some(FleetState::Level8(fleet)) => fleet.on_outage(),
            Some(FleetState::Controlled(fleet)) => {
                // `shed` is set while an adaptive circuit rejects a part of its calls. The order
                // then names the clients that are exempt from that, and is no order for the next
                // probes.
                if fleet.shed.is_some() {
                    fleet.probe_order = None;
                }
                (fleet.wait, fleet.grace, fleet.shed, fleet.outage) = (None, None, None, None);
                if closes {
                    (fleet.period_ms, fleet.probe_order) = (None, None);
                    // A client forgets its suspension when the generation changes. The new revision
                    // makes the suspension look new, so the client obeys it again.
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
    /// Adds an observation, unless the circuit needs no controller.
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
