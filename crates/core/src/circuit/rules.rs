//! Decides whether a closed circuit opens, if its policy has more rules than `max_attempts`.
//!
//! Each report item takes three steps:
//!
//! 1. **Count** it in the window and in its run of failures.
//! 2. **Find** the first rule that is met, in the order of [`RuleKind`]. With `min_reporters`, a
//!    rule that too few reporters have met only suspends those reporters.
//! 3. **Open** the circuit. The circuit of a fleet [waits](super::fleet) for the
//!    controller instead, unless the dependency has said when to try again.

pub(crate) mod classes;
pub(crate) mod jitter;
pub(crate) mod reporters;
pub(crate) mod rule_set;
pub(crate) mod rule_state;
pub(crate) mod window;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use self::classes::FailuresCount;
use self::reporters::{RunReporters, WITHOUT_SESSION, distinct};
use super::counting::{EnoughReporters, Run, saturating_u32};
use super::fleet::shedding::SheddingChange;
use super::fleet::suspended::Suspended;
use super::rule_definitions::longest_expiry_ms;
use super::rule_input::RuleInput;
use super::{Circuit, Rules, Transition};
use crate::event::{Cause, DecidingRule, RuleKind};
use crate::policy::{ClassRule, EffectivePolicy, Expiry};
use crate::report::Summary;
use crate::report::meaning::Finding;
use crate::types::ids::Name;
use crate::types::time::{ClusterTime, OptionalTime};

/// What the rules found, besides the transition.
#[derive(Debug, Default)]
pub(crate) struct RuleEffect {
    /// The failures of the item are ignored outcomes.
    pub(crate) ignores_failures: bool,
    /// The rule that opened the circuit.
    pub(crate) opened_by: Option<MetRule>,
    /// Why the circuit opened or sheds calls, if the item does not say it.
    pub(crate) reason: Option<Arc<str>>,
    /// Clients that begin a pause.
    pub(crate) pause: Option<NewPause>,
    /// A `retry_after` has extended the open period.
    pub(crate) is_extended: bool,
    /// What `adaptive` has decided.
    pub(crate) shedding: Option<SheddingChange>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct MetRule {
    pub(crate) rule: DecidingRule,
    /// The reporters of the failures that the rule counts. Empty without `min_reporters`.
    pub(crate) reporters: Vec<u128>,
    /// A rate that is reached only with the worst clients. `reporters` are those of them that must
    /// stop.
    pub(super) needs_worst: bool,
}

/// A rule is met for single clients, and they stop calling.
#[derive(Debug)]
pub(crate) struct NewPause {
    /// The rule that is met. Its reporters are the clients that stop calling.
    pub(crate) met: MetRule,
    /// When they probe. `None`: a manual command ends the pause.
    pub(crate) ends_at: Option<ClusterTime>,
}

impl NewPause {
    pub(super) fn of(client: u128, suspended: &Suspended) -> Self {
        Self {
            met: MetRule::new(suspended.rule.clone(), vec![client]),
            ends_at: suspended.probe_at,
        }
    }
}

impl Circuit {
    /// Stores what a report says and no rule needs. Also for late reports.
    pub(super) fn remember(&mut self, input: &RuleInput<'_>, now: ClusterTime) {
        if input.has_reason {
            self.forget_recent_reason();
        }
        let (calls, ended) = (&input.calls.summary, input.ended());
        let slow_failures = ended.summary.failures.saturating_sub(calls.failures);
        if calls.slow > 0 || slow_failures > 0 {
            let state = self.rule_state.get_or_insert_default();
            state.slow_calls = state.slow_calls.saturating_add(calls.slow);
            state.slow_failures = state.slow_failures.saturating_add(slow_failures);
        }
        if input.results.is_some() {
            self.set_last_outcomes(&ended.summary, now);
        }
        if !ended.classes.is_empty() {
            let state = self.rule_state.get_or_insert_default();
            state.classes.get_or_insert_default().last = ended.classes.to_vec();
        }
    }

    /// Replaces what the last failure means.
    pub(super) fn set_last_finding(&mut self, finding: Option<Finding>) {
        if finding.as_ref() != self.last_finding() {
            let state = self.rule_state.get_or_insert_default();
            state.classes.get_or_insert_default().last_finding = finding;
        }
    }

    /// What the last failure means, if it had facts or the circuit is adaptive.
    pub(crate) fn last_finding(&self) -> Option<&Finding> {
        self.rule_state.as_ref()?.classes.as_ref()?.last_finding.as_ref()
    }

