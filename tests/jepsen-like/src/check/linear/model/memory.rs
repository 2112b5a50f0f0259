//! What a closed circuit remembers for the rules of its policy, and which of them holds.
//!
//! A window of time has ten parts. An item belongs to the part in which it was applied, and the
//! window is that part with the nine before it. After the first calls, rates decide nothing until
//! the other clients can have reported. In a window of calls, each call is a part.
//!
//! The product remembers 16 sessions of a circuit. The workload has fewer clients.

use brama_proto::v1::RuleKind;

use crate::check::linear::entry::Outcome;
use crate::check::linear::item_effect::{Change, Decision, billionths};
use crate::history::{Details, Sample, ShownCounts, WindowFigures};
use crate::rules::{AddedRules, Class, ClassRule, Length, PerClass, Rules, Window};
use crate::time::Micros;

const PARTS: u64 = 10;

/// By default, there is nothing to remember.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::check::linear) struct Memory {
    /// Failures since the last success, of classes with a rule of their own.
    runs: Vec<Run>,
    /// The sessions of all other failures since then. Like all lists of sessions, it is empty
    /// unless the policy has `min_reporters`.
    sessions: Vec<u128>,
    calls: Option<Calls>,
    pub(super) ramp: Option<Ramp>,
    suspects: Vec<u128>,
    /// Until when the suspects stop calling, by cluster time.
    suspected_until: Option<Micros>,
    /// The classes of the last report that had some.
    pub(super) last_classes: PerClass<u32>,
}

/// Failures of one class without a success between them.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Run {
    class: Class,
    failures: u32,
    sessions: Vec<u128>,
}

/// The calls in the window.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Calls {
    /// The options with which they were counted: the window, and whether slow calls are failures.
    /// With others, a new window begins.
    options: (Window, bool),
    /// All calls since the window began.
    counted: u64,
    /// The cluster time of the first calls after the window had none.
    since: Micros,
    /// In order. Parts without items are left out.
    parts: Vec<Part>,
}

/// A tenth of a window of time, or a call.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Part {
    number: u64,
    figures: WindowFigures,
    failed: Vec<u128>,
    slow: Vec<u128>,
}

/// The time after a circuit closed by itself in which clients admit only a part of the calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Ramp {
    pub(super) ms: u64,
    /// By cluster time.
    pub(super) ends_at: Micros,
    pub(super) openings_before: u32,
}

/// The outcomes of an item that count in a closed circuit.
pub(super) struct Counted<'a> {
    pub(super) outcomes: &'a [Outcome],
    pub(super) details: &'a Details,
    /// Set if a class has a rule of its own for all failures: its `max_attempts`.
    pub(super) class: Option<(Class, u32)>,
    pub(super) session: u128,
    pub(super) rules: &'a Rules,
    /// By cluster time.
    pub(super) now: Micros,
}

/// What the rules say after an item.
pub(super) enum Verdict {
    /// The circuit opens.
    Opens {
        rule: Decision,
        /// Consecutive failures then.
        failures: u32,
        /// Set if the dependency said when to try again.
        lasts: Option<Length>,
    },
    /// The circuit would open, but only because of a few sessions.
    Suspects(Change<Length>),
    Nothing,
}

/// A rule that holds, with the sessions of the calls that it counts, in order.
struct Held {
    rule: Decision,
    sessions: Vec<u128>,
}

impl Held {
    fn new(rule: Decision, sessions: Vec<u128>) -> Self {
        Self {
            rule: Decision {
                reporters: sessions.len() as u32,
                ..rule
            },
            sessions,
        }
    }
}

impl Memory {
    /// `None` if there is nothing to remember.
    pub(super) fn boxed(self) -> Option<Box<Self>> {
        (self != Self::default()).then(|| Box::new(self))
    }

    /// Forgets what only a closed circuit counts.
    pub(super) fn end_closed(&mut self) {
        *self = Self {
            last_classes: self.last_classes,
            ..Self::default()
        };
    }

