//! Shows circuits to the controller, and applies its [decisions](crate::controller::decision).

use std::collections::BTreeMap;

use super::Machine;
use super::policy_resolver::ResolvedPolicy;
use super::report_events::record_decisions;
use crate::FeatureLevel;
use crate::circuit::fleet::Caller;
use crate::circuit::fleet::suspended::Suspended;
use crate::circuit::rules::jitter::Draw;
use crate::controller::decision::{Action, Decision, ProbeOrder, Shed, Waiting};
use crate::controller::observation::Observations;
use crate::event::incident::{Incident, Trigger};
use crate::policy::EffectivePolicy;
use crate::report::NoAnswers;
use crate::status::state::StateName;
use crate::types::ids::{CircuitId, CircuitName};
use crate::types::stalls::Stalls;
use crate::types::time::ClusterTime;

/// What the controller reads of the replicated state of a circuit.
#[derive(Debug)]
pub struct ControlledCircuit<'a> {
    /// The feature level of the cluster, which says what a decision can contain.
    pub level: FeatureLevel,
    /// The state that it has by its policy.
    pub state: StateName,
    /// The generation of the circuit.
    pub generation: u64,
    /// The policy of the circuit, without origins.
    pub policy: EffectivePolicy,
    /// Whether no layer of the policy sets the open periods.
    pub has_built_in_expiry: bool,
    /// Whether a layer of the policy sets `max_attempts`. It then counts failures of any meaning.
    pub sets_max_attempts: bool,
    /// Set while a rule is met.
    pub waiting: Option<Waiting>,
    /// The end of its grace period.
    pub grace_ends_at: Option<ClusterTime>,
    /// The suspended clients, by session.
    pub suspended: &'a BTreeMap<u128, Suspended>,
    /// When the current or the next half-open state begins.
    pub half_opens_at: Option<ClusterTime>,
    /// The order of probes of that state, or of a stop.
    pub probe_order: Option<&'a ProbeOrder>,
    /// The last open period in milliseconds, if the controller has chosen it.
    pub period_ms: Option<u64>,
    /// What it admits, and when that ends without another decision.
    pub shed: Option<&'a (Shed, ClusterTime)>,
    /// The incident that lasts, with the counts of its start.
    pub incident: Option<&'a Incident>,
    /// Whether clients obey a mode in place of the decisions.
    pub has_mode: bool,
    /// What its status says about unanswered calls.
    pub no_answers: Option<NoAnswers>,
    /// Whether its outage goes on until a success: see [`Shed::needs_success`].
    pub needs_success: bool,
    /// Whether its incident is that of a rate limit, and [`Action::EndThrottling`] can end it.
    pub is_throttled: bool,
    /// The time of the last report with a success that was no client error.
    pub last_success_at: Option<ClusterTime>,
    /// The times in which clients could not report.
    pub stalls: &'a Stalls,
    callers: &'a [Caller],
}

impl ControlledCircuit<'_> {
    /// The last few clients that have succeeded, each with the time of its last success. They
    /// outlast a restart of all nodes. A single success shows no fleet, and is left out.
    pub fn last_callers(&self) -> impl Iterator<Item = (u128, ClusterTime)> {
        let regular = self
            .callers
            .iter()
            .filter(|caller| caller.has_repeated || self.callers.len() > 1);
        regular.map(|caller| (caller.client, caller.succeeded_at))
    }
}

impl Machine {
    /// The last reports and changes of the circuits that the controller judges.
    pub fn observations(&self) -> &Observations {
        &self.observations
    }

    /// The id by which observations and decisions name a circuit.
    pub fn circuit_id(&self, name: &CircuitName) -> Option<CircuitId> {
        self.circuits.id(name)
    }

    /// The name of the circuit with this id.
    pub fn circuit_name(&self, id: CircuitId) -> Option<&CircuitName> {
        Some(&self.circuits.get(id)?.name)
    }

    /// The service that the client with this session has stated. `None`: the session is not known,
    /// or has no name yet.
    pub fn service_of(&self, session: u128) -> Option<&str> {
        Some(&self.state.sessions.get(&session)?.client.as_ref()?.service)
    }

    /// When a timer ends the wait, the grace period or the shedding of a closed circuit.
    pub fn rules_due_at(&self, id: CircuitId) -> Option<ClusterTime> {
        self.circuits.get(id)?.rules_due_at()
    }

    /// `None`: the circuit does not exist, or needs no controller.
    pub fn controlled(&self, id: CircuitId) -> Option<ControlledCircuit<'_>> {
        let circuit = self.circuits.get(id)?;
        let (fleet, state) = (circuit.controlled()?, circuit.state_name());
        let resolved = ResolvedPolicy::of_circuit(&self.state, circuit);
        let draw = Draw {
            random: 0,
            circuit: id,
        };
        Some(ControlledCircuit {
            level: self.state.feature_level,
            state,
            generation: circuit.generation,
            waiting: circuit.waiting(resolved.rules(self.state.feature_level, self.state.time, draw)),
            grace_ends_at: fleet.grace.map(|grace| grace.ends_at),
            shed: fleet.shed.as_deref(),
            incident: circuit.ongoing_incident().map(|ongoing| &ongoing.at_start),
            has_mode: circuit.mode_setting().is_some(),
            no_answers: fleet.no_answers.as_deref().copied(),
            needs_success: fleet.needs_success && fleet.outage.is_some(),
            is_throttled: self.state.feature_level.ends_throttling() && circuit.is_throttled(),
            last_success_at: circuit.last_served_at(),
            stalls: &self.state.stalls,
            callers: &fleet.callers,
            suspended: &fleet.suspended,
            half_opens_at: circuit
                .expires_at()
                .or((state == StateName::HalfOpen).then_some(circuit.changed_at)),
            probe_order: fleet.probe_order.as_ref(),
            period_ms: fleet.period_ms.filter(|_| resolved.has_built_in_expiry),
            has_built_in_expiry: resolved.has_built_in_expiry,
            sets_max_attempts: resolved.sets_max_attempts,
            policy: resolved.policy,
        })
    }

    pub(super) fn decide(&mut self, decision: &Decision) {
        let circuit = self.circuits.get(decision.circuit);
        if circuit.is_none_or(|circuit| circuit.generation != decision.generation) {
            return;
        }
        let id = decision.circuit;
        match &decision.action {
            Action::FollowRelease(choice) => return self.follow_release(id, choice),
            Action::Remember(memory) => return self.remember(id, memory),
            Action::BeginSuspensionIncident(fleet) => {
                return self.begin_closed_incident(id, Trigger::Suspension(*fleet), None, None);
            }
            Action::BeginIncident {
                trigger,
                service,
                status,
            } => {
                return self.begin_closed_incident(id, trigger.clone(), service.clone(), *status);
            }
            Action::EndIncident(ending) => return self.end_closed_incident(id, *ending),
            Action::EndSuspensionIncident => return self.end_closed_incident(id, None),
            _ => {}
        }
        self.change_by_rules(id, |circuit, rules, events| {
            let mut found = None;
            let opened = circuit.decide(&decision.action, rules, &mut found);
            let reason = match &decision.action {
                Action::Suspend { reason, .. } => reason,
                _ => &None,
            };
            // An opening has its failures in its rule.
            let failures = opened.map_or(circuit.longest_run(), |_| 0);
            let metadata = circuit.metadata.clone();
            record_decisions(
                &[opened],
                found.as_deref(),
                (reason, &metadata),
                failures.into(),
                circuit,
                rules,
                events,
            );
        });
    }
}
