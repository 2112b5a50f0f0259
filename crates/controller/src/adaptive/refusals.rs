//! Computes the rate limit for a dependency with a quota. The rate stays just above the one that
//! the dependency accepts, so that a few calls are refused.

use super::limit::{Formula, Limit, Pressure, Start, Step};
use super::numbers::{
    BELOW_CAPACITY, CAREFUL_SAMPLES, DIVIDED_RATE_PER_ANSWERS, LAG, MIN_EVIDENCE_CALLS, QUICK_SAMPLES,
    RATE_CUT, SETTLING_TIME,
};
use super::streak::Streaks;
use super::tally::Tally;
use super::traffic::Calls;
use super::{Fleet, seconds};
use crate::Rule;
use crate::evaluation::Evaluation;
use crate::tuning::REPORT_TIME;

/// The share of 429s that begins a limit.
pub(super) const MANY_THROTTLED_SHARE: f64 = 0.1;
/// The share of failures other than 429s that begins a limit.
pub(super) const MANY_FAILURES_SHARE: f64 = 0.6;
/// The fewest refusals that begin a limit. Fewer can be a short burst.
pub(super) const MIN_REFUSALS: f64 = 20.0;
/// The refusals a second from which a limit begins at once. A wrong limit costs about 50 calls
/// until the check ends it, so fewer refusals must first last for [`RARE_REFUSALS_TIME`].
const WORTHWHILE_REFUSAL_RATE: f64 = 4.0;
/// The share of 429s that begins a limit at once too, in a fleet with few calls.
const WORTHWHILE_THROTTLED_SHARE: f64 = 1.0 / 3.0;
/// The 429s per second that this share needs. With fewer, a limit would outlast a short overload.
const MIN_THROTTLED_RATE: f64 = 1.0;
/// The seconds after which rare refusals begin a limit too.
const RARE_REFUSALS_TIME: f64 = 120.0;
/// A collapse is sudden: it needs `failure_rate - usual_failure_rate >= SUDDEN_SHARE`. A dependency
/// that always fails often is not overloaded.
const SUDDEN_SHARE: f64 = 0.35;
/// A collapse is measured over the time of this many calls in a row. At the start of an outage, the
/// successes of earlier calls still arrive.
const COLLAPSE_LATENCIES: f64 = 3.0;
/// A limit aims at `refused_share = EXCESS_FACTOR / sqrt(rate)`. Calls at random times need that
/// excess to use a whole quota.
const EXCESS_FACTOR: f64 = 0.2;
/// The lowest share of 429s at which a limit aims. Those refusals show that the quota is used up.
const MIN_REFUSED_SHARE: f64 = 0.03;
/// The highest share of refusals at which a limit aims. A higher one would itself begin a limit.
const MAX_REFUSED_SHARE: f64 = MANY_THROTTLED_SHARE;
/// Under a division, a limit aims at this part of that share. The refusals hit those who do not
/// yield too, so they cost more than an unused part of the quota does.
const DIVIDED_REFUSED_PART: f64 = 0.3;
/// The share of 429s from which the fleet counts as blocked. The limit then drains, and lowers its
/// rate once.
const BLOCKED_SHARE: f64 = 0.9;
/// The fewest samples that show a block under a limit.
const BLOCKED_SAMPLES: f64 = 6.0;
/// The seconds before a block whose successes give the first rate of its limit.
const BEFORE_BLOCK_TIME: f64 = 2.4;
/// The longest time in which a limit for 429s corrects an error of its rate, in seconds.
const MAX_REACTION_TIME: f64 = 2.4;
/// After a collapse, the rate reacts this many times as slowly. The check must object before the
/// rate has cost many successes.
const COLLAPSE_REACTION_FACTOR: f64 = 2.0;
/// Without 429s, the growth of the rate doubles in this many seconds, or in the time of a call. So
/// a limit soon finds a quota that has been raised.
const QUOTA_DOUBLING_TIME: f64 = 2.4;
/// After a collapse, the growth of the rate doubles in this many seconds, or in the time of a call.
/// It is shorter than for a quota, because a collapse ends.
const COLLAPSE_DOUBLING_TIME: f64 = 1.2;

/// A way in which a dependency refuses calls.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Refusal {
    /// A 429 says that load is the cause.
    Throttled,
    /// Refusing calls can take so much of the capacity that most fail.
    Failures,
}

