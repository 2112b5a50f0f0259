//! Keeps the queue of a dependency so short that calls take half of their budget.
//!
//! The *budget* of a call is its timeout, or twice `slow_call_duration` if that is less. A
//! dependency with a queue answers at its capacity, so the rate follows the answers. By Little's
//! formula, the fleet may then run that rate times the target latency.

use super::limit::{Formula, Limit, Pressure, Start, Step};
use super::numbers::{
    BELOW_CAPACITY, CAREFUL_SAMPLES, DIVIDED_RATE_PER_ANSWERS, LAG, MANY_TIMEOUTS_SHARE,
    MAX_RATE_PER_ANSWERS, MIN_EVIDENCE_CALLS, QUICK_SAMPLES, RATE_CUT,
};
use super::prediction::Prediction;
use super::tally::Tally;
use super::traffic::{Calls, RISE_FACTOR, Rise, Traffic};
use super::{Admitted, Fleet, seconds};
use crate::Rule;
use crate::evaluation::Evaluation;

/// The limit aims at `latency = TARGET_OF_BUDGET * budget`. A call then seldom times out, and the
/// queue is seldom empty.
const TARGET_OF_BUDGET: f64 = 0.5;
/// That part under a division. The calls of those who do not yield come at random and are hardly
/// limited, so the queue varies more.
const DIVIDED_TARGET_OF_BUDGET: f64 = 0.3;
/// Calls that usually take longer get the target
/// `min(ABOVE_USUAL * usual_latency, MAX_TARGET_OF_TIMEOUT * timeout)`.
const ABOVE_USUAL: f64 = 1.4;
/// The highest target, as a part of the timeout. The rest is room for the calls that take longer
/// than the mean.
const MAX_TARGET_OF_TIMEOUT: f64 = 0.75;
/// A longer queue does not make the dependency any busier. So under an overload, the target is at
/// most `max(LONGEST_TARGET, LONGEST_TARGET_LATENCIES * usual_latency)` seconds.
const LONGEST_TARGET: f64 = 2.5;
const LONGEST_TARGET_LATENCIES: f64 = 6.0;
/// Such a short queue is often empty by chance, above all if streams keep their workers for long.
/// So its rate grows only after this many seconds without an overload.
const SHORT_QUEUE_HOLD: f64 = 10.0;
/// If nothing is known of the budget, it is this multiple of the usual latency.
const GUESSED_BUDGET_LATENCIES: f64 = 8.0;
/// The shortest guessed budget, in seconds. Without it, the noise of very quick calls would look
/// like a queue.
const MIN_GUESSED_BUDGET: f64 = 1.0;
/// The fewest samples in a measured latency.
const LATENCY_SAMPLES: f64 = 6.0;
/// A measurement of the latency covers at least this part of the time of a call.
const LATENCY_WINDOW_CALLS: f64 = 0.5;
/// The first measurement of the answers covers at least the time of this many calls in a row.
const ANSWERS_WINDOW_CALLS: f64 = 2.0;
/// Two latencies count as equal if they differ by less than this factor.
pub(super) const LATENCY_NOISE: f64 = 1.2;
/// The share of timeouts that only a queue explains.
const QUEUE_TIMEOUTS_SHARE: f64 = 0.5;
/// New calls time out from `running = OVERFULL_FACTOR * rate * target` on.
const OVERFULL_FACTOR: f64 = 1.6;
/// The rate follows the answers with the time constant `RATE_MEMORY_DELAYS * (latency + LAG)`. A
/// shorter one would follow their noise.
const RATE_MEMORY_DELAYS: f64 = 3.0;
/// The rate aims at `answers * (target / latency)^GAIN`. A full dependency answers at its capacity,
/// so the first factor is the right rate, and the second corrects a queue that is too long or too
/// short.
const GAIN: f64 = 0.2;
/// A limit has drained the queue after `SETTLED_DELAYS * (latency + LAG)` seconds.
const SETTLED_DELAYS: f64 = 3.0;
/// Failures count as timeouts of a queue only while successes use this part of their own timeout.
const USED_TIMEOUT_SHARE: f64 = 0.5;
/// The hidden calls of a queue are assumed to leave it at this part of the limit's rate.
const HIDDEN_SERVED_SHARE: f64 = 0.85;
/// The most hidden calls, as a multiple of the calls that fit. Most dependencies drop the calls
/// beyond some length of their queue.
const MAX_HIDDEN_FACTOR: f64 = 3.0;
/// The number of running calls for which a hidden call counts in the length of the queue.
const HIDDEN_WEIGHT: f64 = 2.0;

