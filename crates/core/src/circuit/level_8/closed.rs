//! Keeps the trouble of one client from opening a closed circuit for all.
//!
//! Five failures in a row can mean that the dependency is down, or that the clients which reported
//! them are sick. Three rules tell these cases apart by the outcomes of the other clients:
//!
//! - A client whose own failures reach the limit is **stopped** if other clients have succeeded
//!   meanwhile, or make many calls. Its view then has a suspension, and it probes by itself: see
//!   [`Stop`].
//! - If a run reaches its limit while other clients make many calls, the circuit **waits** for
//!   their outcomes. A success ends the run. The circuit opens when [`RECENT_CLIENTS`] clients have
//!   failed, when the other clients fail too, or after [`MAX_WAIT_MS`].
//! - After a probe has closed the circuit, quick failures arrive before slow successes. So the
//!   circuit gets a **grace period**, in which only `retry_after` can open it. The length of that
//!   period follows from the duration of the probe.
//!
//! These rules apply only while deciding clients report to the circuit, because other callers
//! cannot be stopped. [`super::half_open`] has the rules for a half-open circuit.

use std::sync::Arc;

use super::Stop;
use super::fleet::{Fleet, Grace, Wait};
use crate::circuit::counting::{EnoughReporters, Run};
use crate::circuit::fleet::FleetState;
use crate::circuit::rule_input::{Reporter, RuleInput};
use crate::circuit::rules::classes::without_failures;
use crate::circuit::rules::reporters::{RunReporters, WITHOUT_SESSION};
use crate::circuit::rules::{MetRule, NewPause, RuleEffect};
use crate::circuit::{Circuit, Rules, State, Transition};
use crate::report::Summary;
use crate::types::time::{ClusterTime, OptionalTime};

/// The longest wait for the outcomes of other clients, in milliseconds. The timer and the views
/// need the rest of half a second.
const MAX_WAIT_MS: u64 = 450;
/// Failures of this number of clients in a row open the circuit without a longer wait.
const RECENT_CLIENTS: usize = 5;
/// A small fleet reports failures at once, and successes when the node asks for them. That takes up
/// to this long, in milliseconds, and until then recent clients prove nothing.
const ASK_MS: u64 = 50;
/// After a probe of this length, in milliseconds, the window begins again with the end of the grace
/// period.
const LONG_PROBE_MS: u64 = 100;
/// Unless other clients make many calls, a probe that is shorter than this, in milliseconds, gets
/// no grace period. Its time is mostly that of the cluster, and few failures fit into it.
const SLOW_PROBE_MS: u64 = 250;

/// How an item of a closed circuit counts for the runs of all clients.
#[derive(Debug)]
pub(super) struct FleetInput {
    /// The outcomes that count.
    pub(super) counted: Summary,
    /// Whether a run that reaches its limit is left to [`Circuit::open_or_wait`].
    pub(super) may_wait: bool,
    others_are_busy: bool,
    /// Set if the client must stop, unless the circuit opens.
    pub(super) stop: Option<Stop>,
}

impl Circuit {
    pub(crate) fn fleet_8(&self) -> Option<&Fleet> {
        match self.fleet()? {
            FleetState::Level8(fleet) => Some(fleet),
            FleetState::Controlled(_) => None,
        }
    }

    pub(super) fn fleet_8_mut(&mut self) -> Option<&mut Fleet> {
        match self.fleet_mut()? {
            FleetState::Level8(fleet) => Some(fleet),
            FleetState::Controlled(_) => None,
        }
    }

