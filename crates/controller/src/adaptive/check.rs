//! A safety check that ends any limit which does not help, whichever formula has computed it.
//!
//! A limit begins on a guess, hits all replicas, and hides the evidence against itself. So:
//!
//! 1. **It must not cost successes.** A full dependency serves as many calls under a limit as
//!    without one.
//! 2. **It needs recent evidence.** Ignored and rejected calls are none.
//! 3. **A queue must exist.** The calls from before the limit show that (`prediction.rs`).
//! 4. **After a limit that did not help, the next try waits**, twice as long each time
//!    (`waits.rs`). The wait ends early if the fleet does no better without the limit.

use brama_core::{ClusterTime, Summary};

use super::numbers::{
    CHANCE_CALLS, LAG, LONGEST_CALL_TIMEOUTS, MIN_EVIDENCE_CALLS, QUICK_SAMPLES, SETTLING_TIME,
};
use super::prediction::Prediction;
use super::tally::{Cancelled, Tally, Yield};
use super::{Fleet, seconds};
use crate::{Reason, Rule};

/// The part of the successes that a limit may lose, against a measurement without it. A limit
/// cannot meet a capacity exactly.
const TOLERATED_LOSS: f64 = 0.04;
/// Each failure that a limit avoids raises its tolerated loss as much as this many successes do.
const AVOIDED_FAILURE_WEIGHT: f64 = 2.0;
/// Under a division, each avoided failure raises the tolerated loss by this many more successes.
/// Those who yield bear that loss, and the end of the limit would cost the others far more.
const DIVIDED_LOSS: f64 = 0.2;
/// Below this share of successes without a limit, callers may be repeating their refused calls.
const REPEATING_SHARE: f64 = 0.5;
/// The lowest share of successes by which the avoided failures are estimated. That estimate divides
/// by the share.
const MIN_BASELINE_SHARE: f64 = 0.04;
/// A limit without a baseline fails the check if its successes and its rate have both fallen below
/// this part, while the sign of load stays.
const FALLEN_PART: f64 = 0.6;
/// The mean successes of this many seconds show what a quota sustains, and not its burst.
const BURST_TIME: f64 = 2.0;
/// A figure counts as unchanged by a limit while it is within this factor of its baseline.
const UNCHANGED_FACTOR: f64 = 0.6;
/// The number of calls for which a rejected call can stand: itself, and a call inside it.
const CALLS_PER_REJECTION: f64 = 2.0;
/// The factor by which the baseline of a limit for 429s can be too low, because its measurement is
/// short. After a collapse, calls fail for a while under any limit, so that baseline stays.
const BASELINE_ERROR: f64 = 1.25;
/// The most running calls of each client that count as not yet reported.
const UNREPORTED_PER_CLIENT: f64 = 3.0;
/// Evidence is recent for this many seconds, or for the time of the longest call. A limit hides the
/// evidence against itself, so old evidence must expire.
const RECENT_EVIDENCE_TIME: f64 = 20.0;
/// The time constant with which the calls of a trial decay, in seconds.
const TRIAL_MEMORY_TIME: f64 = 20.0;
/// A success is overdue after the time of this many calls in a row.
const OUTCOME_WAIT_CALLS: f64 = 3.0;
/// The shortest time after which a success is overdue, in seconds.
const MIN_OUTCOME_WAIT: f64 = 1.0;
/// With few successes, a measurement of a fall takes the time of this many calls in a row.
const SPARSE_MEASUREMENT_CALLS: f64 = 3.0;
/// The fewest seconds for which a call counts in such a measurement of few successes.
const MIN_SPARSE_CALL_TIME: f64 = 1.0;

/// What a limit states about itself at each evaluation.
#[derive(Clone, Copy, Debug)]
pub(super) struct LimitStatus {
    /// The calls a second that the limit admits.
    pub(super) rate: f64,
    /// The last time at which a sign of too much load was seen.
    pub(super) evidence_at: ClusterTime,
    /// Whether the limit lowers its rate against a sign of load that has not gone away yet.
    pub(super) is_falling: bool,
}

