//! Begins a limit, moves its rate, and ends it.
//!
//! The rate falls while a *signal* is above its target, and rises otherwise. If a lower rate only
//! costs successes and leaves the signal as it is, load is not the cause. The target then moves
//! above the signal for a while, and the limit ends.

use brama_core::ClusterTime;

use super::allot::Demands;
use super::seconds;
use super::traffic::{Round, Traffic};

/// The targets of the signals. With half of its budget, a call seldom times out, and the queue is
/// seldom empty. A few refused calls show that a quota is used up.
const TARGETS: [f64; 3] = [0.5, 0.05, 0.6];
/// How long a target stays above a signal that limiting did not help, in milliseconds.
const FUTILE_MS: u64 = 60_000;
/// Limiting is judged when the calls have fallen to this part, by at least these picks.
const TRIAL_PART: f64 = 0.65;
const TRIAL_PICKS: f64 = 20.0;
/// A limit begins when a new call would use this part of its budget.
const FULL_QUEUE: f64 = 0.6;
/// A latency that has risen is a queue only if it goes on rising, by this factor.
const RISING: f64 = 1.2;
/// The share of timeouts that is no chance.
const MANY_TIMEOUTS: f64 = 0.1;
/// The part of an error that the rate corrects in the time of one call. More would oscillate.
const GAIN: f64 = 0.2;
/// How much the rate rises in a second if no latency guides it. That doubles in each [`HASTE`].
const GROWTH: f64 = 0.06;
const HASTE: f64 = 2.0;
/// After a stop, the rate begins at this part of the capacity, or else of the demand.
const OF_CAPACITY: f64 = 0.85;
const OF_DEMAND: f64 = 0.4;
/// A lower rate needs no gentle start.
const LIGHT_LOAD: f64 = 20.0;
/// The limit ends at this multiple of the demand.
const HEADROOM: f64 = 1.3;

/// A sign of too much load.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Signal {
    /// The part of their budget that calls use.
    Queue,
    /// The share of the calls that get a 429.
    Throttled,
    /// The share of the calls that fail.
    Failures,
}

/// The targets that are above the [`TARGETS`].
#[derive(Debug, Default)]
pub(super) struct Targets {
    /// After a futile limit, each with its end.
    raised: [Option<(f64, ClusterTime)>; 3],
    /// Calls that need most of their budget without any queue.
    of_long_calls: f64,
}

#[derive(Debug)]
pub(super) struct Search {
    pub(super) rate: f64,
    /// `None`: the fleet recovers from an outage.
    signal: Option<Signal>,
    /// When the signal was last above its target.
    pressed_at: ClusterTime,
    /// Since the signal is above its target: the first picks, and the newest.
    trial: [Round; 2],
    /// The rate before that.
    tried_from: f64,
    /// The rate at which a quota has begun to refuse all calls, and whether it ever has.
    blocked_at: Option<f64>,
    was_blocked: bool,
}

impl Signal {
    fn of(self, round: &Round) -> Option<f64> {
        match self {
            Self::Queue => round
                .of_budget
                .get()
                .or(round.slow.get().map(|slow| 0.4 + 0.5 * slow.min(1.0))),
            Self::Throttled => Some(round.share(round.throttled)),
            Self::Failures => Some(round.share(round.failures)),
        }
    }
}

impl Targets {
    fn of(&self, signal: Signal) -> f64 {
        let target = self.raised[signal as usize].map_or(TARGETS[signal as usize], |(target, _)| target);
        if signal == Signal::Queue {
            target.max(self.of_long_calls)
        } else {
            target
        }
    }

    pub(super) fn update(&mut self, traffic: &Traffic, now: ClusterTime) {
        self.of_long_calls = traffic
            .budget
            .map_or(0.0, |budget| HEADROOM * traffic.usual_latency / budget);
        for target in &mut self.raised {
            target.take_if(|(_, until)| *until <= now);
        }
    }
}

impl Search {
    pub(super) fn new(signal: Option<Signal>, rate: f64, now: ClusterTime) -> Self {
        Self {
            rate,
            signal,
            pressed_at: now,
            trial: Default::default(),
            tried_from: rate,
            blocked_at: None,
            was_blocked: false,
        }
    }

    pub(super) fn after_stop(capacity: Option<f64>, demand: f64, now: ClusterTime) -> Self {
        let rate = capacity.map_or((OF_DEMAND * demand).max(LIGHT_LOAD), |capacity| {
            OF_CAPACITY * capacity
        });
        Self::new(capacity.map(|_| Signal::Queue), rate, now)
    }

