//! How the reference model decides whether a closed circuit opens: it keeps every report item since
//! the circuit closed, and computes everything again after each one.

use std::sync::Arc;

use brama_core::circuit::StateName;
use brama_core::command::query::WindowFigures;
use brama_core::event::{Cause, DecidingRule, EventDetails, RuleKind};
use brama_core::policy::{ClassRule, EffectivePolicy, Expiry, Window};
use brama_core::report::{Outcome, Sample};
use brama_core::types::ids::Name;
use brama_core::{ClusterTime, SharedMetadata};

use super::counting::open_period;
use super::fleet::Verdict;
use super::{Call, Circuit, ReferenceModel};

/// A failure since the last success.
#[derive(Clone)]
pub(crate) struct RunFailure {
    /// Set if the class has a run of its own.
    pub(crate) class: Option<Name>,
    /// `None`: the policy did not ask for it.
    pub(crate) reporter: Option<u128>,
}

/// A report item since the window began.
#[derive(Clone, Default)]
pub(crate) struct CountedItem {
    /// Earlier calls of unknown order. Their reporter counts from this item on.
    unordered: Sample,
    time: ClusterTime,
    pub(super) sample: Sample,
    failures: u64,
    slow: u64,
    reporter: Option<u128>,
    /// The reporter, if rates can leave out its calls.
    pub(super) client: Option<u128>,
    /// Whether the circuit's last reason is that of this item.
    pub(crate) has_last_reason: bool,
}

/// What the failures of a report item count for.
#[derive(Clone, PartialEq)]
pub(crate) enum Failures {
    General,
    OfClass(Name, u32),
    Ignored,
}

/// A rule that is met.
#[derive(Clone)]
pub(super) struct Found {
    pub(super) rule: DecidingRule,
    /// The reporters of what it counts.
    pub(super) reporters: Vec<u128>,
    /// A rate that is reached only with the worst clients. `reporters` are the sick ones.
    needs_worst: bool,
}

impl Found {
    pub(super) fn new(rule: DecidingRule, reporters: Vec<u128>) -> Self {
        Self {
            rule,
            reporters,
            needs_worst: false,
        }
    }

    /// What the worst clients mean for a rate.
    fn worst_clients_rule(&self, policy: &EffectivePolicy) -> Option<&'static str> {
        let is_slow = self.rule.kind == RuleKind::SlowCallRate;
        let is_rate = is_slow || self.rule.kind == RuleKind::FailureRate;
        (is_rate && policy.min_reporters > 1).then_some(match (self.needs_worst, policy.window) {
            (false, Window::Ms(_)) => "a rate of a time holds without the worst clients",
            (false, Window::Calls(_)) => "a rate of calls holds without the worst clients",
            _ if self.reporters.is_empty() => "a rate needs a client that is not sick",
            _ if is_slow => "a rate of slow calls needs a sick client",
            (true, Window::Ms(_)) => "a rate of a time needs a sick client",
            (true, Window::Calls(_)) => "a rate of calls needs a sick client",
        })
    }

    pub(super) fn opens(&self, policy: &EffectivePolicy) -> bool {
        let min = policy.min_reporters as usize;
        min == 1 || (self.reporters.len() >= min && !self.needs_worst)
    }
}

pub(crate) fn failures_of(call: &Call, policy: &EffectivePolicy, has_ranges: bool) -> Failures {
    let in_range = |class: &Name| match class.parse::<u16>() {
        Ok(400..=499) if has_ranges && !policy.classes.contains_key(class) => Name::new("4xx"),
        Ok(500..=599) if has_ranges && !policy.classes.contains_key(class) => Name::new("5xx"),
        _ => class.clone(),
    };
    let classes: Vec<_> = call
        .classes
        .iter()
        .map(|class| class.as_ref().map(in_range))
        .collect();
    let rules: Vec<_> = classes
        .iter()
        .map(|class| class.as_ref().and_then(|class| policy.classes.get(class)))
        .collect();
    if rules.is_empty() {
        return Failures::General;
    }
    if rules.iter().all(|rule| *rule == Some(&ClassRule::Ignored)) {
        return Failures::Ignored;
    }
    let first = classes[0].clone();
    match (first, rules[0]) {
        (Some(class), Some(ClassRule::MaxAttempts(max)))
            if classes.iter().all(|other| other.as_ref() == Some(&class)) =>
        {
            Failures::OfClass(class, *max)
        }
        _ => Failures::General,
    }
}

