//! Chooses how many calls a second an adaptive circuit admits. An episode lasts from the first
//! reduction until all calls have passed for a while, and goes through these phases:
//!
//! ```text
//!  almost nothing works ──► Stopped ── a success ─────────┐
//!                                                         ▼
//!  most calls are slow ───► Reduced ── that has helped ─► Rising ── all calls pass ─► Calm ─► end
//!  or fail                     └────── that has not: as before
//! ```
//!
//! Beyond these arrows, `Stopped` can follow any phase, and `Reduced` can follow `Rising` and
//! `Calm`. Rates are in thousandths of a call a second.

use serde::{Deserialize, Serialize};

use super::evidence::Majority;
use super::traffic::{Answers, CALL, Period, scale};
use crate::controller::decision::Shed;
use crate::report::Summary;
use crate::status::shedding::{ALL_CALLS, Shedding, SheddingCause};
use crate::types::time::ClusterTime;

/// The calls that pass while the fleet is stopped. A third of a second finds the first success.
const PROBE_TRAFFIC: u64 = 3 * CALL;
/// The rate of calls that pass while the fleet is stopped, if one client has most of the calls.
/// That client may be sick.
const UNEVEN_PROBE_TRAFFIC: u64 = 8 * CALL;
/// The rate of calls that pass at the start of a stop, so that a short disturbance costs little.
const FIRST_PROBE_TRAFFIC: u64 = 20 * CALL;
/// How long `FIRST_PROBE_TRAFFIC` applies, in milliseconds.
const FIRST_PROBE_TRAFFIC_MS: u64 = 500;
/// With timeouts of up to two seconds, a queue drains within this time, in milliseconds. A longer
/// stop has another cause than load, unless a queue has certainly grown.
const DRAIN_MS: u64 = 6000;
/// No queue takes longer than this.
const MAX_DRAIN_MS: u64 = 60_000;
/// A queue grows if fewer calls end than this percentage of those that begin. Picks are too few to
/// show a smaller difference.
const QUEUE_PERCENT: u64 = 75;
/// Below this percentage, that is certain.
const LONG_QUEUE_PERCENT: u64 = 65;
/// The rate rises at most this often, in milliseconds, and after so many picked successes.
const STEP_MS: u64 = 100;
const STEP_SUCCESSES: u64 = 4;
/// Near a known capacity, it rises by this percentage in a second.
const GROWTH_PERCENT: u64 = 18;
/// The shortest time in which a reduction can show that it helps, in milliseconds.
const MIN_TRIAL_MS: u64 = 2000;
/// For so long all calls must pass until an episode ends, in milliseconds.
const CALM_MS: u64 = 5000;
/// How long all calls must pass until an episode of overload ends, in milliseconds. A small
/// overload takes that long to fill a queue again.
const CALM_AFTER_OVERLOAD_MS: u64 = 15_000;

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Phase {
    /// Only probe traffic passes.
    Stopped {
        /// What was allowed before. `None`: all calls.
        before: Option<u64>,
        /// The answers up to the last success, if all calls passed then.
        last: Option<Period>,
        failures: Majority,
    },
    /// Tries whether fewer calls fare better.
    Reduced {
        before: Option<u64>,
        /// The percentage of failures before. `None`: the calls were slow.
        failed: Option<u64>,
    },
    Rising {
        has_success: bool,
        /// The last step, and the picked successes since.
        stepped_at: ClusterTime,
        picked: u64,
    },
    /// All calls pass.
    Calm,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Episode {
    since: ClusterTime,
    cause: SheddingCause,
    pub(super) phase: Phase,
    pub(super) phase_began_at: ClusterTime,
    /// The end of the last stop. Earlier answers say nothing about the capacity.
    pub(super) restarted_at: ClusterTime,
    allowed: u64,
    /// `allowed` as a share of the demand, in millionths. It changes in steps, because each change
    /// is a message to each client.
    share_ppm: u32,
    /// The rate of successes when the dependency was last overloaded.
    capacity: Option<u64>,
    /// The stops that an overload has caused. At least 1 after a reduction that has helped.
    overloads: u32,
    /// Until then, failures alone have suggested an overload. It can be an outage of a slow
    /// dependency, whose successes still arrive.
    unproven_until: ClusterTime,
    /// The length of the last stop that an overload has caused, in milliseconds.
    drain_ms: u64,
    /// The stops that have ended at once.
    pub(super) false_alarms: u32,
}

/// What the fleet does now.
#[derive(Clone, Copy)]
pub(super) struct Load<'a> {
    pub(super) demand: u64,
    pub(super) answers: &'a Answers,
    pub(super) now: ClusterTime,
}

