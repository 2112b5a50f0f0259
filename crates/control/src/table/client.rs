//! One row of the table.

use std::sync::Arc;

use brama_core::controller::observation::ReportedCalls;
use brama_core::event::{DecidingRule, RuleKind};
use brama_core::limits::MAX_CLASSES;
use brama_core::status::shedding::MAX_PAUSE_MS;
use brama_core::{ClusterTime, Name};

use crate::Tuning;
use crate::table::load::ClientLoad;
use crate::table::window::RecentCalls;

/// The bytes that a row or a run needs besides its own: the entry in the map, and what the
/// allocator adds.
const OVERHEAD_BYTES: usize = 56;

/// What the reports of one session say.
#[derive(Debug, Default)]
pub(crate) struct Client {
    pub(crate) reported_at: ClusterTime,
    /// The number of recent gaps between the client's reports. Each sweep halves it.
    gaps: f64,
    /// The milliseconds of the gaps that `gaps` counts.
    gaps_ms: f64,
    /// The calls in the gaps that `gaps` counts, with the rejected ones.
    wanted_calls: f64,
    /// The times of the client's first and last success.
    pub(crate) succeeded: Option<(ClusterTime, ClusterTime)>,
    pub(crate) successes: u64,
    /// Whether the client has had a success since the circuit last closed.
    pub(crate) is_proven: bool,
    /// The client's failures since its last success.
    pub(crate) run: Option<Box<Run>>,
    /// The time of the client's last failed or slow call.
    pub(crate) failed_at: ClusterTime,
    /// Whether the call at `failed_at` has not been answered with a pause yet.
    pub(crate) needs_pause: bool,
    /// The start and the rule of the client's last suspension in this generation, also if that has
    /// ended.
    pub(crate) suspension: Option<Box<(ClusterTime, DecidingRule)>>,
    /// Whether the client's last report has rejected calls and no success.
    pub(crate) is_rejecting: bool,
    pub(crate) recent: RecentCalls,
    pub(crate) load: ClientLoad,
}

/// The consecutive failures of one client.
#[derive(Debug, Default)]
pub(crate) struct Run {
    pub(crate) began_at: ClusterTime,
    pub(crate) failures: u64,
    /// The failures of each class that has a rule of its own, and of all others (`None`).
    by_class: Vec<(Option<Name>, u64)>,
    /// With `adaptive`: the failures that answer a wrong request, such as a 404.
    pub(crate) invalid: u64,
    /// With `adaptive`: the failures that a rate limit has refused.
    pub(crate) rate_limited: u64,
    /// The last of those in a row that have stated a time above [`MAX_PAUSE_MS`].
    pub(crate) long_refusals: u64,
    /// The end of the last stated time.
    pub(crate) retry_at: ClusterTime,
    /// Whether all failures of the last report answer a wrong request.
    pub(crate) ends_invalid: bool,
    /// With `adaptive`: whether a call of the run has timed out.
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
    pub(crate) witness_of: Option<u64>,
    /// The table's [`StrayCalls`] at the first failure.
    pub(crate) stray_calls: StrayCalls,
}

/// Counts the calls of the clients that work: their fresh successes, and the failures before those.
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

impl Client {
    /// The row of a client of which only the time of its last success is known.
    pub(crate) fn recalled(at: ClusterTime, tuning: &Tuning) -> Self {
        Self {
            reported_at: at,
            succeeded: Some((at, at)),
            successes: tuning.busy_successes,
            is_proven: true,
            ..Self::default()
        }
    }

    /// Follows the rhythm of the client's reports, and its successes.
    pub(crate) fn on_report(&mut self, calls: &ReportedCalls, at: ClusterTime) {
        let summary = &calls.summary;
        if self.reported_at != ClusterTime::ZERO {
            self.gaps += f64::from(at > self.reported_at);
            self.gaps_ms += self.reported_at.ms_until(at) as f64;
            self.wanted_calls += summary.calls() as f64 + summary.rejected as f64;
        }
        self.reported_at = at;
        self.is_rejecting = summary.rejected > 0 && summary.successes == 0;
        if summary.successes > 0 {
            self.succeeded = Some((self.succeeded.map_or(at, |(first, _)| first), at));
            self.successes = self.successes.saturating_add(summary.successes);
            self.run = None;
            // Beside a suspension, it can be the success of an earlier call.
            self.needs_pause &= self.suspension.is_some();
        }
    }

