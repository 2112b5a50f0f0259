//! What the controller knows about one client of a circuit: a row of the [table](super).

use brama_core::ClusterTime;
use brama_core::controller::observation::ReportedCalls;
use brama_core::event::DecidingRule;

use super::load::ClientLoad;
use super::run::{Run, StrayCalls};
use super::window::RecentCalls;
use crate::Tuning;

/// The bytes that a row or a run needs besides its own: the entry in the map, and what the
/// allocator adds.
const OVERHEAD_BYTES: usize = 56;

/// What the reports of one session say.
#[derive(Debug, Default)]
pub(crate) struct Client {
    /// The time of the client's last report. Zero: its first report is not counted yet.
    pub(crate) reported_at: ClusterTime,
    /// The number of recent gaps between the client's reports. Each sweep halves it.
    gaps: f64,
    /// The milliseconds of the gaps that `gaps` counts.
    gaps_ms: f64,
    /// The calls in the gaps that `gaps` counts, with the rejected ones.
    wanted_calls: f64,
    /// `None`: the client has had no success.
    pub(crate) succeeded: Option<SuccessSpan>,
    pub(crate) successes: u64,
    /// [`ReportedCalls::success_status`] of the client's last report with successes.
    pub(crate) success_status: Option<u16>,
    /// Whether the client has had a success since the circuit last closed.
    pub(crate) is_proven: bool,
    /// The client's failures since its last success.
    pub(crate) run: Option<Box<Run>>,
    /// The time of the client's last failed or slow call.
    pub(crate) failed_at: ClusterTime,
    /// Whether the call at `failed_at` has not been answered with a pause yet.
    pub(crate) needs_pause: bool,
    /// The client's last suspension in this generation, also if that has ended.
    pub(crate) suspension: Option<Box<Suspension>>,
    /// Whether the client's last report has rejected calls and no success.
    pub(crate) is_rejecting: bool,
    pub(crate) recent: RecentCalls,
    pub(crate) load: ClientLoad,
}

/// The times of a client's first and last success.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SuccessSpan {
    pub(crate) first: ClusterTime,
    pub(crate) last: ClusterTime,
}

/// The start of a suspension, and the rule that the client had met.
#[derive(Clone, Debug)]
pub(crate) struct Suspension {
    pub(crate) since: ClusterTime,
    pub(crate) rule: DecidingRule,
}

impl Client {
    /// The row of a client of which only the time of its last success is known.
    pub(crate) fn recalled(at: ClusterTime, tuning: &Tuning) -> Self {
        Self {
            reported_at: at,
            succeeded: Some(SuccessSpan { first: at, last: at }),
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
            let first = self.succeeded.map_or(at, |span| span.first);
            self.succeeded = Some(SuccessSpan { first, last: at });
            self.successes = self.successes.saturating_add(summary.successes);
            self.success_status = calls.success_status;
            self.run = None;
            // During a suspension, the success can be that of an earlier call.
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
        let run = self
            .run
            .get_or_insert_with(|| Box::new(Run::new(successes, stray_calls, at)));
        run.count(calls, at);
        run
    }

    /// Forgets what the client has done in the circuit's last generation.
    pub(crate) fn on_closed(&mut self) {
        self.run = None;
        self.suspension = None;
        self.recent = RecentCalls::default();
        self.is_proven = false;
        self.needs_pause = false;
    }

    /// Halves the weight of the gaps so far.
    pub(crate) fn age(&mut self) {
        for sum in [&mut self.gaps, &mut self.gaps_ms, &mut self.wanted_calls] {
            *sum /= 2.0;
        }
    }

    /// An estimate of the row's memory, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>()
            + OVERHEAD_BYTES
            + self.run.as_deref().map_or(0, |run| run.bytes() + OVERHEAD_BYTES)
            + self.suspension.as_deref().map_or(0, size_of_val)
    }

    /// A rank by how much a suspension of this client depends on its row. A table keeps the rows
    /// with the highest rank.
    pub(crate) fn retention_rank(&self) -> (bool, u64, bool) {
        (
            self.suspension.is_some(),
            self.failures(),
            self.recent.has_any_bad(),
        )
    }

    /// The length of the client's run, without client errors.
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

    /// Whether the client has had successes over [`Tuning::steady_ms`].
    pub(crate) fn is_steady(&self, tuning: &Tuning) -> bool {
        self.succeeded
            .is_some_and(|span| span.first.plus_ms(tuning.steady_ms) <= span.last)
    }

    /// The time of the client's last success. `None`: it has had none.
    pub(crate) fn succeeded_at(&self) -> Option<ClusterTime> {
        self.succeeded.map(|span| span.last)
    }

    /// Whether the last failures of the client answer client errors, so the dependency works.
    pub(crate) fn ends_with_wrong_requests(&self) -> bool {
        self.run.as_ref().is_some_and(|run| run.ends_invalid)
    }
}
