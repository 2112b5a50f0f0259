//! The life cycle of a limit: it begins, a formula adjusts its rate, and it ends.
//!
//! The dependency counts as *saturated* (`overloaded`) while the signal that began the limit lasts,
//! such as a queue or refused calls. During that time, the rate falls.

use brama_core::ClusterTime;

use super::check::LimitStatus;
use super::numbers::{
    BELOW_CAPACITY, CAREFUL_SAMPLES, LAG, OWN_PAUSE_TIME, QUICK_SAMPLES, RETRY_TIME, STEP_VIEWS_PER_SECOND,
};
use super::prediction::Prediction;
use super::queue::Queue;
use super::refusals::Refusal;
use super::streak::Streaks;
use super::tally::{Tally, Yield};
use super::traffic::Traffic;
use super::waits::Waits;
use super::{Admitted, Fleet, after, queue, ramp, refusals, seconds};
use crate::evaluation::Evaluation;
use crate::tuning::OUTLIER;
use crate::{Reason, Rule};

/// The shortest time between two steps of a formula, in seconds. Each step can be a decision, and a
/// view for each client.
const MIN_STEP_TIME: f64 = 0.15;
/// The most steps in the time of one call. The effect of a step shows only when its calls end.
const STEPS_PER_CALL: f64 = 4.0;
/// The largest factor by which one step raises or lowers the rate. So one wrong measurement cannot
/// move the rate far.
const MAX_STEP_FACTOR: f64 = 2.0;
/// A step leaves at least one call in this many seconds, or in the time of a call. Without calls,
/// the formula would learn nothing.
const LONGEST_GAP: f64 = OWN_PAUSE_TIME;
/// After a stop without a known capacity, a ramp begins at this part of the demand.
const RAMP_OF_DEMAND: f64 = 0.4;
/// After a stop without a known capacity, the formula of a queue begins at this part of the demand.
/// It is lower than [`RAMP_OF_DEMAND`], because that formula admits more while calls are quick.
const QUEUE_OF_DEMAND: f64 = 0.2;
/// A rate of up to this many calls a second needs no ramp after a stop.
const LIGHT_LOAD: f64 = 40.0;
/// After an overload, a limit ends when `rate >= ABOVE_DEMAND * demand`. The limit then has no
/// effect, even on a demand that varies.
const ABOVE_DEMAND: f64 = 1.3;
/// An unused limit stays for this many seconds if a background service yields under it. It rejects
/// nothing then, and a small quota would refuse many calls until the next limit begins.
const BACKGROUND_RELIEF_TIME: f64 = 30.0;
/// The part of the rate that passes while a queue drains or a quota is blocked. Those calls show
/// when the dependency works again.
const DRAINING_SHARE: f64 = 0.2;
/// The lowest first rate, in calls a second. Formulas multiply the rate, so 0 could never grow.
const LEAST_RATE: f64 = 0.001;
/// The fewest sampled successes from which a step takes the capacity. Fewer would give a rate by
/// chance.
const CAPACITY_SAMPLES: f64 = 6.0;
/// The fewest failing clients that speak for a fleet. One alone can be sick.
const SEVERAL_CLIENTS: f64 = 2.0;

/// A rate of calls for the whole fleet, and the formula that moves it.
#[derive(Debug)]
pub(super) struct Limit {
    formula: Formula,
    pub(super) rate: f64,
    pub(super) since: ClusterTime,
    stepped_at: ClusterTime,
    purpose: Purpose,
    /// The last step at which only a part of the rate passed. Zero: there was none.
    pub(super) drained_at: ClusterTime,
}

/// Why a limit exists.
#[derive(Clone, Copy, Debug)]
enum Purpose {
    /// The fleet returns from an outage, and has seen no sign of too much load.
    Recovery,
    /// The dependency has been overloaded, last at this step.
    Overload { seen_at: ClusterTime },
}