    /// The limit that a round of a free circuit calls for.
    pub(super) fn begin(
        round: &Round,
        traffic: &Traffic,
        demands: &Demands,
        targets: &Targets,
        now: ClusterTime,
    ) -> Option<Self> {
        let exceeds = |signal: Signal| signal.of(round).is_some_and(|value| value > targets.of(signal));
        let is_no_chance = |calls| round.share(calls) * round.picks > 1.5;
        let times_out = round.share(round.timeouts) >= MANY_TIMEOUTS && is_no_chance(round.timeouts);
        let has_queue = traffic
            .risen
            .zip(traffic.budget)
            .is_some_and(|((first, since), budget)| {
                let answers = if since.picks > 2.0 {
                    since.rate(since.successes)
                } else {
                    traffic.answers
                };
                let fit = FULL_QUEUE * budget * answers * targets.of(Signal::Queue) / TARGETS[0];
                let is_full = traffic.latency > RISING * first
                    && (demands.running > (fit + fit.sqrt()).max(RISING * answers * traffic.latency)
                        || (traffic.latency > RISING * RISING * first
                            && exceeds(Signal::Queue)
                            && traffic
                                .timeout
                                .is_some_and(|timeout| traffic.latency > FULL_QUEUE * timeout)));
                // If the successes are far from their own timeout, only impatient clients time out.
                if times_out {
                    traffic.latency > budget * targets.of(Signal::Queue) && traffic.of_timeout > TARGETS[0]
                } else {
                    is_full
                }
            });
        let is_slow = round.of_budget.get().is_none()
            && round.slow.get() > Some(0.3)
            && exceeds(Signal::Queue)
            && round.picks > 1.0;
        let (signal, rate) = if exceeds(Signal::Throttled) && is_no_chance(round.throttled) {
            (
                Signal::Throttled,
                (demands.total - round.rate(round.throttled)).max(traffic.answers),
            )
        } else if has_queue || is_slow {
            (Signal::Queue, OF_CAPACITY * traffic.answers.min(demands.total))
        } else if demands.failure_rate > targets.of(Signal::Failures) && exceeds(Signal::Failures) {
            (Signal::Failures, demands.total)
        } else {
            return None;
        };
        Some(Self::new(Some(signal), rate, now))
    }

    pub(super) fn is_recovering(&self) -> bool {
        self.signal.is_none()
    }

    pub(super) fn is_at_capacity(&self, now: ClusterTime) -> bool {
        self.signal.is_some() && self.pressed_at == now
    }

    /// The time for which each call has its place. `None`: running calls do not show the load.
    pub(super) fn call_time(&self, traffic: &Traffic, targets: &Targets) -> Option<f64> {
        let budget = traffic.budget.filter(|_| self.signal == Some(Signal::Queue))?;
        Some(budget * targets.of(Signal::Queue))
    }

