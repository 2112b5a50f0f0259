//! Moves the rate of a fleet whose latency is not known.
//!
//! Only deciding clients state times, and only those of calls that they have guarded and that have
//! succeeded. Callers of the plain API only count their slow calls.
//!
//! A queue then shows only in slow calls, or when all calls time out and the fleet stops. So the
//! rate begins below the capacity, and rises slowly until that happens again.

use brama_core::ClusterTime;

use super::limit::{Formula, Limit, Pressure, Start, Step};
use super::numbers::{MAX_RATE_PER_ANSWERS, QUICK_SAMPLES};
use super::{Fleet, seconds};
use crate::Rule;
use crate::evaluation::Evaluation;

/// The shortest measurement of the answers, in seconds.
const ANSWERS_TIME: f64 = 0.7;
/// The fewest samples in a measurement of the answers.
const ANSWERS_SAMPLES: f64 = 24.0;
/// The shortest measurement of the share of slow calls, in seconds. It is half of [`ANSWERS_TIME`],
/// so that an overload shows early.
const SLOW_SHARE_TIME: f64 = 0.35;
/// The share of slow calls above which the dependency is overloaded.
const MANY_SLOW_SHARE: f64 = 0.4;
/// During an overload, `rate = OF_ANSWERS * answers`, so that the queue drains.
const OF_ANSWERS: f64 = 0.75;
/// After an overload, the rate grows as `exp(GROWTH_PER_SECOND * seconds)`.
const GROWTH_PER_SECOND: f64 = 0.4;
/// After an overload, the rate stays below `answers * (1 + (relieved_for / RELEASE_TIME)^2)`, with
/// times in seconds. So the limit ends by time.
const RELEASE_TIME: f64 = 15.0;
/// With `slow_call_duration`, this number replaces the 1 in the bound of [`RELEASE_TIME`], because
/// slow calls warn of a queue.
const ABOVE_ANSWERS: f64 = 1.1;
/// After an overload, the answers that bound the rate are measured over this many samples.
const OVERLOAD_BOUND_SAMPLES: f64 = 48.0;
/// After an outage, the answers that bound the rate are measured over this many samples. They are
/// few, so that the bound follows the quick growth.
const RECOVERY_BOUND_SAMPLES: f64 = 8.0;
/// After an outage, the rate doubles in this many seconds.
const DOUBLING_TIME: f64 = 0.15;
/// After an outage, the rate grows at least as `exp(UNANSWERED_GROWTH_PER_SECOND * seconds)`. Long
/// calls are answered late, so a recovery also goes on without answers.
const UNANSWERED_GROWTH_PER_SECOND: f64 = 1.0;

/// The answers a second from `since` on, if many of the last calls are slow.
fn slow_answers(since: ClusterTime, fleet: &Fleet) -> Option<f64> {
    let Fleet { traffic, now, .. } = *fleet;
    let last = traffic.last_since(since, SLOW_SHARE_TIME, QUICK_SAMPLES, now);
    let is_slow = last.slow.sum > 1.0 && last.slow.get() > Some(MANY_SLOW_SHARE);
    let calls = traffic.last_since(since, ANSWERS_TIME, ANSWERS_SAMPLES, now);
    is_slow.then(|| calls.rate(calls.successes))
}

/// The limit for the slow calls of reporters without times, if several clients fail too.
pub(super) fn begin(current: Option<&Limit>, fleet: &Fleet, evaluation: &Evaluation) -> Option<Start> {
    let since = current.map_or(ClusterTime::ZERO, |limit| limit.since);
    let answers = slow_answers(since, fleet).filter(|_| fleet.traffic.latency == 0.0)?;
    // The demand of a new fleet is too low. A share that rejects nothing would end the limit, and
    // this rule would begin it again at once.
    let rejects_calls = OF_ANSWERS * answers < fleet.demand.total;
    (rejects_calls && fleet.several_fail(ANSWERS_TIME, ANSWERS_SAMPLES, evaluation)).then(|| Start {
        formula: Formula::Ramp,
        rate: OF_ANSWERS * answers,
        reason: Rule::SlowCalls.with([("answers", answers), ("demand", fleet.demand.total)]),
        baseline: None,
        prediction: None,
    })
}

/// Lowers the rate while calls are slow, and otherwise raises it. `time`: the seconds since the
/// last step.
pub(super) fn step(limit: &Limit, fleet: &Fleet, time: f64) -> Step {
    let Some(answers) = slow_answers(limit.since, fleet) else {
        return Step {
            rate: raised_rate(limit, fleet, time),
            pressure: Pressure::Relieved,
        };
    };
    // The first answers after a stop are those of too few calls.
    let is_early = seconds(limit.since, fleet.now) < ANSWERS_TIME;
    Step {
        rate: if is_early {
            limit.rate
        } else {
            OF_ANSWERS * answers
        },
        pressure: Pressure::Overloaded,
    }
}

/// The rate after `time` further seconds without slow calls.
fn raised_rate(limit: &Limit, fleet: &Fleet, time: f64) -> f64 {
    let grown = |per_second: f64| limit.rate * (per_second * time).exp();
    let answers = |samples| {
        let calls = fleet.traffic.last_since(limit.since, 0.0, samples, fleet.now);
        calls.rate(calls.ended())
    };
    if limit.is_recovering() {
        let most = MAX_RATE_PER_ANSWERS * answers(RECOVERY_BOUND_SAMPLES);
        grown(2_f64.ln() / DOUBLING_TIME)
            .min(most)
            .max(grown(UNANSWERED_GROWTH_PER_SECOND))
    } else {
        let near = fleet.demand.slow.map_or(1.0, |_| ABOVE_ANSWERS);
        let above = near + (limit.relieved_for(fleet.now) / RELEASE_TIME).powi(2);
        grown(GROWTH_PER_SECOND)
            .min(above * answers(OVERLOAD_BOUND_SAMPLES))
            .max(limit.rate)
    }
}