    /// `last_reason` was replaced by one that does not belong to the calls in the window.
    pub(crate) fn forget_recent_reason(&mut self) {
        let state = self.rule_state.as_mut();
        if let Some(window) = state.and_then(|state| state.window.as_mut()) {
            window.set_reason_of_newest(false);
        }
    }

    /// Counts the outcomes of an item in a closed circuit, and opens it if a rule is met.
    pub(super) fn apply_rules(
        &mut self,
        input: &RuleInput<'_>,
        reason: Option<&Arc<str>>,
        rules: Rules<'_>,
        effect: &mut Option<Box<RuleEffect>>,
    ) -> Option<Transition> {
        if self.fleet_8().is_some() {
            return self.apply_rules_8(input, reason, rules, effect);
        }
        let rules = self.adapted(rules);
        let retry_after = input
            .retry_after(rules.policy)
            .filter(|_| !self.has_quota(input, rules));
        if retry_after.is_none() && self.is_own_failure(input) {
            return None;
        }
        let has_grace = self.continue_grace(rules);
        let may_wait = retry_after.is_none() && self.may_wait(input.reporter, rules.now);
        let checks_window = !has_grace && !self.waits_with_window();

        let state = self.rule_state.get_or_insert_default();
        state.end_ramp_at(rules.now);
        let opening_call = state.count_window(input, rules, checks_window);
        let window_holds = checks_window && state.check_window(rules);
        let has_several_runs = rules.rule_set.has_several_runs || state.classes.is_some();
        let counted = opening_call.as_ref().and_then(|call| call.counted);
        let summary = self
            .count_for_wait(input, counted)
            .with_shorter_runs(input.spared(rules));
        let (class, limit) = input.run_and_limit(rules);
        let max = if may_wait { u64::MAX } else { limit };
        let mut met = if has_several_runs {
            self.count_run(input.reporter.id, (class, max), &summary, rules)
        } else {
            let length = self.count_general_run(&summary, max);
            length.map(|length| MetRule::of_run(None, length, max, &RunReporters::default()))
        };
        if may_wait && summary.trailing_failures > 0 && self.run_at_limit(rules).is_some() {
            self.wait(None, input.reporter, rules.now);
        }

        // Most reports skip this.
        if met.is_none() && (has_several_runs || window_holds || rules.policy.honor_retry_after) {
            let found = [
                retry_after.and_then(|_| self.asked_to_wait(input, rules.policy)),
                opening_call.map(|call| call.met),
            ];
            let mut found = found.into_iter().flatten();
            let failing = input.has_failures().then_some(input.reporter.id);
            met = if checks_window {
                self.find_rule(found, failing, rules, effect)
            } else {
                found.find(|met| met.opens(rules.policy))
            };
        }
        match met {
            Some(met) if may_wait => self.wait(Some(met), input.reporter, rules.now),
            Some(met) => return Some(self.open_by(met, retry_after, reason, rules, effect)),
            None if rules.rule_set.window.is_none() => self.change_rule_state(|_| {}),
            None => {}
        }
        None
    }

    /// When the rules of the closed circuit are checked without a report.
    pub(crate) fn rules_due_at(&self) -> Option<ClusterTime> {
        let state = self.rule_state.as_ref()?;
        let of_fleet = state.fleet.as_ref().and_then(|fleet| fleet.due_at());
        of_fleet.into_iter().chain(state.check_at.get()).min()
    }

    /// Checks the rules at the end of a wait or of the grace period, and opens the circuit if one
    /// is met.
    pub(crate) fn check_rules(
        &mut self,
        rules: Rules<'_>,
        effect: &mut Option<Box<RuleEffect>>,
    ) -> Option<Transition> {
        if self.fleet_8().is_some() {
            return self.check_rules_8(rules, effect);
        }
        let rules = self.adapted(rules);
        self.end_lease(rules, effect);
        self.rule_state.as_mut()?.check_at = OptionalTime::NONE;
        if self.continue_grace(rules) {
            return None;
        }
        if self.current_wait().is_some_and(|wait| wait.ends_at <= rules.now)
            && let Some(opened) = self.open_after_wait(rules, effect)
        {
            return Some(opened);
        }
        let state = self.rule_state.as_mut()?;
        state.window_of(rules.policy)?;
        if !state.check_window(rules) {
            return None;
        }
        let met = self.find_rule(std::iter::empty(), None, rules, effect)?;
        if let Some(reporter) = self.last_caller().filter(|last| self.may_wait(*last, rules.now)) {
            self.wait(Some(met), reporter, rules.now);
            return None;
        }
        Some(self.open_by(met, None, None, rules, effect))
    }