impl Episode {
    /// An episode in which all calls pass so far.
    pub(super) fn new(now: ClusterTime) -> Self {
        Self {
            since: now,
            cause: SheddingCause::Outage,
            phase: Phase::Calm,
            phase_began_at: now,
            restarted_at: ClusterTime::ZERO,
            allowed: 0,
            share_ppm: ALL_CALLS,
            capacity: None,
            overloads: 0,
            unproven_until: ClusterTime::ZERO,
            drain_ms: 0,
            false_alarms: 0,
        }
    }

    pub(super) fn shedding(&self) -> Shedding {
        Shedding {
            share_ppm: self.share_ppm,
            cause: self.cause,
            since: self.since,
            capacity: self.capacity.map(|rate| rate.div_ceil(CALL)),
        }
    }

    pub(super) fn to_shed(&self) -> Shed {
        Shed {
            shedding: self.shedding(),
            limit: None,
            rate: self.allowed as f64 / CALL as f64,
            is_stopped: matches!(self.phase, Phase::Stopped { .. }),
            client_rate: 0.0,
            retry_at: None,
            needs_success: false,
            division: None,
            wait: None,
        }
    }

    /// The calls that clients admit.
    pub(super) fn admitted(&self, demand: u64) -> u64 {
        scale(demand, self.share_ppm.into(), ALL_CALLS.into())
    }

    pub(super) fn has_capacity(&self) -> bool {
        self.capacity.is_some()
    }

    /// When the episode ends, unless the share is reduced again.
    pub(super) fn ends_at(&self) -> Option<ClusterTime> {
        let ms = self
            .capacity
            .map_or(CALM_MS, |_| CALM_AFTER_OVERLOAD_MS.max(2 * self.drain_ms));
        (self.phase == Phase::Calm).then(|| self.phase_began_at.plus_ms(ms))
    }

    /// Stops the fleet. `last`: the answers up to the last success.
    ///
    /// While the queue of an overloaded dependency grows, it answers as fast as it can, and fewer
    /// calls end than begin. So `last` shows both the overload and the capacity.
    pub(super) fn stop(&mut self, last: Period, load: Load<'_>) {
        let is_informative = last.picks.picked_successes >= 3 && load.now >= self.unproven_until;
        let last = is_informative.then_some(last);
        if load.now < self.unproven_until && self.overloads == 0 {
            self.capacity = None;
        }
        if self.overloads > 0 && self.capacity.is_some_and(|capacity| self.allowed < capacity) {
            // Fewer calls have not helped, so far.
            self.false_alarms += 1;
        }
        let has_run = self.restarted_at > ClusterTime::ZERO && last.is_some_and(|last| last.ms >= 1000);
        let answered = last.map(|last| scale(last.call_rate(), 100, self.admitted(load.demand)));
        let has_queued = answered.is_some_and(|percent| percent < QUEUE_PERCENT);
        if let Some(last) = last.filter(|_| has_queued || has_run) {
            self.on_overload(last);
        }
        self.cause = match self.capacity {
            Some(capacity) if has_queued || capacity < scale(load.demand, QUEUE_PERCENT, 100) => {
                SheddingCause::Overload
            }
            _ => SheddingCause::Outage,
        };
        let phase = Phase::Stopped {
            before: self.limit(),
            last: last.filter(|_| self.share_ppm == ALL_CALLS),
            failures: Majority::default(),
        };
        self.enter(phase, self.within_probe_traffic(FIRST_PROBE_TRAFFIC, load), load);
    }

    fn on_overload(&mut self, last: Period) {
        let least = self
            .capacity
            .filter(|_| self.overloads > 0)
            .map_or(0, |capacity| capacity / 2);
        self.capacity = Some(last.success_rate().max(least));
        self.overloads += 1;
    }

    /// Probe traffic leaves room for a queue to drain, also if the fleet makes few calls.
    fn within_probe_traffic(&self, rate: u64, load: Load<'_>) -> u64 {
        rate.min(load.demand / 5)
            .min(self.capacity.map_or(rate, |capacity| capacity / 3))
    }

