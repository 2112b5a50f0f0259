//! How the reference model treats an adaptive circuit from level 9 on. The decisions of the tests
//! need no bounds.

use brama_core::circuit::StateName;
use brama_core::controller::decision::Shed;
use brama_core::event::{Cause, EventDetails, EventKind, ShadowStates};
use brama_core::policy::EffectivePolicy;
use brama_core::report::Outcome;
use brama_core::status::condition::Condition;
use brama_core::status::shedding::{ALL_CALLS, Shedding, SheddingCause};

use super::fleet::Fleet;
use super::{Call, ReferenceModel, TEN_MINUTES};

impl Fleet {
    pub(super) fn shedding(&self) -> Option<Shedding> {
        let lifted = self.unanswered_stop.as_ref().map(|stop| Shedding {
            share_ppm: ALL_CALLS,
            ..stop.shedding
        });
        self.shed.as_ref().map(|(shed, _)| shed.shedding).or(lifted)
    }
}

impl ReferenceModel {
    /// The condition in an event, if the circuit has a shedding.
    pub(super) fn condition_of_shedding(&self, at: usize) -> Option<Condition> {
        let (fleet, mode) = (&self.circuits[at].fleet, &self.circuits[at].mode);
        fleet.shedding().filter(|_| self.has_level_10)?;
        let is_stopped =
            fleet.unanswered_stop.is_some() || fleet.shed.as_ref().is_some_and(|(shed, _)| shed.is_stopped);
        Some(match (mode, is_stopped) {
            (Some(_), _) => Condition::Forced,
            (None, true) => Condition::Down,
            (None, false) => Condition::Limited,
        })
    }

    /// Lets all calls pass. Returns the shedding if its incident ends.
    pub(super) fn end_shed(&mut self, at: usize) -> Option<Shed> {
        let is_adaptive = self.policy_at(at).adaptive;
        let fleet = &mut self.circuits[at].fleet;
        let ended = fleet.shed.take().map(|(shed, _)| shed);
        if is_adaptive && fleet.unanswered_stop.is_some() {
            self.reached.push("an outage outlasts its limit");
            return None;
        }
        let stop = fleet.unanswered_stop.take();
        ended.or(stop)
    }

    fn adapts(&self, at: usize) -> bool {
        let reported_at = self.circuits[at].fleet.adaptive_at;
        reported_at.is_some_and(|time| self.now < time.plus_ms(TEN_MINUTES)) && self.policy_at(at).adaptive
    }

    /// The policy, without `max_attempts` while the controller takes its place.
    pub(super) fn adapted_policy(&self, at: usize) -> EffectivePolicy {
        let mut policy = self.policy_at(at);
        if self.adapts(at) {
            policy.max_attempts = u32::MAX;
        }
        policy
    }