    /// Counts the outcomes of an item in a closed circuit, and opens it if a rule is met.
    pub(in crate::circuit) fn apply_rules_8(
        &mut self,
        input: &RuleInput<'_>,
        reason: Option<&Arc<str>>,
        rules: Rules<'_>,
        effect: &mut Option<Box<RuleEffect>>,
    ) -> Option<Transition> {
        let rules = self.with_adaptation(rules);
        let own_run = rules.policy.adaptive.then(|| self.own_run(input.reporter.id));
        let has_grace = self.continue_grace_8(rules);
        let state = self.rule_state.get_or_insert_default();
        state.end_ramp_at(rules.now);
        let opening_call = state.count_window(input, rules, !has_grace);
        let window_holds = !has_grace && state.check_window(rules);
        let has_several_runs = rules.rule_set.has_several_runs || state.classes.is_some();
        let counted = opening_call.as_ref().and_then(|call| call.counted.as_ref());
        let picked = input.sampled();
        let summary = picked.as_ref().or(counted).unwrap_or(&input.ended().summary);
        let of_fleet = self.count_for_fleet(input, summary, rules);
        let summary = of_fleet.as_ref().map_or(summary, |fleet| &fleet.counted);
        let waiting = of_fleet.as_ref().filter(|fleet| fleet.may_wait);
        let (class, limit) = input.run_and_limit(rules);
        let max = if waiting.is_some() { u64::MAX } else { limit };
        let mut opened_by = if has_several_runs {
            self.count_run(input.reporter.id, (class, max), summary, rules)
        } else {
            let length = self.count_general_run(summary, max);
            length.map(|length| MetRule::of_run(None, length, max, &RunReporters::default()))
        };
        if let Some(fleet) = waiting {
            opened_by = self.open_or_wait(input, fleet, rules);
        }
        // Most reports skip this.
        if opened_by.is_none() && (has_several_runs || window_holds || rules.policy.honor_retry_after) {
            let found = [
                self.asked_to_wait(input, rules.policy),
                opening_call.map(|call| call.met),
            ];
            let mut found = found.into_iter().flatten();
            let failing = input.has_failures().then_some(input.reporter.id);
            opened_by = if has_grace {
                found.find(|met| met.opens(rules.policy))
            } else {
                self.find_rule(found, failing, rules, effect)
            };
        }
        if let Some(met) = opened_by {
            return Some(self.open_by(met, input.retry_after(rules.policy), reason, rules, effect));
        }
        if let Some(stop) = of_fleet.and_then(|fleet| fleet.stop) {
            self.stop_unless_others_are(input.reporter.id, stop, effect);
        }
        if let Some(own_run) = own_run {
            self.apply_adaptive(input, own_run, reason, rules, effect);
        }
        if rules.rule_set.window.is_none() {
            self.change_rule_state(|_| {});
        }
        None
    }

    /// Stops a client by its own run. An item has one new pause, so one that names other clients
    /// goes first: the next failure of this client stops it.
    pub(super) fn stop_unless_others_are(
        &mut self,
        client: u128,
        stop: Stop,
        effect: &mut Option<Box<RuleEffect>>,
    ) {
        let earlier = effect.as_ref().and_then(|effect| effect.pause.as_ref());
        if earlier.is_none_or(|earlier| earlier.met.reporters == [client])
            && let Some(pause) = self.stop_client(client, stop)
        {
            effect.get_or_insert_default().pause = Some(pause);
        }
    }

    /// Checks the rules at the end of a wait or of the grace period.
    pub(in crate::circuit) fn check_rules_8(
        &mut self,
        rules: Rules<'_>,
        effect: &mut Option<Box<RuleEffect>>,
    ) -> Option<Transition> {
        let rules = self.with_adaptation(rules);
        self.check_adaptive(rules, effect);
        self.rule_state.as_mut()?.check_at = OptionalTime::NONE;
        if self.continue_grace_8(rules) {
            return None;
        }
        if let Some(opened) = self.end_wait(rules, effect) {
            return Some(opened);
        }
        let state = self.rule_state.as_mut()?;
        state.window_of(rules.policy)?;
        if !state.check_window(rules) {
            return None;
        }
        let met = self.find_rule(std::iter::empty(), None, rules, effect)?;
        Some(self.open_by(met, None, None, rules, effect))
    }