    /// Tries a rate below that of the successes. `failed`: see [`Phase::Reduced`].
    pub(super) fn reduce(&mut self, failed: Option<u64>, load: Load<'_>) {
        let last = load.answers.before(load.now, self.restarted_at, 700, 24);
        let admitted = self.admitted(load.demand);
        let capacity = match failed {
            // Refusing calls can take capacity, too. So it is between the successes and the calls.
            Some(percent) => scale(admitted, (100 * (100 - percent)).isqrt(), 100),
            None => last.success_rate().min(admitted),
        };
        if failed.is_some() && scale(last.call_rate(), 100, admitted) >= QUEUE_PERCENT {
            self.unproven_until = load.now.plus_ms(3 * MIN_TRIAL_MS);
        }
        let phase = Phase::Reduced {
            before: self.limit(),
            failed,
        };
        (self.cause, self.capacity) = (SheddingCause::Overload, Some(capacity));
        // Slow calls show a queue, and only spare capacity drains it.
        let percent = if failed.is_some() { 90 } else { 60 };
        self.enter(phase, scale(capacity, percent, 100).max(PROBE_TRAFFIC), load);
    }

    /// Follows the calls of a client while the fleet is stopped.
    pub(super) fn probe_traffic(&mut self, client: u128, ended: &Summary, load: Load<'_>) {
        let stopped_ms = self.phase_began_at.ms_until(load.now);
        match &mut self.phase {
            &mut Phase::Stopped { before, last, .. } if ended.successes > 0 => {
                self.restart(before, last, stopped_ms, load);
            }
            Phase::Stopped { failures, .. } if ended.failures > 0 => failures.add(client),
            _ => {}
        }
    }

    /// Adapts the share to the demand. If that has fallen, reports may have only rejections.
    pub(super) fn follow_demand(&mut self, is_alone: bool, load: Load<'_>) {
        match self.phase {
            Phase::Stopped { failures, .. } => {
                let rate = match self.phase_began_at.ms_until(load.now) {
                    ..FIRST_PROBE_TRAFFIC_MS => FIRST_PROBE_TRAFFIC,
                    _ if failures.exists() && !is_alone => UNEVEN_PROBE_TRAFFIC,
                    _ => PROBE_TRAFFIC,
                };
                self.allowed = self.within_probe_traffic(rate, load);
                self.set_share(40, load.demand);
            }
            Phase::Calm => {}
            _ if self.allowed >= load.demand => self.enter(Phase::Calm, self.allowed, load),
            _ => self.set_share(40, load.demand),
        }
    }

    /// Ends a stop after a success. See [`Phase::Stopped`] for the arguments.
    fn restart(&mut self, before: Option<u64>, last: Option<Period>, stopped_ms: u64, load: Load<'_>) {
        let is_first = std::mem::replace(&mut self.restarted_at, load.now) == ClusterTime::ZERO;
        if stopped_ms <= FIRST_PROBE_TRAFFIC_MS && (self.capacity.is_none() || self.false_alarms == 0) {
            self.false_alarms += 1;
            if before.is_none() {
                self.forget_overload();
            }
            return self.rise_from(before.unwrap_or(u64::MAX), load);
        }
        // Queued calls are not reported, so only the rejections since have shown the whole demand.
        let queued = last.filter(|last| scale(last.call_rate(), 100, load.demand) < LONG_QUEUE_PERCENT);
        if let Some(last) = queued.filter(|_| self.capacity.is_none()) {
            self.on_overload(last);
            self.cause = SheddingCause::Overload;
        }
        let is_certain = queued.is_some() || self.overloads > 1;
        if stopped_ms > if is_certain { MAX_DRAIN_MS } else { DRAIN_MS } {
            self.forget_overload();
        }
        self.drain_ms = self.capacity.map_or(0, |_| stopped_ms);
        let allowed = match self.capacity {
            Some(capacity) => scale(capacity, 85, 100),
            None if is_first => (load.demand / 3).max(FIRST_PROBE_TRAFFIC),
            None => load.demand / 4,
        };
        self.rise_from(allowed, load);
        if let Phase::Rising { has_success, .. } = &mut self.phase {
            *has_success = false;
        }
    }

    fn forget_overload(&mut self) {
        (self.cause, self.capacity, self.overloads) = (SheddingCause::Outage, None, 0);
    }

