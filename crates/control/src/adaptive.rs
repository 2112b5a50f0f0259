//! The option `adaptive`: finds the rate of calls that the dependency can take.
//!
//! The calls are judged in *rounds* of a few picked calls (`traffic.rs`). A circuit has three
//! phases:
//!
//! | phase | begins when | what passes |
//! | --- | --- | --- |
//! | free | the rate is well above the demand | all calls |
//! | limited | a queue grows, calls get a 429, or most calls fail | the rate (`search.rs`) |
//! | stopped | nothing succeeds | a trickle, until its first success (`outage.rs`) |
//!
//! The rate is divided so that no client gets more than any other that wants more. Each gets its
//! part as a limit of running calls, which slows it as soon as the answers do (`allot.rs`).
//!
//! Times are seconds, and rates are calls a second.

mod allot;
mod outage;
mod search;
mod traffic;

use brama_core::ClusterTime;
use brama_core::decision::{Action, Shed};
use brama_core::observation::{AdaptiveCalls, ReportedCalls};
use brama_core::shedding::SheddingCause;

pub(crate) use self::allot::ClientLoad;
use self::allot::Demands;
use self::outage::Outage;
use self::search::{Search, Signal, Targets};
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

#[derive(Debug, Default)]
pub(crate) struct Adaptive {
    traffic: Traffic,
    phase: Phase,
    targets: Targets,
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
    Limited(Search),
    Stopped(Outage),
}

fn seconds(from: ClusterTime, to: ClusterTime) -> f64 {
    to.since(from).as_secs_f64()
}

fn after(at: ClusterTime, seconds: f64) -> ClusterTime {
    at.plus_ms((1000.0 * seconds) as u64)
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
        self.traffic.count(calls, more, clients, at);
        match &mut self.phase {
            Phase::Stopped(outage) => outage.count(calls, at),
            _ => self.traffic.round_ends_at() <= at,
        }
    }

    /// Whether the failures of a client can be its own, and are not those of the load.
    pub(crate) fn may_suspend(&self) -> bool {
        match &self.phase {
            Phase::Free => true,
            Phase::Limited(search) => search.is_recovering(),
            Phase::Stopped(_) => false,
        }
    }

    /// Adds the actions of an adaptive circuit that is closed.
    pub(crate) fn judge(&mut self, judge: &mut Judge) {
        self.follow(judge.circuit.shed.map(|(shed, _)| shed), judge.now);
        self.pending
            .take_if(|(_, at)| at.plus_ms(PENDING_MS) <= judge.now);
        if self.pending.is_none() {
            let wanted = self.step(judge);
            let is_same = match (&wanted, &self.applied) {
                (Some(wanted), Some(applied)) => allot::are_alike(wanted, applied),
                (wanted, applied) => wanted == applied,
            };
            self.pending = (!is_same).then_some((wanted, judge.now));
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
        if own.is_some_and(|own| allot::are_alike(&own, &shed)) {
            return;
        }
        (self.capacity, self.limited_at) = (shed.shedding.capacity.map(|calls| calls as f64), now);
        match &mut self.phase {
            Phase::Stopped(_) if shed.is_stopped => {}
            _ if shed.is_stopped => self.phase = Phase::Stopped(Outage::new(shed.shedding.since)),
            _ if !shed.shedding.rejects_calls() => self.phase = Phase::Free,
            Phase::Limited(search) => search.rate = shed.rate,
            _ => {
                self.phase = Phase::Limited(Search::new(self.capacity.map(|_| Signal::Queue), shed.rate, now))
            }
        }
    }

    /// Moves to the next phase or rate, and returns what the circuit must admit.
    fn step(&mut self, judge: &mut Judge) -> Option<Shed> {
        let now = judge.now;
        let last_seen = || {
            judge
                .clients()
                .map(|(_, client)| client.present_until(judge.tuning))
                .max()
        };
        if self.applied.is_some()
            && self.traffic.reported_at.plus_ms(IDLE_MS) <= now
            && last_seen() < Some(now)
        {
            return None;
        }
        let demands = Demands::of(judge, &self.traffic);
        if let Phase::Stopped(outage) = &self.phase {
            if outage.has_success && self.applied.is_some_and(|shed| shed.is_stopped) {
                self.traffic.restart(now);
                self.phase = Phase::Limited(Search::after_stop(self.capacity, demands.total, now));
            }
        } else if judge.opens_for_single_client() {
            return self.applied;
        } else if !self.traffic.is_throttled && judge.nothing_succeeds(&self.traffic, !self.may_suspend()) {
            self.capacity = self
                .traffic
                .capacity(demands.total)
                .or(self.capacity.filter(|_| self.traffic.times_out));
            self.phase = Phase::Stopped(Outage::new(now));
        } else if self.traffic.round_ends_at() <= now {
            self.end_round(&demands, now);
        }
        self.traffic.is_recovering = matches!(&self.phase, Phase::Limited(search) if search.is_recovering());
        let cause = self
            .capacity
            .map_or(SheddingCause::Outage, |_| SheddingCause::Overload);
        let mut shed = allot::all_calls(cause, self.capacity, now);
        match &self.phase {
            Phase::Free => {
                let calm_ms = self
                    .capacity
                    .map_or(CALM_AFTER_OUTAGE_MS, |_| CALM_AFTER_OVERLOAD_MS);
                return (self.applied.is_some() && !judge.has_come(self.limited_at.plus_ms(calm_ms)))
                    .then_some(shed);
            }
            Phase::Limited(search) => {
                judge.has_come(self.traffic.round_ends_at());
                demands.limit(
                    &mut shed,
                    search.rate,
                    search.call_time(&self.traffic, &self.targets),
                    &self.traffic,
                );
            }
            Phase::Stopped(outage) => demands.trickle(
                &mut shed,
                outage.trickle(judge, &demands, &self.traffic),
                &self.traffic,
            ),
        }
        self.limited_at = now;
        Some(shed)
    }

    fn end_round(&mut self, demands: &Demands, now: ClusterTime) {
        let round = self.traffic.end_round(matches!(self.phase, Phase::Free), now);
        self.targets.update(&self.traffic, now);

        if let Phase::Limited(search) = &mut self.phase {
            let is_needed = search.step(&round, &self.traffic, demands, &mut self.targets, now);
            if search.is_at_capacity(now) {
                self.capacity = Some(self.traffic.answers);
            }
            if !is_needed {
                self.phase = Phase::Free;
            }
        } else if let Some(search) = Search::begin(&round, &self.traffic, demands, &self.targets, now) {
            self.capacity = Some(search.rate);
            self.phase = Phase::Limited(search);
        }
    }
}