    /// Continues the client's run with the last failures of a report. `successes` and `stray_calls`
    /// are the counts of the table.
    pub(crate) fn on_failures(
        &mut self,
        calls: &ReportedCalls,
        successes: u64,
        stray_calls: StrayCalls,
        at: ClusterTime,
    ) -> &mut Run {
        let run = self.run.get_or_insert_with(|| {
            Box::new(Run {
                began_at: at,
                began_after: successes,
                stray_calls,
                ..Run::default()
            })
        });
        let added = calls.summary.trailing_failures;
        let known = run.by_class.iter().position(|(class, _)| *class == calls.class);
        let length = known
            .map_or(0, |index| run.by_class.remove(index).1)
            .saturating_add(added.saturating_sub(calls.adaptive.map_or(0, |details| details.spared)));
        run.by_class.truncate(MAX_CLASSES);
        run.by_class.push((calls.class.clone(), length));
        run.failures = run.failures.saturating_add(added);
        let invalid = calls.adaptive.map_or(0, |details| details.invalid.min(added));
        (run.invalid, run.ends_invalid) = (run.invalid.saturating_add(invalid), invalid == added);
        if let Some(details) = calls
            .adaptive
            .filter(|details| details.rate_limited > 0 && calls.class.is_none())
        {
            let refusals = details.rate_limited.min(added);
            run.rate_limited = run.rate_limited.saturating_add(refusals);
            run.long_refusals = match details.retry_after_ms > MAX_PAUSE_MS {
                true => run.long_refusals.saturating_add(refusals),
                false => 0,
            };
            run.retry_at = at.plus_ms(details.retry_after_ms);
        }
        run.has_timeouts |= calls.adaptive.is_some_and(|details| details.timeouts > 0);
        run.probes += u64::from(calls.is_probe);
        run.reason = calls.reason.clone().or(run.reason.take());
        if length >= calls.limit {
            run.rule = Some(DecidingRule {
                kind: (calls.class.as_ref()).map_or(RuleKind::MaxAttempts, |_| RuleKind::ClassAttempts),
                class: calls.class.clone(),
                figure: length as f64,
                threshold: calls.limit as f64,
                calls: 0,
            });
        }
        run
    }

    /// Halves the weight of the gaps so far.
    pub(crate) fn age(&mut self) {
        for sum in [&mut self.gaps, &mut self.gaps_ms, &mut self.wanted_calls] {
            *sum /= 2.0;
        }
    }

    /// An estimate of its memory.
    pub(crate) fn bytes(&self) -> usize {
        let of_run = |run: &Run| {
            let classes = run.by_class.iter().flat_map(|(class, _)| class);
            size_of::<Run>()
                + OVERHEAD_BYTES
                + run.by_class.capacity() * size_of::<(Option<Name>, u64)>()
                + classes.map(|class| class.len()).sum::<usize>()
                + run.reason.as_deref().map_or(0, str::len)
        };
        size_of::<Self>()
            + OVERHEAD_BYTES
            + self.run.as_deref().map_or(0, of_run)
            + self.suspension.as_deref().map_or(0, size_of_val)
    }

    /// A rank by how much a suspension of this client depends on its row. The highest needs it
    /// most.
    pub(crate) fn retention_rank(&self) -> (bool, u64, bool) {
        (
            self.suspension.is_some(),
            self.failures(),
            self.recent.has_any_bad(),
        )
    }

    /// The length of the client's run, without wrong requests.
    pub(crate) fn failures(&self) -> u64 {
        self.run.as_ref().map_or(0, |run| run.failures - run.invalid)
    }

    /// The rule that the client's run meets.
    pub(crate) fn met_rule(&self) -> Option<&DecidingRule> {
        self.run.as_ref()?.rule.as_ref()
    }

    /// The calls that the client wants to make in a millisecond.
    pub(crate) fn rate(&self) -> f64 {
        self.wanted_calls / self.gaps_ms.max(1.0)
    }

    /// The milliseconds after which the client's next report is overdue.
    pub(crate) fn overdue_ms(&self, tuning: &Tuning) -> u64 {
        let gap_ms = self.gaps_ms / self.gaps.max(f64::MIN_POSITIVE);
        ((tuning.overdue_gaps * gap_ms) as u64).max(tuning.min_silence_ms)
    }

    /// Whether the row has outlasted a gap between two reports.
    pub(crate) fn is_followed(&self) -> bool {
        self.gaps > 0.0
    }

    pub(crate) fn is_steady(&self, tuning: &Tuning) -> bool {
        self.succeeded
            .is_some_and(|(first, last)| first.plus_ms(tuning.steady_ms) <= last)
    }
}
