//! Keeps the queue of a dependency so short that calls take half of their budget.
//!
//! The *budget* of a call is its timeout, or twice `slow_call_duration` if that is less. A
//! dependency with a queue answers at its capacity, so the rate follows the answers. By Little's
//! formula, the fleet may then run that rate times the target latency.

use super::limit::{Formula, Limit, Pressure, Start};
use super::numbers::{BELOW_CAPACITY, CAREFUL_SAMPLES, FEW, LAG, MOST_GROWTH, QUEUE_TIMEOUTS, QUICK_SAMPLES};
use super::tally::Tally;
use super::traffic::{Calls, RISEN, Rise, Traffic};
use super::{Admitted, Fleet, seconds};
use crate::Rule;
use crate::evaluation::Evaluation;

/// The limit aims at `latency = TARGET * budget`. A call then seldom times out, and the queue is
/// seldom empty.
const TARGET: f64 = 0.5;
/// Calls that usually take longer get the target
/// `min(ABOVE_USUAL * usual_latency, HIGHEST_TARGET * timeout)`.
const ABOVE_USUAL: f64 = 1.4;
/// The highest target, as a part of the timeout.
const HIGHEST_TARGET: f64 = 0.75;
/// If nothing is known of the budget, it is `max(GUESSED_BUDGET * usual_latency, 1 s)`.
const GUESSED_BUDGET: f64 = 8.0;
/// The fewest samples in a measured latency. The measurement also covers half the time of a call.
const LATENCY_SAMPLES: f64 = 6.0;
/// Two latencies count as equal if they differ by less than this factor.
pub(super) const NOISE: f64 = 1.2;
/// The share of timeouts that is no chance.
const MANY_TIMEOUTS: f64 = 0.15;
/// The share of timeouts that only a queue explains.
const MOST: f64 = 0.5;
/// New calls time out from `running = OVERFULL * rate * target` on.
const OVERFULL: f64 = 1.6;
/// The rate follows the answers with the time constant `MEMORY * (latency + LAG)`. A shorter one
/// would follow their noise.
const MEMORY: f64 = 3.0;
/// The rate aims at `answers * (target / latency)^GAIN`. A full dependency answers at its capacity,
/// so the first factor is the right rate, and the second corrects a queue that is too long or too
/// short.
const GAIN: f64 = 0.2;
/// If a risen latency has stayed below the target for `STEADY_TARGETS * target` seconds, the rate
/// grows by the factor `target / latency`.
const STEADY_TARGETS: f64 = 8.0;

/// The state of the formula for a queue.
#[derive(Clone, Copy, Debug)]
pub(super) struct Queue {
    /// The budget in seconds, for as long as no client states one.
    budget: f64,
    /// The calls that the dependency will serve, and that no client reports as running.
    hidden: f64,
    /// The lowest latency under this limit.
    lowest: f64,
    /// Whether the limit has had the time to drain the queue. `lowest` is then the latency without
    /// a queue.
    is_settled: bool,
}

impl Fleet<'_> {
    fn stated_budget(&self) -> Option<f64> {
        let of_slow = self.demand.slow.map(|slow| slow / TARGET);
        self.demand.timeout.into_iter().chain(of_slow).reduce(f64::min)
    }

    /// The latency that the limit keeps, for calls that need `usual` without a queue.
    fn target(&self, budget: f64, usual: f64) -> f64 {
        let most = HIGHEST_TARGET * self.demand.timeout.unwrap_or(f64::MAX);
        let of_usual = (ABOVE_USUAL * usual).min(most);
        of_usual.max(TARGET * self.stated_budget().unwrap_or(budget))
    }

    /// The calls that have timed out in a queue.
    fn timeouts(&self, calls: &Calls, target: f64) -> f64 {
        let traffic = self.traffic;
        // If the successes are quick, or far from their own timeout, the others have another cause.
        if traffic.latency < target || traffic.of_timeout < TARGET {
            return 0.0;
        }
        // Not every program gives a timeout its class.
        let usual = traffic.usual.failure_rate() * calls.ended();
        calls.timeouts.max(calls.failures - calls.throttled - usual)
    }
}

/// Whether `running` is more than one standard deviation above `expected`:
/// `running > expected + sqrt(expected)`.
fn exceeds(running: f64, expected: f64) -> bool {
    running > expected + expected.sqrt()
}

