//! Checks the rules that look at recent calls: the failure count, the failure rate and the rate of
//! slow calls. It adds each report item to the circuit's window, and finds the rules that are met.
//!
//! A window of time is checked after each item, and once more when its wait for reporters ends. A
//! window of calls is checked after each call, as far as the item gives the order of its calls.

use super::fleet::worst_clients::sick_among_worst;
use super::rule_definitions::{WINDOW_RULES, figure_if_met, minimum_calls, threshold};
use super::rule_input::{Calls, RuleInput};
use super::rules::reporters::distinct;
use super::rules::rule_state::RuleState;
use super::rules::window::{WindowCounts, WindowOptions};
use super::{MetRule, Rules};
use crate::command::query::WindowFigures;
use crate::event::{DecidingRule, RuleKind};
use crate::policy::relevance::has_rate_rules;
use crate::report::{Sample, Summary};
use crate::types::time::OptionalTime;

/// While a rate must be reached without the worst clients, a run of calls that replaces a whole
/// window is checked this often. The shares of the clients change with each call.
const SHARE_CHECKS: u64 = 32;

/// What a window counts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Counted {
    /// See [`RuleState::results`].
    Results,
    /// See [`RuleState::window`].
    Calls,
}

/// A call within an item opens the circuit. The calls after it are not counted.
pub(super) struct OpeningCall {
    pub(super) met: MetRule,
    /// The outcomes up to this call. `None`: they are not known.
    pub(super) counted: Option<Summary>,
}

impl RuleState {
    /// Adds an item to the window if a rule needs it, and remembers its reporter. `may_open`:
    /// whether a call within the item can open the circuit.
    pub(super) fn count_window(
        &mut self,
        input: &RuleInput<'_>,
        rules: Rules<'_>,
        may_open: bool,
    ) -> Option<Box<OpeningCall>> {
        if rules.policy.min_reporters > 1 {
            if input.has_failures()
                || input.ended().for_rates().failures > 0
                || input.calls.for_rates().slow > 0
            {
                self.reporters.get_or_insert_default();
            }
        } else if self.reporters.is_some() {
            self.forget_reporters();
        }
        let needed = rules.rule_set.window;
        if self.window.as_ref().map(|window| window.options()) != needed {
            self.begin_window(needed);
        }
        let is_exact = needed?.has_calls && rules.level.has_exact_windows();
        if is_exact
            && let Some(convert) = self.window.as_mut()?.keep_last_calls()
            && let Some(reporters) = &mut self.reporters
        {
            reporters.failed.renumber(&convert);
            reporters.slow.renumber(&convert);
        }
        if input.results.is_some() && self.results.is_none() {
            self.results.clone_from(&self.window);
            if let Some(shares) = &mut self.shares {
                shares.results.clone_from(&shares.calls);
            }
        }
        if self.reporters.is_some() && rules.level.rates_exclude_worst() && has_rate_rules(rules.policy) {
            self.shares.get_or_insert_default();
        } else {
            self.shares = None;
        }
        let reporter = input.reporter.id;
        for (counted, calls) in [(Counted::Results, input.ended()), (Counted::Calls, &input.calls)] {
            let Some(window) = self.counts_mut(counted) else {
                continue;
            };
            if !is_exact {
                let (sample, reported) = (calls.for_rates(), calls.summary.sample());
                window.add(&sample, failures_in(&reported, rules), rules.now);
                self.add_reporter(counted, &sample.plus(&reported), reporter);
                self.add_share(counted, &sample, reporter);
            } else if let Some((met, added)) = self.add_in_order(counted, calls, reporter, rules, may_open) {
                let has_runs = counted == Counted::Results || input.results.is_none();
                let counted = calls.first(added).filter(|_| has_runs);
                return Some(Box::new(OpeningCall { met, counted }));
            }
        }
        if input.has_reason {
            self.window.as_mut()?.set_reason_of_newest(input.has_failures());
        }
        None
    }

