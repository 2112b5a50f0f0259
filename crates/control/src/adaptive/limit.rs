//! Begins a limit, lets its law move the rate, and ends it.
//!
//! A limit is *pressed* while the sign of too much load lasts. Its rate then falls, and the sign
//! must go before the successes do. Otherwise load is not the cause, and the limit is *futile*.

use brama_core::ClusterTime;
use brama_core::shedding::RunningLimit;

use super::queue::Queue;
use super::refusals::Refusal;
use super::traffic::Traffic;
use super::{Fleet, after, queue, ramp, refusals, seconds};
use crate::judge::Judge;

/// The time between two steps is at least this, and a quarter of the latency. Each step can send a
/// view to each client, so it also grows with them.
const STEP_TIME: f64 = 0.15;
const VIEWS_PER_SECOND: f64 = 10_000.0;
/// After a stop, the rate begins at this part of the capacity, or else of the demand. The law of a
/// queue needs only half of the latter, because it admits more while calls are quick.
const OF_CAPACITY: f64 = 0.85;
const OF_DEMAND: f64 = 0.4;
/// A lower rate needs no gentle start.
const LIGHT_LOAD: f64 = 40.0;
/// The limit ends at this multiple of the demand, or of the answers if callers retry rejections.
const ABOVE_DEMAND: f64 = 1.3;
const ABOVE_ANSWERS: f64 = 4.0;
/// The limit is futile if it stays pressed, and the successes fall to this part of their best.
const FUTILE_PART: f64 = 0.6;
/// Each measurement of that has these picked successes. After this many calls in a row, or as many
/// seconds, it does with any.
const TRIAL_PICKS: f64 = 16.0;
const TRIAL_CALLS: f64 = 3.0;
/// While the dependency needs a break, this part of the rate passes.
const DRAINING: f64 = 0.2;
/// The rate does not fall below one call in this time, or in the time of a call.
const LONGEST_GAP: f64 = 3.0;
/// A rate of 0 could never grow.
const LEAST_RATE: f64 = 0.001;
/// A limit that is not pressed for this time, or for that of a call, has helped.
const RELIEF_TIME: f64 = 0.5;

#[derive(Debug)]
pub(super) struct Limit {
    law: Law,
    pub(super) rate: f64,
    pub(super) since: ClusterTime,
    stepped_at: ClusterTime,
    /// `None`: the fleet recovers from an outage.
    pressed_at: Option<ClusterTime>,
    /// The last step at which only a part of the rate passed.
    pub(super) drained_at: ClusterTime,
    trial: Option<Trial>,
}

/// What has happened since a limit is pressed.
#[derive(Clone, Copy, Debug)]
struct Trial {
    first_rate: f64,
    best_successes: f64,
    /// The start of the next measurement.
    measures_from: ClusterTime,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Law {
    Queue(Queue),
    Refusals(Refusal),
    Ramp,
}

pub(super) enum Step {
    Moves,
    /// The dependency answers this rate, and no more.
    IsFull {
        capacity: f64,
    },
    /// The limit is well above the demand.
    IsUnused,
    IsFutile,
}

/// What a law makes of the last calls.
pub(super) struct Change {
    pub(super) rate: f64,
    pub(super) is_pressed: bool,
    /// Whether the dependency needs a break to work again.
    pub(super) drains: bool,
}

impl Limit {
    fn new(law: Law, rate: f64, is_pressed: bool, now: ClusterTime) -> Self {
        Self {
            law,
            rate: rate.max(LEAST_RATE),
            since: now,
            stepped_at: now,
            pressed_at: is_pressed.then_some(now),
            drained_at: ClusterTime::ZERO,
            trial: None,
        }
    }

    /// A limit for a sign of too much load that the current one does not follow.
    pub(super) fn begin(current: Option<&Self>, fleet: &Fleet, judge: &Judge) -> Option<Self> {
        let is_pressed = |limit: &Self| limit.calm(fleet.now) <= fleet.traffic.latency.max(1.0);
        let (law, rate) = match current.and_then(Self::pressed_law) {
            Some(_) if current.is_some_and(is_pressed) => return None,
            Some(Law::Refusals(_)) => queue::begin(fleet, judge)?,
            Some(_) => refusals::begin(current, fleet, judge)?,
            None => (refusals::begin(current, fleet, judge))
                .or_else(|| queue::begin(fleet, judge))
                .or_else(|| ramp::begin(current, fleet, judge))?,
        };
        let rate = current.map_or(rate, |limit| rate.min(limit.rate));
        Some(Self::new(law, rate, true, fleet.now))
    }

    /// Continues with this rate, without a sign of load.
    pub(super) fn resume(rate: f64, capacity: Option<f64>, traffic: &Traffic, now: ClusterTime) -> Self {
        let law = match traffic.latency > 0.0 {
            true => Law::Queue(Queue::empty(traffic)),
            false => Law::Ramp,
        };
        Self::new(law, rate, capacity.is_some(), now)
    }

    pub(super) fn after_stop(capacity: Option<f64>, fleet: &Fleet) -> Self {
        // Long calls are reported late, so the demand seems low.
        let demand = fleet.wanted().max(fleet.traffic.usual_rate());
        let part = if fleet.traffic.latency > 0.0 {
            OF_DEMAND / 2.0
        } else {
            OF_DEMAND
        };
        let gentle = (part * demand).max(LIGHT_LOAD.min(demand));
        let rate = capacity.map_or(gentle, |capacity| OF_CAPACITY * capacity);
        Self::resume(rate, capacity, fleet.traffic, fleet.now)
    }