    pub(super) fn longest_run(&self) -> u32 {
        self.runs.iter().map(|run| run.failures).max().unwrap_or(0)
    }

    /// Whether a reset at this cluster time has nothing to forget, apart from runs of failures.
    pub(super) fn is_fresh(&self, rules: &Rules, now: Micros) -> bool {
        let figures = self.shown(&rules.added).map(|calls| calls.figures(now));
        self.ramp.is_none_or(|ramp| ramp.ends_at <= now)
            && figures.is_none_or(|figures| figures == WindowFigures::default())
    }

    /// The cluster times at which deadlines pass.
    pub(super) fn deadlines(&self) -> impl Iterator<Item = Micros> {
        let ramp = self.ramp.map(|ramp| ramp.ends_at);
        ramp.into_iter().chain(self.suspected_until)
    }

    /// What a status shows at this cluster time.
    pub(super) fn show(&self, rules: &Rules, now: Micros, counts: &mut ShownCounts) {
        counts.last_classes = self.last_classes;
        let ramp = self.ramp.filter(|ramp| now < ramp.ends_at);
        counts.ramp_us = ramp.map(|ramp| ramp.ms * 1000);
        let calls = self.shown(&rules.added);
        counts.window = calls.map(|calls| calls.figures(now));
        if rules.added.min_reporters > 1 {
            let of_runs = self.runs.iter().flat_map(|run| &run.sessions);
            let parts = calls.into_iter().flat_map(|calls| calls.within(now));
            let of_parts = parts.flat_map(|part| part.failed.iter().chain(&part.slow));
            let all = distinct(self.sessions.iter().chain(of_runs).chain(of_parts));
            counts.reporters = all.len() as u32;
        }
    }

    /// The calls in the window, if they were counted for these rules.
    fn shown(&self, rules: &AddedRules) -> Option<&Calls> {
        let calls = self.calls.as_ref();
        calls.filter(|calls| Some(calls.options) == options(rules))
    }

    /// Counts an item. `failures`: the current run without classes.
    pub(super) fn count(&mut self, counted: &Counted<'_>, failures: &mut u32) -> Verdict {
        self.ramp = self.ramp.filter(|ramp| counted.now < ramp.ends_at);
        let (used, by_call) = self.add_to_window(counted);
        let picked = counted.details.picked.map(|(successes, failures)| {
            let mut picked = vec![Outcome::Success; successes.into()];
            // Ignored failures are not among the outcomes.
            let all = counted
                .outcomes
                .iter()
                .filter(|outcome| **outcome == Outcome::Failure);
            picked.extend(all.take(failures.into()));
            picked
        });
        let outcomes = picked.as_deref().unwrap_or(&counted.outcomes[..used]);
        if let Some((rule, length)) = self.count_runs(&Counted { outcomes, ..*counted }, failures) {
            return Verdict::Opens {
                rule,
                failures: length,
                lasts: counted.asked_to_wait(),
            };
        }
        let held = self
            .asked_rule(counted)
            .into_iter()
            .chain(by_call)
            .chain(self.window_rules(counted, counted.now));
        self.judge(held.collect(), counted, *failures)
    }

    /// Checks the window as it was after the last item. A late timer still finds these calls.
    pub(super) fn end_wait(&mut self, nothing: &Counted<'_>, failures: u32) -> Verdict {
        self.judge(self.window_rules(nothing, 0), nothing, failures)
    }

