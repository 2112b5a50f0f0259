//! Follows the tried circuit through calls, timers and commands.
//!
//! The circuit is a set of possible states. Each step replaces every state by all that can follow
//! from it. The circuit certainly opens if all of them have opened at about the same time.

use brama_core::FeatureLevel;
use brama_core::event::{Cause, DecidingRule, RuleKind};
use brama_core::policy::EffectivePolicy;
use brama_core::status::state::StateName;

use super::answer::{Findings, SAME_MS};
use super::bounds::Bounds;
use super::possibility::{Possibility, State};
use super::recorded::Command;
use super::rules::Rules;
use super::step::{Bad, MANY, Step};
use super::{NEVER, TIMER_DELAY_MS};

/// After so many transitions within one step, the openings in a row are no longer counted. Then
/// further transitions soon lead to nothing new.
const MAX_COUNTED_TRANSITIONS: usize = 24;
/// A client sends the sample of a call within a second. This leaves time for the way.
const SAMPLE_DELAY_MS: u64 = 1500;

pub(super) struct TriedCircuit<'a> {
    policy: &'a EffectivePolicy,
    pub(super) rules: Rules<'a>,
    pub(super) findings: Findings,
    pub(super) now: u64,
    possible: Vec<Possibility>,
    /// States that begin within the current step, each with its earliest time.
    begun: Vec<(Possibility, u64)>,
    /// The [position](super::window) of the next calls.
    position: u64,
    /// Until when the circuit may admit only a share of the calls.
    ramp_until: u64,
    /// The latest time at which probes or a timer may have closed it.
    closed_at: u64,
    /// Why the last possibility opened that had not opened before.
    reason: (Cause, Option<DecidingRule>),
}

/// What a state gets of a step.
#[derive(Clone, Copy)]
struct Share<'a> {
    step: &'a Step<'a>,
    has_calls: bool,
    /// False: the state began within the step, so it gets any last part of the calls.
    is_whole: bool,
    time: Bounds,
}

impl<'a> TriedCircuit<'a> {
    /// A closed circuit without calls.
    pub(super) fn new(policy: &'a EffectivePolicy, level: FeatureLevel, findings: Findings) -> Self {
        let mut circuit = Self {
            policy,
            rules: Rules::new(policy, level),
            findings,
            now: 0,
            possible: Vec::new(),
            begun: Vec::new(),
            position: 0,
            ramp_until: 0,
            closed_at: 0,
            reason: (Cause::Threshold, None),
        };
        circuit.possible.push(circuit.closed(0, Bounds::ZERO, None));
        circuit
    }

    /// Lets time pass: up to `to`, or until the next timer has certainly fired.
    pub(super) fn pass(&mut self, to: u64) {
        let deadlines = self.possible.iter().filter_map(Possibility::deadline);
        let due = deadlines
            .filter(|due| due.lo <= to)
            .map(|due| due.hi.saturating_add(TIMER_DELAY_MS));
        match due.min() {
            Some(fired) => self.follow(
                &Step::idle(Bounds::new(self.now, fired.clamp(self.now + 1, to))),
                false,
            ),
            None => self.now = to,
        }
    }

    pub(super) fn report(&mut self, mut step: Step<'_>) {
        step.is_optional |= step.time.lo < self.ramp_until;
        step.follows_close = step.time.lo < self.closed_at + SAMPLE_DELAY_MS;
        self.rules.push(&step);
        self.position += 2;
        self.follow(&step, true);
    }

    pub(super) fn command(&mut self, at: u64, command: Command) {
        for mut before in std::mem::take(&mut self.possible) {
            let after = match (command, &before.state) {
                (Command::Open(until), state) => {
                    if let State::Closed { runs, .. } = state {
                        before.failure_count = runs.last().copied().unwrap_or_default();
                    }
                    if !matches!(state, State::Open { .. }) {
                        before.openings = before.openings.plus(Bounds::exact(1));
                    }
                    self.reason = (Cause::Manual, None);
                    before.opened_at = Some(Bounds::exact(at));
                    before.with(State::Open {
                        until: Bounds::exact(until),
                    })
                }
                (Command::OpenUntil(until), State::Open { .. }) => before.with(State::Open {
                    until: Bounds::exact(until.max(at)),
                }),
                (Command::Close, State::Open { .. } | State::HalfOpen { .. }) => {
                    self.closed(self.position, before.failure_count, before.opened_at)
                }
                (Command::Reset, _) => self.closed(self.position, Bounds::ZERO, before.opened_at),
                (Command::Fire(due), State::Open { until }) if until.hi <= due => {
                    before.with(self.half_open(Bounds::exact(at)))
                }
                _ => before,
            };
            after.add_to(&mut self.possible);
        }
        if matches!(command, Command::Close | Command::Reset) {
            self.ramp_until = 0;
            self.findings.closed(at);
        }
        self.conclude();
    }