/// The limit for a queue that has grown until calls time out, or soon will.
pub(super) fn begin(fleet: &Fleet, evaluation: &Evaluation) -> Option<Start> {
    let Fleet { traffic, demand, now } = *fleet;
    let (rise, latency) = (traffic.rise?, traffic.latency);
    let (first, budget) = (rise.first.get()?, fleet.stated_budget().unwrap_or(rise.longest));
    let target = fleet.target(budget, traffic.usual_latency());
    let last = traffic.last(latency / 2.0, LATENCY_SAMPLES, now);
    let answered = traffic.last_since(rise.since, 2.0 * latency, CAREFUL_SAMPLES, traffic.succeeded_at);
    let samples = answered.samples_of(answered.successes);
    if samples < FEW {
        return None;
    }
    // The measured time begins with the first answer, so `n` answers span `n - 1` gaps.
    let answers = answered.rate(answered.successes) * (samples - 1.0) / samples;
    // If calls are only slower, just the longest of them time out.
    let ended = traffic.last(0.0, QUICK_SAMPLES, now);
    let times_out = ended.share(fleet.timeouts(&ended, target)) > MOST;
    // A quiet client reports its calls late. But in a queue, all that began after the last answered
    // one still run.
    let running = (demand.total * last.latency.get().unwrap_or(0.0)).max(demand.running);
    // A dependency that is only slower has one latency, and answers as many calls as begin.
    let is_rising = latency > NOISE * first;
    let is_new = (1.0..MEMORY).contains(&(seconds(rise.since, now) / latency.max(first)));
    let falls_behind =
        is_new && last.failure_rate() < MANY_TIMEOUTS && exceeds(running, 2.0 * answers * latency);
    let will_time_out = fleet.stated_budget().is_some()
        && NOISE * latency > target
        && exceeds(running, answers * (OVERFULL * target).max(NOISE * latency))
        && (is_rising || falls_behind);
    let has_queue = will_time_out || (times_out && (is_rising || demand.timeout.is_some()));
    let hidden = running - demand.running;
    // Without a budget, the failures can be refusals, and the dependency only slower.
    let is_guess =
        fleet.stated_budget().is_none() && demand.running < answered.rate(answered.ended()) * latency;
    (has_queue && most_clients_wait(rise, fleet, evaluation)).then(|| Start {
        formula: Formula::Queue(Queue::new(budget, hidden)),
        rate: BELOW_CAPACITY * answers.min(demand.total),
        reason: Rule::Queue.with([
            ("latency", latency),
            ("usual_latency", traffic.usual_latency()),
            ("budget", budget),
            ("running", running),
            ("answers", answers),
            ("demand", demand.total),
        ]),
        baseline: is_guess.then(|| Tally {
            time: answered.time,
            successes: answered.successes,
            failures: answered.failures,
            ..Tally::default()
        }),
    })
}

/// Whether the latency has risen for most clients. A queue delays all, and a slow host only some.
fn most_clients_wait(rise: Rise, fleet: &Fleet, evaluation: &Evaluation) -> bool {
    let (mut answered, mut late) = (0, 0);
    for (_, client) in evaluation.clients() {
        if client.succeeded_at() >= Some(rise.since) && client.load.latency > 0.0 {
            answered += 1;
            late += usize::from(client.load.latency > RISEN * fleet.traffic.usual_latency());
        }
    }
    2 * late > answered && fleet.are_several(late, evaluation)
}

impl Queue {
    fn new(budget: f64, hidden: f64) -> Self {
        Self {
            budget,
            hidden,
            lowest: f64::MAX,
            is_settled: false,
        }
    }

    /// For a dependency that returns from an outage.
    pub(super) fn empty(traffic: &Traffic) -> Self {
        Self::new((GUESSED_BUDGET * traffic.usual_latency()).max(1.0), 0.0)
    }

    fn target(self, fleet: &Fleet) -> f64 {
        let lowest = if self.is_settled { self.lowest } else { 0.0 };
        fleet.target(self.budget, fleet.traffic.usual_latency().max(lowest))
    }

    /// Returns the last latency, in which a timeout counts with the whole budget, and the share of
    /// timeouts. Calls from before the end of a drain say nothing about the current queue.
    fn latency(self, limit: &Limit, fleet: &Fleet) -> (f64, f64) {
        let budget = fleet.stated_budget().unwrap_or(self.budget);
        let (traffic, target) = (fleet.traffic, self.target(fleet));
        let calls = traffic.last_since(
            limit.drained_at,
            traffic.latency / 2.0,
            LATENCY_SAMPLES,
            fleet.now,
        );
        let is_fresh = seconds(limit.drained_at, fleet.now) > budget;
        let timed_out = calls.share(fleet.timeouts(&calls, target)) * f64::from(is_fresh);
        let latency = calls.latency.get().unwrap_or(traffic.latency.min(target));
        (latency + timed_out * (budget - latency).max(0.0), timed_out)
    }