    fn judge(&mut self, held: Vec<Held>, counted: &Counted<'_>, failures: u32) -> Verdict {
        let min = counted.rules.added.min_reporters as usize;
        let mut suspicion = self.long_run(counted.rules, failures);
        for held in held {
            if min <= 1 || held.sessions.len() >= min {
                let asked = counted.asked_to_wait();
                return Verdict::Opens {
                    lasts: asked.filter(|_| held.rule.kind == RuleKind::RetryAfter),
                    rule: held.rule,
                    failures: self.longest_run().max(failures),
                };
            }
            if suspicion.is_none() && !held.sessions.is_empty() {
                suspicion = Some(held);
            }
        }
        let suspects = self.suspect(suspicion, counted);
        suspects.map_or(Verdict::Nothing, Verdict::Suspects)
    }

    /// Returns how many outcomes count, and the rule with which a call opens the circuit.
    fn add_to_window(&mut self, counted: &Counted<'_>) -> (usize, Option<Held>) {
        let rules = &counted.rules.added;
        if self.calls.as_ref().map(|calls| calls.options) != options(rules) {
            self.calls = options(rules).map(|options| Calls {
                options,
                counted: 0,
                since: 0,
                parts: Vec::new(),
            });
        }
        if rules.min_reporters <= 1 {
            self.forget_sessions();
        }
        let all = counted.outcomes.len();
        let sample = counted.details.sample;
        if matches!(rules.window, Window::Ms(_)) {
            self.add(
                sample.unwrap_or_else(|| sample_of(counted.outcomes)),
                counted.outcomes,
                counted,
            );
            return (all, None);
        }
        let calls = sample.map_or_else(|| counted.outcomes.to_vec(), spread);
        let is_ordered = sample.is_none() || calls.iter().all(|call| *call == calls[0]);
        // Of unordered calls, the sessions belong to the last one.
        for (n, call) in calls.chunks(1).enumerate() {
            self.add(
                sample_of(call),
                if sample.is_none() { call } else { &[] },
                counted,
            );
            if !is_ordered && n + 1 < calls.len() {
                continue;
            }
            if !is_ordered && let Some(window) = &mut self.calls {
                window.add_session(sample_of(&calls), counted);
            }
            let opens =
                |held: &Held| rules.min_reporters <= 1 || held.sessions.len() >= rules.min_reporters as usize;
            if let Some(held) = self.window_rules(counted, 0).into_iter().find(opens) {
                return (if sample.is_none() { n + 1 } else { all }, Some(held));
            }
        }
        if sample.is_some() {
            self.add(sample_of(&[]), counted.outcomes, counted);
        }
        (all, None)
    }

    fn add(&mut self, sample: Sample, reported: &[Outcome], counted: &Counted<'_>) {
        if let Some(calls) = &mut self.calls {
            calls.add(sample, sample_of(reported), counted);
        }
    }

    fn forget_sessions(&mut self) {
        self.sessions.clear();
        self.suspects.clear();
        self.suspected_until = None;
        self.runs.iter_mut().for_each(|run| run.sessions.clear());
        let parts = self.calls.iter_mut().flat_map(|calls| &mut calls.parts);
        for part in parts {
            part.failed.clear();
            part.slow.clear();
        }
    }

    /// Counts consecutive failures, one outcome after the other. Returns the rule that opens the
    /// circuit, and the length of the run.
    fn count_runs(&mut self, counted: &Counted<'_>, failures: &mut u32) -> Option<(Decision, u32)> {
        let min = counted.rules.added.min_reporters as usize;
        let class = counted.class.map(|(class, _)| class);
        let max = counted.class.map_or(counted.rules.max_attempts, |(_, max)| max);
        for outcome in counted.outcomes {
            match outcome {
                Outcome::Slow => {}
                Outcome::Success => {
                    *failures = 0;
                    self.runs.clear();
                    self.sessions.clear();
                }
                Outcome::Failure => {
                    let (length, sessions) = match class {
                        Some(class) => {
                            let run = self.run(class);
                            (&mut run.failures, &mut run.sessions)
                        }
                        None => (&mut *failures, &mut self.sessions),
                    };
                    *length += 1;
                    if min > 1 {
                        insert(sessions, counted.session);
                    }
                    let is_long = max != u32::MAX && *length >= max;
                    if is_long && (min <= 1 || sessions.len() >= min) {
                        let held = Held::new(Decision::of_run(class, *length, max), sessions.clone());
                        return Some((held.rule, *length));
                    }
                }
            }
        }
        None
    }