pub(super) fn uses_window(policy: &EffectivePolicy) -> bool {
    policy.failure_count_threshold > 0
        || policy.failure_rate_threshold > 0.0
        || policy.slow_call_duration_ms > 0
}

fn distinct(reporters: impl Iterator<Item = Option<u128>>) -> Vec<u128> {
    let mut reporters: Vec<_> = reporters.flatten().collect();
    reporters.sort_unstable();
    reporters.dedup();
    reporters
}

impl Circuit {
    /// The failures in the run of a class, or in that of all failures without a run of their own.
    fn run(&self, class: Option<&Name>) -> impl Iterator<Item = &RunFailure> {
        let class = class.cloned();
        self.run.iter().filter(move |failure| failure.class == class)
    }

    pub(super) fn run_length(&self, class: Option<&Name>) -> u32 {
        let kept = if class.is_none() { self.kept_failures } else { 0 };
        kept + self.run(class).count() as u32
    }

    pub(crate) fn longest_run(&self) -> u32 {
        let classes = self.run.iter().map(|failure| failure.class.as_ref());
        let lengths = classes.map(|class| self.run_length(class));
        lengths.max().unwrap_or(0).max(self.run_length(None))
    }

    /// The items in the window at `now`, or at the last item.
    pub(super) fn in_window(&self, now: Option<ClusterTime>) -> Vec<&CountedItem> {
        let Some((window, _)) = self.window else {
            return Vec::new();
        };
        if let Window::Calls(n) = window
            && self.counts_each_call
        {
            let mut later = 0;
            let last = self.items.iter().rev().take_while(|item| {
                later += item.sample.calls;
                later - item.sample.calls < n.into()
            });
            return last.collect();
        }
        let mut calls = 0;
        let mut numbered = Vec::new();
        for item in &self.items {
            let number = match window {
                Window::Ms(ms) => item.time.as_micros() / (ms * 100),
                Window::Calls(n) => calls * 10 / u64::from(n),
            };
            calls += item.sample.calls;
            numbered.push((number, item));
        }
        let mut newest = numbered.last().map_or(0, |(number, _)| *number);
        if let (Window::Ms(ms), Some(now)) = (window, now) {
            newest = now.as_micros() / (ms * 100);
        }
        numbered.retain(|(number, _)| number + 10 > newest);
        numbered.into_iter().map(|(_, item)| item).collect()
    }

    fn figures(&self, now: Option<ClusterTime>) -> WindowFigures {
        let slow_as_failure = self.window.is_some_and(|(_, slow_as_failure)| slow_as_failure);
        let mut figures = WindowFigures::default();
        for item in self.in_window(now) {
            figures.calls += item.sample.calls;
            figures.failures += item.sample.failures;
            figures.slow += item.sample.slow;
            figures.reported_failures += item.failures + if slow_as_failure { item.slow } else { 0 };
        }
        figures
    }

    /// The figures of the window, if a rule of the current policy uses the items.
    pub(crate) fn shown_figures(&self, policy: &EffectivePolicy, now: ClusterTime) -> Option<WindowFigures> {
        let is_current = self.window == Some((policy.window, policy.slow_as_failure));
        (is_current && uses_window(policy)).then(|| self.figures(Some(now)))
    }