    /// Replaces each possibility by all that can follow from it in this step.
    fn follow(&mut self, step: &Step<'_>, has_calls: bool) {
        let whole = Share {
            step,
            has_calls,
            is_whole: true,
            time: step.time,
        };
        for mut before in std::mem::take(&mut self.possible) {
            before.opened_at.take_if(|at| at.lo + 2 * SAME_MS < step.time.hi);
            self.apply(before, whole);
        }
        let mut followed: Vec<(Possibility, u64)> = Vec::new();
        while let Some((mut next, at)) = self.begun.pop() {
            if followed.len() >= MAX_COUNTED_TRANSITIONS {
                next.openings.hi = u64::MAX;
            }
            if followed
                .iter()
                .any(|(known, since)| *since <= at && known.or(&next).as_ref() == Some(known))
            {
                continue;
            }
            followed.push((next.clone(), at));
            let time = Bounds::new(at.clamp(step.time.lo, step.time.hi), step.time.hi);
            self.apply(
                next,
                Share {
                    is_whole: false,
                    time,
                    ..whole
                },
            );
        }
        self.now = self.now.max(step.time.hi);
        self.conclude();
    }

    /// If every possibility has opened at about the same time, the circuit opens.
    fn conclude(&mut self) {
        let times = self.possible.iter().map(|possible| possible.opened_at);
        let Some(time) = times.reduce(|a, b| Some(a?.or(b?))).flatten() else {
            return;
        };
        let ends = self.possible.iter().filter_map(|possible| match possible.state {
            State::Open { until } => Some(until.lo),
            _ => None,
        });
        self.findings
            .opens(time, ends.min().unwrap_or(self.now), &self.reason);
        self.possible
            .iter_mut()
            .for_each(|possible| possible.opened_at = None);
    }

    fn apply(&mut self, mut possible: Possibility, share: Share<'_>) {
        let can_stay = match possible.state {
            _ if !share.has_calls => true,
            State::Closed { .. } => self.count_closed(&mut possible, share),
            State::HalfOpen { .. } => self.count_probes(&mut possible, share),
            State::Open { ref mut until } => {
                // It can extend the opening.
                if let Some(asked) = share.step.retry_after {
                    until.hi = until.hi.max(share.time.hi + asked.hi);
                }
                true
            }
        };
        let fires = possible
            .deadline()
            .map(|due| due.plus(Bounds::new(0, TIMER_DELAY_MS)));
        if let Some(fires) = fires.filter(|fires| fires.lo <= share.time.hi) {
            let limited = |at: u64| at.clamp(share.time.lo, share.time.hi);
            let time = Bounds::new(limited(fires.lo), limited(fires.hi));
            if matches!(possible.state, State::Open { .. }) {
                self.begun.push((possible.with(self.half_open(time)), time.lo));
            } else if self.policy.half_open_timeout_to == StateName::Closed {
                self.close(&possible, time, share.has_calls);
            } else {
                self.explain(&possible, Cause::Expiry, None);
                self.open(&possible, time, None);
            }
        }
        if can_stay && fires.is_none_or(|fires| fires.hi > share.time.hi) {
            possible.add_to(&mut self.possible);
        }
    }

    /// Returns whether the circuit can stay closed.
    fn count_closed(&mut self, possible: &mut Possibility, share: Share<'_>) -> bool {
        let State::Closed { since, runs } = &mut possible.state else {
            return true;
        };
        let found = self.rules.check(share.step, *since, runs, share.is_whole);
        if share.time.lo >= self.ramp_until {
            possible.openings = Bounds::ZERO;
        }
        if let Some(time) = found.may {
            let by_run = found
                .must
                .as_ref()
                .filter(|rule| rule.kind == RuleKind::MaxAttempts && self.rules.has_one());
            let opening = Possibility {
                failure_count: Bounds::new(by_run.map_or(0, |rule| rule.threshold as u64), MANY),
                ..possible.clone()
            };
            self.open(&opening, Bounds::new(share.time.lo, time.hi), Some(share));
        }
        let Some(rule) = found.must else { return true };
        self.explain(possible, Cause::Threshold, Some(rule));
        false
    }

