//! Stores exactly the last calls of a circuit, for a window of calls.
//!
//! Consecutive calls of the same kind share one part. So time and memory grow with the number of
//! runs, and not with the number of calls. If the order within a part is not known, its failures
//! count as evenly spread.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use super::Bucket;
use crate::report::Sample;

/// The largest count in a part that was merged from others.
const MAX_MERGED: u32 = 1 << 30;

/// The calls in the window, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct LastCalls {
    /// A part without calls has failures that were reported apart from their sample. It leaves the
    /// window with the call before it.
    parts: VecDeque<Bucket>,
    /// The calls of the first part that have left the window.
    left: u32,
    sum: Bucket,
}

impl LastCalls {
    pub(super) fn sum(&self) -> Bucket {
        self.sum
    }

    /// Appends a part, and removes the calls that leave a window of this length.
    pub(super) fn push(&mut self, mut part: Bucket, length: u32) {
        if part.calls == 0 {
            let room = MAX_MERGED.saturating_sub(self.sum.reported_failures);
            part.reported_failures = part.reported_failures.min(room);
        }
        match self.parts.back_mut() {
            _ if part == Bucket::default() => return,
            Some(last) if last.continues_with(&part) => *last = last.with(&part, u32::wrapping_add),
            _ => self.parts.push_back(part),
        }
        self.sum = self.sum.with(&part, u32::wrapping_add);
        while let Some(&first) = self.parts.front()
            && (self.sum.calls > length || (self.sum.calls == length && first.calls == 0))
        {
            let calls = (self.sum.calls - length).min(first.calls - self.left);
            self.sum = self.sum.with(&self.oldest(calls), u32::wrapping_sub);
            self.left += calls;
            if self.left == first.calls {
                self.parts.pop_front();
                self.left = 0;
            }
        }
    }

    /// How many calls fill the window, or replace its oldest part. At least 1. While so many calls
    /// of one kind are added, each count only rises or only falls.
    pub(super) fn stride(&self, length: u32) -> u32 {
        match self.parts.front() {
            Some(first) if self.sum.calls == length => (first.calls - self.left).max(1),
            _ => length - self.sum.calls,
        }
    }

    /// The sum after a part with at most the calls of a [stride](Self::stride).
    pub(super) fn sum_after(&self, part: &Bucket, length: u32) -> Bucket {
        let sum = self.sum.with(part, u32::wrapping_add);
        if sum.calls <= length {
            sum
        } else {
            sum.with(&self.oldest(part.calls), u32::wrapping_sub)
        }
    }

    /// The oldest calls in the window. They belong to its first part.
    fn oldest(&self, calls: u32) -> Bucket {
        let first = self.parts.front().copied().unwrap_or_default();
        if first.calls == 0 {
            return first;
        }
        first
            .first(self.left + calls)
            .with(&first.first(self.left), u32::wrapping_sub)
    }
}

impl Bucket {
    fn sample(&self) -> Sample {
        Sample {
            calls: self.calls.into(),
            failures: self.failures.into(),
            slow: self.slow.into(),
        }
    }

    /// See [`Sample::first`]. `reported_failures` is 0, the failures, or failures and slow calls.
    fn first(&self, calls: u32) -> Self {
        let first = self.sample().first(calls.into());
        let reported = match self.reported_failures {
            0 => 0,
            reported if reported == self.failures => first.failures,
            _ => first.failures + first.slow,
        };
        Self::of(&first, reported, u32::MAX)
    }

    /// Whether both parts are runs of the same kind, or both have no calls.
    fn continues_with(&self, next: &Self) -> bool {
        let kind = |part: &Self| part.with(part, |count, _| count.min(1));
        kind(self) == kind(next)
            && self.sample().is_run()
            && next.sample().is_run()
            && self.calls.saturating_add(next.calls) <= MAX_MERGED
    }
}
