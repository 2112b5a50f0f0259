//! Applies the commands that change one circuit.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{EventRecorder, Machine, PolicyResolver};
use crate::circuit::rules::jitter::Draw;
use crate::circuit::{Circuit, Rules, State, Transition};
use crate::command::reply::{Admission, Answer, Refusal, Reply};
use crate::event::{Cause, Event, EventDetails, EventKind};
use crate::mutants::{self, Mutant};
use crate::policy::EffectivePolicy;
use crate::status::mode::Mode;
use crate::status::state::StateName;
use crate::types::caller::Caller;
use crate::types::ids::{CircuitId, CircuitName, PermitId};
use crate::types::time::ClusterTime;

impl Machine {
    pub(super) fn unregister(
        &mut self,
        name: &CircuitName,
        reason: Option<Arc<str>>,
        caller: &Caller,
    ) -> Reply {
        let Some(id) = self.circuits.id(name) else {
            let existed = self.forget_kept(name, reason, caller);
            return Reply::Unregistered { existed };
        };
        self.remove_manually(id, reason, caller);
        Reply::Unregistered { existed: true }
    }

    /// Removes a circuit on request, and records the event.
    pub(super) fn remove_manually(&mut self, id: CircuitId, reason: Option<Arc<str>>, caller: &Caller) {
        let event = Event {
            reason,
            details: self.details_of(caller).boxed(),
            kind: EventKind::ConnectionUnregistered,
            cause: Cause::Manual,
            ..Event::default()
        };
        if let Some(circuit) = self.circuits.get(id) {
            self.state.answers.remove(&circuit.name);
        }
        self.remove(id, event);
    }

    /// Removes a circuit and records the event. `event`: the kind, the cause and what the request
    /// says.
    pub(super) fn remove(&mut self, id: CircuitId, event: Event) {
        let Some(circuit) = self.circuits.remove(id) else {
            return;
        };
        self.state.services.remove(id);
        self.changed.push(id);
        let event = Event {
            new_state: None,
            reason: event.reason,
            details: event.details,
            ..circuit.event(event.kind, event.cause)
        };
        let mut events = self.events();
        events.begin(&circuit);
        events.record_change(event, &mut Arc::unwrap_or_clone(circuit), 0);
    }

    /// The details of an event that a request caused.
    pub(super) fn details_of(&self, caller: &Caller) -> EventDetails {
        if !self.state.feature_level.has_event_details() {
            return EventDetails::default();
        }
        EventDetails {
            caller: caller.clone(),
            ..EventDetails::default()
        }
    }