    /// The run of a class, also if it is empty.
    fn run(&mut self, class: Class) -> &mut Run {
        let at = match self.runs.binary_search_by_key(&class, |run| run.class) {
            Ok(at) => at,
            Err(at) => {
                let run = Run {
                    class,
                    failures: 0,
                    sessions: Vec::new(),
                };
                self.runs.insert(at, run);
                at
            }
        };
        &mut self.runs[at]
    }

    /// The first run that would open the circuit if it came from more sessions.
    fn long_run(&self, rules: &Rules, failures: u32) -> Option<Held> {
        let of_classes = self.runs.iter().filter_map(|run| {
            let ClassRule::MaxAttempts(max) = rules.added.classes.get(run.class)? else {
                return None;
            };
            Some((Some(run.class), run.failures, max, &run.sessions))
        });
        let general = (None, failures, rules.max_attempts, &self.sessions);
        let mut runs = of_classes.chain([general]);
        let (class, length, max, sessions) = runs
            .find(|(_, length, max, sessions)| *max != u32::MAX && length >= max && !sessions.is_empty())?;
        let rule = Decision::of_run(class, length, max);
        Some(Held::new(rule, sessions.clone()))
    }

    /// The rule `honor_retry_after`, if it holds.
    fn asked_rule(&self, counted: &Counted<'_>) -> Option<Held> {
        let rules = &counted.rules.added;
        let asked_ms = counted.asked_ms()?;
        let class = counted.class.map(|(class, _)| class);
        let run = self.runs.iter().find(|run| Some(run.class) == class);
        let mut sessions = run.map_or(&self.sessions, |run| &run.sessions).clone();
        if rules.min_reporters > 1 {
            insert(&mut sessions, counted.session);
        }
        let figures = [asked_ms, counted.rules.longest_ms()].map(|ms| billionths(ms as f64));
        Some(Held::new(decision(RuleKind::RetryAfter, figures, 0), sessions))
    }

    /// The rules that hold for the window at this cluster time, in the order in which they are
    /// checked. 0: at its last item.
    fn window_rules(&self, counted: &Counted<'_>, time: Micros) -> Vec<Held> {
        let rules = &counted.rules.added;
        let mut held = Vec::new();
        let Some(calls) = &self.calls else { return held };
        let WindowFigures {
            calls: all,
            failures,
            slow,
            reported_failures,
        } = calls.figures(time);
        let (_, slow_as_failure) = calls.options;
        let failed = failures + if slow_as_failure { slow } else { 0 };
        let mut hold = |kind, figures| {
            let parts = calls.within(time);
            let sessions = parts.flat_map(|part| {
                let of_slow = kind == RuleKind::SlowCallRate;
                let failed = part.failed.iter().filter(move |_| !of_slow);
                failed.chain(part.slow.iter().filter(move |_| of_slow || slow_as_failure))
            });
            held.push(Held::new(decision(kind, figures, all), distinct(sessions)));
        };
        if rules.failure_count > 0 && reported_failures >= rules.failure_count.into() {
            let figures = [reported_failures, rules.failure_count.into()];
            hold(
                RuleKind::FailureCount,
                figures.map(|figure| billionths(figure as f64)),
            );
        }
        if all < minimum_calls(rules) || !calls.all_have_reported(counted.now) {
            return held;
        }
        let rates = [
            (RuleKind::FailureRate, failed, rules.failure_rate),
            (
                RuleKind::SlowCallRate,
                slow,
                if rules.slow_call_ms > 0 {
                    rules.slow_call_rate
                } else {
                    0
                },
            ),
        ];
        for (kind, part, threshold) in rates {
            if threshold > 0 && part * 1000 >= all * u64::from(threshold) {
                let figures = [part as f64 / all as f64, f64::from(threshold) / 1000.0];
                hold(kind, figures.map(billionths));
            }
        }
        held
    }