    pub(crate) fn shown_reporters(&self, policy: &EffectivePolicy, now: ClusterTime) -> u32 {
        if policy.min_reporters == 1 {
            return 0;
        }
        let mut reporters: Vec<_> = self.run.iter().map(|failure| failure.reporter).collect();
        if self.shown_figures(policy, now).is_some() {
            let items = self.in_window(Some(now)).into_iter();
            let failed = items.filter(|item| item.has_failures());
            reporters.extend(failed.map(|item| item.reporter));
        }
        distinct(reporters.into_iter()).len() as u32
    }

    /// Ends all runs, and sets the failure count.
    pub(crate) fn end_runs(&mut self, kept_failures: u32) {
        self.run.clear();
        self.kept_failures = kept_failures;
    }

    pub(super) fn begin_window(&mut self, policy: &EffectivePolicy) {
        self.items.clear();
        self.window = uses_window(policy).then_some((policy.window, policy.slow_as_failure));
    }

    /// The runs that have reached their limits, in the order of their precedence.
    pub(super) fn full_runs(&self, policy: &EffectivePolicy) -> Vec<Found> {
        let mut limits: Vec<(Option<&Name>, u32)> = Vec::new();
        for (class, rule) in &policy.classes {
            if let ClassRule::MaxAttempts(max) = rule {
                limits.push((Some(class), *max));
            }
        }
        limits.push((None, policy.max_attempts));
        limits.retain(|(class, max)| self.run_length(*class) >= *max);
        let found = |(class, max)| {
            let reporters = distinct(self.run(class).map(|failure| failure.reporter));
            Found::new(run_rule(class, self.run_length(class), max), reporters)
        };
        limits.into_iter().map(found).collect()
    }

    /// Removes what ends with a transition.
    pub(crate) fn forget_reports(&mut self) {
        self.end_runs(self.run_length(None));
        self.items.clear();
        self.check_at = None;
        self.window = None;
        self.suspects.clear();
        self.knows_clients = false;
        self.ramp = None;
    }
}

impl CountedItem {
    fn has_failures(&self) -> bool {
        self.failures + self.slow + self.sample.failures + self.sample.slow + self.unordered.calls > 0
    }
}

