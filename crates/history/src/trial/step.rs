//! One step of a trial: the recorded calls of a short time, as the tried policy counts them.
//!
//! That can differ from the record. For example, the tried policy can ignore a class of failures,
//! or have another limit for slow calls.

use brama_core::circuit::rule_definitions::longest_expiry_ms;
use brama_core::policy::{ClassRule, EffectivePolicy, class_entry};
use brama_core::report::{Sample, Summary};
use brama_core::{FeatureLevel, Name};

use super::bounds::Bounds;
use super::recorded::{Calls, Unknown};
use crate::outcomes::named_classes;
use crate::slices::Slice;

/// More calls than any rule needs.
pub(super) const MANY: u64 = 1 << 36;

/// The calls of a time. The default has none.
#[derive(Clone, Debug, Default)]
pub(super) struct Step<'a> {
    pub(super) time: Bounds,
    /// Nothing else happens before this time.
    pub(super) next_at: u64,
    /// What happens then are calls.
    pub(super) calls_follow: bool,
    /// Without the failures that the policy certainly ignores.
    pub(super) slice: Slice,
    pub(super) class: Class<'a>,
    /// The calls can come in several reports.
    pub(super) is_spread: bool,
    /// A closed circuit may get only some of the calls.
    pub(super) is_optional: bool,
    /// A circuit may have closed just before, so a sample can have calls that it did not count.
    pub(super) follows_close: bool,
    /// Further calls that a closed circuit may get, anywhere between the others.
    pub(super) extra: Sample,
    /// Further calls that a half-open circuit may get, anywhere between the others.
    pub(super) extra_probes: Sample,
    pub(super) is_split: bool,
    /// With the tried limit, calls that were not slow may be.
    may_be_slower: bool,
    /// The failure rules do not get the ends of such calls.
    may_lose_ends: bool,
    /// With the tried limit, slow calls may not be.
    pub(super) may_be_faster: bool,
    /// Failures in the samples may be of an ignored class.
    may_be_ignored: bool,
    /// The open period that a failure may ask for, in milliseconds.
    pub(super) retry_after: Option<Bounds>,
}

/// For which run the failures count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Class<'a> {
    #[default]
    General,
    Own(&'a Name),
    Ignored,
    Unknown,
}

/// Which calls a rule counts against the dependency.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bad {
    Failed,
    /// Also slow calls whose end was not reported.
    FailedOrUnfinished,
    FailedOrSlow,
    Slow,
}

/// Calls that count against the dependency, the others, and both together.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counts {
    pub(super) bad: Bounds,
    pub(super) good: Bounds,
    pub(super) calls: Bounds,
}

impl<'a> Step<'a> {
    /// `slow_limit_ms`: that of the recorded circuit at this time, if it is known.
    pub(super) fn new(
        calls: &Calls<'a>,
        policy: &'a EffectivePolicy,
        level: FeatureLevel,
        slow_limit_ms: Option<u64>,
    ) -> Self {
        let (mut slice, class) = (calls.slice, Class::of(calls, policy, level));
        let has_own_sample = slice.ended_sample != slice.ended.sample() || slice.calls_sample != slice.calls;
        if class == Class::Ignored {
            slice.ended = Summary::of_calls(&without_failures(slice.ended.sample()));
            slice.sampled = slice
                .sampled
                .map(|sampled| Summary::of_calls(&without_failures(sampled.sample())));
            slice.calls = without_failures(slice.calls);
            if !has_own_sample {
                (slice.ended_sample, slice.calls_sample) = (slice.ended.sample(), slice.calls);
            }
        }
        let limit = |ms: u64| if ms == 0 { u64::MAX } else { ms };
        let (tried, recorded) = (limit(policy.slow_call_duration_ms), slow_limit_ms.map(limit));
        let may_be_slower = tried < recorded.unwrap_or(u64::MAX);
        let may_lose_ends = may_be_slower && !level.has_call_results();
        if may_be_slower && class == Class::Ignored {
            // A call is slow before its class is known.
            let slow = calls.slice.calls.failures;
            slice.late = slice.late.plus(&Sample {
                calls: slow,
                failures: 0,
                slow,
            });
        }
        let any = Sample {
            calls: 3 * MANY,
            failures: MANY,
            slow: MANY,
        };
        let extra = if calls.unknown == Unknown::Nobody {
            slice.late
        } else {
            any
        };
        let longest = longest_expiry_ms(policy);
        let asked = slice.retry_after_ms.min(longest);
        let retry_after = match calls.unknown {
            Unknown::Nobody if asked == 0 || (slice.ended.failures == 0 && extra.failures == 0) => None,
            Unknown::Nobody => Some(Bounds::new(if slice.is_merged { 1 } else { asked }, asked)),
            _ => Some(Bounds::new(1, longest)),
        };
        let ignores_some = policy.classes.values().any(|rule| *rule == ClassRule::Ignored);
        Self {
            time: calls.time,
            next_at: calls.time.hi,
            calls_follow: false,
            follows_close: false,
            slice,
            class,
            is_spread: slice.is_merged || calls.unknown != Unknown::Nobody,
            is_optional: calls.is_split || may_lose_ends,
            extra,
            extra_probes: if calls.unknown == Unknown::AllCircuits {
                any
            } else {
                slice.late
            },
            is_split: calls.is_split,
            may_be_slower,
            may_lose_ends,
            may_be_faster: tried > recorded.unwrap_or(0),
            may_be_ignored: ignores_some && (has_own_sample || class == Class::Unknown),
            retry_after: retry_after.filter(|_| policy.honor_retry_after),
        }
    }

