//! The order of calls, which a summary does not have. A window of calls needs it.

use serde::{Deserialize, Serialize};

use super::{Sample, Summary};
use crate::limits::MAX_OUTCOMES;

const KIND_BITS: u32 = 2;
const KIND_MASK: u32 = (1 << KIND_BITS) - 1;
const SUCCESS: u32 = 0;
const FAILURE: u32 = 1;
const SLOW: u32 = 2;

/// Successful, failed and slow calls in their order, as runs of the same kind. Empty: not known.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order(Vec<u32>);

impl Order {
    /// The order with this [encoding](Order::encoded). Does not check it.
    pub fn from_encoded(runs: Vec<u32>) -> Self {
        Self(runs)
    }

    /// A number for each run: 4 times its length, plus 1 for failures or 2 for slow calls.
    pub fn encoded(&self) -> &[u32] {
        &self.0
    }

    /// Whether there are no calls.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Appends calls: first the successful ones, then the failed ones, then the slow ones. At most
    /// [`MAX_OUTCOMES`] of each kind are appended.
    pub fn push(&mut self, calls: &Sample) {
        for (kind, count) in [
            (SUCCESS, calls.successes()),
            (FAILURE, calls.failures),
            (SLOW, calls.slow),
        ] {
            let added = (count.min(MAX_OUTCOMES) as u32) << KIND_BITS;
            match self.0.last_mut() {
                _ if count == 0 => {}
                Some(last) if *last & KIND_MASK == kind && last.checked_add(added).is_some() => {
                    *last += added
                }
                _ => self.0.push(added | kind),
            }
        }
    }

    /// The calls of each run.
    pub fn runs(&self) -> impl Iterator<Item = Sample> {
        self.0.iter().map(|run| {
            let calls = u64::from(run >> KIND_BITS);
            let of = |kind| if run & KIND_MASK == kind { calls } else { 0 };
            Sample {
                calls,
                failures: of(FAILURE),
                slow: of(SLOW),
            }
        })
    }

    /// The calls of all runs.
    pub fn sample(&self) -> Sample {
        self.runs().fold(Sample::default(), |sum, run| sum.plus(&run))
    }

    /// Whether the summary of the same calls determines their order, too.
    pub fn follows_from_summary(&self) -> bool {
        self.0.len() <= 1 || (self.0.len() == 2 && self.sample().slow == 0)
    }

    /// Whether each run has calls of a known kind.
    pub(crate) fn is_well_formed(&self) -> bool {
        self.0
            .iter()
            .all(|run| run >> KIND_BITS > 0 && run & KIND_MASK <= SLOW)
    }

    /// The order of the calls after the first ones.
    pub(crate) fn skip(&self, mut calls: u64) -> Self {
        let rest = |run: Sample| {
            let skipped = calls.min(run.calls);
            calls -= skipped;
            run.first(run.calls - skipped)
        };
        self.runs().map(rest).collect()
    }
}

impl FromIterator<Sample> for Order {
    fn from_iter<T: IntoIterator<Item = Sample>>(runs: T) -> Self {
        let mut order = Self::default();
        runs.into_iter().for_each(|run| order.push(&run));
        order
    }
}

impl Sample {
    fn successes(&self) -> u64 {
        self.calls.saturating_sub(self.failures).saturating_sub(self.slow)
    }

    /// Whether all calls are of the same kind.
    pub fn is_run(&self) -> bool {
        [self.successes(), self.failures, self.slow].contains(&self.calls)
    }

    /// The first calls, if the failures are spread evenly, and the slow calls over the others.
    pub(crate) fn first(&self, calls: u64) -> Self {
        // All counts are below 2^32.
        let share = |part: u64, of: u64, whole: u64| (part * of).checked_div(whole).unwrap_or(0);
        let failures = share(self.failures, calls, self.calls);
        let slow = share(self.slow, calls - failures, self.calls - self.failures);
        Self {
            calls,
            failures,
            slow,
        }
    }
}

impl Summary {
    /// The summary of calls in the order of [`Order::push`].
    pub fn of_calls(calls: &Sample) -> Self {
        let (successes, failures) = (calls.successes(), calls.failures);
        Self {
            successes,
            leading_successes: successes,
            failures,
            leading_failures: if successes == 0 { failures } else { 0 },
            longest_failures: failures,
            trailing_failures: failures,
            slow: calls.slow,
            ..Self::default()
        }
    }

    /// Splits the calls into consecutive parts, as far as the summary has their order: the first
    /// run, the calls in between, and the last failures. Slow calls have no place in a summary, so
    /// with them there is one part.
    pub fn parts(&self) -> impl Iterator<Item = Sample> + use<> {
        let part = |calls, failures| Sample {
            calls,
            failures,
            slow: 0,
        };
        let all = self.sample();
        let mut parts = [all, Sample::default(), Sample::default()];
        if !all.is_run() && self.slow == 0 {
            let first = part(
                self.leading_successes + self.leading_failures,
                self.leading_failures,
            );
            let last = part(self.trailing_failures, self.trailing_failures);
            let calls = all.calls.saturating_sub(first.calls + last.calls);
            let failures = all.failures.saturating_sub(first.failures + last.failures);
            parts = [first, part(calls, failures.min(calls)), last];
        }
        parts.into_iter().filter(|part| part.calls > 0)
    }
}