/// The limit that a formula proposes.
pub(super) struct Start {
    pub(super) formula: Formula,
    pub(super) rate: f64,
    pub(super) reason: Reason,
    /// The calls without a limit, if the formula has seen a steady state.
    pub(super) baseline: Option<Tally>,
    /// What the running calls must show, if the sign is a queue.
    pub(super) prediction: Option<Prediction>,
}

/// The computation that moves the rate.
#[derive(Clone, Copy, Debug)]
pub(super) enum Formula {
    Queue(Queue),
    Refusals(Refusal),
    Ramp,
}

pub(super) struct Step {
    /// The next rate, in calls a second.
    pub(super) rate: f64,
    pub(super) pressure: Pressure,
}

/// What a formula makes of the last calls.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Pressure {
    /// There is no sign of too much load.
    Relieved,
    Overloaded,
    /// The dependency needs a break to work again.
    Draining,
}

/// Whether a limit still has a use.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Usage {
    Needed,
    /// The rate is above the demand.
    Unused,
}

impl Limit {
    fn new(formula: Formula, rate: f64, purpose: Purpose, now: ClusterTime) -> Self {
        Self {
            formula,
            rate: rate.max(LEAST_RATE),
            since: now,
            stepped_at: now,
            purpose,
            drained_at: ClusterTime::ZERO,
        }
    }

    /// The limit for a sign of too much load that is seen now.
    pub(super) fn for_overload(formula: Formula, rate: f64, now: ClusterTime) -> Self {
        Self::new(formula, rate, Purpose::Overload { seen_at: now }, now)
    }

    /// The proposal for a sign of too much load that the current limit does not follow.
    pub(super) fn propose(
        current: Option<&Self>,
        streaks: &Streaks,
        waits: &Waits,
        fleet: &Fleet,
        evaluation: &Evaluation,
    ) -> Option<Start> {
        let is_allowed = |start: &Start| {
            let free = start
                .baseline
                .map_or_else(|| fleet.last_yield(), Tally::best_yield);
            waits.allows(start.reason.rule, free, fleet.now)
        };
        let refused = |refusal| refusals::begin(refusal, streaks, fleet, evaluation).filter(is_allowed);
        let queue = || queue::begin(fleet, evaluation).filter(is_allowed);
        let ramp = || ramp::begin(current, fleet, evaluation).filter(is_allowed);
        let Some(limit) = current else {
            // Refusals need a measurement without any limit.
            return refused(Refusal::Throttled)
                .or_else(|| refused(Refusal::Failures))
                .or_else(queue)
                .or_else(ramp);
        };
        // A limit for an overload keeps its formula until it ends.
        if !limit.is_recovering() {
            return None;
        }
        let mut start = queue().or_else(ramp)?;
        start.rate = start.rate.min(limit.rate);
        Some(start)
    }

    /// Continues a limit at `rate`, without a new sign of load. `capacity`: that of the incident,
    /// if it has had an overload.
    pub(super) fn resume(rate: f64, capacity: Option<f64>, traffic: &Traffic, now: ClusterTime) -> Self {
        let formula = match traffic.latency > 0.0 {
            true => Formula::Queue(Queue::empty(traffic)),
            false => Formula::Ramp,
        };
        match capacity {
            Some(_) => Self::for_overload(formula, rate, now),
            None => Self::new(formula, rate, Purpose::Recovery, now),
        }
    }

    /// The ramp with which the fleet returns from a stop.
    pub(super) fn after_stop(capacity: Option<f64>, fleet: &Fleet) -> Self {
        // Long calls are reported late, so the demand seems low.
        let demand = match fleet.traffic.usual_rate() {
            // A controller that has started during the stop knows only the calls of the probe
            // traffic.
            0.0 => fleet.demand.total,
            usual => usual.max(fleet.wanted()),
        };
        let part = if fleet.traffic.latency > 0.0 {
            QUEUE_OF_DEMAND
        } else {
            RAMP_OF_DEMAND
        };
        let gentle = (part * demand).max(LIGHT_LOAD.min(demand));
        let rate = capacity.map_or(gentle, |capacity| BELOW_CAPACITY * capacity);
        Self::resume(rate, capacity, fleet.traffic, fleet.now)
    }