impl ReferenceModel {
    /// Counts the outcomes of a report item in a closed circuit.
    pub(super) fn count_closed(
        &mut self,
        at: usize,
        outcomes: &[Outcome],
        slow: u64,
        call: &Call,
        metadata: &SharedMetadata,
    ) {
        let (policy, call) = (self.adapted_policy(at), &self.without_quota(at, call));
        let failures_count = failures_of(call, &policy, self.has_level_10);
        let ignored = failures_count == Failures::Ignored;
        let follows_probes = outcomes.len() < call.outcomes.len();
        let outcomes: Vec<_> = outcomes
            .iter()
            .copied()
            .filter(|outcome| *outcome != Outcome::Ignored && !(ignored && *outcome == Outcome::Failure))
            .collect();
        let expiry = retry_after(call, &outcomes, &policy);
        let is_suspended = call.decides && self.circuits[at].fleet.stops.contains_key(&call.reporter);
        if self.has_level_9 && is_suspended && expiry.is_none() && !outcomes.contains(&Outcome::Success) {
            return self
                .reached
                .push("the failures of a suspended client do not count");
        }
        let checks_window = !self.is_in_grace(at) && self.circuits[at].fleet.checks_window();
        let may_wait = expiry.is_none() && self.circuits[at].fleet.waits_for_decisions(call, self.now);
        let mut used = outcomes.len();
        if let Some(item) = self.new_item(at, &outcomes, slow, call, &policy) {
            if self.has_level_7 && matches!(policy.window, Window::Calls(_)) {
                let parts = if slow == 0 && call.sample.is_none() {
                    parts_of(&outcomes, follows_probes)
                } else {
                    vec![item.sample]
                };
                used = self
                    .keep_calls(at, item, &parts, call, &policy)
                    .unwrap_or(used)
                    .min(used);
            } else {
                self.circuits[at].items.push(item);
            }
        }
        if checks_window {
            self.set_timer(at, &policy);
        }

        let reporter = (policy.min_reporters > 1).then_some(call.reporter);
        let (class, max) = match &failures_count {
            Failures::OfClass(class, max) => (Some(class), *max),
            _ => (None, policy.max_attempts),
        };
        let mut sampled = call.sampled.clone().filter(|_| !follows_probes);
        if let Some(sampled) = &mut sampled {
            sampled.retain(|outcome| !ignored || *outcome == Outcome::Success);
            if *sampled != outcomes {
                self.reached.push("only sampled calls count");
            }
        }
        let counted = sampled.as_deref().unwrap_or(&outcomes[..used]);
        let verdict = if self.has_level_9 {
            Verdict {
                counted: super::meanings::with_shorter_runs(
                    &self.count_for_wait(at, &outcomes, counted, sampled.is_some()),
                    self.spared(at, call),
                ),
                may_wait,
                ..Verdict::default()
            }
        } else {
            self.judge_client(at, (&outcomes, counted), (class, max), call, sampled.is_some())
        };
        for outcome in &verdict.counted {
            let circuit = &mut self.circuits[at];
            if *outcome == Outcome::Success {
                circuit.end_runs(0);
                continue;
            }
            circuit.run.push(RunFailure {
                class: class.cloned(),
                reporter,
            });
            let mut runs = circuit.full_runs(&policy).into_iter();
            let run = runs.find(|run| run.rule.class.as_ref() == class && run.opens(&policy));
            if let Some(run) = run.filter(|_| !verdict.may_wait) {
                return self.open_by_run(run, at, expiry, call.reason.clone(), metadata);
            }
        }
        let mut runs = self.circuits[at].full_runs(&policy).into_iter();
        if verdict.may_wait
            && verdict.counted.last() == Some(&Outcome::Failure)
            && let Some(run) = runs.find(|run| run.opens(&policy))
        {
            if self.has_level_9 {
                self.wait_for_decision(at, None, call);
            } else if !self.waits(at, verdict.others_are_busy, sampled.is_some()) {
                return self.open_by_run(run, at, expiry, call.reason.clone(), metadata);
            }
        }

        self.judge(at, (&outcomes, slow), class, call, may_wait, metadata);
        if let Some((rule, others_succeeded)) = verdict.stop
            && self.circuits[at].status.state == StateName::Closed
        {
            self.stop_client(at, call.reporter, rule, others_succeeded);
        }
    }

    pub(super) fn open_by_run(
        &mut self,
        run: Found,
        at: usize,
        expiry: Option<Expiry>,
        reason: Option<Arc<str>>,
        metadata: &SharedMetadata,
    ) {
        self.circuits[at].end_runs(run.rule.figure as u32);
        self.open_by(run, at, expiry, reason, metadata);
    }

    /// Sets the timer if more rules are met after the wait for reporters than now.
    fn set_timer(&mut self, at: usize, policy: &EffectivePolicy) {
        let (now, held) = (self.now, self.window_rules(at, policy).len());
        let end = self.wait(at).map(|(since, ms)| since.plus_ms(ms));
        self.now = end.map_or(now, |end| end.max(now));
        self.circuits[at].check_at =
            end.filter(|_| self.has_level_7 && self.window_rules(at, policy).len() > held);
        self.now = now;
    }