    /// Follows what any item says about its client, also a late one: that it makes calls, and how
    /// the probes of a stopped client end. Returns the next pause after a failed probe.
    ///
    /// `is_late`: the item has another generation. Most clients report their own probes with
    /// generation 0. Any other outcome of a stopped client can be that of an earlier call.
    pub(in crate::circuit) fn follow_client_8(
        &mut self,
        input: &RuleInput<'_>,
        is_late: bool,
        reason: Option<&Arc<str>>,
        rules: Rules<'_>,
    ) -> Option<NewPause> {
        let (Reporter { id, decides }, now) = (input.reporter, rules.now);
        let is_closed = self.state == State::Closed;
        if decides {
            self.fleet_8_mut()?.reported_at = now.into();
        }
        let fleet = self.fleet_8_mut()?;
        fleet.sweep(now);
        let ended = &input.ended().summary;
        // The successes that an open circuit gets are from before it opened.
        let successes = if is_closed { ended.successes } else { 0 };
        let calls = successes.saturating_add(input.calls.summary.rejected);
        fleet.callers.add(id, calls, now);
        if is_late && ended.successes > 0 {
            if fleet.stops.get(id).is_none_or(|stop| stop.has_probed(now)) {
                fleet.stops.remove(id);
            }
            return None;
        }
        if is_late && ended.failures > 0 {
            fleet.stops.resume(id);
        }
        let stopped = fleet.stops.len();
        let stop = fleet.stops.get_mut(id)?;
        if ended.successes > 0 {
            if !stop.is_paused(now) {
                fleet.stops.lift(id);
            }
            return None;
        }
        if !decides || ended.failures == 0 || !stop.pause_again(id, stopped, rules.policy, now) {
            return None;
        }
        stop.reason = reason.cloned().or(stop.reason.take());
        stop.is_announced(rules.policy, now)
            .then(|| NewPause::of(id, stop))
    }

    /// Counts an item for the run of its client, and finds how it counts for the runs of all.
    /// `picked`: the outcomes that would count without these rules. `None`: the rules do not apply.
    pub(super) fn count_for_fleet(
        &mut self,
        input: &RuleInput<'_>,
        picked: &Summary,
        rules: Rules<'_>,
    ) -> Option<FleetInput> {
        let (Reporter { id, decides }, now) = (input.reporter, rules.now);
        let (class, limit) = input.run_and_limit(rules);
        let shared_run = self.run_length(class);
        let fleet = self.fleet_8_mut().filter(|fleet| fleet.is_active(now))?;
        let ended = &input.ended().summary;
        let own = fleet.own_runs.count(id, class, ended, fleet.successes, now);
        if let Some(grace) = &mut fleet.grace {
            grace.has_success |= ended.successes > 0;
        }
        let others_are_busy = picked.failures + own.failures > 0 && fleet.others_are_busy(id, now);
        let is_stopped = fleet.stops.contains(id);
        let stops = decides
            && !is_stopped
            && own.failures >= limit
            && fleet.grace.is_none()
            && (own.others_succeeded || others_are_busy);

        let has_probed = fleet.stops.get(id).is_some_and(|stop| stop.has_probed(now));
        let mut counted = if has_probed || (is_stopped && others_are_busy) {
            without_failures(picked)
        } else if fleet.wait.is_some() && !input.has_samples() && picked.trailing_failures > 0 {
            // The first failure of a client brings its earlier successes along.
            Summary::of_failures(picked.trailing_failures)
        } else {
            *picked
        };
        if counted.successes > 0 {
            fleet.recent_clients.clear();
            fleet.wait = None;
            if counted.trailing_failures == 0 && own.failures == 0 && id != WITHOUT_SESSION {
                fleet.successes = fleet.successes.wrapping_add(1);
            }
        }
        // A client reports the end of its own run at once, so it is no random sample of the fleet.
        if counted.trailing_failures > 0 && !stops && !is_stopped {
            fleet.add_recent_client(id, now);
        }
        if stops && !own.others_succeeded {
            // All its failures count. Otherwise a total outage could stop each client of a large
            // fleet, and never open the circuit.
            let (Run::Continues(length) | Run::Opens(length)) =
                Run::after(shared_run, &counted, u64::MAX, EnoughReporters::ALWAYS);
            counted = counted.then(&Summary::of_failures(own.failures.saturating_sub(length)));
        }
        Some(FleetInput {
            counted,
            may_wait: others_are_busy || fleet.grace.is_some() || fleet.wait.is_some(),
            others_are_busy,
            stop: stops.then(|| Stop {
                successes: (!own.others_succeeded).then_some(fleet.successes),
                ..Stop::brief(MetRule::run_rule(class, own.failures, limit), rules.policy, now)
            }),
        })
    }