    /// Whether the fleet only recovers from an outage.
    pub(super) fn is_recovering(&self) -> bool {
        self.overloaded_at().is_none()
    }

    /// The last step with a sign of too much load. `None`: the fleet only recovers from an outage.
    fn overloaded_at(&self) -> Option<ClusterTime> {
        match self.purpose {
            Purpose::Recovery => None,
            Purpose::Overload { seen_at } => Some(seen_at),
        }
    }

    /// The formula of the limit. `None`: the fleet only recovers from an outage.
    pub(super) fn overload_formula(&self) -> Option<Formula> {
        self.overloaded_at().map(|_| self.formula)
    }

    /// The seconds since the last sign of too much load, or else since the limit began.
    pub(super) fn relieved_for(&self, now: ClusterTime) -> f64 {
        seconds(self.overloaded_at().unwrap_or(self.since), now)
    }

    /// When the formula moves the rate next.
    pub(super) fn next_step_at(&self, fleet: &Fleet) -> ClusterTime {
        let time = (fleet.traffic.latency / STEPS_PER_CALL).max(fleet.demand.clients / STEP_VIEWS_PER_SECOND);
        after(self.stepped_at, time.max(MIN_STEP_TIME))
    }

    /// Moves the rate if a step is due, as the first one is at once. During an overload, it also
    /// measures the `capacity`.
    pub(super) fn step(&mut self, capacity: &mut Option<f64>, fleet: &Fleet) -> Usage {
        let Fleet { traffic, now, .. } = *fleet;
        if now < self.next_step_at(fleet) && now > self.since {
            return Usage::Needed;
        }
        let time = seconds(self.stepped_at, now);
        self.stepped_at = now;
        let mut formula = self.formula;
        let Step { rate, pressure } = match &mut formula {
            Formula::Queue(queue) => queue.step(self, fleet, time),
            Formula::Refusals(refusal) => refusals::step(self, *refusal, fleet, time),
            Formula::Ramp => ramp::step(self, fleet, time),
        };
        self.formula = formula;
        let least = 1.0 / traffic.latency.max(LONGEST_GAP);
        self.rate = rate
            .clamp(self.rate / MAX_STEP_FACTOR, MAX_STEP_FACTOR * self.rate)
            .max(least);
        match pressure {
            Pressure::Relieved => {
                // A divided limit seldom fills the queue, so its last measurement can be old.
                if let Some(known) = capacity.as_mut().filter(|_| fleet.demand.is_divided) {
                    let calls = traffic.last(RETRY_TIME, CAREFUL_SAMPLES, now);
                    *known = known.max(calls.rate(calls.successes));
                }
                return self.usage(fleet);
            }
            Pressure::Overloaded => *capacity = self.measured_capacity(fleet).or(*capacity),
            Pressure::Draining => self.drained_at = now,
        }
        self.purpose = Purpose::Overload { seen_at: now };
        Usage::Needed
    }

    fn usage(&self, fleet: &Fleet) -> Usage {
        let unused_from = match self.purpose {
            Purpose::Recovery => fleet.wanted(),
            Purpose::Overload { .. } => fleet.wanted() * ABOVE_DEMAND,
        };
        let wait = if fleet.demand.has_background {
            BACKGROUND_RELIEF_TIME
        } else {
            RETRY_TIME
        };
        let job_may_return = fleet.demand.is_divided && self.relieved_for(fleet.now) < wait;
        if self.rate >= unused_from && !job_may_return {
            Usage::Unused
        } else {
            Usage::Needed
        }
    }

