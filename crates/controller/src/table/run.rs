//! The consecutive failures of one client, which the controller calls its *run*.

use std::sync::Arc;

use brama_core::controller::observation::{AdaptiveCalls, ReportedCalls};
use brama_core::event::DecidingRule;
use brama_core::limits::MAX_CLASSES;
use brama_core::status::shedding::MAX_PAUSE_MS;
use brama_core::{ClusterTime, Name};

/// The consecutive failures of one client.
#[derive(Debug, Default)]
pub(crate) struct Run {
    pub(crate) began_at: ClusterTime,
    pub(crate) failures: u64,
    /// The failures of each class that has a rule of its own, and of all others (`None`).
    by_class: Vec<(Option<Name>, u64)>,
    /// The failures that answer a client error, such as a 404.
    pub(crate) invalid: u64,
    /// With `adaptive`: the failures that a rate limit has refused.
    pub(crate) rate_limited: u64,
    /// The last refusals in a row that have stated a time above [`MAX_PAUSE_MS`].
    pub(crate) long_refusals: u64,
    /// The end of the last `Retry-After`.
    pub(crate) retry_at: ClusterTime,
    /// Whether all failures of the last report answer a client error.
    pub(crate) ends_invalid: bool,
    /// [`ReportedCalls::failure_status`] of the last report.
    pub(crate) status: Option<u16>,
    /// With `adaptive`: whether a call of the run has timed out, or was a stream that has broken.
    /// A probe would then take long too.
    pub(crate) has_timeouts: bool,
    /// The failures of calls with a permit.
    pub(crate) probes: u64,
    /// The rule that the run meets.
    pub(crate) rule: Option<DecidingRule>,
    pub(crate) reason: Option<Arc<str>>,
    /// [`Table::successes`](crate::table::Table::successes) at the first failure.
    pub(crate) began_after: u64,
    /// [`Table::successes`](crate::table::Table::successes) at the client's last failure that
    /// counted for a run of the fleet.
    pub(crate) failed_in_run: Option<u64>,
    /// The table's [`StrayCalls`] at the first failure.
    pub(crate) stray_calls: StrayCalls,
}

/// The calls of the clients that work: their fresh successes, and the failures before those.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StrayCalls {
    pub(crate) successes: u64,
    pub(crate) failures: u64,
}

impl StrayCalls {
    /// The failure rate since the counts were `earlier`, by Laplace's rule of succession:
    /// `(failures + 1) / (calls + 2)`.
    pub(crate) fn failure_rate_since(self, earlier: Self) -> f64 {
        let failures = self.failures.saturating_sub(earlier.failures) as f64;
        let successes = self.successes.saturating_sub(earlier.successes) as f64;
        (failures + 1.0) / (failures + successes + 2.0)
    }
}

impl Run {
    /// A run that begins at `at`. `successes` and `stray_calls` are the counts of the table.
    pub(super) fn new(successes: u64, stray_calls: StrayCalls, at: ClusterTime) -> Self {
        Self {
            began_at: at,
            began_after: successes,
            stray_calls,
            ..Self::default()
        }
    }

    /// Adds the last failures of a report.
    pub(super) fn count(&mut self, calls: &ReportedCalls, at: ClusterTime) {
        let added = calls.summary.trailing_failures;
        let invalid = calls.wrong.failures.min(added);
        self.failures = self.failures.saturating_add(added);
        self.invalid = self.invalid.saturating_add(invalid);
        self.ends_invalid = invalid == added;
        self.status = calls.failure_status;
        if let Some(details) = &calls.adaptive {
            self.has_timeouts |= details.timeouts > 0 || calls.streams.broken > 0;
            if details.rate_limited > 0 && calls.class.is_none() {
                self.count_refusals(details, added, at);
            }
        }
        self.probes += u64::from(calls.is_probe);
        self.reason = calls.reason.clone().or(self.reason.take());
        let of_class = self.count_class(calls);
        if of_class >= calls.limit {
            self.rule = Some(DecidingRule::of_run(calls.class.as_ref(), of_class, calls.limit));
        }
    }

    /// Adds the last failures of a report to their class. Returns the failures of that class.
    fn count_class(&mut self, calls: &ReportedCalls) -> u64 {
        let added = calls.summary.trailing_failures.saturating_sub(calls.wrong.spared);
        let known = self.by_class.iter().position(|(class, _)| *class == calls.class);
        let earlier = known.map_or(0, |index| self.by_class.remove(index).1);
        let length = earlier.saturating_add(added);
        self.by_class.truncate(MAX_CLASSES);
        self.by_class.push((calls.class.clone(), length));
        length
    }

    /// Counts the refusals of a rate limit among `added` failures.
    fn count_refusals(&mut self, details: &AdaptiveCalls, added: u64, at: ClusterTime) {
        let refusals = details.rate_limited.min(added);
        self.rate_limited = self.rate_limited.saturating_add(refusals);
        self.long_refusals = match details.retry_after_ms > MAX_PAUSE_MS {
            true => self.long_refusals.saturating_add(refusals),
            false => 0,
        };
        self.retry_at = at.plus_ms(details.retry_after_ms);
    }

    /// An estimate of the run's memory, in bytes.
    pub(super) fn bytes(&self) -> usize {
        let classes = self.by_class.iter().flat_map(|(class, _)| class);
        size_of::<Self>()
            + self.by_class.capacity() * size_of::<(Option<Name>, u64)>()
            + classes.map(|class| class.len()).sum::<usize>()
            + self.reason.as_deref().map_or(0, str::len)
    }
}
