//! Decides when the leader proposes a new limit, so that the replicated decision of an adaptive
//! circuit follows the phase that the controller has computed.

use std::sync::Arc;

use brama_core::controller::decision::{Action, Shed};
use brama_core::status::division::{Division, Yielding};
use brama_core::status::shedding::{ALL_CALLS, Shedding, SheddingCause};
use brama_core::{ClusterTime, Machine};

use super::demand::Demand;
use super::phase::Phase;
use super::rate_limit::FailureCause;
use super::{Adaptive, Fleet, division};
use crate::evaluation::Evaluation;
use crate::verdict::Verdict;
use crate::{Reason, Rule};

/// How long a shedding lasts unless a controller renews it, in milliseconds. It outlasts an
/// election.
const LEASE_MS: u64 = 20_000;
/// A shedding is renewed when this many microseconds of its lease are left: half of it.
const RENEW_AHEAD_US: u64 = 1000 * LEASE_MS / 2;
/// How long a controller waits for its decision to be applied, in milliseconds. On a follower, it
/// is applied only if the leader decides alike. After that time, the controller returns to the
/// applied decision.
const PENDING_MS: u64 = 1000;
/// The incident of an outage ends when all calls have passed for this many milliseconds. A relapse
/// within that time belongs to the same incident.
const OUTAGE_TAIL_MS: u64 = 5000;
/// The incident of an overload ends when all calls have passed for this many milliseconds. It is
/// longer than after an outage, because an overload often returns.
const OVERLOAD_TAIL_MS: u64 = 15_000;
/// The least factor by which a limit must change to be proposed. Each change goes to all clients.
const LIMIT_TOLERANCE: f64 = 1.05;
/// The least factor by which probe traffic must change to be proposed. Probe traffic need not be
/// exact.
const STOP_TOLERANCE: f64 = 1.4;
/// The most milliseconds by which two `Retry-After` values differ only by their rounding.
const STATED_TOLERANCE_MS: u64 = 1000;

/// A decision that is not applied yet.
#[derive(Debug)]
pub(super) struct Pending {
    /// `None`: the shedding ends.
    shed: Option<Shed>,
    reason: Reason,
    at: ClusterTime,
}

impl Adaptive {
    /// Continues from the replicated decision if that is not its own: another controller or an
    /// operator has made it, or the own decision was never applied.
    pub(super) fn follow_applied(&mut self, evaluation: &Evaluation) {
        let now = evaluation.now;
        let applied = evaluation.circuit.shed.map(|(shed, _)| shed);
        let before = std::mem::replace(&mut self.applied, applied.cloned());
        let has_changed = before.as_ref() != applied;
        let own = (self.pending).take_if(|own| has_changed || own.at.plus_ms(PENDING_MS) <= now);
        if !has_changed && own.is_none() {
            return;
        }
        let Some(shed) = applied else {
            self.phase = Phase::Free;
            self.capacity = None;
            return;
        };
        // Below feature level 11, a decision loses its wait.
        let is_lost = !evaluation.circuit.level.has_shed_details() && !shed.shedding.rejects_calls();
        let own_wait = own
            .as_ref()
            .and_then(|own| own.shed.as_ref()?.wait)
            .filter(|_| is_lost);
        if let (None, Some(wait)) = (before.and_then(|shed| shed.wait), shed.wait.or(own_wait)) {
            self.waits.insert(wait, now);
        }
        if own.is_some_and(|own| are_alike(own.shed.as_ref(), applied)) {
            return;
        }
        self.capacity = shed.shedding.capacity.map(|calls| calls as f64);
        self.is_throttled = shed.shedding.cause == SheddingCause::Throttling;
        if has_changed {
            self.limited_at = now;
        }
        self.adopt_phase(shed, has_changed, now);
    }

    /// Makes the decision for the current phase pending, unless a similar one is applied. `reason`:
    /// that of a transition which has just been taken.
    pub(super) fn prepare_proposal(
        &mut self,
        reason: Option<Reason>,
        evaluation: &mut Evaluation,
        demand: &Demand,
        machine: &Machine,
    ) {
        let at = evaluation.now;
        let shed = self.decide_shedding(evaluation, demand, machine);
        if !are_alike(shed.as_ref(), self.applied.as_ref()) {
            let reason = reason.unwrap_or_else(|| {
                let mut usual = self.usual_reason(demand, at);
                if !yielding(shed.as_ref())
                    .map(services)
                    .eq(yielding(self.applied.as_ref()).map(services))
                {
                    usual.rule = Rule::Divide;
                }
                usual
            });
            self.pending = Some(Box::new(Pending { shed, reason, at }));
        }
    }

    /// Adds the action for the pending decision, or else renews the lease of the applied one.
    pub(super) fn propose(&self, evaluation: &mut Evaluation) {
        let (shed, reason) = match (self.pending.as_deref(), renewal(evaluation)) {
            (Some(pending), _) => (pending.shed.clone(), pending.reason.clone()),
            (None, Verdict::Met(shed)) => (
                Some(shed.clone()),
                Rule::Renew.with([("share", shed.shedding.share())]),
            ),
            (None, Verdict::NotBefore(at)) => return evaluation.schedule(at),
            (None, Verdict::NotMet) => return,
        };
        let lease_ms = LEASE_MS;
        let action = shed.map_or(Action::EndShedding, |shed| Action::Shed { shed, lease_ms });
        evaluation.act(action, reason);
    }