    /// A wait or the grace period has ended without a report.
    pub(super) fn end_wait(&mut self, at: usize) {
        let (now, policy) = (self.now, self.policy_at(at));
        self.circuits[at].check_at = None;
        if self.is_in_grace(at) {
            return;
        }
        if self.circuits[at].fleet.wait.is_some_and(|(_, end)| end <= now) && self.open_after_wait(at) {
            return self.reached.push("a wait ends without a success");
        }
        let circuit = &self.circuits[at];
        let metadata = circuit.status.metadata.clone();
        // The last client with a success stands for the reporter.
        let mut call = Call::default();
        if let Some((client, _)) = circuit.fleet.successes.last() {
            (call.reporter, call.decides) = (*client, true);
        }
        let may_wait = call.decides && circuit.fleet.waits_for_decisions(&call, now);
        if circuit.shown_figures(&policy, now).is_some() {
            self.set_timer(at, &policy);
            if !self.window_rules(at, &policy).is_empty() {
                self.judge(at, (&[], 0), None, &call, may_wait, &metadata);
            }
        }
    }

    fn window_rules(&self, at: usize, policy: &EffectivePolicy) -> Vec<Found> {
        self.other_rules(at, &[], None, &Call::default(), policy)
    }

    /// Adds an item call by call, until a rule opens the circuit. Returns the number of these
    /// calls, if their order is known.
    fn keep_calls(
        &mut self,
        at: usize,
        item: CountedItem,
        parts: &[Sample],
        call: &Call,
        policy: &EffectivePolicy,
    ) -> Option<usize> {
        let empty = CountedItem {
            reporter: item.reporter,
            client: item.client,
            ..CountedItem::default()
        };
        let reported = u64::from(call.sample.is_none());
        let mut used = call.sample.is_none().then_some(0);
        for part in parts {
            let calls = spread(part);
            let is_ordered = calls.iter().all(|one| *one == calls[0]);
            for (n, &sample) in calls.iter().enumerate() {
                self.circuits[at].items.push(CountedItem {
                    sample,
                    failures: sample.failures * reported,
                    slow: sample.slow * reported,
                    ..empty
                });
                let in_window = self.circuits[at].in_window(None).into_iter();
                let own: u64 = in_window
                    .filter(|other| other.client == item.client)
                    .map(|own| own.sample.calls)
                    .sum();
                self.is_beyond_bounds |= item.client.is_some() && (!is_ordered || own > 16);
                used = used.filter(|_| is_ordered).map(|used| used + 1);
                if !is_ordered {
                    if n + 1 < calls.len() {
                        continue;
                    }
                    self.circuits[at].items.push(CountedItem {
                        unordered: *part,
                        ..empty
                    });
                }
                let opens = self
                    .window_rules(at, policy)
                    .iter()
                    .any(|found| found.opens(policy));
                if opens && self.circuits[at].fleet.checks_window() {
                    return used;
                }
            }
        }
        let apart = 1 - reported;
        self.circuits[at].items.push(CountedItem {
            sample: Sample::default(),
            failures: item.failures * apart,
            slow: item.slow * apart,
            ..item
        });
        None
    }

    /// Opens the circuit, or finds suspects, by all rules except `max_attempts`.
    fn judge(
        &mut self,
        at: usize,
        (outcomes, slow): (&[Outcome], u64),
        class: Option<&Name>,
        call: &Call,
        may_wait: bool,
        metadata: &SharedMetadata,
    ) {
        let policy = self.adapted_policy(at);
        let mut suspicion = self.suspect_run(at, &policy);
        let skips_window = !self.circuits[at].fleet.checks_window();
        for found in self.other_rules(at, outcomes, class, call, &policy) {
            let rule = &found.rule;
            if skips_window && rule.kind != RuleKind::RetryAfter {
                self.reached.push("the window does not decide in a grace period");
                continue;
            }
            self.reached.extend(found.worst_clients_rule(&policy));
            if found.opens(&policy) && may_wait {
                return self.wait_for_decision(at, Some(found), call);
            }
            if found.opens(&policy) {
                let circuit = &mut self.circuits[at];
                circuit.end_runs(circuit.longest_run());
                let mut reason = call.reason.clone();
                let mut expiry = None;
                if rule.kind == RuleKind::RetryAfter {
                    expiry = retry_after(call, outcomes, &policy);
                } else if circuit.in_window(None).iter().any(|item| item.has_last_reason) {
                    reason = circuit.status.last_reason.clone();
                }
                self.open_by(found, at, expiry, reason, metadata);
                return;
            }
            if suspicion.is_none() && !found.reporters.is_empty() {
                suspicion = Some(found);
            }
        }
        if skips_window {
            return;
        }
        let fails = slow > 0 || outcomes.contains(&Outcome::Failure);
        self.suspect(at, suspicion, fails, call, &policy);
    }