impl Refusal {
    /// The refusals of this kind among exact counts, which do not tell timeouts from other
    /// failures.
    pub(super) fn count(self, calls: &Tally) -> f64 {
        match self {
            Self::Throttled => calls.throttled,
            Self::Failures => calls.failures - calls.throttled,
        }
    }

    /// The refusals of this kind among sampled calls, without the usual failures.
    fn of(self, calls: &Calls, fleet: &Fleet) -> f64 {
        let usual = fleet.traffic.usual.failure_rate() * calls.ended();
        match self {
            Self::Throttled => calls.throttled,
            Self::Failures => (calls.failures - (calls.timeouts + calls.throttled + usual)).max(0.0),
        }
    }
}

/// What a streak of refusals shows.
#[derive(Clone, Copy, PartialEq)]
enum RefusalCase {
    /// Nearly all calls get a 429, so the streak shows no accepted rate.
    Blocked,
    /// The calls above a quota get a 429.
    OverQuota,
    /// Most calls have suddenly begun to fail, and some still succeed.
    Collapse,
}

/// The limit for the refusals of several clients.
pub(super) fn begin(
    refusal: Refusal,
    streaks: &Streaks,
    fleet: &Fleet,
    evaluation: &Evaluation,
) -> Option<Start> {
    let Fleet { traffic, demand, now } = *fleet;
    let streak = streaks.of(refusal)?;
    let calls = &streak.calls;
    let refused = refusal.count(calls);
    // With a background service, the cost of a wrong limit falls on that service first.
    let is_small_quota = refusal == Refusal::Throttled
        && (refused >= (WORTHWHILE_THROTTLED_SHARE * calls.ended()).max(MIN_THROTTLED_RATE * calls.time)
            || !evaluation.circuit.policy.background_services.is_empty());
    let is_worthwhile = refused >= MIN_REFUSALS
        && (refused >= WORTHWHILE_REFUSAL_RATE * calls.time
            || is_small_quota
            || seconds(streak.since, now) >= RARE_REFUSALS_TIME);
    let case = current_case(refusal, calls, fleet, evaluation).filter(|_| is_worthwhile)?;
    // Without successes to keep, the check could never object.
    let has_baseline = streak.is_measured() && calls.accepted() >= MIN_EVIDENCE_CALLS;
    let needs_baseline = case != RefusalCase::Blocked;
    if (needs_baseline && !has_baseline) || !fleet.several_fail(LAG, QUICK_SAMPLES, evaluation) {
        return None;
    }
    let free = calls.free_yield();
    let (rule, rate) = match case {
        RefusalCase::Collapse => (Rule::Collapse, demand.total),
        RefusalCase::Blocked => {
            let before = traffic.last(BEFORE_BLOCK_TIME, QUICK_SAMPLES, traffic.succeeded_at);
            (Rule::Throttled, before.rate(before.successes))
        }
        RefusalCase::OverQuota => {
            // Clients turn the rate into tokens by the share of ignored calls that is usual so far.
            let accepted = free.rate * traffic.counted_share() / calls.counted_share();
            (Rule::Throttled, accepted.max(free.share * demand.total))
        }
    };
    Some(Start {
        formula: Formula::Refusals(refusal),
        rate,
        reason: rule.with([
            ("refused", refused / calls.time),
            ("successes", free.rate),
            ("demand", demand.total),
        ]),
        baseline: needs_baseline.then_some(*calls),
        prediction: None,
    })
}

/// The case of a streak with these calls. `None`: its refusals have ended.
fn current_case(
    refusal: Refusal,
    calls: &Tally,
    fleet: &Fleet,
    evaluation: &Evaluation,
) -> Option<RefusalCase> {
    match refusal {
        Refusal::Throttled => {
            let last = fleet.traffic.last(REPORT_TIME, QUICK_SAMPLES, fleet.now);
            let case = match calls.throttled > BLOCKED_SHARE * (calls.ended() + calls.begun) {
                true => RefusalCase::Blocked,
                false => RefusalCase::OverQuota,
            };
            (last.share(last.throttled) >= MANY_THROTTLED_SHARE).then_some(case)
        }
        Refusal::Failures => {
            let most_fail = evaluation.table.stray_failures.lasting >= MANY_FAILURES_SHARE;
            (most_fail && has_collapsed(fleet)).then_some(RefusalCase::Collapse)
        }
    }
}