    /// The first rule that opens the circuit: of those in `found`, then of the window. `failing`:
    /// the reporter of the item, if it has failures.
    pub(super) fn find_rule(
        &mut self,
        found: impl Iterator<Item = MetRule>,
        failing: Option<u128>,
        rules: Rules<'_>,
        effect: &mut Option<Box<RuleEffect>>,
    ) -> Option<MetRule> {
        let mut pause = self.suspect_run(rules);
        for met in found.chain(self.rule_state.as_ref()?.window_decisions(rules)) {
            if met.opens(rules.policy) {
                return Some(met);
            }
            if !met.reporters.is_empty() {
                pause.get_or_insert(met);
            }
        }
        if let Some(pause) = self.suspect(pause, failing, rules) {
            effect.get_or_insert_default().pause = Some(pause);
        }
        None
    }

    pub(super) fn open_by(
        &mut self,
        met: MetRule,
        retry_after: Option<Expiry>,
        reason: Option<&Arc<str>>,
        rules: Rules<'_>,
        effect: &mut Option<Box<RuleEffect>>,
    ) -> Transition {
        let kind = met.rule.kind;
        let counts_run = matches!(kind, RuleKind::ClassAttempts | RuleKind::MaxAttempts);
        self.failure_count = if counts_run {
            // After a wait, the run of a class is not yet in the count.
            saturating_u32(met.rule.figure as u64)
        } else {
            self.longest_run()
        };
        let counts_window = !counts_run && kind != RuleKind::RetryAfter;
        // The item that completes a rate is often one of successes, without a reason.
        let window = self.rule_state.as_ref().and_then(|state| state.window.as_ref());
        let is_recent = window.is_some_and(|window| window.has_reason());
        let earlier = self.last_reason.clone().filter(|_| counts_window && is_recent);
        let expiry = retry_after.filter(|_| !counts_window);
        let effect = effect.get_or_insert_default();
        effect.opened_by = Some(met);
        effect.reason = reason.cloned().or(earlier);
        self.open(expiry, effect.reason.clone(), Cause::Threshold, rules)
    }

    /// Continues the run to which the failures belong. Returns the rule if the run opens the
    /// circuit.
    pub(super) fn count_run(
        &mut self,
        reporter: u128,
        (class, max): (Option<&Name>, u64),
        summary: &Summary,
        rules: Rules<'_>,
    ) -> Option<MetRule> {
        let state = self.rule_state.get_or_insert_default();
        let count = match class {
            Some(class) => state.class_run(class).failures,
            None => self.failure_count,
        };
        let min_reporters = rules.policy.min_reporters as usize;
        let mut reporters = RunReporters::default();
        if min_reporters > 1 {
            reporters = state.run_reporters(class);
            if summary.leading_failures > 0 {
                reporters.add(reporter);
            }
        }
        let enough = EnoughReporters {
            in_run: reporters.all().len() >= min_reporters || min_reporters <= 1,
            in_item: min_reporters <= 1,
        };
        let length = match Run::after(count.into(), summary, max, enough) {
            Run::Opens(length) => {
                self.failure_count = saturating_u32(length);
                return Some(MetRule::of_run(class, length, max, &reporters));
            }
            Run::Continues(length) => length,
        };
        if summary.successes > 0 {
            self.failure_count = 0;
            state.end_runs();
            reporters.clear();
            if min_reporters > 1 && summary.trailing_failures > 0 {
                reporters.add(reporter);
            }
        }
        match class {
            None => self.failure_count = saturating_u32(length),
            // A success at the end of the item has ended the run.
            Some(_) if length == 0 => return None,
            Some(class) => state.class_run(class).failures = saturating_u32(length),
        }
        if min_reporters > 1 {
            state.set_run_reporters(class, &reporters);
        }
        None
    }

    /// The length of the current run of a class, or of the general one.
    pub(super) fn run_length(&self, class: Option<&Name>) -> u64 {
        let of_class = |class| self.rule_state.as_ref()?.find_class_run(class);
        let failures = class.map_or(Some(self.failure_count), |class| Some(of_class(class)?.failures));
        failures.unwrap_or(0).into()
    }