    /// The calls are probes, one after the other. Returns whether the circuit can stay half-open.
    fn count_probes(&mut self, possible: &mut Possibility, share: Share<'_>) -> bool {
        let State::HalfOpen {
            successes, failures, ..
        } = &mut possible.state
        else {
            return true;
        };
        let (step, ended) = (share.step, &share.step.slice.ended);
        let (to_close, to_open) = (
            u64::from(self.policy.half_open_successes),
            u64::from(self.policy.half_open_failures),
        );
        let all = step.count(Bad::FailedOrSlow, step.slice.calls, step.extra_probes);
        let probes = if share.is_whole && !step.is_split {
            all
        } else {
            all.part()
        };
        let has_order =
            share.is_whole && step.has_order() && all.bad.lo == all.bad.hi && all.good.lo == all.good.hi;
        let closes_first = has_order && successes.lo.saturating_add(ended.leading_successes) >= to_close;
        let opens_first = has_order && failures.lo.saturating_add(ended.leading_failures) >= to_open;
        let (good, bad) = (successes.plus(probes.good), failures.plus(probes.bad));
        *successes = Bounds::new(good.lo, good.hi.min(to_close - 1));
        *failures = Bounds::new(bad.lo, bad.hi.min(to_open - 1));
        if good.hi >= to_close && !opens_first {
            let needs_all = has_order && good.hi == to_close && ended.trailing_failures == 0;
            self.close(possible, share.time, !needs_all);
        }
        if probes.bad.hi > 0 {
            possible.failure_count.hi = MANY;
            if (bad.hi >= to_open || step.retry_after.is_some()) && !closes_first {
                self.explain(possible, Cause::Probe, None);
                self.open(possible, share.time, Some(share));
            }
        }
        good.lo < to_close && bad.lo < to_open
    }

    fn explain(&mut self, possible: &Possibility, cause: Cause, rule: Option<DecidingRule>) {
        if possible.opened_at.is_none() {
            self.reason = (cause, rule);
        }
    }

    /// `calls`: those that open the circuit.
    fn open(&mut self, before: &Possibility, time: Bounds, calls: Option<Share<'_>>) {
        let openings = before.openings.plus(Bounds::exact(1));
        let period = |n: u64| {
            self.policy
                .opening_ms(n.try_into().unwrap_or(u32::MAX))
                .unwrap_or(NEVER)
        };
        let jitter = (period(openings.hi) as f64 * self.policy.expiry_jitter) as u64;
        let mut period = Bounds::new(period(openings.lo), period(openings.hi).saturating_add(jitter));
        if let Some(Share { step, .. }) = calls
            && let Some(asked) = step.retry_after
        {
            let is_only_cause = step.must_wait()
                && step.slice.calls.calls == 1
                && !step.is_spread
                && self.policy.min_reporters <= 1;
            period = if is_only_cause { asked } else { period.or(asked) };
        }
        let until = time.plus(period);
        self.findings.may_open(time, until.hi);
        let open = Possibility {
            state: State::Open { until },
            openings,
            opened_at: Some(time),
            ..*before
        };
        self.begun.push((open, time.lo));
    }

    /// `gets_rest`: calls of the current step can follow.
    fn close(&mut self, before: &Possibility, time: Bounds, gets_rest: bool) {
        let mut closed = self.closed(
            self.position - u64::from(gets_rest),
            Bounds::ZERO,
            before.opened_at,
        );
        self.closed_at = self.closed_at.max(time.hi);
        if self.policy.ramp_duration_ms > 0 {
            self.ramp_until = self.ramp_until.max(time.hi + self.policy.ramp_duration_ms + 1);
            closed.openings = before.openings.part();
        }
        if gets_rest {
            self.begun.push((closed, time.lo));
        } else {
            closed.add_to(&mut self.possible);
        }
    }

    fn closed(&self, position: u64, failure_count: Bounds, opened_at: Option<Bounds>) -> Possibility {
        Possibility {
            state: State::Closed {
                since: Bounds::exact(position),
                runs: self.rules.first_runs(failure_count),
            },
            openings: Bounds::ZERO,
            failure_count: Bounds::ZERO,
            opened_at,
        }
    }

    fn half_open(&self, time: Bounds) -> State {
        let timeout = match self.policy.half_open_timeout_ms {
            0 => NEVER,
            ms => ms,
        };
        State::HalfOpen {
            until: time.plus(Bounds::exact(timeout)),
            successes: Bounds::ZERO,
            failures: Bounds::ZERO,
        }
    }
}