/// The state of the formula for a queue.
#[derive(Clone, Copy, Debug)]
pub(super) struct Queue {
    /// The budget in seconds, for as long as no client states one.
    budget: f64,
    /// The calls that the dependency will serve, and that no client reports as running.
    hidden: f64,
    lowest: LowestLatency,
}

/// The lowest latency under a limit, in seconds.
#[derive(Clone, Copy, Debug)]
enum LowestLatency {
    /// The queue can still be draining.
    Provisional(f64),
    /// The limit has had the time to drain the queue, so this is the latency without a queue.
    Settled(f64),
}

impl LowestLatency {
    /// The state after a latency that was measured `age` seconds after the start or the last drain.
    fn after(self, latency: f64, age: f64) -> Self {
        match self {
            Self::Provisional(lowest) if age <= SETTLED_DELAYS * (latency + LAG) => {
                Self::Provisional(lowest.min(latency))
            }
            Self::Provisional(lowest) | Self::Settled(lowest) => Self::Settled(lowest.min(latency)),
        }
    }
}

/// The last calls under a limit.
#[derive(Clone, Copy)]
struct Measured {
    /// Their latency in seconds. A timeout counts with the whole budget.
    latency: f64,
    /// The share of them that has timed out in the queue.
    timed_out: f64,
}

/// What shows that a risen latency comes from a queue.
enum QueueCase {
    /// The latency nears the target, and so many calls run that the next ones will time out.
    WillTimeOut,
    /// Most calls time out already.
    TimesOut,
}

/// The calls since the latency began to rise.
struct Onset {
    /// The mean of the first latencies of the rise, in seconds.
    first_latency: f64,
    /// The latency that a limit would keep, in seconds.
    target: f64,
    /// The successes a second.
    answers: f64,
    /// The calls that run in the dependency.
    running: f64,
}

impl Fleet<'_> {
    /// The budget of a call in seconds. `None`: neither the clients nor the policy state one.
    fn stated_budget(&self) -> Option<f64> {
        let of_slow = self.demand.slow.map(|slow| slow / TARGET_OF_BUDGET);
        self.demand.timeout.into_iter().chain(of_slow).reduce(f64::min)
    }

    /// The latency that the limit keeps, for calls that need `usual` without a queue.
    fn target(&self, budget: f64, usual: f64) -> f64 {
        let most = MAX_TARGET_OF_TIMEOUT * self.demand.timeout.unwrap_or(f64::MAX);
        let of_usual = (ABOVE_USUAL * usual).min(most);
        let part = match self.demand.is_divided {
            true => DIVIDED_TARGET_OF_BUDGET,
            false => TARGET_OF_BUDGET,
        };
        of_usual.max(part * self.stated_budget().unwrap_or(budget))
    }

    /// Whether calls take longer than most clients wait, and are far from the timeouts of the
    /// others. The answers are then few because most calls time out, with or without a queue.
    pub(super) fn only_long_timeouts_succeed(&self) -> bool {
        let traffic = self.traffic;
        traffic.of_timeout < USED_TIMEOUT_SHARE
            && (self.demand.timeout).is_some_and(|timeout| traffic.last_latency > timeout)
    }

    /// The calls that have timed out in a queue.
    fn timeouts(&self, calls: &Calls, target: f64) -> f64 {
        let traffic = self.traffic;
        // If the successes are quick, or far from their own timeout, the others have another cause.
        if traffic.latency < target || traffic.of_timeout < USED_TIMEOUT_SHARE {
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
    let budget = fleet.stated_budget().unwrap_or(rise.longest);
    let last = traffic.last(latency * LATENCY_WINDOW_CALLS, LATENCY_SAMPLES, now);
    let answered = traffic.last_since(
        rise.since,
        ANSWERS_WINDOW_CALLS * latency,
        CAREFUL_SAMPLES,
        traffic.succeeded_at,
    );
    let samples = answered.samples_of(answered.successes);
    if samples < MIN_EVIDENCE_CALLS {
        return None;
    }
    // The measured time begins with the first answer, so `n` answers span `n - 1` gaps.
    let answers = answered.rate(answered.successes) * (samples - 1.0) / samples;
    // A quiet client reports its calls late. But in a queue, all that began after the last answered
    // one still run.
    let running = (demand.total * last.latency.get().unwrap_or(0.0)).max(demand.running);
    let onset = Onset {
        first_latency: rise.first.get()?,
        target: fleet.target(budget, traffic.usual_latency()),
        answers,
        running,
    };
    let has_queue = onset.case(fleet).is_some();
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
        prediction: Some(Prediction::new(running / answers, now)),
    })
}

