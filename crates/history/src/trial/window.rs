//! Finds the lowest and the highest figure that a rule can see in its window.
//!
//! A window has the calls from some position up to the newest step. Position `2n` is the start of
//! step `n`, and `2n + 1` is somewhere within it.
//!
//! Neither the exact start nor the order of the calls within a step is known. So a rule may be met
//! if some start and some order meet it. It is certainly met if all of them do.

use std::collections::VecDeque;

use brama_core::FeatureLevel;
use brama_core::circuit::rule_definitions::{
    BUCKETS, WINDOW_RULES, figure_if_met, minimum_calls, report_interval_ms, threshold,
};
use brama_core::event::{DecidingRule, RuleKind};
use brama_core::policy::{EffectivePolicy, Window};

use super::TIMER_DELAY_MS;
use super::bounds::Bounds;
use super::rules::Finding;
use super::step::{Bad, Counts, Step};

/// A rule, and the steps that its window can have.
pub(super) struct WindowRule {
    kind: RuleKind,
    bad: Bad,
    threshold: f64,
    window: Window,
    minimum_calls: u64,
    /// How long the rule waits for reporters after the window had no calls.
    wait_ms: u64,
    /// A timer ends that wait, and windows of calls are exact.
    is_exact: bool,
    entries: VecDeque<Entry>,
    /// The number of the step of the first entry.
    first: u64,
    /// The sums of all steps so far. They wrap.
    total: Counts,
    /// The wait for reporters began at this time or later.
    wait_from: u64,
}

struct Entry {
    time: Bounds,
    /// [`WindowRule::total`] before the step.
    before: Counts,
}

impl WindowRule {
    /// The rules of a policy, in the order in which the cluster checks them.
    pub(super) fn all(policy: &EffectivePolicy, level: FeatureLevel) -> Vec<Self> {
        let mut rules = Vec::new();
        for kind in WINDOW_RULES {
            let Some(threshold) = threshold(kind, policy) else {
                continue;
            };
            let counted: &[Bad] = match kind {
                RuleKind::SlowCallRate => &[Bad::Slow],
                _ if policy.slow_as_failure => &[Bad::FailedOrUnfinished, Bad::FailedOrSlow],
                _ => &[Bad::Failed],
            };
            let is_rate = kind != RuleKind::FailureCount;
            rules.extend(counted.iter().map(|&bad| Self {
                kind,
                bad,
                threshold,
                window: policy.window,
                minimum_calls: if is_rate { minimum_calls(policy, level) } else { 0 },
                wait_ms: match policy.window {
                    Window::Ms(ms) if is_rate => report_interval_ms(ms),
                    _ => 0,
                },
                is_exact: level.has_exact_windows(),
                entries: VecDeque::new(),
                first: 0,
                total: Counts::default(),
                wait_from: 0,
            }));
        }
        rules
    }