    /// Follows an item that was counted without a limit. Returns the rule if the circuit opens now.
    pub(super) fn open_or_wait(
        &mut self,
        input: &RuleInput<'_>,
        counted: &FleetInput,
        rules: Rules<'_>,
    ) -> Option<MetRule> {
        if counted.counted.trailing_failures == 0 {
            return None;
        }
        let met = self.run_at_limit(rules)?;
        let (fleet, now) = (self.fleet_8_mut()?, rules.now);
        let began_at = fleet.wait.map_or(now, |wait| wait.began_at);
        let latest = began_at.plus_ms(MAX_WAIT_MS);
        let ends_at = if !counted.others_are_busy {
            now
        } else if fleet.recent_clients.len() < RECENT_CLIENTS {
            latest
        } else if input.has_samples() {
            now
        } else {
            fleet.run_began_at.plus_ms(ASK_MS).min(latest)
        };
        let ends_at = fleet.grace.map_or(ends_at, |grace| grace.ends_at.max(ends_at));
        fleet.wait = Some(Wait { began_at, ends_at });
        (ends_at <= now).then_some(met)
    }

    /// Opens the circuit if its wait has ended without a success.
    pub(super) fn end_wait(
        &mut self,
        rules: Rules<'_>,
        effect: &mut Option<Box<RuleEffect>>,
    ) -> Option<Transition> {
        self.fleet_8_mut()?
            .wait
            .take_if(|wait| wait.ends_at <= rules.now)?;
        let met = self.run_at_limit(rules)?;
        let reason = self.last_reason.clone();
        Some(self.open_by(met, None, reason.as_ref(), rules, effect))
    }

    /// Stops the client of an item. `None`: too many are stopped.
    pub(in crate::circuit) fn stop_client(&mut self, client: u128, stop: Stop) -> Option<NewPause> {
        let pause = NewPause::of(client, &stop);
        let fleet = self.fleet_8_mut()?;
        fleet.own_runs.remove(client);
        fleet.stops.insert(client, stop).then_some(pause)
    }

    /// Begins the grace period after a probe of `client` has closed the circuit. It is half as long
    /// again as the probe, because that one can have been quick.
    pub(in crate::circuit) fn begin_grace_8(&mut self, client: u128, probe_ms: u64, now: ClusterTime) {
        let Some(fleet) = self.fleet_8_mut() else { return };
        let is_needed = probe_ms >= SLOW_PROBE_MS || (probe_ms > 0 && fleet.others_are_busy(client, now));
        fleet.grace = is_needed.then_some(Grace {
            ends_at: now.plus_ms(probe_ms + probe_ms / 2),
            is_long: probe_ms >= LONG_PROBE_MS,
            has_success: false,
        });
    }

    /// Ends the grace period if its time is over. Returns whether it still lasts.
    ///
    /// The window has the failures of the whole period, but only the successes of its end. So it
    /// begins again, unless nothing has succeeded.
    pub(super) fn continue_grace_8(&mut self, rules: Rules<'_>) -> bool {
        let Some(fleet) = self.fleet_8_mut() else {
            return false;
        };
        let Some(grace) = fleet.grace.take_if(|grace| grace.ends_at <= rules.now) else {
            return fleet.grace.is_some();
        };
        if let Some(state) = self
            .rule_state
            .as_mut()
            .filter(|_| grace.is_long && grace.has_success)
        {
            state.begin_window(rules.rule_set.window);
        }
        false
    }
}

impl Fleet {
    fn add_recent_client(&mut self, client: u128, now: ClusterTime) {
        if self.recent_clients.is_empty() {
            self.run_began_at = now;
        }
        if self.recent_clients.len() < RECENT_CLIENTS && !self.recent_clients.contains(&client) {
            self.recent_clients.push(client);
        }
    }
}