    /// The item for the window, if the policy needs one.
    fn new_item(
        &mut self,
        at: usize,
        outcomes: &[Outcome],
        slow: u64,
        call: &Call,
        policy: &EffectivePolicy,
    ) -> Option<CountedItem> {
        let now = self.now;
        let circuit = &mut self.circuits[at];
        if policy.min_reporters == 1 {
            circuit.suspects.clear();
            for failure in &mut circuit.run {
                failure.reporter = None;
            }
            for item in &mut circuit.items {
                item.reporter = None;
            }
        }
        let window = uses_window(policy).then_some((policy.window, policy.slow_as_failure));
        if circuit.window != window {
            circuit.begin_window(policy);
        }
        let has_failures = outcomes.contains(&Outcome::Failure)
            || slow > 0
            || call
                .sample
                .is_some_and(|sample| sample.failures + sample.slow > 0);
        circuit.knows_clients = policy.min_reporters > 1 && (circuit.knows_clients || has_failures);
        let has_rates = policy.failure_rate_threshold > 0.0 || policy.slow_call_duration_ms > 0;
        let client = (self.has_level_8 && circuit.knows_clients && has_rates).then_some(call.reporter);
        if client.is_none() {
            circuit.items.iter_mut().for_each(|item| item.client = None);
        }
        window?;
        let failures = outcomes
            .iter()
            .filter(|outcome| **outcome == Outcome::Failure)
            .count() as u64;
        let sample = Sample {
            calls: outcomes.len() as u64 + slow,
            failures,
            slow,
        };
        Some(CountedItem {
            unordered: Sample::default(),
            time: now,
            sample: call.sample.unwrap_or(sample),
            failures,
            slow,
            reporter: (policy.min_reporters > 1).then_some(call.reporter),
            client,
            has_last_reason: call.reason.is_some() && failures + slow > 0,
        })
    }

