//! Registers circuits, and updates those that are registered again.

use std::borrow::Cow;
use std::sync::Arc;

use super::Machine;
use super::cleanup::Slot;
use super::layers::deployments::with_operator_values;
use super::layers::kept_settings::FirstSettings;
use crate::circuit::policy_source::PolicySource;
use crate::circuit::{Circuit, State};
use crate::command::reply::{Answer, Kept, Refusal, Reply};
use crate::command::{IfExists, Register, Registrant};
use crate::event::{Cause, Event, EventDetails, EventKind};
use crate::layers::deployment::Declarer;
use crate::layers::{LayerChange, LayerKind, Layers, Target};
use crate::policy::{OptionSet, Policy, PolicyChange};
use crate::report::Totals;
use crate::types::ids::{CircuitId, CircuitName};
use crate::types::metadata::Metadata;
use crate::types::time::OptionalTime;

impl Machine {
    pub(super) fn register(&mut self, register: &Register) -> Answer {
        let register = &*self.stored_registration(register);
        if let Some(id) = self.circuits.id(&register.name) {
            return self.register_again(id, register);
        }
        let id = self.create_circuit(register, None)?;
        self.registered(id, true)
    }

    /// A registration with its policy as the layer of the code stores it.
    pub(super) fn stored_registration<'a>(&self, register: &'a Register) -> Cow<'a, Register> {
        match self.stored_code(&register.name, &register.policy) {
            Cow::Borrowed(_) => Cow::Borrowed(register),
            Cow::Owned(policy) => Cow::Owned(Register {
                policy,
                ..register.clone()
            }),
        }
    }

    /// A policy as the layer of the code stores it: see [`Policy::stored`]. The process of an
    /// earlier release can state its policy again, too.
    pub(super) fn stored_code<'a>(&self, name: &CircuitName, policy: &'a Policy) -> Cow<'a, Policy> {
        if policy.classes.is_none() {
            return Cow::Borrowed(policy);
        }
        let code = self.layers_of(&Target::Circuit(name.clone())).code.policy;
        let releases = self.declarer(name).into_iter().flat_map(|it| &it.releases);
        let earlier = releases.map(|release| &*release.policy).chain([&code]);
        policy.stored(self.state.feature_level, earlier)
    }

    /// The reply to a registration that keeps nothing of an operator.
    pub(super) fn registered(&self, id: CircuitId, created: bool) -> Answer {
        Ok(Reply::Registered {
            created,
            kept: None,
            circuit: Box::new(self.status_of(id)?),
        })
    }

    /// Registers a circuit that does not exist.
    pub(super) fn create_circuit(
        &mut self,
        register: &Register,
        declarer: Option<Declarer>,
    ) -> Result<CircuitId, Refusal> {
        self.check_token_limit(&register.caller)?;
        let room = self.find_slot(&register.caller)?;
        self.finish_bulks_for(&register.name);
        let kept = self.state.kept.get(&register.name).cloned();
        let mut kept = kept.unwrap_or_default();
        if declarer.is_some()
            && register.registrant != Registrant::Operator
            && self.state.feature_level.follows_by_default()
        {
            let layers = self.layers_of_kept(&register.name, &kept);
            kept.hand = with_operator_values(&layers, &register.policy).policy.into();
        }
        let first = FirstSettings::new(kept, register, declarer.is_some());
        let profile = self.state.profiles.find(&register.name, &first.metadata);
        self.check_overrides(profile, &Policy::default(), &register.policy)?;
        self.state.kept.remove(&register.name);
        match room {
            Slot::Free => {}
            Slot::Idle(id) => self.remove_unused(id),
            Slot::Candidate(id) => self.evict(id),
        }
        if self.circuits.is_empty() {
            self.state.sweeps.oldest_circuit_activity = self.state.time;
        }
        let layers = Layers {
            hand: first.hand.into(),
            code: first.code.into(),
            ..self.layers_of(&Target::Circuit(register.name.clone()))
        };
        let source = self.policies.intern(&layers.merged().policy);
        let mut circuit = self.new_circuit(&register.name, source, first.metadata);
        circuit.set_registration(first.registration);
        if !layers.above_code().is_empty() {
            circuit.remember_layers(&layers);
        }
        if declarer.is_some() {
            circuit.set_declarer(declarer);
        }
        let event = Event {
            previous_state: None,
            details: self.details_of(&register.caller).boxed(),
            ..circuit.event(EventKind::Registration, Cause::Request)
        };
        self.events().record(event, Some(&mut circuit));
        let id = self.circuits.insert(circuit);
        if self.state.feature_level.evicts_circuits() {
            self.state.services.insert(id, register.caller.service());
        }
        self.changed.push(id);
        Ok(id)
    }

    /// A closed circuit that begins now. It is in no table yet.
    pub(super) fn new_circuit(
        &self,
        name: &CircuitName,
        policy_source: Option<Arc<PolicySource>>,
        metadata: Metadata,
    ) -> Circuit {
        let now = self.state.time;
        Circuit {
            name: name.clone(),
            state: State::Closed,
            generation: self.circuits.generation_floor().max(1),
            failure_count: 0,
            openings_in_a_row: 0,
            policy_source,
            metadata: metadata.into(),
            totals: Totals::default(),
            last_success_at: OptionalTime::NONE,
            last_failure_at: OptionalTime::NONE,
            last_reason: None,
            registered_at: now,
            changed_at: now,
            active_at: now,
            revision: 0,
            rule_state: None,
            controls: None,
        }
    }

    fn register_again(&mut self, id: CircuitId, register: &Register) -> Answer {
        let kept = match register.if_exists {
            IfExists::Refuse => {
                return Err(Refusal::AlreadyRegistered {
                    circuit: Box::new(self.status_of(id)?),
                });
            }
            IfExists::Keep => self
                .complete_registration(id, register)
                .map(|()| Kept::default())?,
            IfExists::Update => {
                let kept = self.update_registration(id, register)?;
                let first = FirstSettings::new(Default::default(), register, false);
                self.change(id, |circuit, _| circuit.set_registration(first.registration));
                kept
            }
        };
        let now = self.state.time;
        self.change(id, |circuit, _| circuit.active_at = now);
        Ok(Reply::Registered {
            created: false,
            circuit: Box::new(self.status_of(id)?),
            kept: (kept != Kept::default()).then(|| Box::new(kept)),
        })
    }

    /// Gives a circuit that a manual command has brought back what this registration would have
    /// given it. Does nothing for another circuit.
    pub(super) fn complete_registration(
        &mut self,
        id: CircuitId,
        register: &Register,
    ) -> Result<(), Refusal> {
        let circuit = self.circuits.get(id);
        let Some(circuit) = circuit.filter(|circuit| circuit.registration().is_pending) else {
            return Ok(());
        };
        let first = FirstSettings::new(self.settings_to_keep(id, circuit), register, false);
        let update = Register {
            policy: first.code,
            metadata: first.metadata,
            is_restricted: true,
            ..register.clone()
        };
        self.update_registration(id, &update)?;
        self.change(id, |circuit, _| circuit.set_registration(first.registration));
        Ok(())
    }

    /// Replaces the options and the metadata of a circuit.
    fn update_registration(&mut self, id: CircuitId, register: &Register) -> Result<Kept, Refusal> {
        let level = self.state.feature_level;
        let is_restricted = register.is_restricted && level.remembers_controls();
        let before = self.overrides(id);
        let requested = if register.knows_added_options {
            register.policy.clone()
        } else {
            before.with_first_options_of(&register.policy)
        };
        let configured = self.circuits.get(id).and_then(|circuit| circuit.configured());
        let protected = configured.filter(|_| is_restricted).unwrap_or_default();
        let mut after = requested.with(protected, &before);
        let profile = self.state.profiles.find(&register.name, &register.metadata);
        let keeps_range = self.check_overrides(profile, &before, &after).is_err();
        if keeps_range {
            self.check_overrides(profile, &before, &requested)?;
            // The requested range of the expiry conflicts only with the end that an operator has
            // set.
            (after.initial_expiry_ms, after.max_expiry_ms) = (before.initial_expiry_ms, before.max_expiry_ms);
        }
        let kept = PolicyChange::of(&requested, &after).after;
        let earlier = self.circuit_layers(id);
        let layers = level.has_layers().then(|| {
            let mut layers = earlier.clone();
            let old = std::mem::take(&mut layers.code.policy);
            let code = &mut layers.code.policy;
            *code = match register.knows_added_options {
                true => register.policy.clone(),
                false => old.with_first_options_of(&register.policy),
            };
            if keeps_range {
                (code.initial_expiry_ms, code.max_expiry_ms) = (old.initial_expiry_ms, old.max_expiry_ms);
            }
            if !is_restricted {
                let unstated = OptionSet::OF_OPERATORS.without(OptionSet::of(&register.policy));
                let replaced = OptionSet::differing(&before, &requested).without(unstated);
                layers.hand = layers.hand.without(replaced);
            }
            layers
        });
        let after = layers.as_ref().map_or(after, |layers| layers.merged().policy);
        let source = self.policies.intern(&after);
        let changed = layers
            .as_ref()
            .filter(|layers| level.audits_layers() && **layers != earlier);
        let details = EventDetails {
            by_registration: level.records_policy_changes(),
            audited: changed.is_some(),
            layer_change: changed
                .and_then(|layers| LayerChange::hidden(LayerKind::Code, [&earlier, layers], level)),
            ..self.details_of_change(&register.caller, PolicyChange::of(&before, &after))
        };
        let updated = self.change(id, |circuit, events| {
            let differs = before != after || *circuit.metadata != register.metadata;
            if differs {
                circuit.policy_source = source;
                events.set_metadata(circuit, &register.metadata);
            }
            if differs || details.audited {
                let event = Event {
                    details: details.boxed(),
                    ..circuit.event(EventKind::Configured, Cause::Request)
                };
                events.record(event, Some(circuit));
            }
            if before != after && level.has_policy_revisions() {
                circuit.set_policy_revision(circuit.revision);
                let left = configured.map(|options| options.without(OptionSet::differing(&before, &after)));
                circuit.set_configured(left.filter(|options| !options.is_empty()));
            }
            if let Some(layers) = &layers {
                circuit.remember_layers(layers);
            }
            if !is_restricted && before.expiry_differs(&after) {
                circuit.follow_policy_again();
            }
            differs
        });
        let opening = is_restricted
            && self.change_by_rules(id, |circuit, rules, _| circuit.keep_manual_opening(rules.policy))
                == Some(true);
        if updated == Some(true) {
            self.update_expiry(id);
        }
        Ok(Kept {
            options: kept,
            opening,
        })
    }
}
