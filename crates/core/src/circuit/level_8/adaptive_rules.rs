//! Connects the option `adaptive` to a closed circuit. This module passes each report on to
//! [`super::adaptive`], which chooses the share of calls, and applies what that decides.
//!
//! While deciding clients report, shedding takes the place of `max_attempts`. The exception is a
//! single client with few calls, for which `max_attempts` still opens the circuit. All other rules
//! open the circuit as they do without the option.

use std::sync::Arc;

use super::Stop;
use super::adaptive::{Adaptive, CALL, Outcomes, Verdict};
use crate::circuit::fleet::shedding::SheddingChange;
use crate::circuit::rule_input::RuleInput;
use crate::circuit::rules::classes::without_failures;
use crate::circuit::rules::{MetRule, RuleEffect};
use crate::circuit::{Circuit, Rules};
use crate::event::EventKind;
use crate::status::shedding::Shedding;

impl Circuit {
    /// Also underneath a mode.
    pub(in crate::circuit) fn shedding_8(&self) -> Option<Shedding> {
        self.adaptive()?.shedding()
    }

    fn adaptive(&self) -> Option<&Adaptive> {
        self.fleet_8()?.adaptive.as_deref()
    }

    /// Sets [`Rules::adapts`].
    pub(super) fn with_adaptation<'a>(&self, rules: Rules<'a>) -> Rules<'a> {
        let adapts = rules.policy.adaptive
            && self.fleet_8().is_some_and(|fleet| fleet.is_active(rules.now))
            && self.adaptive().is_some_and(|adaptive| {
                rules.policy.max_attempts == u32::MAX || !adaptive.has_few_calls(rules.now)
            });
        Rules { adapts, ..rules }
    }

    /// Counts the calls of any item, also of a late one, for the demand. Returns the end of the
    /// shedding if the policy is no longer adaptive.
    pub(in crate::circuit) fn count_demand(
        &mut self,
        input: &RuleInput<'_>,
        rules: Rules<'_>,
    ) -> Option<SheddingChange> {
        if !rules.policy.adaptive {
            return self.end_adaptive();
        }
        let (fleet, client) = (self.fleet_8_mut()?, input.reporter.id);
        let is_stopped = fleet.stops.contains(client);
        let adaptive = fleet.adaptive.get_or_insert_default();
        adaptive.count_demand(client, &input.calls.summary, is_stopped, rules.now);
        None
    }

    /// The failures in a row of a client, of all classes.
    pub(super) fn own_run(&self, client: u128) -> u64 {
        self.fleet_8()
            .map_or(0, |fleet| fleet.own_runs.failures_of(client))
    }

    /// Decides after an item that has not opened the circuit. `own_run`: that of its client before.
    pub(super) fn apply_adaptive(
        &mut self,
        input: &RuleInput<'_>,
        own_run: u64,
        reason: Option<&Arc<str>>,
        rules: Rules<'_>,
        effect: &mut Option<Box<RuleEffect>>,
    ) {
        let (client, before) = (input.reporter.id, self.shedding());
        let own_runs = [own_run, self.own_run(client)];
        let Some(fleet) = self.fleet_8_mut().filter(|fleet| !fleet.stops.contains(client)) else {
            return;
        };
        let (ended, picked) = (&input.ended().summary, input.sampled());
        let outcomes = Outcomes {
            client,
            calls: &input.calls.summary,
            ended,
            picked: &match picked.unwrap_or(*ended) {
                picked if rules.adapts => picked,
                picked => without_failures(&picked),
            },
            calls_per_pick: picked.map_or(CALL, |_| input.calls_per_pick.max(CALL)),
            own_runs: if rules.adapts { own_runs } else { [own_run, 0] },
        };
        let adaptive = fleet.adaptive.as_mut();
        match adaptive.and_then(|adaptive| adaptive.count(outcomes, rules.policy, rules.now)) {
            Some(Verdict::StopClient(needed)) if input.reporter.decides => {
                let rule = MetRule::run_rule(None, own_runs[1], needed);
                self.stop_unless_others_are(client, Stop::brief(rule, rules.policy, rules.now), effect);
            }
            verdict => self.follow_verdict(verdict, before, reason, effect),
        }
    }

    /// Decides at the deadline of the adaptive rules.
    pub(super) fn check_adaptive(&mut self, rules: Rules<'_>, effect: &mut Option<Box<RuleEffect>>) {
        if !rules.policy.adaptive {
            if let Some(ended) = self.end_adaptive() {
                effect.get_or_insert_default().shedding = Some(ended);
            }
            return;
        }
        let before = self.shedding();
        let adaptive = self.fleet_8_mut().and_then(|fleet| fleet.adaptive.as_mut());
        let verdict = adaptive.and_then(|adaptive| adaptive.check(rules.policy, rules.now));
        self.follow_verdict(verdict, before, None, effect);
    }

    fn follow_verdict(
        &mut self,
        verdict: Option<Verdict>,
        before: Option<Shedding>,
        reason: Option<&Arc<str>>,
        effect: &mut Option<Box<RuleEffect>>,
    ) {
        let (kind, shedding) = match (verdict, before, self.shedding()) {
            (Some(Verdict::Ended(shedding)), ..) => (EventKind::SheddingEnded, shedding),
            (_, None, Some(after)) => (EventKind::SheddingStarted, after),
            (Some(Verdict::Stopped), _, Some(after)) => (EventKind::SheddingChanged, after),
            (_, Some(before), Some(after)) if before.cause != after.cause => {
                (EventKind::SheddingChanged, after)
            }
            _ => return,
        };
        let effect = effect.get_or_insert_default();
        effect.shedding = Some(SheddingChange { kind, shedding });
        if kind != EventKind::SheddingEnded {
            effect.reason = reason.or(self.last_reason.as_ref()).cloned();
        }
        if verdict == Some(Verdict::Stopped) {
            // The calls in flight become late, and stopped clients join the probe traffic.
            effect.pause = None;
            self.generation += 1;
            if let Some(fleet) = self.fleet_8_mut() {
                fleet.end_generation();
            }
        }
    }

    fn end_adaptive(&mut self) -> Option<SheddingChange> {
        let shedding = self.fleet_8_mut()?.adaptive.take()?.end_episode()?;
        Some(SheddingChange {
            kind: EventKind::SheddingEnded,
            shedding,
        })
    }
}