impl Onset {
    /// `None`: the dependency can be only slower. It then has one latency, and answers as many
    /// calls as begin.
    fn case(&self, fleet: &Fleet) -> Option<QueueCase> {
        let is_rising = fleet.traffic.latency > LATENCY_NOISE * self.first_latency;
        if fleet.only_long_timeouts_succeed() {
            None
        } else if self.is_overfull(fleet) && is_rising {
            Some(QueueCase::WillTimeOut)
        } else if self.most_time_out(fleet) && (is_rising || fleet.demand.timeout.is_some()) {
            Some(QueueCase::TimesOut)
        } else {
            None
        }
    }

    /// Whether the running calls will take longer than a stated budget allows.
    fn is_overfull(&self, fleet: &Fleet) -> bool {
        let highest_latency = LATENCY_NOISE * fleet.traffic.latency;
        let fit = self.answers * (OVERFULL_FACTOR * self.target).max(highest_latency);
        fleet.stated_budget().is_some() && highest_latency > self.target && exceeds(self.running, fit)
    }

    /// Whether most calls time out. If calls are only slower, just the longest of them do.
    fn most_time_out(&self, fleet: &Fleet) -> bool {
        let ended = fleet.traffic.last(0.0, QUICK_SAMPLES, fleet.now);
        ended.share(fleet.timeouts(&ended, self.target)) > QUEUE_TIMEOUTS_SHARE
    }
}

/// Whether the latency has risen for most clients. A queue delays all, and a slow host only some.
fn most_clients_wait(rise: Rise, fleet: &Fleet, evaluation: &Evaluation) -> bool {
    let (mut answered, mut late) = (0, 0);
    for (_, client) in evaluation.clients() {
        if client.succeeded_at() >= Some(rise.since) && client.load.latency > 0.0 {
            answered += 1;
            late += usize::from(client.load.latency > RISE_FACTOR * fleet.traffic.usual_latency());
        }
    }
    late > answered - late && fleet.are_several(late, evaluation)
}

impl Queue {
    fn new(budget: f64, hidden: f64) -> Self {
        Self {
            budget,
            hidden,
            lowest: LowestLatency::Provisional(f64::MAX),
        }
    }

    /// The state for a dependency that returns from an outage.
    pub(super) fn empty(traffic: &Traffic) -> Self {
        Self::new(
            (GUESSED_BUDGET_LATENCIES * traffic.usual_latency()).max(MIN_GUESSED_BUDGET),
            0.0,
        )
    }

    /// The latency that this limit keeps, in seconds.
    fn target(self, limit: &Limit, fleet: &Fleet) -> f64 {
        let usual = match self.lowest {
            LowestLatency::Provisional(_) => fleet.traffic.usual_latency(),
            LowestLatency::Settled(lowest) => fleet.traffic.usual_latency().max(lowest),
        };
        let target = fleet.target(self.budget, usual);
        let longest = LONGEST_TARGET.max(LONGEST_TARGET_LATENCIES * fleet.traffic.usual_latency());
        match limit.is_recovering() {
            true => target,
            false => target.min(longest.max(ABOVE_USUAL * usual)),
        }
    }

    /// Measures the last calls. Calls from before the end of a drain say nothing about the current
    /// queue.
    fn measure(self, limit: &Limit, fleet: &Fleet) -> Measured {
        let budget = fleet.stated_budget().unwrap_or(self.budget);
        let (traffic, target) = (fleet.traffic, self.target(limit, fleet));
        let calls = traffic.last_since(
            limit.drained_at,
            traffic.latency * LATENCY_WINDOW_CALLS,
            LATENCY_SAMPLES,
            fleet.now,
        );
        let is_fresh = seconds(limit.drained_at, fleet.now) > budget;
        let timed_out = calls.share(fleet.timeouts(&calls, target)) * f64::from(is_fresh);
        let latency = calls.latency.get().unwrap_or(traffic.latency.min(target));
        Measured {
            latency: latency + timed_out * (budget - latency).max(0.0),
            timed_out,
        }
    }