    /// Adds calls to a window of calls until a rule opens the circuit. Returns that rule, and the
    /// number of calls that it took.
    fn add_in_order(
        &mut self,
        counted: Counted,
        calls: &Calls<'_>,
        reporter: u128,
        rules: Rules<'_>,
        may_open: bool,
    ) -> Option<(MetRule, u64)> {
        let has_shares = self.shares.is_some();
        let has_sample = calls.sample.is_some();
        let reported = |part: &Sample| if has_sample { 0 } else { failures_in(part, rules) };
        let mut before = 0;
        for part in calls.parts() {
            let mut added = 0;
            while added < part.calls {
                let window = self.counts_mut(counted)?;
                let step = match added {
                    _ if !part.is_run() => part,
                    0 => part.first(1),
                    // The window has only calls of this run, so more of them change nothing.
                    _ if added >= window.span() => part.first(part.calls - added),
                    _ => {
                        let most = if has_shares {
                            window.span().div_ceil(SHARE_CHECKS)
                        } else {
                            u64::MAX
                        };
                        until_next_rule(window, &part.first(most.min(part.calls - added)), reported, rules)
                    }
                };
                window.push(&step, reported(&step));
                self.add_reporter(counted, &step, reporter);
                self.add_share(counted, &step, reporter);
                added += step.calls;
                let mut held = WINDOW_RULES
                    .into_iter()
                    .filter(|_| may_open)
                    .filter_map(|kind| self.met(kind, counted, rules));
                if let Some(met) = held.find(|met| met.opens(rules.policy)) {
                    return Some((met, before + added));
                }
            }
            before += part.calls;
        }
        if has_sample {
            let reported = calls.summary.sample();
            self.counts_mut(counted)?
                .push(&Sample::default(), failures_in(&reported, rules));
            self.add_reporter(counted, &reported, reporter);
        }
        None
    }

    /// Remembers the reporter of calls that were added to a window.
    fn add_reporter(&mut self, counted: Counted, calls: &Sample, reporter: u128) {
        let newest = self.counts(counted).map_or(0, WindowCounts::newest);
        let Some(reporters) = &mut self.reporters else {
            return;
        };
        if calls.failures > 0 && (counted == Counted::Results || self.results.is_none()) {
            reporters.failed.add(reporter, newest);
        }
        if calls.slow > 0 && counted == Counted::Calls {
            reporters.slow.add(reporter, newest);
        }
    }

    /// Adds calls to the share of their reporter, after they were added to a window.
    fn add_share(&mut self, counted: Counted, calls: &Sample, reporter: u128) {
        let Some(shares) = self.shares.as_mut().filter(|_| calls.calls > 0) else {
            return;
        };
        let (shares, window) = match counted {
            Counted::Results => (&mut shares.results, &self.results),
            Counted::Calls => (&mut shares.calls, &self.window),
        };
        if let Some(window) = window {
            shares.add(reporter, calls, window);
        }
    }

    /// Whether a rule of the window is met. For a rate that only waits for reporters, it sets the
    /// timer. Almost every report ends with this check.
    pub(super) fn check_window(&mut self, rules: Rules<'_>) -> bool {
        let (mut holds, mut check_at) = (false, None);
        for counted in [Counted::Results, Counted::Calls] {
            let Some(window) = self.counts(counted).filter(|window| window.has_failures()) else {
                continue;
            };
            for kind in WINDOW_RULES {
                if window_rule(kind, &window.figures(), rules).is_none()
                    || !self.applies(kind, counted, rules)
                {
                    continue;
                }
                if !waits(kind, window, rules) {
                    holds = true;
                } else if rules.level.has_exact_windows() {
                    check_at = check_at.into_iter().chain([window.wait_ends_at()]).min();
                }
            }
        }
        self.check_at = check_at.map_or(OptionalTime::NONE, Into::into);
        holds
    }

    /// The rules of the window that are met, in the order in which they are checked.
    pub(super) fn window_decisions(&self, rules: Rules<'_>) -> impl Iterator<Item = MetRule> {
        let all = WINDOW_RULES
            .into_iter()
            .flat_map(|kind| [(kind, Counted::Results), (kind, Counted::Calls)]);
        all.filter_map(move |(kind, counted)| self.met(kind, counted, rules))
    }

    /// `None`: the rule is not met for this window.
    fn met(&self, kind: RuleKind, counted: Counted, rules: Rules<'_>) -> Option<MetRule> {
        let window = self.counts(counted)?;
        let figures = window.figures();
        let (figure, threshold) = window_rule(kind, &figures, rules)?;
        if !self.applies(kind, counted, rules) || waits(kind, window, rules) {
            return None;
        }
        let shares = self.shares.as_deref().filter(|_| kind != RuleKind::FailureCount);
        let sick = shares.and_then(|shares| {
            let shares = match counted {
                Counted::Results => &shares.results,
                Counted::Calls => &shares.calls,
            };
            sick_among_worst(kind, threshold, window, shares, rules)
        });
        Some(MetRule {
            needs_worst: sick.is_some(),
            reporters: sick.unwrap_or_else(|| self.window_reporters(kind, rules)),
            rule: DecidingRule::new(kind, figure, threshold, figures.calls),
        })
    }