    /// Opens, closes or resets a circuit on request.
    pub(super) fn manual_command(
        &mut self,
        name: &CircuitName,
        reason: &Option<Arc<str>>,
        caller: &Caller,
        transition: impl FnOnce(&mut Circuit, Rules<'_>) -> Transition,
    ) -> Answer {
        let id = self.require(name)?;
        self.manual_transition(id, reason, caller, transition);
        Ok(Reply::Changed {
            circuit: Box::new(self.status_of(id)?),
        })
    }

    /// Changes the state of a circuit on request, and records the event.
    pub(super) fn manual_transition(
        &mut self,
        id: CircuitId,
        reason: &Option<Arc<str>>,
        caller: &Caller,
        transition: impl FnOnce(&mut Circuit, Rules<'_>) -> Transition,
    ) {
        let details = self.details_of(caller);
        self.transition(id, reason.clone(), details, |circuit, rules| {
            circuit.active_at = rules.now;
            if let Some(reason) = reason {
                circuit.last_reason = Some(reason.clone());
                circuit.forget_recent_reason();
            }
            Some((transition(circuit, rules), ()))
        });
    }

    /// Changes the state of a circuit, and records the event. `None`: the circuit does not exist,
    /// or there was no transition.
    pub(super) fn transition<T>(
        &mut self,
        id: CircuitId,
        reason: Option<Arc<str>>,
        details: EventDetails,
        transition: impl FnOnce(&mut Circuit, Rules<'_>) -> Option<(Transition, T)>,
    ) -> Option<T> {
        self.change_by_rules(id, |circuit, rules, events| {
            let (transition, result) = transition(circuit, rules)?;
            let event = transition.event(circuit, circuit.metadata.clone(), reason, details);
            events.record_change(event, circuit, 0);
            Some(result)
        })
        .flatten()
    }

    /// As [`Machine::change`], with the rules of the circuit.
    pub(super) fn change_by_rules<T>(
        &mut self,
        id: CircuitId,
        change: impl FnOnce(&mut Circuit, Rules<'_>, &mut EventRecorder<'_>) -> T,
    ) -> Option<T> {
        self.update_source(id);
        let source = self.circuits.get(id)?.policy_source.as_ref();
        let resolver = self.resolver.take();
        let mut resolver = resolver.unwrap_or_else(|| PolicyResolver::new(&self.state));
        let resolved = resolver.resolve(source);
        let draw = Draw {
            random: self.random,
            circuit: id,
        };
        let rules = resolved.rules(self.state.feature_level, self.state.time, draw);
        let result = self.change(id, |circuit, events| change(circuit, rules, events));
        self.resolver = Some(resolver);
        result
    }

    /// Finds the profile of a circuit again if bindings have changed since it was found. This does
    /// not change the replicated state.
    pub(super) fn update_source(&mut self, id: CircuitId) {
        let resolver = PolicyResolver::of(&mut self.resolver, &self.state);
        let circuit = self.circuits.get(id);
        let updated = circuit.and_then(|circuit| resolver.updated_source(circuit, &mut self.policies));
        if let Some(source) = updated {
            self.circuits.change(id, |circuit| circuit.policy_source = source);
        }
    }

    pub(super) fn acquire(&mut self, name: &CircuitName, permit: PermitId, session: Option<u128>) -> Answer {
        let id = self.require(name)?;
        let policy = self.policy_of(id)?;
        let now = self.state.time;
        if self.state.feature_level.removes_unused_circuits() {
            // `Machine::change` would make the controller examine all clients.
            self.circuits.change(id, |circuit| circuit.active_at = now);
            self.changed.push(id);
        }
        let circuit = self.circuits.get(id);
        // With a mode, no call needs a permit.
        let circuit = circuit.filter(|circuit| circuit.mode() == Mode::Normal);
        let is_barred = circuit
            .zip(session)
            .and_then(|(circuit, session)| circuit.barred_until(session, now));
        let expires_at = match circuit.map(|circuit| &circuit.state) {
            Some(State::HalfOpen { probes, .. }) => match probes.permits.get(&permit) {
                // The caller asks again.
                Some(expires_at) => Some(*expires_at),
                None if is_barred.is_some() || probes.returned.contains(&permit) => None,
                None if permits_in_use(&probes.permits, permit) < u64::from(policy.half_open_max_probes) => {
                    let expires_at = now.plus_ms(policy.probe_timeout_ms);
                    self.grant_permit(id, permit, expires_at);
                    Some(expires_at)
                }
                None => None,
            },
            _ => None,
        };
        let availability = self
            .available_to(name, session, now)
            .ok_or_else(|| not_found(name))?;
        let admitted = expires_at.is_some() || availability.state == StateName::Closed;
        Ok(Reply::Admission(Admission {
            admitted,
            permit: expires_at.map(|expires_at| (permit, expires_at)),
            retry_after_ms: availability.retry_after_ms.filter(|_| !admitted),
            ..availability.into()
        }))
    }

    fn grant_permit(&mut self, id: CircuitId, permit: PermitId, expires_at: ClusterTime) {
        self.change(id, |circuit, events| {
            if let State::HalfOpen { probes, .. } = &mut circuit.state {
                probes.grant(permit, expires_at);
            }
            let event = Event {
                permit: Some(permit),
                expires_at: Some(expires_at),
                ..circuit.event(EventKind::ProbeGranted, Cause::Request)
            };
            events.record(event, Some(circuit));
        });
    }

    /// The id of a circuit that must exist.
    pub(super) fn require(&self, name: &CircuitName) -> Result<CircuitId, Refusal> {
        self.circuits.id(name).ok_or_else(|| not_found(name))
    }

    /// The effective policy of a circuit, without the list of overrides.
    pub(super) fn policy_of(&self, id: CircuitId) -> Result<EffectivePolicy, Refusal> {
        let circuit = self.circuits.get(id);
        let circuit = circuit.ok_or_else(|| Refusal::CircuitNotFound { name: String::new() })?;
        Ok(self.state.policy_values(circuit))
    }
}

/// The number of permits in use, as far as they count for the limit of this permit: all of them.
fn permits_in_use(permits: &BTreeMap<PermitId, ClusterTime>, requested: PermitId) -> u64 {
    if mutants::active(Mutant::PermitsPerNode) {
        // As if each of three nodes had granted every third permit.
        return permits
            .keys()
            .filter(|permit| permit.0 % 3 == requested.0 % 3)
            .count() as u64;
    }
    permits.len() as u64
}

pub(super) fn not_found(name: &CircuitName) -> Refusal {
    Refusal::CircuitNotFound {
        name: name.to_string(),
    }
}
