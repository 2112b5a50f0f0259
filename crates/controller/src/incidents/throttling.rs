//! Resolves the incident of a rate limit if nobody calls after its `Retry-After` has passed.
//!
//! Suppose that a job gets 429s, its circuit blocks calls, and the job exits. The incident of an
//! outage would stay open until a call succeeds, because a lack of calls does not show a recovery.
//! A rate limit, however, says when it ends. So after that time and an idle timeout, its incident
//! resolves as `silence`.

use brama_core::ClusterTime;
use brama_core::circuit::StateName;
use brama_core::controller::decision::Action;
use brama_core::controller::memory::Throttling;
use brama_core::controller::observation::{AdaptiveCalls, ReportedCalls};
use brama_core::types::stalls::Stalls;

use super::silence_ms;
use crate::Rule;
use crate::evaluation::Evaluation;
use crate::verdict::Verdict;

/// The refusals of a rate limit, since the last success or other failure.
#[derive(Debug)]
pub(crate) struct Refusals {
    stated: Throttling,
    /// The time of the last report, also of one with only rejected calls.
    reported_at: ClusterTime,
}

impl Refusals {
    pub(crate) fn restored(stated: Throttling) -> Self {
        Self {
            stated,
            reported_at: ClusterTime::ZERO,
        }
    }

    pub(crate) fn to_store(&self) -> Throttling {
        self.stated
    }

    /// Counts a report. `refusals` is `None` unless the last outcomes were refusals.
    pub(crate) fn count(
        refusals: &mut Option<Box<Self>>,
        calls: &ReportedCalls,
        details: &AdaptiveCalls,
        stalls: &Stalls,
        at: ClusterTime,
    ) {
        let summary = &calls.summary;
        let has_other_failures = summary.failures > details.rate_limited.saturating_add(calls.wrong.failures);
        let is_refused = details.rate_limited > 0 && summary.trailing_failures > 0;
        if !calls.is_late && (summary.successes > 0 || (has_other_failures && !is_refused)) {
            *refusals = None;
        }
        if is_refused {
            let last = refusals.as_ref().map(|last| last.stated);
            let pause_ms = last.map_or(0, |last| stalls.ms_between(last.until, at));
            *refusals = Some(Box::new(Self::restored(Throttling {
                until: at.plus_ms(details.retry_after_ms),
                longest_pause_ms: last.map_or(0, |last| last.longest_pause_ms).max(pause_ms),
            })));
        }
        if let Some(refusals) = refusals {
            refusals.reported_at = at;
        }
    }

    /// Ends the incident of the rate limit, or schedules that.
    pub(crate) fn evaluate(&self, evaluation: &mut Evaluation) {
        let circuit = evaluation.circuit;
        // The end of a stop or of an open period causes another evaluation.
        if !circuit.is_throttled || circuit.shed.is_some() || circuit.state == StateName::Open {
            return;
        }
        let ms = silence_ms(self.stated.longest_pause_ms);
        let ends_at = evaluation.silence_ends(self.stated.until.max(self.reported_at), ms);
        match evaluation.met_from(ends_at) {
            Verdict::Met(()) => {
                let reason = Rule::ThrottlingOver.with([("silent_for", ms as f64 / 1000.0)]);
                evaluation.act(Action::EndThrottling, reason);
            }
            Verdict::NotBefore(at) => evaluation.schedule(at),
            Verdict::NotMet => {}
        }
    }
}