    /// Whether a rule reads this window. With `slow_as_failure`, the failure rules read both: a
    /// call counts as soon as it is slow.
    fn applies(&self, kind: RuleKind, counted: Counted, rules: Rules<'_>) -> bool {
        match counted {
            Counted::Results => kind != RuleKind::SlowCallRate,
            Counted::Calls => {
                kind == RuleKind::SlowCallRate || self.results.is_none() || rules.policy.slow_as_failure
            }
        }
    }

    /// The reporters of what this rule counts in the window.
    fn window_reporters(&self, kind: RuleKind, rules: Rules<'_>) -> Vec<u128> {
        let (Some(reporters), Some(window)) = (&self.reporters, &self.window) else {
            return Vec::new();
        };
        let results = self.results.as_ref().unwrap_or(window);
        let of_slow = kind == RuleKind::SlowCallRate;
        let failed = reporters
            .failed
            .within(|bucket| !of_slow && results.contains(bucket));
        let with_slow = of_slow || rules.policy.slow_as_failure;
        let slow = reporters
            .slow
            .within(|bucket| with_slow && window.contains(bucket));
        distinct(failed.chain(slow))
    }

    fn counts(&self, counted: Counted) -> Option<&WindowCounts> {
        match counted {
            Counted::Results => self.results.as_deref(),
            Counted::Calls => self.window.as_deref(),
        }
    }

    fn counts_mut(&mut self, counted: Counted) -> Option<&mut WindowCounts> {
        match counted {
            Counted::Results => self.results.as_deref_mut(),
            Counted::Calls => self.window.as_deref_mut(),
        }
    }

    /// The policy has no `min_reporters` any more.
    #[cold]
    fn forget_reporters(&mut self) {
        (self.reporters, self.shares) = (None, None);
        self.forget_class_reporters();
    }

    /// Replaces the window by an empty one, or by none.
    #[cold]
    pub(super) fn begin_window(&mut self, options: Option<WindowOptions>) {
        self.window = options.map(|options| Box::new(WindowCounts::new(options)));
        self.results = None;
        self.forget_window_reporters();
    }
}

/// The first calls of a run. Only with the last of them can a rule begin to be met. So a run takes
/// the same time whatever its length.
fn until_next_rule(
    window: &WindowCounts,
    run: &Sample,
    reported: impl Fn(&Sample) -> u64,
    rules: Rules<'_>,
) -> Sample {
    let now = window.figures();
    let begins_to_hold = |calls| {
        let first = run.first(calls);
        let after = window.figures_after(&first, reported(&first));
        let begins =
            |kind| window_rule(kind, &after, rules).is_some() && window_rule(kind, &now, rules).is_none();
        WINDOW_RULES.into_iter().any(begins)
    };
    let (mut low, mut high) = (1, run.calls.min(window.stride()));
    let minimum = minimum_calls(rules.policy, rules.level);
    if now.calls < minimum {
        high = high.min(minimum - now.calls);
    }
    if high > 1 && begins_to_hold(high) {
        while low < high {
            let middle = low.midpoint(high);
            if begins_to_hold(middle) {
                high = middle;
            } else {
                low = middle + 1;
            }
        }
    }
    run.first(high)
}

/// What `failure_count_threshold` counts of these calls.
fn failures_in(calls: &Sample, rules: Rules<'_>) -> u64 {
    let slow = if rules.policy.slow_as_failure {
        calls.slow
    } else {
        0
    };
    calls.failures.saturating_add(slow)
}

/// Whether the rule decides nothing yet, because some clients have not reported.
fn waits(kind: RuleKind, window: &WindowCounts, rules: Rules<'_>) -> bool {
    kind != RuleKind::FailureCount && !window.has_reports_of_all(rules.now)
}

/// What a rule of the window found, and its threshold. `None`: the threshold is not reached.
#[inline]
fn window_rule(kind: RuleKind, figures: &WindowFigures, rules: Rules<'_>) -> Option<(f64, f64)> {
    let policy = rules.policy;
    let threshold = threshold(kind, policy)?;
    let slow = if policy.slow_as_failure { figures.slow } else { 0 };
    let counted = match kind {
        RuleKind::FailureCount => figures.reported_failures,
        _ if figures.calls < minimum_calls(policy, rules.level) => return None,
        RuleKind::FailureRate => figures.failures + slow,
        _ => figures.slow,
    };
    Some((figure_if_met(kind, threshold, counted, figures.calls)?, threshold))
}
