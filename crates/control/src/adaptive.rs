//! The option `adaptive`: admits as many calls as the dependency can answer.
//!
//! A circuit is in one of three phases. It measures the calls in `traffic.rs`.
//!
//! | phase | begins when | what passes |
//! | --- | --- | --- |
//! | free | the limit is well above the demand, or does not help | all calls |
//! | limited | there is a sign of too much load, or a stop ends | a rate (`limit.rs`) |
//! | stopped | nothing succeeds (`stop.rs`) | a trickle, until its first success (`outage.rs`) |
//!
//! Each sign of too much load moves the rate by a law of its own:
//!
//! | sign | law |
//! | --- | --- |
//! | the latency keeps rising | calls take half of their timeout (`queue.rs`) |
//! | calls get a 429, or suddenly most fail | a few calls are refused (`refusals.rs`) |
//! | clients before 0.9.0 have slow calls | cut below the answers, then rise slowly (`ramp.rs`) |
//!
//! The rate is divided so that no client gets more than another that wants more. Each gets its part
//! as a limit of running calls, which slows it as soon as the answers slow down (`demand.rs`).
//!
//! Times are seconds, and rates are calls a second without the ignored ones.

mod demand;
mod limit;
mod outage;
mod queue;
mod ramp;
mod refusals;
mod stop;
mod traffic;

use brama_core::ClusterTime;
use brama_core::decision::{Action, Shed};
use brama_core::observation::{AdaptiveCalls, ReportedCalls};
use brama_core::shedding::{ALL_CALLS, RunningLimit, Shedding, SheddingCause};

pub(crate) use self::demand::ClientLoad;
use self::demand::Demand;
use self::limit::{Limit, Step};
use self::outage::Outage;
use self::traffic::Traffic;
use crate::judge::Judge;

/// A shedding outlasts an election, and ends soon if no controller renews it.
const LEASE_MS: u64 = 20_000;
/// How long the controller of a follower expects the leader to decide as it has.
const PENDING_MS: u64 = 1000;
/// An incident ends when all calls have passed for this long. An overload often returns.
const CALM_AFTER_OUTAGE_MS: u64 = 5000;
const CALM_AFTER_OVERLOAD_MS: u64 = 15_000;
/// It also ends when nobody has called for this long.
const IDLE_MS: u64 = 30_000;
/// Each change goes to all clients, so one below this factor waits. A trickle need not be exact.
const TOLERANCE: f64 = 1.05;
const TRICKLE_TOLERANCE: f64 = 1.4;

#[derive(Debug, Default)]
pub(crate) struct Adaptive {
    traffic: Traffic,
    phase: Phase,
    /// The successes a second at the last overload of this incident.
    capacity: Option<f64>,
    /// When the circuit was last not free.
    limited_at: ClusterTime,
    /// The replicated decision, as it was last seen.
    applied: Option<Shed>,
    /// The decision that is not applied yet, and when it was made.
    pending: Option<(Option<Shed>, ClusterTime)>,
}

#[derive(Debug, Default)]
enum Phase {
    #[default]
    Free,
    Limited(Limit),
    Stopped(Outage),
}

/// What the laws decide by.
struct Fleet<'a> {
    traffic: &'a Traffic,
    demand: &'a Demand,
    now: ClusterTime,
}

fn seconds(from: ClusterTime, to: ClusterTime) -> f64 {
    to.since(from).as_secs_f64()
}

fn after(at: ClusterTime, seconds: f64) -> ClusterTime {
    at.plus_ms((1000.0 * seconds).ceil() as u64)
}

impl Adaptive {
    /// Counts the calls of a report. Returns whether the circuit must be judged.
    pub(crate) fn count(
        &mut self,
        calls: &ReportedCalls,
        more: &AdaptiveCalls,
        clients: usize,
        at: ClusterTime,
    ) -> bool {
        let has_trouble = self.traffic.count(calls, more, clients, self.is_free(), at);
        match &mut self.phase {
            Phase::Free => has_trouble,
            Phase::Limited(_) => false,
            Phase::Stopped(outage) => outage.count(calls, at),
        }
    }