    /// The runs that have reached their limits, in the order in which they are checked.
    fn runs_at_limit(&self, rules: Rules<'_>) -> impl Iterator<Item = MetRule> {
        let of_classes = rules
            .policy
            .classes
            .iter()
            .filter_map(|(class, rule)| match rule {
                ClassRule::MaxAttempts(max) => Some((Some(class), run_limit(*max))),
                _ => None,
            });
        let runs = of_classes.chain([(None, rules.max_attempts())]);
        runs.filter_map(|(class, max)| {
            let length = Some(self.run_length(class)).filter(|length| *length >= max)?;
            let reporters = self.rule_state.as_ref()?.run_reporters(class);
            Some(MetRule::of_run(class, length, max, &reporters))
        })
    }

    /// The first run that is long enough to open the circuit, and has enough reporters.
    pub(super) fn run_at_limit(&self, rules: Rules<'_>) -> Option<MetRule> {
        self.runs_at_limit(rules).find(|run| run.opens(rules.policy))
    }

    /// The first run that would open the circuit with more reporters.
    fn suspect_run(&self, rules: Rules<'_>) -> Option<MetRule> {
        if rules.policy.min_reporters <= 1 {
            return None;
        }
        // A run with enough reporters is waiting for other clients.
        let is_waiting = |run: &MetRule| {
            run.opens(rules.policy) && self.fleet().is_some_and(|fleet| fleet.wait_began_at().is_some())
        };
        self.runs_at_limit(rules)
            .find(|run| !run.reporters.is_empty() && !is_waiting(run))
    }

    /// The rule `honor_retry_after`.
    pub(super) fn asked_to_wait(&self, input: &RuleInput<'_>, policy: &EffectivePolicy) -> Option<MetRule> {
        let asked_ms = input.retry_after_ms(policy)?;
        let class = match input.ended().failures_count {
            FailuresCount::ForClass(class, _) => Some(class),
            _ => None,
        };
        let state = self.rule_state.as_ref()?;
        let mut reporters = state.run_reporters(class);
        if policy.min_reporters > 1 {
            reporters.add(input.reporter.id);
        }
        let rule = DecidingRule::of_retry_after(asked_ms, longest_expiry_ms(policy));
        Some(MetRule::new(rule, distinct(reporters.all().iter().copied())))
    }

    /// Remembers the reporters that a rule found, until no rule finds any. Returns the rule if they
    /// must stop calling: one of them is new, or it called again after it had stopped, and failed.
    fn suspect(
        &mut self,
        found: Option<MetRule>,
        failing: Option<u128>,
        rules: Rules<'_>,
    ) -> Option<NewPause> {
        let reporters = self.rule_state.as_mut()?.reporters.as_mut()?;
        let Some(met) = found else {
            reporters.suspects.clear();
            return None;
        };
        let named = &met.reporters;
        let is_new = named
            .iter()
            .any(|reporter| !reporters.suspects.contains(reporter));
        let had_stopped = reporters
            .suspected_until
            .get()
            .is_some_and(|until| until <= rules.now);
        let fails_again = had_stopped && failing.is_some_and(|reporter| named.contains(&reporter));
        reporters.suspects.clone_from(named);
        if !is_new && !fails_again {
            return None;
        }
        // They stop for as long as the first open period of a circuit.
        let pause_ms = rules.policy.opening_ms(1);
        let ends_at = pause_ms.map(|ms| rules.now.plus_ms(ms));
        reporters.suspected_until = ends_at.map_or(OptionalTime::NONE, Into::into);
        if rules.level.has_fleet_rules() {
            for client in named.iter().filter(|client| **client != WITHOUT_SESSION) {
                self.suspend(*client, met.rule.clone(), pause_ms, rules);
            }
        }
        Some(NewPause { met, ends_at })
    }
}

/// The length at which a run opens the circuit. [`u32::MAX`] means off.
pub(super) fn run_limit(max_attempts: u32) -> u64 {
    match max_attempts {
        u32::MAX => u64::MAX,
        max => u64::from(max),
    }
}

impl MetRule {
    pub(super) fn new(rule: DecidingRule, reporters: Vec<u128>) -> Self {
        Self {
            rule,
            reporters,
            needs_worst: false,
        }
    }

    /// Whether the rule counts the failures of enough reporters.
    pub(super) fn opens(&self, policy: &EffectivePolicy) -> bool {
        policy.min_reporters <= 1
            || (!self.needs_worst && self.reporters.len() >= policy.min_reporters as usize)
    }

    pub(super) fn of_run(class: Option<&Name>, length: u64, max: u64, reporters: &RunReporters) -> Self {
        Self::new(
            Self::run_rule(class, length, max),
            distinct(reporters.all().iter().copied()),
        )
    }

    pub(super) fn run_rule(class: Option<&Name>, length: u64, max: u64) -> DecidingRule {
        DecidingRule::of_run(class, length, max)
    }
}