    pub(super) fn is_recovering(&self) -> bool {
        self.pressed_at.is_none()
    }

    /// Its law, unless the fleet only recovers from an outage.
    pub(super) fn pressed_law(&self) -> Option<Law> {
        self.pressed_at.map(|_| self.law)
    }

    /// The time since it was last pressed.
    pub(super) fn calm(&self, now: ClusterTime) -> f64 {
        seconds(self.pressed_at.unwrap_or(self.since), now)
    }

    /// See [`Adaptive::failures_of_load`](super::Adaptive::failures_of_load).
    pub(super) fn failures_of_load(&self, traffic: &Traffic, now: ClusterTime) -> f64 {
        let calls = traffic.last(traffic.latency, TRIAL_PICKS, now);
        self.pressed_at.map_or(0.0, |_| calls.share(calls.failures))
    }

    pub(super) fn next_step_at(&self, fleet: &Fleet) -> ClusterTime {
        let time = (fleet.traffic.latency / 4.0).max(fleet.demand.clients / VIEWS_PER_SECOND);
        after(self.stepped_at, time.max(STEP_TIME))
    }

    /// Moves the rate if a step is due. The first one is due at once.
    pub(super) fn step(&mut self, fleet: &Fleet) -> Step {
        let Fleet { traffic, now, .. } = *fleet;
        if now < self.next_step_at(fleet) && now > self.since {
            return Step::Moves;
        }
        let time = seconds(std::mem::replace(&mut self.stepped_at, now), now);
        let mut law = self.law;
        let Change {
            rate,
            is_pressed,
            drains,
        } = match &mut law {
            Law::Queue(queue) => queue.step(self, fleet, time),
            Law::Refusals(refusal) => refusals::step(self, *refusal, fleet, time),
            Law::Ramp => ramp::step(self, fleet, time),
        };
        self.law = law;
        self.rate =
            (rate.clamp(self.rate / 2.0, 2.0 * self.rate)).max(1.0 / traffic.latency.max(LONGEST_GAP));
        if drains {
            (self.pressed_at, self.drained_at, self.trial) = (Some(now), now, None);
            Step::Moves
        } else if is_pressed {
            self.pressed_at = Some(now);
            self.judge_trial(traffic, now)
        } else {
            if self.calm(now) > traffic.latency.max(RELIEF_TIME) {
                self.trial = None;
            }
            let spare = if self.is_recovering() { 1.0 } else { ABOVE_DEMAND };
            match self.rate < spare * fleet.wanted() {
                true => Step::Moves,
                false => Step::IsUnused,
            }
        }
    }

    /// Measures the successes of a limit that is pressed.
    fn judge_trial(&mut self, traffic: &Traffic, now: ClusterTime) -> Step {
        let trial = self.trial.get_or_insert(Trial {
            first_rate: self.rate,
            // The rate of a queue is that of its answers.
            best_successes: if matches!(self.law, Law::Queue(_)) {
                self.rate
            } else {
                0.0
            },
            measures_from: now,
        });
        let calls = traffic.last_since(trial.measures_from, f64::MAX, 0.0, now);
        let has_picks = calls.picks_of(calls.successes) >= TRIAL_PICKS;
        let needed = match has_picks {
            true => traffic.latency.max(RELIEF_TIME),
            false => TRIAL_CALLS * traffic.latency.max(1.0),
        };
        if calls.time < needed {
            return Step::Moves;
        }
        let capacity = calls.rate(calls.successes);
        (trial.best_successes, trial.measures_from) = (trial.best_successes.max(capacity), now);
        if capacity == 0.0 {
            Step::Moves
        } else if capacity < FUTILE_PART * trial.best_successes && self.rate < FUTILE_PART * trial.first_rate
        {
            Step::IsFutile
        } else {
            Step::IsFull { capacity }
        }
    }

    pub(super) fn drains(&self) -> bool {
        self.drained_at == self.stepped_at
    }

    /// The rate for the clients that obey only a share, and the limit of all others.
    pub(super) fn admit(&self, fleet: &Fleet) -> (f64, RunningLimit) {
        let rate = self.rate * if self.drains() { DRAINING } else { 1.0 };
        match self.law {
            Law::Queue(queue) => queue.admit(self, rate, fleet),
            _ => (rate, fleet.demand.rate(rate, fleet.traffic.latency)),
        }
    }
}

impl Fleet<'_> {
    /// Whether these clients speak for the fleet. One alone can be sick.
    pub(super) fn are_several(&self, clients: usize, judge: &Judge) -> bool {
        clients as f64
            >= self
                .demand
                .clients
                .min(2.0)
                .max(judge.circuit.policy.min_reporters.into())
    }

    /// The demand without the retries of rejected calls, which end when calls pass.
    fn wanted(&self) -> f64 {
        let last = self.traffic.last(0.0, TRIAL_PICKS, self.now);
        let calls = self.traffic.usual_rate().max(last.rate(last.ended()));
        self.demand.total.min(ABOVE_ANSWERS * calls)
    }
}