    /// A time without calls.
    pub(super) fn idle(time: Bounds) -> Self {
        Self {
            time,
            ..Self::default()
        }
    }

    /// Counts a sample of the slice, and any part of `extra`.
    pub(super) fn count(&self, bad: Bad, sample: Sample, extra: Sample) -> Counts {
        let fewest = if self.may_be_ignored {
            without_failures(sample)
        } else {
            sample
        };
        let most = sample.plus(&extra);
        let (of_fewest, of_most) = (self.bad_in(bad, fewest), self.bad_in(bad, most));
        let limited = |lo: u64, hi: u64| Bounds::new(lo.min(MANY), hi.min(4 * MANY));
        Counts {
            bad: limited(of_fewest.lo, of_most.hi),
            good: limited(
                fewest.calls.saturating_sub(of_fewest.hi),
                most.calls.saturating_sub(of_most.lo),
            ),
            calls: limited(fewest.calls, most.calls),
        }
    }

    fn bad_in(&self, bad: Bad, sample: Sample) -> Bounds {
        let failed = Bounds::exact(sample.failures);
        let slow = Bounds::new(if self.may_be_faster { 0 } else { sample.slow }, sample.slow);
        let counted = match bad {
            Bad::Failed if !self.may_be_faster => failed,
            Bad::Slow => slow,
            _ => failed.plus(slow),
        };
        match bad {
            Bad::FailedOrSlow | Bad::Slow if self.may_be_slower => Bounds::new(counted.lo, sample.calls),
            Bad::Failed if self.may_lose_ends => counted.part(),
            _ => counted,
        }
    }

    /// Whether the runs in `slice.ended` are those of all recorded calls.
    pub(super) fn has_order(&self) -> bool {
        let slice = &self.slice;
        slice.calls == slice.ended.sample() && slice.calls.slow == 0 && !self.may_be_ignored && !self.is_split
    }

    /// Whether a failure certainly has a time to retry after, which the policy honors.
    pub(super) fn must_wait(&self) -> bool {
        self.retry_after.is_some() && self.extra.calls == 0 && !self.may_be_ignored && !self.is_optional
    }
}

impl<'a> Class<'a> {
    fn of(calls: &Calls<'a>, policy: &'a EffectivePolicy, level: FeatureLevel) -> Self {
        let Some(outcomes) = calls.outcomes.filter(|_| !policy.classes.is_empty()) else {
            return Self::General;
        };
        // The classes of slow calls that failed are not stored.
        if outcomes.is_mixed || calls.slice.ended.failures != calls.slice.calls.failures {
            return Self::Unknown;
        }
        let entry = |(class, _): &(Name, u64)| class_entry(&policy.classes, class, level.has_status_ranges());
        let classes = named_classes(&outcomes.classes, outcomes.summary.failures);
        let is_ignored = |class| matches!(entry(class), Some((_, ClassRule::Ignored)));
        match classes {
            Some(classes) if classes.iter().all(is_ignored) => Self::Ignored,
            Some([first, others @ ..]) if others.iter().all(|other| entry(other) == entry(first)) => {
                entry(first).map_or(Self::General, |(name, _)| Self::Own(name))
            }
            _ => Self::General,
        }
    }
}

impl Counts {
    /// Any part of the calls.
    pub(super) fn part(self) -> Self {
        self.with(self, |own, _| own.part())
    }

    /// Combines each count with its counterpart.
    pub(super) fn with(self, other: Self, combine: impl Fn(Bounds, Bounds) -> Bounds) -> Self {
        Self {
            bad: combine(self.bad, other.bad),
            good: combine(self.good, other.good),
            calls: combine(self.calls, other.calls),
        }
    }
}

fn without_failures(sample: Sample) -> Sample {
    Sample {
        calls: sample.calls.saturating_sub(sample.failures),
        failures: 0,
        ..sample
    }
}
