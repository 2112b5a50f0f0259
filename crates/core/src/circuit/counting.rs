//! Applies the outcomes of a report item to a circuit, and finds the transitions that they cause.
//!
//! A closed circuit counts consecutive failures, and opens at `max_attempts`. A half-open circuit
//! counts probes: it closes at `half_open_successes`, and opens at `half_open_failures`. The
//! outcomes of an open circuit and late ones count only in the totals, except that a `retry_after`
//! can extend an opening.
//!
//! One item can cause two transitions. For example, its first success closes a half-open circuit,
//! and the failures after that open it again.

use std::sync::Arc;

use super::rule_definitions::longest_expiry_ms;
use super::rule_input::{Reporter, RuleInput};
use super::rules::rule_state::ClientErrorTotals;
use super::rules::{RuleEffect, run_limit};
use super::{Circuit, OpenedBy, Rules, State, Transition};
use crate::command::ReportItem;
use crate::controller::observation::Observations;
use crate::event::Cause;
use crate::mutants::{self, Mutant};
use crate::policy::Expiry;
use crate::report::{ClientErrors, Sample, Streams, Summary};
use crate::types::time::ClusterTime;

/// The effect of a report item on a circuit.
#[derive(Debug)]
pub(crate) struct ReportEffect {
    /// The outcomes were added to the totals only.
    pub(crate) late: bool,
    /// An item can close a half-open circuit and, with the outcomes after that, open it again.
    pub(crate) transitions: [Option<Transition>; 2],
    /// What the rules beyond `max_attempts` found, if that is more than the transitions say.
    pub(crate) rules: Option<Box<RuleEffect>>,
}

impl ReportEffect {
    /// Whether the failures of the item are ignored outcomes.
    pub(crate) fn ignores_failures(&self) -> bool {
        self.rules.as_ref().is_some_and(|rules| rules.ignores_failures)
    }
}

/// How an item changes a run of consecutive failures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Run {
    /// The run opens the circuit at this length.
    Opens(u64),
    /// The length after the item.
    Continues(u64),
}

/// Whether the failures of a run come from `min_reporters` reporters.
#[derive(Clone, Copy, Debug)]
pub(super) struct EnoughReporters {
    /// Whether the reporters of the current run are enough, with the reporter of the item.
    pub(super) in_run: bool,
    /// The reporter of the item alone.
    pub(super) in_item: bool,
}

impl EnoughReporters {
    /// Without `min_reporters`.
    pub(super) const ALWAYS: Self = Self {
        in_run: true,
        in_item: true,
    };
}

impl Run {
    /// Continues a run of `count` failures with the outcomes of an item, as if they were counted
    /// one by one. `max`: the length at which the run opens the circuit.
    pub(super) fn after(count: u64, summary: &Summary, max: u64, enough: EnoughReporters) -> Self {
        // A failure at the start of the summary continues the current run. That run can be at the
        // threshold already, if the threshold was lowered or the circuit was closed manually: then
        // the next failure opens the circuit. All other runs start at 0.
        let continues_run = summary.leading_failures > 0 && enough.in_run;
        if continues_run && count + 1 >= max {
            Self::Opens(count + 1)
        } else if (continues_run && count + summary.leading_failures >= max)
            || (summary.longest_failures >= max && enough.in_item)
        {
            Self::Opens(max)
        } else if summary.successes > 0 {
            Self::Continues(summary.trailing_failures)
        } else {
            Self::Continues(count + summary.failures)
        }
    }
}

