//! Applies the [decisions](crate::controller::decision) of the controller to a circuit.
//!
//! Each decision goes into the Raft log as an [`Action`], and every node applies it here. The
//! circuit can change between a decision and its log entry, so each action checks that it still
//! fits, and otherwise does nothing.
//!
//! The functions return a [`Transition`] if the circuit opens or closes. They write any other
//! change that the cluster must record, such as a suspension, into the parameter `effect`.

use crate::circuit::rules::{MetRule, RuleEffect};
use crate::circuit::{Circuit, Rules, State, Transition};
use crate::controller::decision::{Action, Waiting};
use crate::event::{Cause, DecidingRule, RuleKind};
use crate::policy::Expiry;

impl Circuit {
    /// The rule for opening that the circuit has met, and the times of the resulting wait. `None`:
    /// the circuit needs no decision.
    pub(crate) fn waiting(&self, rules: Rules<'_>) -> Option<Waiting> {
        let wait = self.current_wait()?;
        let rule = match &wait.window_rule {
            Some(met) => met.rule.clone(),
            // No rate or count has begun the wait, so the rule is one for failures in a row.
            None => self.run_at_limit(self.adapted(rules))?.rule,
        };
        Some(Waiting {
            rule,
            began_at: wait.began_at,
            ends_at: wait.ends_at,
        })
    }

    /// Applies an action. One that does not fit the state has no effect.
    pub(crate) fn decide(
        &mut self,
        action: &Action,
        rules: Rules<'_>,
        effect: &mut Option<Box<RuleEffect>>,
    ) -> Option<Transition> {
        let rules = self.adapted(rules);
        let is_closed = self.state == State::Closed;
        // During a stop, the order names the clients of a closed circuit that are exempt.
        let takes_order = !is_closed || (rules.level.exempts_from_stops() && self.has_probe_traffic());
        let fleet = self.controlled_mut()?;
        match (action, is_closed) {
            (
                Action::Suspend {
                    client,
                    pause_ms,
                    rule,
                    with_service,
                    ..
                },
                true,
            ) => {
                effect.get_or_insert_default().pause =
                    self.suspend(*client, rule.clone(), Some(*pause_ms), rules);
                self.controlled_mut()?.suspended.get_mut(client)?.with_service =
                    *with_service && rules.level.names_failing_services();
            }
            (Action::Resume { client }, _) => drop(fleet.suspended.remove(client)),
            (Action::Dismiss { rule }, true) => self.dismiss(*rule, rules),
            (Action::Open { rule, period_ms }, true) => {
                return self.open_by_decision(rule.as_ref(), *period_ms, rules, effect);
            }
            (Action::OrderProbes(order), _) if takes_order => fleet.probe_order = Some(order.clone()),
            (Action::Shed { shed, lease_ms }, true) => self.set_shed(shed.clone(), *lease_ms, rules, effect),
            (Action::EndShedding, true) => self.end_shedding(rules, effect),
            (Action::ConfirmRecovery, true) => effect.get_or_insert_default().shedding = self.end_outage(),
            (Action::EndThrottling, _) => return self.end_throttling(rules, effect),
            (Action::Measure(effect), _) => self.set_limit_effect(*effect),
            (Action::NoteUnanswered(no_answers), _) => fleet.no_answers = no_answers.map(Box::new),
            _ => {}
        }
        None
    }

    /// Applies [`Action::EndThrottling`]. An open circuit, or one that still sheds calls, stays as
    /// it is.
    fn end_throttling(
        &mut self,
        rules: Rules<'_>,
        effect: &mut Option<Box<RuleEffect>>,
    ) -> Option<Transition> {
        if !self.is_throttled() || !rules.policy.adaptive {
            return None;
        }
        match self.state {
            State::HalfOpen { .. } => return Some(self.close(Cause::Expiry, rules)),
            State::Closed if self.shed().is_none() => {
                effect.get_or_insert_default().shedding = self.end_outage()
            }
            State::Closed | State::Open { .. } => {}
        }
        None
    }

    /// Ends the wait without an opening. `judged` is the rule that the controller has looked at. If
    /// the circuit waits because of another rule by now, nothing happens.
    ///
    /// A rate or a count also empties the window, or the old failures would meet it again at once.
    fn dismiss(&mut self, judged: RuleKind, rules: Rules<'_>) {
        if self
            .waiting(rules)
            .is_some_and(|waiting| waiting.rule.kind == judged)
            && let Some(wait) = self.controlled_mut().and_then(|fleet| fleet.wait.take())
            && wait.window_rule.is_some()
        {
            self.change_rule_state(|state| state.begin_window(rules.rule_set.window));
        }
    }

    /// Applies [`Action::Open`].
    fn open_by_decision(
        &mut self,
        rule: Option<&DecidingRule>,
        period_ms: Option<u64>,
        rules: Rules<'_>,
        effect: &mut Option<Box<RuleEffect>>,
    ) -> Option<Transition> {
        // If the dependency has stated the period in a `Retry-After`, it holds for this opening
        // only. Any other period is stored. While one is stored, the controller and not the policy
        // also chooses the next periods, until the circuit closes.
        let is_stated =
            rules.level.follows_throttling() && rule.is_some_and(|rule| rule.kind == RuleKind::RetryAfter);
        let stated = period_ms.filter(|_| is_stated).map(Expiry::Ms);
        self.controlled_mut()?.period_ms = period_ms.filter(|_| !is_stated);
        let opened = match rule.cloned() {
            Some(rule) => {
                // The controller has judged already, so the rule needs no list of failing clients.
                let met = MetRule::new(rule, Vec::new());
                Some(self.open_by(met, stated, self.last_reason.clone().as_ref(), rules, effect))
            }
            None => self.open_after_wait(rules, effect),
        };
        if opened.is_none() {
            self.controlled_mut()?.period_ms = None;
        }
        opened
    }
}