    /// Moves the rate after a round. Returns whether the limit is still needed.
    pub(super) fn step(
        &mut self,
        round: &Round,
        traffic: &Traffic,
        demands: &Demands,
        targets: &mut Targets,
        now: ClusterTime,
    ) -> bool {
        if let Some(other) = Self::begin(round, traffic, demands, targets, now)
            && other.signal != self.signal
            && other.signal != Some(Signal::Failures)
        {
            *self = Self {
                rate: other.rate.min(self.rate),
                ..other
            };
        }
        let calls = (round.time / traffic.latency.max(f64::MIN_POSITIVE)).min(1.0);
        let calm = seconds(self.pressed_at, now);
        let growth = GROWTH * (calm / HASTE).exp2();
        let change = match self.signal {
            // The rate doubles while the answers keep up with it.
            None if traffic.risen.is_some() && calm < HASTE => 0.0,
            None if traffic.latency > round.time
                || round.rate(round.successes + round.failures) >= TRIAL_PART * self.rate =>
            {
                calls * 2_f64.ln()
            }
            None => 3.0 * growth * round.time,
            Some(signal) => {
                let (value, target) = (signal.of(round), targets.of(signal));
                if value > Some(target) {
                    self.pressed_at = now;
                    if let Some(value) = self.futile_at(signal, round, traffic.latency) {
                        let target = (HEADROOM * value).max(value + MANY_TIMEOUTS);
                        targets.raised[signal as usize] = Some((target, now.plus_ms(FUTILE_MS)));
                        return false;
                    }
                } else if calm > 1.0 || (signal == Signal::Queue && value.is_some()) {
                    (self.trial, self.tried_from) = (Default::default(), self.rate);
                }
                match (signal, value) {
                    (Signal::Queue, Some(value)) if traffic.latency > 0.0 => {
                        // The answers show the capacity. They rise by themselves when calls get quicker.
                        let most =
                            (HEADROOM * traffic.answers).max(if value < target { self.rate } else { 0.0 });
                        // The running calls show the latency of the next answers.
                        let value = value.max(
                            demands.running / (traffic.answers * traffic.budget.unwrap_or(1.0)).max(1.0),
                        );
                        let next = self.rate * (target / value).powf(GAIN * calls);
                        let next = next
                            .min(most)
                            .max(OF_CAPACITY * traffic.answers * (target / value).clamp(0.8, 1.2));
                        let idle = (calm / (2.0 * traffic.latency).max(1.0)
                            - if traffic.risen.is_some() { 2.0 * HASTE } else { 1.0 })
                        .max(0.0);
                        let room = if traffic.risen.is_some() {
                            GAIN * (1.0 - value / target)
                        } else {
                            1.0
                        };
                        (next / self.rate).ln() + calls * idle * room
                    }
                    // Without times, only slow calls and the rate of answers show a queue.
                    (Signal::Queue, Some(value)) if value > target => {
                        (OF_CAPACITY * traffic.answers / self.rate).ln()
                    }
                    (Signal::Queue, _) if round.timeouts > round.successes => 0.0,
                    (Signal::Queue, None) if traffic.latency > 0.0 && traffic.budget.is_some() => {
                        GROWTH * calls
                    }
                    (Signal::Queue, _) if traffic.answers < OF_CAPACITY * self.rate && calm < 5.0 * HASTE => {
                        0.0
                    }
                    (Signal::Queue, _) if traffic.answers >= self.rate => {
                        (4.0 * GROWTH + growth) * round.time
                    }
                    (Signal::Queue, _) => (GROWTH + growth) * round.time,
                    (Signal::Throttled, _) => {
                        let time = round.time.min(self.rate * round.time / TRIAL_PICKS).min(1.0);
                        let refused = (round.rate(round.throttled) / self.rate).min(1.0);
                        // A quota that counts refused calls blocks all of them for a while.
                        if refused > 0.5 && round.successes == 0.0 {
                            self.blocked_at.get_or_insert(self.rate);
                            self.was_blocked = true;
                        } else if let Some(rate) = self.blocked_at.take_if(|_| refused == 0.0) {
                            self.rate = self.rate.max(TRIAL_PART * rate);
                        }
                        let growth = if self.was_blocked {
                            GROWTH / 2.0 * (calm / HASTE / 4.0).exp2()
                        } else {
                            (GROWTH / 2.0 + 0.5 / self.rate.max(2.0)) * (calm / HASTE / 1.5).exp2()
                        };
                        (growth - refused) * time
                    }
                    (Signal::Failures, _) => {
                        (growth + MANY_TIMEOUTS - round.share(round.failures)) * round.time.min(1.0)
                    }
                }
            }
        };
        self.rate = (self.rate * change.exp().clamp(0.5, 2.0)).max(demands.total.min(1.0) / 4.0);
        let wanted = demands.total.min(4.0 * traffic.answers.max(traffic.usual_rate));
        self.rate
            < wanted
                * match self.signal {
                    None => 1.0,
                    Some(_)
                        if self.is_at_capacity(now)
                            || (traffic.risen.is_some() && traffic.budget > Some(calm / HASTE)) =>
                    {
                        2.0 * HEADROOM
                    }
                    Some(_) => HEADROOM,
                }
    }

    /// The value of the signal, if it has stayed the same although much fewer calls end.
    fn futile_at(&mut self, signal: Signal, round: &Round, latency: f64) -> Option<f64> {
        let [first, newest] = &mut self.trial;
        let is_complete = |part: &Round| {
            part.time >= latency
                && (part.picks >= TRIAL_PICKS
                    || (part.time >= HASTE * latency.max(1.0) && part.picks >= TRIAL_PICKS / 4.0))
        };
        if !is_complete(first) {
            first.add(round);
            return None;
        }
        newest.add(round);
        let newest = is_complete(newest).then(|| std::mem::take(newest))?;
        let [before, now] =
            [&*first, &newest].map(|part| (part.rate(part.successes), signal.of(part).unwrap_or(0.0)));
        let drains = signal == Signal::Queue
            && newest.of_timeout.get().is_none_or(|used| used > 0.5)
            && newest.share(newest.timeouts) >= MANY_TIMEOUTS;
        let part = self.rate / self.tried_from;
        let is_cut = part <= TRIAL_PART * TRIAL_PART
            || (signal != Signal::Throttled && part <= TRIAL_PART && now.0 <= OF_CAPACITY * before.0);
        let is_same = (now.1 - before.1).abs() <= 0.15 * if signal == Signal::Queue { before.1 } else { 1.0 };
        (now.0 > 0.0 && is_cut && is_same && !drains && !self.was_blocked).then_some(now.1.max(before.1))
    }
}