impl Circuit {
    /// Applies the outcomes of a report item.
    pub(crate) fn report(
        &mut self,
        item: &ReportItem,
        reporter: Reporter,
        rules: Rules<'_>,
        observations: &mut Observations,
    ) -> ReportEffect {
        let has_more = !rules.rule_set.is_empty
            || reporter.decides
            || item.details.is_some()
            || item.summary.slow > 0
            || self.rule_state.as_ref().is_some_and(|state| state.matters());
        let mut more = (has_more && rules.level.has_rules())
            .then(|| RuleInput::new(item, reporter, rules.policy, rules.level));
        let summary = more.as_ref().map_or(&item.summary, |more| &more.calls.summary);
        let reason = item.reason.as_ref();
        self.active_at = rules.now;
        self.count_client_errors(summary, more.as_ref(), rules.now);
        if summary.failures > 0 && rules.level.drops_old_reasons() {
            self.drop_old_reason(item);
        }
        let streams = more.as_ref().map_or_else(Streams::default, |more| more.streams);
        self.add_to_totals(summary, streams, reason, rules.now);
        let failures = more
            .as_ref()
            .map_or(summary, |more| &more.ended().summary)
            .failures;
        if failures > 0 && rules.level.has_meanings() {
            self.set_last_finding(more.as_ref().and_then(|more| more.meanings.last.clone()));
        }
        let other_generation = item
            .generation
            .is_some_and(|generation| generation != self.generation)
            && !mutants::active(Mutant::NoGenerationCheck);
        if failures > 0 && !other_generation && rules.level.counts_offline_probes() {
            self.discard_offline_probes_before(rules.now);
        }
        let (mut next_pause, mut shedding) = (None, None);
        if let Some(more) = &more {
            self.remember(more, rules.now);
            if more.wrong_requests(rules) > 0 && rules.level.counts_wrong_requests() {
                let total = &mut self.rule_state.get_or_insert_default().wrong_requests;
                *total = total.saturating_add(more.wrong_requests(rules));
            }
            next_pause = self.follow_client(more, other_generation, reason, rules);
            shedding = self.follow_adaptive(more, other_generation, rules);
        }
        let probe = item.permit.filter(|_| reporter.decides);
        if probe.is_some() && rules.level.remembers_returned_permits() {
            self.remember_return(item);
        }
        let probe_ms = probe.and_then(|permit| self.probe_ms(permit, rules));
        let counts = |permit| self.end_probe(permit, summary.successes > 0);
        let mut effect = ReportEffect {
            late: other_generation || !item.permit.is_none_or(counts),
            transitions: [None, None],
            rules: None,
        };
        if next_pause.is_some() {
            effect.rules.get_or_insert_default().pause = next_pause;
        }
        if shedding.is_some() {
            effect.rules.get_or_insert_default().shedding = shedding;
        }
        if let Some(more) = &more
            && self.extend_opening(more, item.generation, rules)
        {
            effect.rules.get_or_insert_default().is_extended = true;
        }
        if !effect.late {
            match self.state {
                State::Closed => {
                    effect.transitions[0] =
                        self.count_closed(summary, reason, rules, &more, &mut effect.rules);
                }
                State::Open { .. } => {}
                State::HalfOpen { .. } if more.as_ref().is_some_and(|more| more.has_only_answers(rules)) => {
                    let answers = Summary::of_calls(&Sample {
                        failures: 0,
                        ..summary.sample()
                    });
                    let closed = self.count_probes(&answers, None, rules, &None);
                    effect.transitions[0] = closed.map(|(transition, _)| transition);
                }
                State::HalfOpen { .. } => {
                    // A failure that says when to try again comes from the dependency.
                    let asks_to_wait = more.as_ref().and_then(|more| more.retry_after(rules.policy));
                    let has_failed = probe_ms.is_some() && summary.failures + summary.slow > 0;
                    if has_failed && asks_to_wait.is_none() && self.excuse_probe(reporter, rules) {
                        self.failure_count = self.failure_count.saturating_add(1);
                    } else if let Some((transition, rest)) =
                        self.count_half_open(summary, reason, rules, &more)
                    {
                        effect.transitions[0] = Some(transition);
                        if let Some(ms) = probe_ms.filter(|_| self.state == State::Closed) {
                            self.begin_grace(reporter, ms, rules.now);
                        }
                        // If the item names a generation, the outcomes after the transition are
                        // late.
                        if item.generation.is_none() && rest.sample().calls > 0 {
                            if let Some(more) = &mut more {
                                more.keep_last(rest);
                            }
                            effect.transitions[1] =
                                self.count_closed(&rest, reason, rules, &more, &mut effect.rules);
                        }
                    }
                }
            }
        }
        if let Some((more, fleet)) = more.as_ref().zip(self.controlled()) {
            let calls = more.observed(item, effect.late, fleet, rules);
            observations.add(rules.draw.circuit, self, Some(calls), rules.now);
        }
        if more.is_some_and(|more| more.calls.ignores_failures()) {
            effect.rules.get_or_insert_default().ignores_failures = true;
        }
        effect
    }

