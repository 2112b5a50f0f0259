//! Begins a limit, lets its formula move the rate, and ends it.
//!
//! A limit is *pressed* while the sign of too much load lasts. Its rate then falls.

use brama_core::ClusterTime;

use super::check::{LimitStatus, Waits};
use super::numbers::{BELOW_CAPACITY, CAREFUL_SAMPLES, LAG, PAUSE, QUICK_SAMPLES};
use super::queue::Queue;
use super::refusals::Refusal;
use super::streak::Streaks;
use super::tally::{Tally, Yield};
use super::traffic::Traffic;
use super::{Admitted, Fleet, after, queue, ramp, refusals, seconds};
use crate::evaluation::Evaluation;
use crate::tuning::OUTLIER;
use crate::{Reason, Rule};

/// The seconds between two steps of a formula are
/// `max(STEP_TIME, latency / 4, clients / VIEWS_PER_SECOND)`.
const STEP_TIME: f64 = 0.15;
/// The most views a second that the steps of one limit cause. Each step can send one to each
/// client.
pub(super) const VIEWS_PER_SECOND: f64 = 10_000.0;
/// After a stop without a known capacity, the rate begins at `OF_DEMAND * demand`. The formula of a
/// queue begins at half of that, because it admits more while calls are quick.
const OF_DEMAND: f64 = 0.4;
/// A rate of up to this many calls a second needs no ramp after a stop.
const LIGHT_LOAD: f64 = 40.0;
/// A limit ends when `rate >= ABOVE_DEMAND * demand`.
const ABOVE_DEMAND: f64 = 1.3;
/// The part of the rate that passes while a queue drains or a quota is blocked.
const DRAINING: f64 = 0.2;
/// The lowest rate, in calls a second. Laws multiply the rate, so 0 could never grow.
const LEAST_RATE: f64 = 0.001;

/// A rate of calls for the whole fleet, and the formula that moves it.
#[derive(Debug)]
pub(super) struct Limit {
    formula: Formula,
    pub(super) rate: f64,
    pub(super) since: ClusterTime,
    stepped_at: ClusterTime,
    /// The last step with a sign of too much load. `None`: the fleet recovers from an outage.
    overloaded_at: Option<ClusterTime>,
    /// The last step at which only a part of the rate passed.
    pub(super) drained_at: ClusterTime,
}

/// The limit that a formula proposes.
pub(super) struct Start {
    pub(super) formula: Formula,
    pub(super) rate: f64,
    pub(super) reason: Reason,
    /// The calls without a limit, if the formula has seen a steady state.
    pub(super) baseline: Option<Tally>,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Formula {
    Queue(Queue),
    Refusals(Refusal),
    Ramp,
}

/// What a formula makes of the last calls.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Pressure {
    Relieved,
    Overloaded,
    /// The dependency needs a break to work again.
    Draining,
}

impl Limit {
    pub(super) fn new(formula: Formula, rate: f64, is_overloaded: bool, now: ClusterTime) -> Self {
        Self {
            formula,
            rate: rate.max(LEAST_RATE),
            since: now,
            stepped_at: now,
            overloaded_at: is_overloaded.then_some(now),
            drained_at: ClusterTime::ZERO,
        }
    }

    /// The proposal for a sign of too much load that the current limit does not follow.
    pub(super) fn propose(
        current: Option<&Self>,
        streaks: &Streaks,
        waits: &Waits,
        fleet: &Fleet,
        evaluation: &Evaluation,
    ) -> Option<Start> {
        let free = |start: &Start| {
            start
                .baseline
                .map_or_else(|| fleet.last_yield(), Tally::best_yield)
        };
        let is_allowed = |start: &Start| waits.allows(start.reason.rule, free(start), fleet.now);
        let refused = |refusal| refusals::begin(refusal, streaks, fleet, evaluation).filter(is_allowed);
        let queue = || queue::begin(fleet, evaluation).filter(is_allowed);
        let is_overloaded = |limit: &Self| limit.relieved_for(fleet.now) <= fleet.traffic.latency.max(1.0);
        let ramp = || ramp::begin(current, fleet, evaluation).filter(is_allowed);
        let mut start = match current.map(Self::overload_formula) {
            // Refusals need a measurement without any limit.
            None => (refused(Refusal::Throttled).or_else(|| refused(Refusal::Failures)))
                .or_else(queue)
                .or_else(ramp),
            Some(None) => queue().or_else(ramp),
            Some(Some(Formula::Refusals(_))) if !current.is_some_and(is_overloaded) => queue(),
            Some(Some(_)) => None,
        }?;
        start.rate = current.map_or(start.rate, |limit| start.rate.min(limit.rate));
        Some(start)
    }