    /// Remembers the sessions that a rule found, until no rule finds any. They are suspect again if
    /// one of them is new, or fails after it had stopped calling.
    fn suspect(&mut self, held: Option<Held>, counted: &Counted<'_>) -> Option<Change<Length>> {
        let Some(Held { rule, sessions }) = held else {
            self.suspects.clear();
            return None;
        };
        let is_new = sessions.iter().any(|session| !self.suspects.contains(session));
        let had_stopped = self.suspected_until.is_some_and(|until| until <= counted.now);
        let fails = counted
            .outcomes
            .iter()
            .any(|outcome| *outcome != Outcome::Success);
        let fails_again = had_stopped && fails && sessions.contains(&counted.session);
        self.suspects.clone_from(&sessions);
        if !is_new && !fails_again {
            return None;
        }
        let ms = counted.rules.opening_ms(1);
        self.suspected_until = ms.map(|ms| counted.now + ms * 1000);
        Some(Change::Suspected {
            rule,
            lasts: ms.map(Length::exactly),
            // Reports without a session have none to name.
            sessions: sessions.into_iter().filter(|session| *session != 0).collect(),
        })
    }
}

impl Calls {
    fn add(&mut self, sample: Sample, reported: Sample, counted: &Counted<'_>) {
        let Sample { failures, slow, .. } = reported;
        let span = self.span();
        let (window, slow_as_failure) = self.options;
        let number = match window {
            Window::Ms(ms) => counted.now / part_us(ms),
            Window::Calls(_) => self.counted + u64::from(sample.calls),
        };
        if self.parts.last().is_none_or(|last| last.number < number) {
            self.parts.push(Part {
                number,
                ..Part::default()
            });
            self.parts.retain(|part| part.number + span > number);
        }
        self.counted += u64::from(sample.calls);
        if sample.calls > 0 && self.parts.iter().all(|part| part.figures.calls == 0) {
            self.since = counted.now;
        }
        let Some(part) = self.parts.last_mut() else { return };
        part.figures.calls += u64::from(sample.calls);
        part.figures.failures += u64::from(sample.failures);
        part.figures.slow += u64::from(sample.slow);
        part.figures.reported_failures += u64::from(failures + if slow_as_failure { slow } else { 0 });
        self.add_session(sample, counted);
        self.add_session(reported, counted);
    }

    /// The number of parts in the window.
    fn span(&self) -> u64 {
        match self.options.0 {
            Window::Ms(_) => PARTS,
            Window::Calls(calls) => calls.into(),
        }
    }

    /// Remembers who has reported these calls, in the newest part.
    fn add_session(&mut self, sample: Sample, counted: &Counted<'_>) {
        if counted.rules.added.min_reporters > 1
            && let Some(part) = self.parts.last_mut()
        {
            if sample.failures > 0 {
                insert(&mut part.failed, counted.session);
            }
            if sample.slow > 0 {
                insert(&mut part.slow, counted.session);
            }
        }
    }

    /// The parts in the window at this cluster time. A window of calls does not move with the time.
    fn within(&self, now: Micros) -> impl Iterator<Item = &Part> {
        let last = self.parts.last().map_or(0, |part| part.number);
        let newest = match self.options.0 {
            Window::Ms(ms) => last.max(now / part_us(ms)),
            Window::Calls(_) => last,
        };
        self.parts
            .iter()
            .filter(move |part| part.number + self.span() > newest)
    }

    /// Whether all clients have reported since the first calls. They report at least once a second,
    /// and ten times in each time window, some a little early.
    fn all_have_reported(&self, now: Micros) -> bool {
        match self.options.0 {
            Window::Ms(ms) => now >= self.since + (ms / PARTS).min(1000) * 9 / 10 * 1000,
            Window::Calls(_) => true,
        }
    }

