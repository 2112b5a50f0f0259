//! Applies the [decisions](crate::controller::decision) of the controller to a circuit.
//!
//! The *controller* (`brama-control`) makes the judgements about a fleet: which client is sick,
//! whether the circuit opens, and how many calls an adaptive circuit admits. The leader writes each
//! judgement to the log as an [`Action`], and every node applies it here.
//!
//! For example, one client has failed five times in a row while others succeed. The circuit has met
//! a rule, so it [*waits*](super::controlled) for a decision. `Suspend` then lets only that client
//! reject its calls. `Dismiss` ends the wait and keeps the circuit closed, and `Open` opens it. The
//! actions that [*shed*](super::shedding) calls keep an adaptive circuit closed, and let it admit
//! only a part of them.
//!
//! The circuit can change between a judgement and its log entry. So each action checks that it
//! still fits, and otherwise does nothing.
//!
//! The functions return the change of the state, if there is one. They put all else that needs an
//! event into `effect`.

use crate::circuit::rules::{MetRule, RuleEffect};
use crate::circuit::{Circuit, Rules, State, Transition};
use crate::controller::decision::{Action, Waiting};
use crate::event::{Cause, DecidingRule, RuleKind};
use crate::policy::Expiry;

impl Circuit {
    /// The rule for which the circuit waits, and the times of that wait. `None`: it needs no
    /// decision.
    pub(crate) fn waiting(&self, rules: Rules<'_>) -> Option<Waiting> {
        let wait = self.current_wait()?;
        let rule = match &wait.window_rule {
            Some(met) => met.rule.clone(),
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
        // An order of probes also applies to a closed circuit that has stopped its fleet. It then
        // names the clients that may still make all their calls.
        let takes_order = !is_closed || (rules.level.exempts_from_stops() && self.has_trickle());
        let fleet = self.controlled_mut()?;
        match (action, is_closed) {
            (
                Action::Suspend {
                    client,
                    pause_ms,
                    rule,
                    ..
                },
                true,
            ) => {
                effect.get_or_insert_default().pause =
                    self.suspend(*client, rule.clone(), Some(*pause_ms), rules);
            }
            (Action::Resume { client }, _) => drop(fleet.suspended.remove(client)),
            (Action::Dismiss { rule }, true) => self.dismiss(*rule, rules),
            (Action::Open { rule, period_ms }, true) => {
                return self.open_by_decision(rule.as_ref(), *period_ms, rules, effect);
            }
            (Action::OrderProbes(order), _) if takes_order => fleet.probe_order = Some(order.clone()),
            (Action::Shed { shed, lease_ms }, true) => self.set_shed(*shed, *lease_ms, rules, effect),
            (Action::EndShedding, true) => self.end_shedding(rules, effect),
            (Action::ConfirmRecovery, true) => effect.get_or_insert_default().shedding = self.end_outage(),
            (Action::EndThrottling, _) => return self.end_throttling(rules, effect),
            (Action::Measure(effect), _) => self.set_limit_effect(*effect),
            _ => {}
        }
        None
    }

    /// Ends the incident of a rate limit, because nobody has called since the time that the
    /// dependency stated. A half-open circuit closes. An open circuit, or one that still sheds
    /// calls, stays as it is.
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

    /// Ends the wait without an opening, if it is still for the `judged` rule. A window that has
    /// met the rule begins again, or its old failures would meet the rule again at once.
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

    /// Opens the circuit by `rule`, or without one by the rule of the wait. `period_ms`: the open
    /// period that the controller has chosen.
    fn open_by_decision(
        &mut self,
        rule: Option<&DecidingRule>,
        period_ms: Option<u64>,
        rules: Rules<'_>,
        effect: &mut Option<Box<RuleEffect>>,
    ) -> Option<Transition> {
        // A time to retry that the dependency has stated holds for this opening only. Any other
        // period is stored, so that the controller also chooses the next ones of this outage.
        let is_stated =
            rules.level.follows_throttling() && rule.is_some_and(|rule| rule.kind == RuleKind::RetryAfter);
        let stated = period_ms.filter(|_| is_stated).map(Expiry::Ms);
        self.controlled_mut()?.period_ms = period_ms.filter(|_| !is_stated);
        let opened = match rule.cloned() {
            Some(rule) => {
                let met = MetRule {
                    rule,
                    reporters: Vec::new(),
                    needs_worst: false,
                };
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