    /// Continues a limit at `rate`, without a sign of load.
    pub(super) fn resume(rate: f64, capacity: Option<f64>, traffic: &Traffic, now: ClusterTime) -> Self {
        let formula = match traffic.latency > 0.0 {
            true => Formula::Queue(Queue::empty(traffic)),
            false => Formula::Ramp,
        };
        Self::new(formula, rate, capacity.is_some(), now)
    }

    /// The ramp with which the fleet returns from a stop.
    pub(super) fn after_stop(capacity: Option<f64>, is_relapse: bool, fleet: &Fleet) -> Self {
        // Long calls are reported late, so the demand seems low.
        let demand = match fleet.traffic.usual_rate() {
            // A controller that has started during the stop knows only the calls of the trickle.
            0.0 => fleet.demand.total,
            usual => usual.max(fleet.wanted()),
        };
        let part = OF_DEMAND / if fleet.traffic.latency > 0.0 { 2.0 } else { 1.0 };
        let gentle = (part * demand).max(if is_relapse { 0.0 } else { LIGHT_LOAD.min(demand) });
        let rate = capacity.map_or(gentle, |capacity| BELOW_CAPACITY * capacity);
        Self::resume(rate, capacity, fleet.traffic, fleet.now)
    }

    pub(super) fn is_recovering(&self) -> bool {
        self.overloaded_at.is_none()
    }

    /// The formula of the limit. `None`: the fleet only recovers from an outage.
    pub(super) fn overload_formula(&self) -> Option<Formula> {
        self.overloaded_at.map(|_| self.formula)
    }

    /// The seconds since the limit was last pressed.
    pub(super) fn relieved_for(&self, now: ClusterTime) -> f64 {
        seconds(self.overloaded_at.unwrap_or(self.since), now)
    }

    pub(super) fn next_step_at(&self, fleet: &Fleet) -> ClusterTime {
        let time = (fleet.traffic.latency / 4.0).max(fleet.demand.clients / VIEWS_PER_SECOND);
        after(self.stepped_at, time.max(STEP_TIME))
    }

    /// Moves the rate if a step is due, as the first one is at once. A pressed limit measures the
    /// `capacity`. Returns whether the limit is unused: well above the demand.
    pub(super) fn step(&mut self, capacity: &mut Option<f64>, fleet: &Fleet) -> bool {
        let Fleet { traffic, now, .. } = *fleet;
        if now < self.next_step_at(fleet) && now > self.since {
            return false;
        }
        let time = seconds(std::mem::replace(&mut self.stepped_at, now), now);
        let mut formula = self.formula;
        let (rate, pressure) = match &mut formula {
            Formula::Queue(queue) => queue.step(self, fleet, time),
            Formula::Refusals(refusal) => refusals::step(self, *refusal, fleet, time),
            Formula::Ramp => ramp::step(self, fleet, time),
        };
        self.formula = formula;
        self.rate = (rate.clamp(self.rate / 2.0, 2.0 * self.rate)).max(1.0 / traffic.latency.max(PAUSE));
        if pressure == Pressure::Relieved {
            return self.rate >= fleet.wanted() * if self.is_recovering() { 1.0 } else { ABOVE_DEMAND };
        }
        self.overloaded_at = Some(now);
        let calls = traffic.last_since(
            self.since.max(self.drained_at),
            traffic.latency,
            QUICK_SAMPLES,
            now,
        );
        if pressure == Pressure::Draining {
            self.drained_at = now;
        } else if calls.samples_of(calls.successes) >= QUICK_SAMPLES / 2.0 {
            *capacity = Some(calls.rate(calls.successes));
        }
        false
    }

    /// What the [check](super::check) judges.
    pub(super) fn status(&self, fleet: &Fleet) -> LimitStatus {
        let Fleet { traffic, now, .. } = *fleet;
        // A queue that the limit keeps short shows only in the latency.
        let risen_at = traffic.rise.map(|_| traffic.succeeded_at);
        let has_relief = self.is_recovering() || self.relieved_for(now) > traffic.latency.max(LAG);
        LimitStatus {
            rate: self.rate,
            evidence_at: self.overloaded_at.max(risen_at).unwrap_or(self.since),
            is_falling: !has_relief && !self.drains(),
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

    pub(super) fn drains(&self) -> bool {
        self.drained_at == self.stepped_at
    }

    pub(super) fn admit(&self, fleet: &Fleet) -> Admitted {
        let rate = self.rate * if self.drains() { DRAINING } else { 1.0 };
        match self.formula {
            Formula::Queue(queue) => queue.admit(self, rate, fleet),
            _ => (rate, fleet.demand.rate(rate, fleet.traffic.latency)),
        }
    }
}

impl Fleet<'_> {
    /// Whether `clients` clients are enough to speak for the fleet. One alone can be sick.
    pub(super) fn are_several(&self, clients: usize, evaluation: &Evaluation) -> bool {
        let least = evaluation.circuit.policy.min_reporters;
        clients as f64 >= self.demand.clients.min(2.0).max(least.into())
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