    pub(super) fn kept_steps(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn push(&mut self, step: &Step<'_>) {
        self.forget();
        if let Window::Ms(ms) = self.window
            && self
                .entries
                .back()
                .is_none_or(|last| last.time.hi + ms < step.time.lo)
        {
            self.wait_from = step.time.lo;
        }
        let slice = &step.slice;
        let (reported, sample) = match self.bad {
            Bad::Failed | Bad::FailedOrUnfinished => (slice.ended.sample(), slice.ended_sample),
            Bad::FailedOrSlow | Bad::Slow => (slice.calls, slice.calls_sample),
        };
        let mut counts = step.count(self.bad, sample, step.extra);
        if step.follows_close && sample != reported {
            counts = counts.part();
        }
        if self.kind == RuleKind::FailureCount {
            counts.bad = step.count(self.bad, reported, step.extra).bad;
        }
        let counts = if step.is_optional { counts.part() } else { counts };
        self.entries.push_back(Entry {
            time: step.time,
            before: self.total,
        });
        self.total = self.total.with(counts, |a, b| {
            Bounds::new(a.lo.wrapping_add(b.lo), a.hi.wrapping_add(b.hi))
        });
    }

    /// Removes the steps that are not even in the window of the last one.
    fn forget(&mut self) {
        while let (Some(oldest), Some(last)) = (self.entries.front(), self.entries.back()) {
            let is_outside = match self.window {
                Window::Ms(ms) => oldest.time.hi + ms < last.time.lo,
                Window::Calls(calls) => self.sum(self.first + 1, self.end()).calls.lo > calls.into(),
            };
            if !is_outside {
                break;
            }
            self.entries.pop_front();
            self.first += 1;
        }
    }

    /// Checks the last step, for a circuit that closed at the position `since`.
    pub(super) fn check(&self, step: &Step<'_>, since: Bounds) -> Finding {
        if self.sum(self.first, self.end()).bad.hi == 0 {
            return Finding::default();
        }
        let is_last_known = !step.slice.is_rounded && step.extra.calls == 0 && !step.is_optional;
        let last_report = if is_last_known {
            Bounds::exact(step.time.hi)
        } else {
            step.time
        };
        let starts = self.starts(last_report, since);
        let has_waited = self.has_waited(starts.hi, last_report.lo);
        let has_report = is_last_known || self.sum(self.end() - 1, self.end()).calls.lo > 0;
        let decides = has_report && !step.is_optional && (has_waited || self.timer_fires(step.time, step));
        let at_end = decides.then(|| self.holds_at_end(step, starts, since)).flatten();
        let must = at_end
            .or_else(|| self.holds_within(1, step, since))
            .or_else(|| self.holds_within(2, step, since));
        let timer_ms = if has_waited {
            0
        } else {
            self.wait_ms + TIMER_DELAY_MS
        };
        Finding {
            may: (must.is_some() || self.may_hold(step, since))
                .then(|| step.time.plus(Bounds::new(0, timer_ms))),
            must: must.map(|(figure, calls)| DecidingRule::new(self.kind, figure, self.threshold, calls)),
        }
    }

    fn may_hold(&self, step: &Step<'_>, since: Bounds) -> bool {
        if step.calls_follow && step.next_at + 1 < self.wait_from + self.wait_ms * 9 / 10 {
            // The rule still waits when the next calls arrive.
            return false;
        }
        let is_checked_within = step.is_spread || matches!(self.window, Window::Calls(_));
        let starts = self.starts(step.time, since);
        (starts.lo..=starts.hi).any(|start| {
            let counts = self.content(start, is_checked_within);
            let sizes = counts.calls.and(self.sizes(start, since));
            let Some(sizes) = sizes.and_then(|sizes| sizes.and(Bounds::new(self.minimum_calls, u64::MAX)))
            else {
                return false;
            };
            let calls = (counts.bad.hi + counts.good.lo).clamp(sizes.lo, sizes.hi);
            let bad = match self.kind {
                RuleKind::FailureCount => counts.bad.hi,
                _ => counts.bad.hi.min(calls.saturating_sub(counts.good.lo)),
            };
            self.holds(bad, calls).is_some()
        })
    }

    /// The lowest figure after the last report of the step, if the rule is met even for that.
    fn holds_at_end(&self, step: &Step<'_>, starts: Bounds, since: Bounds) -> Option<(f64, u64)> {
        let slice = &step.slice;
        let has_order = step.has_order()
            && step.extra.calls == 0
            && slice.ended_sample == slice.calls
            && slice.calls_sample == slice.calls;
        let last_run = if has_order && self.bad != Bad::Slow {
            slice.ended.trailing_failures
        } else {
            0
        };
        let mut lowest: Option<(f64, u64)> = None;
        for start in (starts.lo..=starts.hi).rev() {
            let counts = self.content(start, false);
            let Some(sizes) = counts.calls.and(self.sizes(start, since)) else {
                continue;
            };
            if sizes.lo < self.minimum_calls {
                return None;
            }
            let bad = counts.bad.lo.max(last_run.min(sizes.lo));
            let calls = (bad + counts.good.hi).clamp(sizes.lo, sizes.hi);
            let found = match self.kind {
                RuleKind::FailureCount => self.holds(bad, sizes.lo),
                _ => self.holds(bad.max(calls.saturating_sub(counts.good.hi)), calls),
            }?;
            lowest = lowest.filter(|lowest| lowest.0 <= found.0).or(Some(found));
        }
        lowest
    }

    /// If n windows cover a step, one of them has at least an nth of its bad calls. `back` counts
    /// the steps from the newest one, which is 1.
    fn holds_within(&self, back: usize, step: &Step<'_>, since: Bounds) -> Option<(f64, u64)> {
        let Window::Ms(ms) = self.window else { return None };
        let time = self.entries.get(self.entries.len().checked_sub(back)?)?.time;
        let number = self.end() - back as u64;
        if since.hi > 2 * number || (self.wait_ms > 0 && !self.timer_fires(time, step)) {
            return None;
        }
        let buckets = buckets(time, ms);
        let windows = (buckets.hi - buckets.lo + 1).div_ceil(BUCKETS);
        let own = self.sum(number, number + 1);
        let bad = own.bad.lo.div_ceil(windows);
        let calls = if windows == 1 { own.calls.lo } else { bad };
        let good = self.content(self.starts(time, since).lo, false).good.hi;
        self.holds(bad, bad + good)
            .filter(|_| calls >= self.minimum_calls)
    }

    /// The figure and the calls, if they reach the threshold.
    fn holds(&self, bad: u64, calls: u64) -> Option<(f64, u64)> {
        Some((figure_if_met(self.kind, self.threshold, bad, calls)?, calls))
    }

    /// Whether a wait that began at this time ends before anything after the step happens.
    fn timer_fires(&self, time: Bounds, step: &Step<'_>) -> bool {
        self.is_exact && time.hi + self.wait_ms + TIMER_DELAY_MS <= step.next_at
    }

    /// Whether a window from this position certainly has calls that are old enough.
    fn has_waited(&self, start: u64, now: u64) -> bool {
        let old = self
            .entries
            .partition_point(|entry| entry.time.hi + self.wait_ms * 9 / 10 < now);
        self.wait_ms == 0 || self.sum(start.div_ceil(2), self.first + old as u64).calls.lo > 0
    }

    /// The positions at which the window of a report at this time can start.
    fn starts(&self, time: Bounds, since: Bounds) -> Bounds {
        let by_length = match self.window {
            Window::Ms(ms) => {
                let start_micros = |bucket: u64| bucket.saturating_sub(BUCKETS - 1) * ms * (1000 / BUCKETS);
                let position = |start: u64| {
                    let i = self.entries.partition_point(|entry| entry.time.hi < start);
                    2 * i as u64 + u64::from(self.entries.get(i).is_some_and(|entry| entry.time.lo < start))
                };
                let buckets = buckets(time, ms);
                Bounds::new(
                    position(start_micros(buckets.lo) / 1000),
                    position(start_micros(buckets.hi).div_ceil(1000)),
                )
            }
            Window::Calls(_) => {
                let full = self.sizes(u64::MAX, since).lo;
                let fills = |entry: &Entry| self.total.calls.hi.wrapping_sub(entry.before.calls.hi) >= full;
                Bounds::new(
                    0,
                    (2 * self.entries.partition_point(fills) as u64).saturating_sub(1),
                )
            }
        };
        let limited =
            |position: u64, since: u64| (2 * self.first + position).max(since).min(2 * self.end() - 1);
        Bounds::new(limited(by_length.lo, since.lo), limited(by_length.hi, since.hi))
    }

    /// How many calls a window from this position can have.
    fn sizes(&self, start: u64, since: Bounds) -> Bounds {
        match self.window {
            // It is full, unless it starts where the circuit closed.
            Window::Calls(calls) if self.is_exact => {
                Bounds::new(if start > since.hi { calls.into() } else { 0 }, calls.into())
            }
            _ => Bounds::new(0, u64::MAX),
        }
    }

    /// The calls from a position to the end of the newest step, or to anywhere within it.
    fn content(&self, start: u64, ends_within: bool) -> Counts {
        let fewest = self.sum(start.div_ceil(2), self.end() - u64::from(ends_within));
        fewest.with(self.sum(start / 2, self.end()), |fewest, most| {
            Bounds::new(fewest.lo, most.hi)
        })
    }

    /// The calls of the steps from `from` up to, but without, `to`.
    fn sum(&self, from: u64, to: u64) -> Counts {
        let before = |step: u64| {
            self.entries
                .get((step - self.first) as usize)
                .map_or(self.total, |entry| entry.before)
        };
        before(to.max(from)).with(before(from), |a, b| {
            Bounds::new(a.lo.wrapping_sub(b.lo), a.hi.wrapping_sub(b.hi))
        })
    }

    /// The number of the next step.
    fn end(&self) -> u64 {
        self.first + self.entries.len() as u64
    }
}

/// The numbers of the buckets to which these milliseconds belong.
fn buckets(time: Bounds, window_ms: u64) -> Bounds {
    let micros = window_ms.max(1) * (1000 / BUCKETS);
    Bounds::new(time.lo * 1000 / micros, (time.hi * 1000 + 999) / micros)
}