    /// The successes a second since the last drain. `None`: they are too few.
    fn measured_capacity(&self, fleet: &Fleet) -> Option<f64> {
        let Fleet { traffic, now, .. } = *fleet;
        let calls = traffic.last_since(
            self.since.max(self.drained_at),
            traffic.latency,
            QUICK_SAMPLES,
            now,
        );
        (calls.samples_of(calls.successes) >= CAPACITY_SAMPLES).then(|| calls.rate(calls.successes))
    }

    /// What the [check](super::check) needs to know of the limit.
    pub(super) fn status(&self, fleet: &Fleet) -> LimitStatus {
        let Fleet { traffic, now, .. } = *fleet;
        // A queue that the limit keeps short shows only in the latency.
        let risen_at = traffic.rise.map(|_| traffic.succeeded_at);
        let has_relief = self.is_recovering() || self.relieved_for(now) > traffic.latency.max(LAG);
        LimitStatus {
            rate: self.rate,
            evidence_at: self.overloaded_at().max(risen_at).unwrap_or(self.since),
            is_falling: !has_relief && !self.is_draining(),
        }
    }

    /// The figures behind the rate, for the log.
    pub(super) fn reason(&self, rule: Rule, fleet: &Fleet) -> Reason {
        let last = fleet.traffic.last(0.0, QUICK_SAMPLES, fleet.now);
        rule.with([
            ("rate", self.rate),
            ("demand", fleet.demand.total),
            ("latency", fleet.traffic.latency),
            ("failure_rate", last.failure_rate()),
            ("unpressed_for", self.relieved_for(fleet.now)),
        ])
    }

    /// Whether its formula keeps a queue short.
    pub(super) fn is_for_queue(&self) -> bool {
        matches!(self.formula, Formula::Queue(_))
    }

    /// Whether the latest step drains.
    pub(super) fn is_draining(&self) -> bool {
        self.drained_at == self.stepped_at
    }

    /// The calls a second that pass now.
    pub(super) fn admitted_rate(&self) -> f64 {
        self.rate * if self.is_draining() { DRAINING_SHARE } else { 1.0 }
    }

    /// What the limit admits now.
    pub(super) fn admitted(&self, fleet: &Fleet) -> Admitted {
        self.admitted_at(self.admitted_rate(), fleet)
    }

    /// What its formula admits if `rate` calls a second pass.
    pub(super) fn admitted_at(&self, rate: f64, fleet: &Fleet) -> Admitted {
        match self.formula {
            Formula::Queue(queue) => queue.admitted(self, rate, fleet),
            Formula::Refusals(_) | Formula::Ramp => Admitted {
                rate,
                limit: fleet.demand.rate(rate, fleet.traffic.latency),
            },
        }
    }
}

impl Fleet<'_> {
    /// Whether `clients` clients are enough to speak for the fleet.
    pub(super) fn are_several(&self, clients: usize, evaluation: &Evaluation) -> bool {
        let least = evaluation.circuit.policy.min_reporters;
        clients as f64 >= self.demand.clients.min(SEVERAL_CLIENTS).max(least.into())
    }

    /// Whether several clients have failed within the last `time` seconds and `samples` samples.
    pub(super) fn several_fail(&self, time: f64, samples: f64, evaluation: &Evaluation) -> bool {
        let time = self.traffic.last(time, samples, self.now).time;
        let failing =
            (evaluation.clients()).filter(|(_, client)| seconds(client.failed_at, self.now) <= time);
        self.are_several(failing.count(), evaluation)
    }

    /// What the dependency has just served.
    pub(super) fn last_yield(&self) -> Yield {
        let last = self.traffic.last(self.traffic.latency, CAREFUL_SAMPLES, self.now);
        Yield {
            rate: last.rate(last.successes),
            share: last.share(last.successes),
        }
    }

    /// The demand without the retries of rejected calls, which end when calls pass.
    fn wanted(&self) -> f64 {
        let last = self.traffic.last(0.0, QUICK_SAMPLES, self.now);
        let calls = self.traffic.usual_rate().max(last.rate(last.ended()));
        self.demand.total.min(OUTLIER * calls)
    }
}
