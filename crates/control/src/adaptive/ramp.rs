//! Moves the rate of a fleet whose clients state no times, as those before 0.9.0.
//!
//! A queue then shows only in slow calls, or when all calls time out and the fleet stops. So the
//! rate begins below the capacity, and rises slowly until that happens again.

use brama_core::ClusterTime;

use super::limit::{Formula, Limit, Pressure, Start};
use super::numbers::{MOST_GROWTH, QUICK_SAMPLES};
use super::{Fleet, seconds};
use crate::Rule;
use crate::evaluation::Evaluation;

/// The shortest measurement of the answers, in seconds.
const TIME: f64 = 0.7;
/// The share of slow calls from which the limit is pressed.
const MANY_SLOW: f64 = 0.4;
/// A pressed limit has `rate = OF_ANSWERS * answers`, so that the queue drains.
const OF_ANSWERS: f64 = 0.75;
/// After an overload, the rate grows as `exp(GROWTH * seconds)`.
const GROWTH: f64 = 0.4;
/// After an overload, the rate stays below `answers * (1 + (relieved_for / HASTE)^2)`. So the
/// limit ends by time.
const HASTE: f64 = 15.0;
/// With `slow_call_duration`, this number replaces the 1 in the bound of [`HASTE`], because slow
/// calls warn of a queue.
const ABOVE_ANSWERS: f64 = 1.1;
/// After an outage, the rate doubles in this many seconds.
const DOUBLING: f64 = 0.15;

/// The answers a second from `since` on, if many of the last calls are slow.
fn slow_answers(since: ClusterTime, fleet: &Fleet) -> Option<f64> {
    let Fleet { traffic, now, .. } = *fleet;
    let last = traffic.last_since(since, TIME / 2.0, QUICK_SAMPLES, now);
    let is_slow = last.slow.sum > 1.0 && last.slow.get() > Some(MANY_SLOW);
    let calls = traffic.last_since(since, TIME, 2.0 * QUICK_SAMPLES, now);
    is_slow.then(|| calls.rate(calls.successes))
}

/// The limit for the slow calls of several clients.
pub(super) fn begin(current: Option<&Limit>, fleet: &Fleet, evaluation: &Evaluation) -> Option<Start> {
    let since = current.map_or(ClusterTime::ZERO, |limit| limit.since);
    let answers = slow_answers(since, fleet).filter(|_| fleet.traffic.latency == 0.0)?;
    fleet
        .several_fail(TIME, 2.0 * QUICK_SAMPLES, evaluation)
        .then(|| Start {
            formula: Formula::Ramp,
            rate: OF_ANSWERS * answers,
            reason: Rule::SlowCalls.with([("answers", answers), ("demand", fleet.demand.total)]),
            baseline: None,
        })
}

/// Lowers the rate while calls are slow, and otherwise raises it. `time`: the seconds since the
/// last step.
pub(super) fn step(limit: &Limit, fleet: &Fleet, time: f64) -> (f64, Pressure) {
    if let Some(answers) = slow_answers(limit.since, fleet) {
        // The first answers after a stop are those of too few calls.
        let is_early = seconds(limit.since, fleet.now) < TIME;
        let rate = if is_early {
            limit.rate
        } else {
            OF_ANSWERS * answers
        };
        return (rate, Pressure::Overloaded);
    }
    let near = fleet.demand.slow.map_or(1.0, |_| ABOVE_ANSWERS);
    let above = near + (limit.relieved_for(fleet.now) / HASTE).powi(2);
    // Long calls are answered late, so a recovery also goes on without answers.
    let (growth, above, samples, least) = match limit.is_recovering() {
        true => (
            2_f64.ln() / DOUBLING,
            MOST_GROWTH,
            QUICK_SAMPLES / 1.5,
            time.exp(),
        ),
        false => (GROWTH, above, 4.0 * QUICK_SAMPLES, 1.0),
    };
    let calls = fleet.traffic.last_since(limit.since, 0.0, samples, fleet.now);
    let most = above * calls.rate(calls.ended());
    let rate = (limit.rate * (growth * time).exp()).min(most);
    (rate.max(least * limit.rate), Pressure::Relieved)
}