    /// Ends a reduction as soon as it has helped, or has had its time. Returns false if the load
    /// is not the cause. `slow`: the percentage of slow calls. `slow_ms`: `slow_call_duration`.
    pub(super) fn judge_reduction(&mut self, slow: Option<u64>, slow_ms: u64, load: Load<'_>) -> bool {
        let Phase::Reduced { before, failed } = self.phase else {
            return true;
        };
        let last = load.answers.before(load.now, self.phase_began_at, 500, 32);
        let has_picks = last.picks.picked() >= 32;
        let (has_helped, trial_ms) = match failed {
            Some(percent) => {
                let now = scale(last.picks.picked_failures, 100, last.picks.picked());
                let expected = 100 - (100 * (100 - percent)).isqrt();
                (has_picks && now <= expected, MIN_TRIAL_MS)
            }
            None => (
                slow.is_some_and(|percent| percent <= 25),
                slow_ms.saturating_mul(8).max(MIN_TRIAL_MS),
            ),
        };
        if has_helped {
            (self.unproven_until, self.overloads) = (ClusterTime::ZERO, self.overloads.max(1));
            let capacity = self.capacity.unwrap_or(self.allowed);
            self.rise_from(scale(capacity, 90, 100).max(self.allowed), load);
        } else if has_picks && self.phase_began_at.ms_until(load.now) >= trial_ms {
            // Picks are few. So after a proven overload, one such trial can be chance.
            let was_proven = std::mem::take(&mut self.overloads) > 0;
            self.capacity = self.capacity.filter(|_| was_proven);
            self.rise_from(before.unwrap_or(u64::MAX), load);
            return was_proven;
        }
        true
    }

    /// Raises the allowed rate as far as the answers support that. `successes`: new picked ones.
    pub(super) fn rise(&mut self, successes: u64, load: Load<'_>) {
        let Phase::Rising {
            has_success,
            stepped_at,
            picked,
        } = &mut self.phase
        else {
            return;
        };
        *picked += successes;
        *has_success |= successes > 0;
        let step_ms = stepped_at.ms_until(load.now);
        if step_ms < STEP_MS || *picked < STEP_SUCCESSES {
            return;
        }
        (*stepped_at, *picked) = (load.now, 0);
        let answered = |ms, picked| {
            load.answers
                .before(load.now, self.restarted_at, ms, picked)
                .call_rate()
        };
        let next = match self.capacity {
            None => self
                .allowed
                .saturating_mul(2)
                .min(answered(200, 8).saturating_mul(3)),
            Some(capacity) => self
                .grown(capacity, step_ms)
                .min(scale(answered(700, 24), 150, 100)),
        };
        self.allowed = self.allowed.max(next);
        // A further step would cost more than it protects.
        let enough = self.capacity.map_or(scale(load.demand, 80, 100), |_| load.demand);
        if self.allowed >= enough {
            self.enter(Phase::Calm, self.allowed, load);
        } else {
            self.set_share(12, load.demand);
        }
    }

    /// The allowed rate after this time near a known capacity.
    ///
    /// A growing queue is invisible until calls are slow or time out. So the rate grows slowly,
    /// until it is so far above the capacity that the overload must be over.
    fn grown(&self, capacity: u64, ms: u64) -> u64 {
        let excess = scale(self.allowed, 100, capacity).saturating_sub(130).min(400);
        let growth = scale(
            self.allowed,
            (GROWTH_PERCENT + excess / 2) * ms.min(1000),
            100_000,
        );
        self.allowed.saturating_add(growth)
    }

    fn rise_from(&mut self, allowed: u64, load: Load<'_>) {
        let phase = if allowed >= load.demand {
            Phase::Calm
        } else {
            Phase::Rising {
                has_success: true,
                stepped_at: load.now,
                picked: 0,
            }
        };
        self.enter(phase, allowed, load);
    }

    /// `None`: all calls pass.
    fn limit(&self) -> Option<u64> {
        (self.phase != Phase::Calm).then_some(self.allowed)
    }

    fn enter(&mut self, phase: Phase, allowed: u64, load: Load<'_>) {
        (self.phase, self.phase_began_at, self.allowed) = (phase, load.now, allowed);
        match phase {
            Phase::Calm => self.share_ppm = ALL_CALLS,
            _ => self.set_share(0, load.demand),
        }
    }

    /// Sets the share if it is off by more than this percentage.
    fn set_share(&mut self, tolerance: u64, demand: u64) {
        let all = u64::from(ALL_CALLS);
        let (exact, share) = (
            scale(self.allowed, all, demand).clamp(1, all),
            u64::from(self.share_ppm),
        );
        if 100 * exact.max(share) > (100 + tolerance) * exact.min(share) {
            self.share_ppm = exact as u32;
        }
    }
}