    /// All rules that are met except `max_attempts`, in the order of their precedence.
    fn other_rules(
        &self,
        at: usize,
        outcomes: &[Outcome],
        class: Option<&Name>,
        call: &Call,
        policy: &EffectivePolicy,
    ) -> Vec<Found> {
        let circuit = &self.circuits[at];
        let mut found = Vec::new();
        if retry_after(call, outcomes, policy).is_some() {
            let of_run = circuit.run(class).map(|failure| failure.reporter);
            let counted = policy.min_reporters > 1;
            let reporters = distinct(of_run.chain([counted.then_some(call.reporter)]));
            let rule = DecidingRule {
                kind: RuleKind::RetryAfter,
                class: None,
                figure: call.retry_after_ms.unwrap() as f64,
                threshold: longest_expiry(policy) as f64,
                calls: 0,
            };
            found.push(Found::new(rule, reporters));
        }
        let figures = circuit.figures(None);
        let items = circuit.in_window(None);
        let reporters_of = |kind: RuleKind| {
            distinct(
                items
                    .iter()
                    .filter(|item| {
                        let slow = item.slow + item.sample.slow + item.unordered.slow > 0;
                        let failed = item.failures + item.sample.failures + item.unordered.failures > 0;
                        match kind {
                            RuleKind::SlowCallRate => slow,
                            _ => failed || (slow && policy.slow_as_failure),
                        }
                    })
                    .map(|item| item.reporter),
            )
        };
        let mut add = |kind, figure, threshold, calls| {
            let rule = DecidingRule {
                kind,
                class: None,
                figure,
                threshold,
                calls,
            };
            let has_clients = circuit.items.iter().any(|item| item.client.is_some());
            let is_rate = kind != RuleKind::FailureCount;
            let sick = (has_clients && is_rate)
                .then(|| circuit.sick_clients(&rule, policy))
                .flatten();
            found.push(Found {
                rule,
                needs_worst: sick.is_some(),
                reporters: sick.unwrap_or_else(|| reporters_of(kind)),
            });
        };
        let WindowFigures {
            calls,
            failures,
            slow,
            reported_failures,
        } = figures;
        if circuit.window.is_none() {
            return found;
        }
        let count_limit = policy.failure_count_threshold;
        if count_limit > 0 && reported_failures >= u64::from(count_limit) {
            add(
                RuleKind::FailureCount,
                reported_failures as f64,
                count_limit.into(),
                calls,
            );
        }
        let minimum = match policy.window {
            Window::Calls(n) if self.has_level_7 => policy.minimum_calls.min(n),
            // It moves by a tenth, so it does not always have n calls.
            Window::Calls(n) => policy.minimum_calls.min(n - n / 10),
            Window::Ms(_) => policy.minimum_calls,
        };
        if calls < minimum.into() || !self.all_clients_have_reported(at) {
            return found;
        }
        // The thresholds of the tests are whole thousandths.
        let reaches = |part: u64, threshold: f64| {
            let thousandths = (threshold * 1000.0).round() as u64;
            thousandths > 0 && part * 1000 >= thousandths * calls
        };
        let failed = failures + if policy.slow_as_failure { slow } else { 0 };
        if reaches(failed, policy.failure_rate_threshold) {
            let rate = failed as f64 / calls as f64;
            add(RuleKind::FailureRate, rate, policy.failure_rate_threshold, calls);
        }
        if policy.slow_call_duration_ms > 0 && reaches(slow, policy.slow_call_rate_threshold) {
            let rate = slow as f64 / calls as f64;
            add(
                RuleKind::SlowCallRate,
                rate,
                policy.slow_call_rate_threshold,
                calls,
            );
        }
        found
    }

    /// Whether 90 % of a report interval have passed since the first calls after a time without
    /// any.
    fn all_clients_have_reported(&self, at: usize) -> bool {
        self.wait(at)
            .is_none_or(|(since, ms)| self.now >= since.plus_ms(ms * 9 / 10))
    }

    /// The start of the wait for reporters, and its length in milliseconds.
    fn wait(&self, at: usize) -> Option<(ClusterTime, u64)> {
        let circuit = &self.circuits[at];
        let Some((Window::Ms(ms), _)) = circuit.window else {
            return None;
        };
        let number = |item: &CountedItem| item.time.as_micros() / (ms * 100);
        let with_calls = circuit.items.iter().filter(|item| item.sample.calls > 0);
        let (mut first, mut last) = (None, None);
        for item in with_calls {
            if last.is_none_or(|last| number(last) + 10 <= number(item)) {
                first = Some(item);
            }
            last = Some(item);
        }
        first.map(|first| (first.time, (ms / 10).min(1000)))
    }

    pub(super) fn open_by(
        &mut self,
        Found { rule, reporters, .. }: Found,
        at: usize,
        expiry: Option<Expiry>,
        reason: Option<Arc<str>>,
        metadata: &SharedMetadata,
    ) {
        let details = EventDetails {
            rule: Some(Box::new(rule)),
            reporters: reporters.len() as u32,
            ..EventDetails::default()
        };
        self.enter_open(at, Cause::Threshold, expiry, reason, Some(metadata), details);
    }