    /// An estimate of its memory.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>() + self.traffic.heap_bytes()
    }

    /// The slices in its history of calls.
    pub(crate) fn slices(&self) -> usize {
        self.traffic.slices()
    }

    /// While all calls pass, drops old slices until fewer than `max` are left.
    pub(crate) fn trim(&mut self, max: usize, now: ClusterTime) {
        if self.is_free() {
            self.traffic.trim(max, now);
        }
    }

    pub(crate) fn is_free(&self) -> bool {
        matches!(self.phase, Phase::Free)
    }

    pub(crate) fn is_stopped(&self) -> bool {
        matches!(self.phase, Phase::Stopped(_))
    }

    /// The share of failures that the load explains. A client with no more than that is not sick.
    pub(crate) fn failures_of_load(&self, now: ClusterTime) -> f64 {
        match &self.phase {
            Phase::Free => 0.0,
            Phase::Limited(limit) => limit.failures_of_load(&self.traffic, now),
            Phase::Stopped(_) => 1.0,
        }
    }

    /// Adds the actions of an adaptive circuit that is closed.
    pub(crate) fn judge(&mut self, judge: &mut Judge) {
        self.follow(judge.circuit.shed.map(|(shed, _)| shed), judge.now);
        self.pending
            .take_if(|(_, at)| at.plus_ms(PENDING_MS) <= judge.now);
        if self.pending.is_none() && !judge.opens_for_single_client() {
            let demand = Demand::of(judge, &self.traffic);
            self.step(judge, &demand);
            let wanted = self.admit(judge, &demand);
            self.pending = (!are_alike(wanted, self.applied)).then_some((wanted, judge.now));
        }
        let renewed = judge.circuit.shed.filter(|(_, ends_at)| {
            judge.has_come(ClusterTime::from_micros(
                ends_at.as_micros().saturating_sub(1000 * LEASE_MS / 2),
            ))
        });
        match (self.pending, renewed) {
            (Some((None, _)), _) => judge.actions.push(Action::EndShedding),
            (Some((Some(shed), _)), _) | (None, Some((shed, _))) => judge.actions.push(Action::Shed {
                shed,
                lease_ms: LEASE_MS,
            }),
            (None, None) => {}
        }
    }

    /// Continues from a decision of another controller or of an operator.
    fn follow(&mut self, applied: Option<Shed>, now: ClusterTime) {
        if std::mem::replace(&mut self.applied, applied) == applied {
            return;
        }
        let own = self.pending.take().and_then(|(own, _)| own);
        let Some(shed) = applied else {
            (self.phase, self.capacity) = (Phase::Free, None);
            return;
        };
        if are_alike(own, applied) {
            return;
        }
        (self.capacity, self.limited_at) = (shed.shedding.capacity.map(|calls| calls as f64), now);
        match &mut self.phase {
            Phase::Stopped(_) if shed.is_stopped => {}
            _ if shed.is_stopped => self.phase = Phase::Stopped(Outage::new(true, now)),
            _ if !shed.shedding.rejects_calls() => self.phase = Phase::Free,
            Phase::Limited(limit) => limit.rate = shed.rate,
            _ => self.phase = Phase::Limited(Limit::resume(shed.rate, self.capacity, &self.traffic, now)),
        }
    }

    /// Moves to the next phase or rate.
    fn step(&mut self, judge: &mut Judge, demand: &Demand) {
        let (traffic, now) = (&self.traffic, judge.now);
        let fleet = &Fleet { traffic, demand, now };
        let limit = match &mut self.phase {
            Phase::Stopped(outage) => {
                if outage.has_success && self.applied.is_some_and(|shed| shed.is_stopped) {
                    self.phase = Phase::Limited(Limit::after_stop(self.capacity, fleet));
                }
                return;
            }
            Phase::Limited(limit) => Some(limit),
            Phase::Free => None,
        };
        if let Some(mut next) = Limit::begin(limit.as_deref(), fleet, judge) {
            next.step(fleet);
            self.capacity = Some(next.rate);
            self.phase = Phase::Limited(next);
        } else if judge.nothing_succeeds(limit.as_deref(), fleet) {
            let (capacity, hangs) = stop::cause(limit.as_deref(), fleet);
            (self.capacity, self.phase) = (capacity, Phase::Stopped(Outage::new(hangs, now)));
        } else if let Some(limit) = limit {
            match limit.step(fleet) {
                Step::Moves => {}
                Step::IsFull { capacity } => self.capacity = Some(capacity),
                Step::IsUnused => self.phase = Phase::Free,
                Step::IsFutile => {
                    self.traffic.tolerate(now);
                    self.phase = Phase::Free;
                }
            }
        }
    }

    /// What the circuit must admit in this phase. `None`: it has no incident.
    fn admit(&mut self, judge: &mut Judge, demand: &Demand) -> Option<Shed> {
        let (traffic, now) = (&self.traffic, judge.now);
        let fleet = &Fleet { traffic, demand, now };
        if demand.clients == 0.0 && traffic.reported_at.plus_ms(IDLE_MS) <= now {
            return None;
        }
        let (cause, calm_ms) = match self.capacity {
            Some(_) => (SheddingCause::Overload, CALM_AFTER_OVERLOAD_MS),
            None => (SheddingCause::Outage, CALM_AFTER_OUTAGE_MS),
        };
        let mut shed = Shed {
            shedding: Shedding {
                share_ppm: ALL_CALLS,
                cause,
                since: now,
                capacity: self.capacity.map(|calls| calls.ceil() as u64),
            },
            limit: None,
            rate: 0.0,
            is_stopped: self.is_stopped(),
        };
        let (rate, limit) = match &self.phase {
            Phase::Free => {
                let lasts = self.applied.is_some() && !judge.has_come(self.limited_at.plus_ms(calm_ms));
                return lasts.then_some(shed);
            }
            Phase::Limited(limit) => {
                judge.has_come(limit.next_step_at(fleet));
                shed.rate = limit.rate;
                limit.admit(fleet)
            }
            Phase::Stopped(outage) => outage.admit(self.capacity, fleet, judge),
        };
        shed.shedding.share_ppm =
            ((f64::from(ALL_CALLS) * rate / demand.total) as u32).clamp(1, ALL_CALLS - 1);
        (shed.limit, self.limited_at) = (Some(limit), now);
        Some(shed.bounded())
    }
}

/// Whether clients would hardly notice the difference.
fn are_alike(a: Option<Shed>, b: Option<Shed>) -> bool {
    let (Some(a), Some(b)) = (a, b) else {
        return a.is_none() && b.is_none();
    };
    let tolerance = if a.is_stopped {
        TRICKLE_TOLERANCE
    } else {
        TOLERANCE
    };
    let numbers = |shed: Shed| {
        let RunningLimit {
            running, rate, share, ..
        } = shed.limit.unwrap_or_default();
        [shed.shedding.share(), running, rate, share]
    };
    let mut pairs = numbers(a).into_iter().zip(numbers(b));
    (a.is_stopped, a.shedding.cause) == (b.is_stopped, b.shedding.cause)
        && pairs.all(|(a, b)| a.max(b) <= tolerance * a.min(b))
}