    /// Extends an opening that a `retry_after` caused, if a failure asks to wait for longer. The
    /// calls that were in flight when the circuit opened have the generation before it.
    fn extend_opening(&mut self, input: &RuleInput<'_>, generation: Option<u64>, rules: Rules<'_>) -> bool {
        let State::Open {
            opened_at,
            expires_at: Some(expires_at),
            opened_by: OpenedBy::RetryAfter,
            ..
        } = &mut self.state
        else {
            return false;
        };
        let Some(Expiry::Ms(ms)) = input.retry_after(rules.policy) else {
            return false;
        };
        let asked = rules
            .now
            .plus_ms(ms)
            .min(opened_at.plus_ms(longest_expiry_ms(rules.policy)));
        let recent = self.generation - 1..=self.generation;
        let extends = asked > *expires_at && generation.is_none_or(|named| recent.contains(&named));
        if extends {
            *expires_at = asked;
        }
        extends
    }

    /// Must come before the report changes `last_success_at`.
    fn count_client_errors(&mut self, summary: &Summary, more: Option<&RuleInput<'_>>, now: ClusterTime) {
        if let Some(more) = more.filter(|more| !more.client_errors.is_empty()) {
            let state = self.rule_state.get_or_insert_default();
            let totals = state.client_errors.get_or_insert_with(|| {
                Box::new(ClientErrorTotals {
                    counts: ClientErrors::default(),
                    served_at: self.last_success_at,
                })
            });
            totals.counts.merge(&more.client_errors);
        }
        let totals = (self.rule_state.as_mut()).and_then(|state| state.client_errors.as_mut());
        if let Some(totals) = totals.filter(|_| more.map_or(summary.successes, RuleInput::served) > 0) {
            totals.served_at = now.into();
        }
    }

    pub(crate) fn client_errors(&self) -> Option<&ClientErrorTotals> {
        self.rule_state.as_ref()?.client_errors.as_deref()
    }

    /// The time of the last report with a success that was no client error.
    pub(crate) fn last_served_at(&self) -> Option<ClusterTime> {
        (self.client_errors())
            .map_or(self.last_success_at, |totals| totals.served_at)
            .get()
    }

    /// Before the first failure since the closing. An operator's note would otherwise become the
    /// reason of the next incident. A late failure belongs to the earlier time.
    fn drop_old_reason(&mut self, item: &ReportItem) {
        let is_late = item.permit.is_some() || item.generation.is_some_and(|own| own != self.generation);
        if self.state == State::Closed && !is_late && self.last_failure_at.get() < Some(self.changed_at) {
            self.last_reason = None;
        }
    }

    fn add_to_totals(
        &mut self,
        summary: &Summary,
        streams: Streams,
        reason: Option<&Arc<str>>,
        now: ClusterTime,
    ) {
        self.totals.add(&Summary {
            successes: streams.total_successes(summary.successes),
            ..*summary
        });
        self.set_last_outcomes(summary, now);
        if let Some(reason) = reason {
            self.last_reason = Some(reason.clone());
        }
    }

    pub(super) fn set_last_outcomes(&mut self, summary: &Summary, now: ClusterTime) {
        if summary.successes > 0 {
            self.last_success_at = now.into();
        }
        if summary.failures > 0 {
            self.last_failure_at = now.into();
        }
    }

    /// Counts consecutive failures, and opens the circuit at `max_attempts`. With `more`, applies
    /// all rules.
    fn count_closed(
        &mut self,
        summary: &Summary,
        reason: Option<&Arc<str>>,
        rules: Rules<'_>,
        more: &Option<RuleInput<'_>>,
        effect: &mut Option<Box<RuleEffect>>,
    ) -> Option<Transition> {
        if let Some(more) = more {
            return self.apply_rules(more, reason, rules, effect);
        }
        self.count_general_run(summary, rules.max_attempts())?;
        Some(self.open(None, reason.cloned(), Cause::Threshold, rules))
    }

    /// Continues the run of all failures. Returns its length if it opens the circuit.
    pub(super) fn count_general_run(&mut self, summary: &Summary, max: u64) -> Option<u64> {
        let run = Run::after(self.failure_count.into(), summary, max, EnoughReporters::ALWAYS);
        let (length, opens) = match run {
            Run::Opens(length) => (length, true),
            Run::Continues(length) => (length, false),
        };
        self.failure_count = saturating_u32(length);
        opens.then_some(length)
    }

    /// Counts probes. Closes the circuit at `half_open_successes`, and opens it at
    /// `half_open_failures`. Returns the transition, and the outcomes after the circuit closed.
    fn count_half_open(
        &mut self,
        summary: &Summary,
        reason: Option<&Arc<str>>,
        rules: Rules<'_>,
        more: &Option<RuleInput<'_>>,
    ) -> Option<(Transition, Summary)> {
        let Some(order) = more.as_ref().and_then(|more| more.calls.order_of_summary()) else {
            return self.count_probes(summary, reason, rules, more);
        };
        let mut runs = order.runs().map(|run| Summary::of_calls(&run));
        let (transition, mut rest) = runs.find_map(|run| self.count_probes(&run, reason, rules, more))?;
        if self.state == State::Closed {
            rest = runs.fold(rest, |rest, run| rest.then(&run));
        }
        Some((transition, rest))
    }