    /// Moves the rate towards the target latency. `time`: the seconds since the last step.
    pub(super) fn step(&mut self, limit: &Limit, fleet: &Fleet, time: f64) -> (f64, Pressure) {
        let Fleet { traffic, now, .. } = *fleet;
        let since = limit.drained_at.max(limit.since);
        let measured = traffic.last_since(limit.since, 0.0, QUICK_SAMPLES, now).latency;
        if let Some(latency) = measured.get().filter(|_| measured.count >= LATENCY_SAMPLES) {
            self.lowest = self.lowest.min(latency);
            self.is_settled |= seconds(since, now) > MEMORY * (latency + LAG);
        }
        let (target, (latency, timed_out)) = (self.target(fleet), self.latency(limit, fleet));
        let drains = self.drains(limit, fleet, time, timed_out > MOST);
        let calls = traffic.last_since(since, time, LATENCY_SAMPLES, now);
        // The dependency also serves the calls that have timed out.
        let answers =
            calls.rate(calls.ended() - fleet.timeouts(&calls, target)) / (1.0 - timed_out.min(MOST));
        let room = target / latency;
        let is_overloaded = room * NOISE.sqrt() < 1.0;
        // The answers are the capacity only while a queue waits, and its callers do too.
        let is_full =
            room * NOISE * NOISE < 1.0 && timed_out < MANY_TIMEOUTS && calls.samples >= LATENCY_SAMPLES;
        let least = if room > 1.0 && traffic.rise.is_none() {
            (MOST_GROWTH * answers / limit.rate).max(1.0)
        } else if room > 1.0 && limit.relieved_for(now) > STEADY_TARGETS * target {
            room.min(MOST_GROWTH * answers / limit.rate).max(1.0)
        } else if !is_overloaded || (!is_full && (drains || seconds(since, now) < latency + LAG)) {
            1.0
        } else {
            0.0
        };
        // wanted = answers * (target / latency)^GAIN
        // rate   = rate + (wanted - rate) * time / memory
        let wanted = (answers * room.powf(GAIN)).max(least * limit.rate);
        let memory = (latency.max(traffic.usual_latency()) + LAG) * if is_full { 1.0 } else { MEMORY };
        // A rate that has filled the queue until calls time out is too high.
        let is_too_high = timed_out > MOST && !limit.drains();
        let cut = if is_too_high { BELOW_CAPACITY } else { 1.0 };
        let rate = cut * limit.rate + (wanted - limit.rate) * (time / memory).min(1.0);
        match (drains, is_overloaded) {
            (true, _) => (rate, Pressure::Draining),
            (_, true) => (rate, Pressure::Overloaded),
            _ => (rate, Pressure::Relieved),
        }
    }

    /// Whether the queue is so long that new calls would time out. A call that has timed out no
    /// longer runs in its client, but it stays in the queue.
    fn drains(&mut self, limit: &Limit, fleet: &Fleet, time: f64, most_time_out: bool) -> bool {
        let target = self.target(fleet);
        let (fit, new) = (limit.rate * target, fleet.traffic.last(time, 0.0, fleet.now));
        let added = new.rate(fleet.timeouts(&new, target)) - BELOW_CAPACITY * limit.rate;
        let least = if most_time_out { fit } else { 0.0 };
        self.hidden = (self.hidden + added * time).clamp(least, QUEUE_TIMEOUTS * fit);
        // One client can state any number of calls, but one quick success shows a short queue.
        if new.latency.get().is_some_and(|latency| NOISE * latency < target) && !most_time_out {
            self.hidden = 0.0;
            return false;
        }
        let queued = fleet.demand.running + 2.0 * self.hidden;
        match limit.drains() {
            true => queued > fit,
            false => exceeds(queued, OVERFULL * fit),
        }
    }

    pub(super) fn admit(self, limit: &Limit, rate: f64, fleet: &Fleet) -> Admitted {
        let (target, (latency, _)) = (self.target(fleet), self.latency(limit, fleet));
        // paced = rate * (target + LAG) / (latency + LAG)
        // A concurrency limit slows the calls like this by itself, and without the lag.
        let paced = rate * (target + LAG) / (latency + LAG);
        (paced, fleet.demand.running(rate * target, target, paced))
    }
}