/// The calls since a limit began.
#[derive(Debug)]
pub(super) struct Trial {
    /// The rule that has begun the limit.
    pub(super) rule: Rule,
    since: ClusterTime,
    reference: Reference,
    pub(super) cancelled: Cancelled,
    /// The calls of the trial after [`SETTLING_TIME`]. They decay exponentially.
    calls: Tally,
    /// The last success or failure.
    outcome_at: ClusterTime,
    /// The last time at which `cancelled` had no excess.
    explained_at: ClusterTime,
    /// The time of the last evidence for the limit.
    evidence_at: ClusterTime,
    /// The rejected calls since `evidence_at`.
    rejected: f64,
    /// `None`: the limit has predicted nothing, or that is checked.
    pub(super) prediction: Option<Prediction>,
}

/// What a trial compares the successes of its limit with.
#[derive(Clone, Copy, Debug)]
enum Reference {
    /// What the dependency served without a limit. It was measured, and steady.
    Baseline(Yield),
    /// There is no baseline, and the rate does not fall.
    Unknown,
    /// There is no baseline, so the best successes since the rate began to fall count.
    Fall(Fall),
}

/// Why a limit must end.
pub(super) struct Objection {
    pub(super) reason: Reason,
    /// The yield that ends the wait after this limit early. `None`: the next limit need not wait.
    pub(super) ends_wait: Option<Yield>,
}

/// A time in which the rate falls, and the sign of load stays.
#[derive(Clone, Copy, Debug)]
struct Fall {
    first_rate: f64,
    best_successes: f64,
    /// The start of the next measurement.
    measures_from: ClusterTime,
}

impl Trial {
    pub(super) fn new(rule: Rule, baseline: Option<Yield>, cancelled: Cancelled, now: ClusterTime) -> Self {
        Self {
            rule,
            since: now,
            reference: baseline.map_or(Reference::Unknown, Reference::Baseline),
            cancelled,
            calls: Tally::default(),
            outcome_at: now,
            explained_at: now,
            evidence_at: now,
            rejected: 0.0,
            prediction: None,
        }
    }

    /// Counts the calls of a report.
    pub(super) fn count(&mut self, new: &Tally, all: &Summary, at: ClusterTime) {
        if seconds(self.since, at) - new.time >= SETTLING_TIME {
            self.calls.add((-new.time / TRIAL_MEMORY_TIME).exp(), new);
        }
        self.rejected += new.rejected;
        self.cancelled.count(all);
        if new.successes + new.failures > 0.0 {
            self.outcome_at = at;
        }
        if self.cancelled.excess == 0.0 {
            self.explained_at = at;
        }
    }

    /// Brings the trial up to date with the limit's status. Returns why the limit must end.
    pub(super) fn check(&mut self, status: LimitStatus, fleet: &Fleet) -> Option<Objection> {
        self.note_evidence(status);
        let measured = self.follow_fall(status, fleet);
        let no_queue = self.lacks_queue(fleet);
        let loss = || match self.reference {
            Reference::Baseline(baseline) => self.loses_against(baseline, fleet),
            Reference::Fall(fall) => fall.falls_in_vain(measured?, status, fleet),
            Reference::Unknown => None,
        };
        no_queue
            .or_else(|| self.lacks_outcomes(fleet))
            .or_else(loss)
            .or_else(|| self.lacks_evidence(fleet))
    }

    fn note_evidence(&mut self, status: LimitStatus) {
        // A formula can repeat an old result while no call ends.
        let evidence_at = status.evidence_at.min(self.outcome_at);
        if evidence_at > self.evidence_at {
            self.evidence_at = evidence_at;
            self.rejected = 0.0;
        }
    }