    /// Decides what the circuit admits in this phase, and schedules the next change of that.
    /// `None`: the circuit has no incident.
    fn decide_shedding(
        &mut self,
        evaluation: &mut Evaluation,
        demand: &Demand,
        machine: &Machine,
    ) -> Option<Shed> {
        let (traffic, now) = (&self.traffic, evaluation.now);
        let fleet = &Fleet { traffic, demand, now };
        if let Phase::Stopped(outage) = &self.phase {
            self.capacity.take_if(|_| outage.rules_out_overload(fleet));
            match self.rate_limit.cause() {
                FailureCause::RateLimit => self.is_throttled = true,
                FailureCause::Other => self.is_throttled = false,
                FailureCause::Unclear => {}
            }
        }
        let cause = match self.capacity {
            _ if self.is_throttled && evaluation.circuit.level.follows_throttling() => {
                SheddingCause::Throttling
            }
            Some(_) => SheddingCause::Overload,
            None => SheddingCause::Outage,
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
            client_rate: 0.0,
            retry_at: None,
            needs_success: self.is_stopped() && evaluation.has_regular_successes,
            division: None,
            wait: self.waits.proposed.take(),
        };
        let admitted = match &self.phase {
            Phase::Free => {
                let ends_at = self.incident_ends_at().filter(|at| now < *at)?;
                evaluation.schedule(ends_at);
                return Some(shed);
            }
            Phase::Limited(limit, _) => {
                evaluation.schedule(limit.next_step_at(fleet));
                shed.rate = limit.rate;
                shed.client_rate = demand.client_rate(limit.rate);
                if evaluation.circuit.level.divides_limits() {
                    let division = division::divide(limit, &self.usual_calls, fleet, evaluation, machine);
                    shed.division = division.map(Arc::new);
                }
                limit.admitted(fleet)
            }
            Phase::Stopped(outage) => outage.search(self.capacity, fleet, evaluation),
        };
        shed.shedding.share_ppm =
            ((f64::from(ALL_CALLS) * admitted.rate / demand.total) as u32).clamp(1, ALL_CALLS - 1);
        shed.limit = Some(admitted.limit);
        if cause == SheddingCause::Throttling && (shed.is_stopped || self.rate_limit.blocks()) {
            shed.retry_at = self.rate_limit.retry_at(now);
        }
        self.limited_at = now;
        Some(shed.bounded())
    }

    /// When the incident of a circuit ends that admits all calls again. `None`: it has no incident.
    fn incident_ends_at(&self) -> Option<ClusterTime> {
        let tail_ms = match self.capacity {
            Some(_) => OVERLOAD_TAIL_MS,
            None => OUTAGE_TAIL_MS,
        };
        self.applied.as_ref().map(|_| self.limited_at.plus_ms(tail_ms))
    }
}

/// Met when the applied shedding needs a new lease.
fn renewal<'a>(evaluation: &Evaluation<'a>) -> Verdict<&'a Shed> {
    let Some((shed, ends_at)) = evaluation.circuit.shed else {
        return Verdict::NotMet;
    };
    let due_at = ClusterTime::from_micros(ends_at.as_micros().saturating_sub(RENEW_AHEAD_US));
    evaluation.met_from(due_at).map(|()| shed)
}

/// The sides of a decision that yield.
fn yielding(shed: Option<&Shed>) -> impl Iterator<Item = &Yielding> {
    let division = shed.and_then(|shed| shed.division.as_deref());
    division.into_iter().flat_map(|division| &division.yielding)
}

/// Who yields, and why.
fn services(side: &Yielding) -> impl PartialEq {
    (side.cause, &side.services)
}

/// The figures of a decision that clients obey.
fn numbers(shed: &Shed) -> impl Iterator<Item = f64> {
    let portions = shed.division.as_deref().into_iter().flat_map(Division::portions);
    let limits = portions
        .map(|portion| portion.limit)
        .chain([shed.limit.unwrap_or_default()]);
    (limits.flat_map(|limit| [limit.running, limit.rate, limit.share])).chain([shed.shedding.share()])
}

/// Whether two decisions are so similar that clients would hardly notice a change.
fn are_alike(a: Option<&Shed>, b: Option<&Shed>) -> bool {
    let (Some(a), Some(b)) = (a, b) else {
        return a.is_none() && b.is_none();
    };
    let tolerance = if a.is_stopped {
        STOP_TOLERANCE
    } else {
        LIMIT_TOLERANCE
    };
    let mut pairs = numbers(a).zip(numbers(b));
    let members = |shed| yielding(Some(shed)).map(|side| (services(side), &side.spared));
    let [a_at, b_at] = [a, b].map(|shed| shed.retry_at.unwrap_or_default());
    (a.is_stopped, a.shedding.cause) == (b.is_stopped, b.shedding.cause)
        && a_at.min(b_at).ms_until(a_at.max(b_at)) <= STATED_TOLERANCE_MS
        && members(a).eq(members(b))
        && pairs.all(|(a, b)| a.max(b) <= tolerance * a.min(b))
}