    /// The item without its `retry_after`, if other clients call and some call has just succeeded.
    pub(super) fn without_quota<'a>(&self, at: usize, call: &Call<'a>) -> Call<'a> {
        let circuit = &self.circuits[at];
        let succeeds = (circuit.status.last_success_at).is_some_and(|time| self.now < time.plus_ms(2000));
        let is_quota = self.adapts(at) && succeeds && circuit.fleet.has_others(call, self.now);
        Call {
            retry_after_ms: call.retry_after_ms.filter(|_| !is_quota),
            ..call.clone()
        }
    }

    /// Returns the shedding that a report ends.
    pub(super) fn follow_adaptive(&mut self, at: usize, call: &Call) -> Option<Shed> {
        let is_adaptive = self.policy_at(at).adaptive;
        let is_current = call
            .generation
            .is_none_or(|own| own == self.circuits[at].status.generation);
        let has_answer = call.outcomes.contains(&Outcome::Success) || self.spared(at, call) > 0;
        let fleet = &mut self.circuits[at].fleet;
        if is_adaptive {
            fleet.adaptive_at = call.decides.then_some(self.now).or(fleet.adaptive_at);
            let has_success = is_current && has_answer;
            return (fleet.unanswered_stop.take_if(|_| has_success)).filter(|_| fleet.shed.is_none());
        }
        fleet.adaptive_at = None;
        let ended = self.end_shed(at)?;
        self.reached.push("a report ends a shedding without the option");
        Some(ended)
    }

    /// Returns the shedding whose lease is over.
    pub(super) fn end_lease(&mut self, at: usize) -> Option<Shed> {
        self.circuits[at]
            .fleet
            .shed
            .as_ref()
            .filter(|(_, end)| *end <= self.now)?;
        self.reached.push("a lease ends");
        self.end_shed(at)
    }

    pub(super) fn shed(&mut self, at: usize, mut shed: Shed, lease_ms: u64) {
        match (&shed.division, shed.limit.is_some() && !shed.is_stopped) {
            (None, _) => {}
            (Some(_), true) => self.reached.push("a limit is divided"),
            (Some(_), false) => {
                self.reached.push("only a limit is divided");
                shed.division = None;
            }
        }
        let circuit = &mut self.circuits[at];
        let before = circuit.fleet.shedding();
        let stops = shed.is_stopped
            && circuit
                .fleet
                .shed
                .as_ref()
                .is_none_or(|(before, _)| !before.is_stopped);
        shed.shedding.since = before.map_or(self.now, |before| before.since);
        circuit.fleet.shed = Some((shed.clone(), self.now.plus_ms(lease_ms)));
        let was_overload = before.is_some_and(|before| before.cause == SheddingCause::Overload);
        match shed.shedding.cause {
            SheddingCause::Outage if stops && self.has_level_10 => {
                circuit.fleet.unanswered_stop = Some(shed.clone())
            }
            SheddingCause::Outage if shed.is_stopped && was_overload && self.has_level_14 => {
                circuit.fleet.unanswered_stop = Some(shed.clone());
            }
            SheddingCause::Outage => {}
            _ => circuit.fleet.unanswered_stop = None,
        }
        if stops {
            circuit.status.generation += 1;
            if !std::mem::take(&mut circuit.fleet.stops).is_empty() {
                self.reached.push("a stop ends suspensions");
            }
        }
        match before {
            None => self.record_shedding(at, EventKind::SheddingStarted, shed.shedding),
            Some(before) if stops || before.cause != shed.shedding.cause => {
                self.reached.push("a stop or another cause has an event");
                self.record_shedding(at, EventKind::SheddingChanged, shed.shedding);
            }
            Some(_) => self.reached.push("another share has no event"),
        }
    }

    /// An opening takes over the incident, so the end has no event then.
    pub(super) fn record_end_of_shedding(&mut self, at: usize, ended: Option<Shed>) {
        if let Some(mut ended) = ended.filter(|_| self.circuits[at].status.state == StateName::Closed) {
            ended.shedding.share_ppm = ALL_CALLS;
            self.record_shedding(at, EventKind::SheddingEnded, ended.shedding);
        }
    }

    fn record_shedding(&mut self, at: usize, kind: EventKind, shedding: Shedding) {
        let circuit = &self.circuits[at];
        let fails = (circuit.status.last_failure_at).is_some_and(|at| at.ms_until(self.now) <= 5000);
        let (cause, reason) = match kind {
            EventKind::SheddingEnded => (Cause::Expiry, None),
            _ if self.has_level_11 && shedding.cause == SheddingCause::Overload && !fails => {
                (Cause::Threshold, None)
            }
            _ => (Cause::Threshold, circuit.status.last_reason.clone()),
        };
        let details = EventDetails {
            shedding: Some(Box::new(shedding)),
            condition: self.condition_of_shedding(at).filter(|_| circuit.mode.is_none()),
            shadow: circuit.mode.as_ref().map(|_| ShadowStates {
                previous_state: StateName::Closed,
                new_state: StateName::Closed,
            }),
            ..EventDetails::default()
        };
        self.record(at, kind, cause, |event| {
            event.reason = reason;
            event.details = Some(Box::new(details));
        });
    }
}