    /// Follows a failure that has ended at this time.
    pub(crate) fn discard_offline_probes_before(&mut self, failed_at: ClusterTime) {
        if let State::HalfOpen { probes, .. } = &mut self.state {
            probes.offline_from = Some(probes.offline_from.unwrap_or(self.changed_at).max(failed_at));
        }
    }

    /// Counts the successes of a client that was offline as probes, unless they began too early.
    pub(crate) fn count_offline_probes(
        &mut self,
        successes: u32,
        began_at: ClusterTime,
        rules: Rules<'_>,
    ) -> Option<Transition> {
        let State::HalfOpen { probes, .. } = &self.state else {
            return None;
        };
        if began_at < probes.offline_from.unwrap_or(self.changed_at) {
            return None;
        }
        let calls = Summary::of_successes(successes.into());
        let (closed, _) = self.count_probes(&calls, None, rules, &None)?;
        Some(closed)
    }

    /// Counts probes of unknown order: the successes before the first failure count first, then
    /// all failures, then the other successes.
    fn count_probes(
        &mut self,
        summary: &Summary,
        reason: Option<&Arc<str>>,
        rules: Rules<'_>,
        more: &Option<RuleInput<'_>>,
    ) -> Option<(Transition, Summary)> {
        let policy = rules.policy;
        let State::HalfOpen {
            successes, probes, ..
        } = &mut self.state
        else {
            return None;
        };
        // Returns the number of successes after the one that closes the circuit.
        let mut closes = |added: u64| {
            let missing = policy.half_open_successes.saturating_sub(*successes).max(1);
            *successes = successes.saturating_add(saturating_u32(added));
            added.checked_sub(missing.into())
        };
        if let Some(left) = closes(summary.leading_successes) {
            let rest = summary.after_successes(summary.leading_successes - left);
            return Some((self.close(Cause::Probe, rules), rest));
        }
        // A slow probe is a failed one.
        let failures = summary.failures.saturating_add(summary.slow);
        if failures > 0 {
            let missing = policy.half_open_failures.saturating_sub(probes.failures).max(1);
            let counted = saturating_u32(failures).min(missing);
            let retry_after = more.as_ref().and_then(|more| more.retry_after(policy));
            probes.failures = probes.failures.saturating_add(counted);
            if rules.level.counts_failed_probes() {
                self.failure_count = self.failure_count.saturating_add(counted);
            }
            if counted == missing || retry_after.is_some() {
                let stated = retry_after.or_else(|| more.as_ref()?.throttled_period(rules));
                let opened = self.open(stated, reason.cloned(), Cause::Probe, rules);
                return Some((opened, Summary::default()));
            }
        }
        let left = closes(summary.successes.saturating_sub(summary.leading_successes))?;
        Some((self.close(Cause::Probe, rules), Summary::of_successes(left)))
    }
}

impl Summary {
    /// Takes failures out of each run, because their places are not known.
    pub(super) fn with_shorter_runs(self, failures: u64) -> Self {
        Self {
            failures: self.failures.saturating_sub(failures),
            leading_failures: self.leading_failures.saturating_sub(failures),
            longest_failures: self.longest_failures.saturating_sub(failures),
            trailing_failures: self.trailing_failures.saturating_sub(failures),
            ..self
        }
    }

    /// The outcomes after this number of leading successes.
    pub(super) fn after_successes(&self, successes: u64) -> Self {
        let left = self.successes - successes;
        Self {
            successes: left,
            leading_successes: self.leading_successes - successes,
            // With more successes, the length of the first run is not known. It is only needed to
            // continue an earlier run, and there is none.
            leading_failures: if left == 0 { self.failures } else { 0 },
            ..*self
        }
    }
}

impl Rules<'_> {
    /// The number of consecutive failures that opens the circuit.
    pub(super) fn max_attempts(&self) -> u64 {
        let max = if self.adapts {
            u32::MAX
        } else {
            self.policy.max_attempts
        };
        if !self.level.has_rules() {
            return u64::from(max);
        }
        run_limit(max)
    }
}

pub(super) fn saturating_u32(count: u64) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}