    /// Begins, continues or ends the [`Fall`] of a limit without a baseline. Returns the successes
    /// a second if a measurement has just ended.
    fn follow_fall(&mut self, status: LimitStatus, fleet: &Fleet) -> Option<f64> {
        self.reference = match (self.reference, status.is_falling) {
            (Reference::Unknown, true) => Reference::Fall(Fall::new(status.rate, fleet)),
            (Reference::Fall(_), false) => Reference::Unknown,
            (unchanged, _) => unchanged,
        };
        let Reference::Fall(fall) = &mut self.reference else {
            return None;
        };
        // A quota can refuse all calls for most of each second.
        let has_quota = self.calls.throttled > 0.0;
        let measured = fall.measure(if has_quota { SETTLING_TIME } else { LAG }, fleet);
        // The 429s of a quota begin when its burst is spent, so the successes just before are more
        // than it sustains.
        if has_quota && self.calls.time >= BURST_TIME {
            fall.best_successes = fall.best_successes.min(self.calls.free_yield().rate);
        }
        measured
    }

    /// Finds that the calls from before the limit refute its [`Prediction`].
    fn lacks_queue(&mut self, fleet: &Fleet) -> Option<Objection> {
        let prediction = self.prediction.take_if(|prediction| prediction.is_due(fleet))?;
        // A real queue can follow at any time, so the next limit need not wait.
        prediction.refutation(fleet).map(|reason| Objection {
            reason,
            ends_wait: None,
        })
    }

    /// Finds that the admitted calls are [`Cancelled`], and that no success is on its way.
    fn lacks_outcomes(&self, fleet: &Fleet) -> Option<Objection> {
        let silence = seconds(self.explained_at, fleet.now);
        // Each admitted call has an outcome within its timeout.
        let longest = fleet
            .demand
            .timeout
            .map_or(f64::MAX, |timeout| LONGEST_CALL_TIMEOUTS * timeout);
        let wait = (OUTCOME_WAIT_CALLS * fleet.traffic.latency)
            .min(longest)
            .max(MIN_OUTCOME_WAIT);
        (silence > wait && self.cancelled.are_many()).then(|| Objection {
            reason: Rule::NoEvidence.with([("ignored", self.cancelled.excess), ("silence", silence)]),
            ends_wait: Some(self.calls.to_yield(self.cancelled.counted_share)),
        })
    }

    /// Finds that calls are rejected although no recent call speaks for the limit.
    fn lacks_evidence(&self, fleet: &Fleet) -> Option<Objection> {
        let age = seconds(self.evidence_at, fleet.now);
        let is_stale = age > RECENT_EVIDENCE_TIME.max(fleet.demand.longest_call);
        (is_stale && self.rejected >= MIN_EVIDENCE_CALLS).then(|| Objection {
            reason: Rule::NoEvidence.with([("age", age), ("rejected", self.rejected)]),
            ends_wait: None,
        })
    }

    /// Finds that the limit loses more successes than is tolerated, against those without a limit.
    fn loses_against(&self, baseline: Yield, fleet: &Fleet) -> Option<Objection> {
        // The policy wants a background service to bear the loss. That is only in vain if the
        // limit has reached the other services too, and calls still fail as before.
        let demand = fleet.demand;
        if demand.has_background && (demand.spares_others || !self.fails_as_before(baseline)) {
            return None;
        }
        let (calls, counted_share) = (&self.calls, self.cancelled.counted_share);
        let expected = self.expected_successes(baseline);
        let expected_failures = expected / baseline.share.max(MIN_BASELINE_SHARE) - expected;
        let avoided = (expected_failures - calls.failures).clamp(0.0, expected);
        let running =
            (baseline.rate * fleet.traffic.latency).min(UNREPORTED_PER_CLIENT * fleet.demand.clients);
        // The calls of the last second and the running ones are not all reported yet.
        let chance = CHANCE_CALLS * counted_share + (baseline.rate + running).sqrt();
        let for_others = f64::from(fleet.demand.is_divided) * DIVIDED_LOSS * avoided;
        let tolerated = TOLERATED_LOSS * (expected + AVOIDED_FAILURE_WEIGHT * avoided) + for_others + chance;
        if expected - calls.accepted() < tolerated {
            return None;
        }
        let limited = calls.to_yield(counted_share);
        let mut least = limited.midpoint(baseline);
        // The baseline can be the burst of a quota, and the wait must then end. Where most calls
        // are refused, their share shows only how fast the callers repeat them.
        if self.rule == Rule::Throttled && baseline.share < REPEATING_SHARE && !self.fails_as_before(baseline)
        {
            least.share = 1.0;
        }
        Some(Objection {
            reason: Rule::CostsSuccesses
                .with([("successes", limited.rate), ("without_limit", baseline.rate)]),
            ends_wait: Some(least),
        })
    }