    fn figures(&self, now: Micros) -> WindowFigures {
        let parts = self.within(now).map(|part| part.figures);
        parts.fold(WindowFigures::default(), |sum, part| WindowFigures {
            calls: sum.calls + part.calls,
            failures: sum.failures + part.failures,
            slow: sum.slow + part.slow,
            reported_failures: sum.reported_failures + part.reported_failures,
        })
    }
}

impl Counted<'_> {
    /// The time after which the dependency asked to try again, if the policy honors that.
    fn asked_ms(&self) -> Option<u64> {
        let honored = self.rules.added.honor_retry_after && self.outcomes.contains(&Outcome::Failure);
        self.details.retry_after_ms.filter(|ms| honored && *ms > 0)
    }

    /// The opening that follows from it.
    pub(super) fn asked_to_wait(&self) -> Option<Length> {
        let ms = self.asked_ms()?;
        Some(Length::exactly(ms.min(self.rules.longest_ms())))
    }
}

fn sample_of(calls: &[Outcome]) -> Sample {
    let number = |of| calls.iter().filter(|call| **call == of).count() as u32;
    Sample {
        calls: calls.len() as u32,
        failures: number(Outcome::Failure),
        slow: number(Outcome::Slow),
    }
}

/// The calls of a sample: the failures evenly among all, and the slow calls among the others.
fn spread(sample: Sample) -> Vec<Outcome> {
    let mut calls = vec![Outcome::Success; sample.calls as usize];
    for (kind, number) in [(Outcome::Failure, sample.failures), (Outcome::Slow, sample.slow)] {
        let free: Vec<usize> = (0..calls.len())
            .filter(|at| calls[*at] == Outcome::Success)
            .collect();
        for n in 1..=number as usize {
            calls[free[(n * free.len()).div_ceil(number as usize) - 1]] = kind;
        }
    }
    calls
}

/// The times at which calls leave the window, for as long as it is.
pub(super) fn changes_after(now: Micros, rules: &Rules) -> impl Iterator<Item = Micros> {
    let window = options(&rules.added).map(|(window, _)| window);
    let part = match window {
        Some(Window::Ms(ms)) => Some(part_us(ms)),
        _ => None,
    };
    let next = move |part: u64| (1..=PARTS).map(move |n| (now / part + n) * part);
    part.into_iter().flat_map(next)
}

/// The options on which the counts in the window depend; `None` if no rule needs them.
fn options(rules: &AddedRules) -> Option<(Window, bool)> {
    rules
        .needs_window()
        .then_some((rules.window, rules.slow_as_failure))
}

/// The length of a tenth of the window, in microseconds.
fn part_us(ms: u64) -> u64 {
    ms * 1000 / PARTS
}

/// The calls that rates need. A full window of calls is enough.
fn minimum_calls(rules: &AddedRules) -> u64 {
    let calls = match rules.window {
        Window::Ms(_) => rules.minimum_calls,
        Window::Calls(calls) => rules.minimum_calls.min(calls),
    };
    calls.max(1).into()
}

/// `figures`: what the rule found, and the value of its option.
fn decision(kind: RuleKind, [figure, threshold]: [u64; 2], calls: u64) -> Decision {
    Decision {
        kind,
        class: None,
        figure,
        threshold,
        calls,
        reporters: 0,
    }
}

fn insert(sessions: &mut Vec<u128>, session: u128) {
    if let Err(at) = sessions.binary_search(&session) {
        sessions.insert(at, session);
    }
}

fn distinct<'a>(sessions: impl Iterator<Item = &'a u128>) -> Vec<u128> {
    let mut sessions: Vec<u128> = sessions.copied().collect();
    sessions.sort_unstable();
    sessions.dedup();
    sessions
}