    /// The first run that is long enough, but comes from too few reporters.
    fn suspect_run(&self, at: usize, policy: &EffectivePolicy) -> Option<Found> {
        if policy.min_reporters == 1 {
            return None;
        }
        let circuit = &self.circuits[at];
        let is_waiting = |run: &Found| run.opens(policy) && circuit.fleet.wait.is_some();
        let mut runs = circuit.full_runs(policy).into_iter();
        runs.find(|run| !run.reporters.is_empty() && !is_waiting(run))
    }

    /// Begins a pause if a reporter becomes suspect, or failed again after it had stopped calling.
    fn suspect(
        &mut self,
        at: usize,
        found: Option<Found>,
        fails: bool,
        call: &Call,
        policy: &EffectivePolicy,
    ) {
        let now = self.now;
        let circuit = &mut self.circuits[at];
        let Some(found) = found else {
            circuit.suspects.clear();
            return;
        };
        let reporters = &found.reporters;
        let is_new = reporters
            .iter()
            .any(|reporter| !circuit.suspects.contains(reporter));
        let had_stopped = circuit.suspected_until.is_some_and(|until| until <= now);
        circuit.suspects.clone_from(reporters);
        let fails_again = had_stopped && fails && reporters.contains(&call.reporter);
        if !is_new && !fails_again {
            return;
        }
        let until = open_period(policy, 1).map(|ms| now.plus_ms(ms));
        circuit.suspected_until = until;
        for client in reporters.iter().filter(|id| self.has_level_8 && **id != 0) {
            circuit
                .fleet
                .stop(*client, found.rule.clone(), open_period(policy, 1), now);
        }
        circuit.fleet.new_pause = Some((found, until));
    }
}

/// The first run, the calls after it, and the last failures. A summary does not say how many
/// failures follow the probes.
fn parts_of(outcomes: &[Outcome], follows_probes: bool) -> Vec<Sample> {
    let is_failure = |outcome: &&Outcome| **outcome == Outcome::Failure;
    let (others, last) =
        outcomes.split_at(outcomes.len() - outcomes.iter().rev().take_while(is_failure).count());
    let in_first = |outcome: &&Outcome| **outcome == others[0] && !(follows_probes && is_failure(outcome));
    let (first, between) = others.split_at(others.iter().take_while(in_first).count());
    let sample = |part: &[Outcome]| Sample {
        calls: part.len() as u64,
        failures: part.iter().filter(is_failure).count() as u64,
        slow: 0,
    };
    [first, between, last].map(sample).into()
}

/// Each call of a part. A call fails when the share of failures so far allows it.
fn spread(part: &Sample) -> Vec<Sample> {
    let mut sum = Sample::default();
    let next = |n| {
        let fails = (sum.failures + 1) * part.calls <= part.failures * n;
        let is_slow =
            !fails && (sum.slow + 1) * (part.calls - part.failures) <= part.slow * (n - sum.failures);
        let call = Sample {
            calls: 1,
            failures: fails.into(),
            slow: is_slow.into(),
        };
        sum = sum.plus(&call);
        call
    };
    (1..=part.calls).map(next).collect()
}

pub(super) fn run_rule(class: Option<&Name>, length: u32, max: u32) -> DecidingRule {
    DecidingRule {
        kind: if class.is_some() {
            RuleKind::ClassAttempts
        } else {
            RuleKind::MaxAttempts
        },
        class: class.cloned(),
        figure: length.into(),
        threshold: max.into(),
        calls: 0,
    }
}

pub(super) fn longest_expiry(policy: &EffectivePolicy) -> u64 {
    policy.max_expiry_ms.unwrap_or(30 * 24 * 3_600_000)
}

/// The open period that the failures ask for.
pub(super) fn retry_after(call: &Call, outcomes: &[Outcome], policy: &EffectivePolicy) -> Option<Expiry> {
    let asked = call.retry_after_ms.filter(|ms| *ms > 0)?;
    let honored = policy.honor_retry_after && outcomes.contains(&Outcome::Failure);
    honored.then(|| Expiry::Ms(asked.min(longest_expiry(policy))))
}