    /// A full dependency keeps the rate of its successes. Any other one keeps their share, and so
    /// fails as large a part of the admitted calls as before.
    fn fails_as_before(&self, baseline: Yield) -> bool {
        1.0 - self.calls.free_yield().share > UNCHANGED_FACTOR * (1.0 - baseline.share)
    }

    /// The successes that the calls of the trial would have had without a limit.
    fn expected_successes(&self, baseline: Yield) -> f64 {
        let (calls, counted_share) = (&self.calls, self.cancelled.counted_share);
        let by_share = baseline.share * calls.wanted(counted_share);
        let by_rate = baseline.rate * calls.time;
        if !self.fails_as_before(baseline) {
            return by_share.min(by_rate);
        }
        // Nobody counts the calls inside a rejected one, but the earlier rate has them.
        let with_inner = baseline.share * calls.wanted(CALLS_PER_REJECTION * counted_share);
        let error = if self.rule == Rule::Throttled {
            BASELINE_ERROR
        } else {
            1.0
        };
        let with_inner = with_inner.min(error * baseline.rate * calls.time);
        by_share.min(by_rate / UNCHANGED_FACTOR).max(with_inner)
    }
}

impl Fall {
    /// A fall that begins now, at the limit's `rate`.
    fn new(rate: f64, fleet: &Fleet) -> Self {
        let last = fleet.traffic.last(0.0, QUICK_SAMPLES, fleet.now);
        Self {
            first_rate: rate,
            best_successes: rate * last.share(last.successes),
            measures_from: fleet.now,
        }
    }

    /// Ends the current measurement if it is long enough, and returns its successes a second.
    /// `shortest`: its least time in seconds.
    fn measure(&mut self, shortest: f64, fleet: &Fleet) -> Option<f64> {
        let Fleet { traffic, now, .. } = *fleet;
        let calls = traffic.last_since(self.measures_from, f64::MAX, 0.0, now);
        let needed = match calls.samples_of(calls.successes) >= QUICK_SAMPLES {
            true => traffic.latency.max(shortest),
            false => SPARSE_MEASUREMENT_CALLS * traffic.latency.max(MIN_SPARSE_CALL_TIME),
        };
        if calls.time < needed {
            return None;
        }
        let successes = calls.rate(calls.successes);
        self.best_successes = self.best_successes.max(successes);
        self.measures_from = now;
        Some(successes)
    }

    /// Finds that the `successes` a second fall with the rate, while the sign of load stays.
    fn falls_in_vain(self, successes: f64, status: LimitStatus, fleet: &Fleet) -> Option<Objection> {
        let best = self.best_successes;
        let has_fallen = successes < FALLEN_PART * best && status.rate < FALLEN_PART * self.first_rate;
        (has_fallen && successes > 0.0).then(|| Objection {
            reason: Rule::CostsSuccesses.with([
                ("successes", successes),
                ("best", best),
                ("rate", status.rate),
            ]),
            ends_wait: Some(Yield {
                rate: successes,
                share: successes / fleet.demand.total,
            }),
        })
    }
}