/// Whether most calls have begun to fail, and some still succeed.
fn has_collapsed(fleet: &Fleet) -> bool {
    let Fleet { traffic, now, .. } = *fleet;
    let all = traffic.last(
        REPORT_TIME + COLLAPSE_LATENCIES * traffic.latency,
        CAREFUL_SAMPLES,
        now,
    );
    all.samples >= CAREFUL_SAMPLES
        && [all, traffic.last(0.0, CAREFUL_SAMPLES, now)]
            .iter()
            .all(|calls| {
                calls.failure_rate() >= MANY_FAILURES_SHARE
                    && calls.share(Refusal::Failures.of(calls, fleet)) >= SUDDEN_SHARE
                    && calls.samples_of(calls.successes) >= MIN_EVIDENCE_CALLS
            })
}

/// Moves the rate towards the share of refusals at which the limit aims. `time`: the seconds since
/// the last step.
pub(super) fn step(limit: &Limit, refusal: Refusal, fleet: &Fleet, time: f64) -> Step {
    let since = limit.since.max(limit.drained_at);
    let calls = (fleet.traffic).last_since(since, REPORT_TIME.max(time), 0.0, fleet.now);
    // The successes of long calls come too late for a share of the ended calls.
    let refused = (calls.rate(refusal.of(&calls, fleet)) / limit.rate).min(1.0);
    // A quota that counts refused calls blocks all of them for a while.
    let last = fleet
        .traffic
        .last(fleet.traffic.latency, BLOCKED_SAMPLES, fleet.now);
    if refusal == Refusal::Throttled && last.share(last.throttled) > BLOCKED_SHARE {
        let is_new = seconds(limit.drained_at, fleet.now) > LAG;
        let cut = if is_new { RATE_CUT } else { 1.0 };
        return Step {
            rate: cut * limit.rate,
            pressure: Pressure::Draining,
        };
    }
    // The limit begins at the accepted rate, and its first refusals come from the earlier load.
    if refusal == Refusal::Throttled && seconds(limit.since, fleet.now) < SETTLING_TIME {
        return Step {
            rate: limit.rate,
            pressure: Pressure::Overloaded,
        };
    }
    let reaction = (QUICK_SAMPLES / limit.rate).clamp(LAG, MAX_REACTION_TIME);
    let (reaction, least_share, doubling_time) = match refusal {
        Refusal::Throttled => (reaction, MIN_REFUSED_SHARE, QUOTA_DOUBLING_TIME),
        Refusal::Failures => (
            COLLAPSE_REACTION_FACTOR * reaction,
            MAX_REFUSED_SHARE,
            COLLAPSE_DOUBLING_TIME,
        ),
    };
    let wanted = (EXCESS_FACTOR / limit.rate.sqrt()).clamp(least_share, MAX_REFUSED_SHARE);
    let is_divided = fleet.demand.is_divided;
    let wanted = wanted * if is_divided { DIVIDED_REFUSED_PART } else { 1.0 };
    // A small quota refuses a call only every few seconds, so a shorter relief is chance. A
    // background service can wait for that, while an excess would cost the calls of the others.
    let refusal_gap = f64::from(fleet.demand.has_background) / (wanted * limit.rate);
    let doubling_time = doubling_time.max(refusal_gap);
    // growth = wanted * 2^(relieved_for / doubling_time)
    // rate   = rate * exp((growth - refused) * time / reaction)
    // So the rate is steady when `refused = wanted`, and rises ever faster without refusals.
    let growth = wanted * (limit.relieved_for(fleet.now) / doubling_time.max(fleet.traffic.latency)).exp2();
    // Reports and the tokens of the clients lag, so the rate would fall too far.
    let accepted = fleet
        .traffic
        .last(LAG + fleet.traffic.latency, QUICK_SAMPLES, fleet.now);
    let accepted = accepted.rate(accepted.successes);
    let (least, most) = match is_divided {
        true => (BELOW_CAPACITY * accepted, DIVIDED_RATE_PER_ANSWERS * accepted),
        false => (accepted, f64::MAX),
    };
    let rate = limit.rate * ((growth - refused) * time / reaction).exp();
    let rate = rate.max(least.min(limit.rate)).min(most.max(limit.rate));
    // Such rare refusals would also lower the rate too slowly, so it drops below the quota at once.
    let drops = refusal_gap > QUOTA_DOUBLING_TIME && refused > wanted && fleet.demand.spares_others;
    let rate = if drops {
        rate.min(BELOW_CAPACITY * fleet.last_yield().rate)
    } else {
        rate
    };
    let pressure = match refused > wanted {
        true => Pressure::Overloaded,
        false => Pressure::Relieved,
    };
    Step { rate, pressure }
}