    /// Moves the rate towards the target latency. `time`: the seconds since the last step.
    pub(super) fn step(&mut self, limit: &Limit, fleet: &Fleet, time: f64) -> Step {
        let Fleet { traffic, now, .. } = *fleet;
        let since = limit.drained_at.max(limit.since);
        let recent = traffic.last_since(limit.since, 0.0, QUICK_SAMPLES, now).latency;
        if let Some(latency) = recent.get().filter(|_| recent.count >= LATENCY_SAMPLES) {
            self.lowest = self.lowest.after(latency, seconds(since, now));
        }
        let target = self.target(limit, fleet);
        let Measured { latency, timed_out } = self.measure(limit, fleet);
        let most_time_out = timed_out > QUEUE_TIMEOUTS_SHARE;
        let room = target / latency;
        let is_above_target = room * LATENCY_NOISE.sqrt() < 1.0;

        // One client can state any number of calls, but one quick success shows a short queue.
        let new = traffic.last(time, 0.0, now);
        let is_short = !most_time_out
            && new
                .latency
                .get()
                .is_some_and(|latency| LATENCY_NOISE * latency < target);
        self.hidden = match is_short {
            true => 0.0,
            false => self.hidden_after(&new, time, most_time_out, limit, fleet),
        };
        let pressure = if !is_short && self.must_drain(limit, fleet) {
            Pressure::Draining
        } else if is_above_target {
            Pressure::Overloaded
        } else {
            Pressure::Relieved
        };

        let calls = traffic.last_since(since, time, LATENCY_SAMPLES, now);
        // The dependency also serves the calls that have timed out.
        let answers = calls.rate(calls.ended() - fleet.timeouts(&calls, target))
            / (1.0 - timed_out.min(QUEUE_TIMEOUTS_SHARE));
        // The answers are the capacity only while a queue waits, and its callers do too.
        let is_full = room * LATENCY_NOISE * LATENCY_NOISE < 1.0
            && timed_out < MANY_TIMEOUTS_SHARE
            && calls.samples >= LATENCY_SAMPLES;
        // During a drain and soon after it, the answers are those of a lower rate.
        let answers_lag = pressure == Pressure::Draining || seconds(since, now) < latency + LAG;
        let least = if is_above_target && (is_full || !answers_lag) {
            0.0
        } else if room > 1.0 && traffic.rise.is_none() {
            // The latency is the usual one, so the rate grows as far as the answers allow.
            let factor = match fleet.demand.is_divided {
                true => DIVIDED_RATE_PER_ANSWERS,
                false => MAX_RATE_PER_ANSWERS,
            };
            limit.rate.max(factor * answers)
        } else {
            limit.rate
        };

        // wanted = answers * (target / latency)^GAIN
        // rate   = rate + (wanted - rate) * time / memory
        let wanted = (answers * room.powf(GAIN)).max(least);
        let is_shortened = target < fleet.target(self.budget, traffic.usual_latency());
        let holds = is_shortened && limit.relieved_for(now) < SHORT_QUEUE_HOLD;
        let wanted = if holds { wanted.min(limit.rate) } else { wanted };
        let delay = latency.max(traffic.usual_latency()) + LAG;
        let memory = if is_full {
            delay
        } else {
            delay * RATE_MEMORY_DELAYS
        };
        // A rate that has filled the queue until calls time out is too high.
        let cut = if most_time_out { RATE_CUT } else { 1.0 };
        let rate = cut * limit.rate + (wanted - limit.rate) * (time / memory).min(1.0);
        Step { rate, pressure }
    }

    /// The hidden calls after `time` further seconds with the calls `new`. A call that has timed
    /// out no longer runs in its client, but it stays in the queue.
    fn hidden_after(self, new: &Calls, time: f64, most_time_out: bool, limit: &Limit, fleet: &Fleet) -> f64 {
        let target = self.target(limit, fleet);
        let fit = limit.rate * target;
        let added = new.rate(fleet.timeouts(new, target)) - HIDDEN_SERVED_SHARE * limit.rate;
        let least = if most_time_out { fit } else { 0.0 };
        (self.hidden + added * time).clamp(least, MAX_HIDDEN_FACTOR * fit)
    }

    /// Whether the queue is so long that new calls would time out.
    fn must_drain(self, limit: &Limit, fleet: &Fleet) -> bool {
        let fit = limit.rate * self.target(limit, fleet);
        let queued = fleet.demand.running + HIDDEN_WEIGHT * self.hidden;
        exceeds(queued, OVERFULL_FACTOR * fit)
    }

    /// What a limit with this formula admits at `rate`.
    pub(super) fn admitted(self, limit: &Limit, rate: f64, fleet: &Fleet) -> Admitted {
        let target = self.target(limit, fleet);
        let latency = self.measure(limit, fleet).latency;
        // paced = rate * (target + LAG) / (latency + LAG)
        // A concurrency limit slows the calls like this by itself, and without the lag.
        let paced = rate * (target + LAG) / (latency + LAG);
        Admitted {
            rate: paced,
            limit: fleet.demand.running(rate * target, target, paced),
        }
    }
}
