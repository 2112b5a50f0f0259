//! Applies changes of policies.

use std::sync::Arc;

use super::Machine;
use super::layers::profiles::check_revision;
use crate::circuit::Circuit;
use crate::command::reply::{Answer, Refusal, Reply};
use crate::command::{Caller, Configure};
use crate::event::{Cause, Event, EventDetails, EventKind};
use crate::layers::{LayerChange, LayerKind, Layers, Settings, Target};
use crate::policy::{EffectivePolicy, OptionSet, Policy, PolicyChange, PolicyOption};
use crate::types::ids::{CircuitId, CircuitName};

impl Machine {
    pub(super) fn configure(&mut self, configure: &Configure) -> Answer {
        match &configure.name {
            Some(name) => self.configure_circuit(name, configure),
            None => self.configure_cluster(configure),
        }
    }

    fn configure_circuit(&mut self, name: &CircuitName, configure: &Configure) -> Answer {
        if self.state.feature_level.changes_kept_settings() && self.kept(name).is_some() {
            return self.configure_kept(name, configure);
        }
        let (id, circuit) = (self.require(name)?, self.find(name)?);
        check_revision(configure.if_revision, circuit.policy_revision())?;
        let layers =
            self.configured_layers(&circuit, &configure.set, &configure.clear, configure.manual_only)?;
        let mut changed = self.set_by_hand(id, &layers, &configure.set, &configure.reason, &configure.caller);
        if configure.release {
            changed |= self.stop_following(id, &configure.caller);
        }
        let now = self.state.time;
        self.change(id, |circuit, _| circuit.active_at = now);
        let policy = self
            .state
            .shown_policy(self.circuits.get(id).map(|circuit| &**circuit));
        Ok(Reply::Configured {
            changed,
            policy: Box::new(policy),
        })
    }

    /// The layers of a circuit after a change by hand.
    pub(super) fn configured_layers(
        &self,
        circuit: &Circuit,
        set: &Policy,
        clear: &[PolicyOption],
        manual_only: bool,
    ) -> Result<Layers, Refusal> {
        let mut layers = self.layers_of_circuit(circuit);
        let earlier = layers.clone();
        let set = &*set.stored(self.state.feature_level, [&earlier.hand.policy]);
        let cleared = Settings::from(apply_to(&layers.code.policy, &Policy::default(), clear));
        layers.code = match self.state.feature_level.has_layers() {
            true if manual_only => layers.code,
            // `clear` removes an option of the code only if no other layer sets it.
            true => cleared.with(layers.above_code(), &layers.code),
            false => cleared,
        };
        layers.hand.policy = apply_to(&layers.hand.policy, set, clear);
        let before = circuit.overrides().cloned().unwrap_or_default();
        let profile = self.state.profiles.of(circuit);
        self.check_overrides(profile, &before, &to_check(&layers, set))?;
        if set.classes.is_some() {
            check_classes(&self.inherited_with(profile), &earlier, &layers)?;
        }
        Ok(layers)
    }

    /// Stores the result of [`Machine::configured_layers`]. Returns whether a value has changed.
    pub(super) fn set_by_hand(
        &mut self,
        id: CircuitId,
        layers: &Layers,
        set: &Policy,
        reason: &Option<Arc<str>>,
        caller: &Caller,
    ) -> bool {
        let after = layers.merged().policy;
        let changed = self.overrides(id) != after;
        let (level, before) = (self.state.feature_level, self.circuit_layers(id));
        let moves_layers = level.has_layers() && before != *layers;
        let details = EventDetails {
            layer_change: self.hidden_change_by_hand(&before, layers),
            ..self.details_of_change(caller, PolicyChange::of(&self.overrides(id), &after))
        };
        if changed || details.layer_change.is_some() {
            self.change(id, |circuit, events| {
                let event = Event {
                    reason: reason.clone(),
                    details: details.boxed(),
                    ..circuit.event(EventKind::Configured, Cause::Request)
                };
                events.record(event, Some(circuit));
            });
        }
        if changed {
            self.set_overrides(id, &after);
        }
        self.mark_configured(id, set);
        if moves_layers {
            self.change(id, |circuit, _| circuit.remember_layers(layers));
        }
        changed
    }

    /// The part of a change by hand that no value of the circuit shows, for its event.
    pub(super) fn hidden_change_by_hand(&self, before: &Layers, after: &Layers) -> Option<Box<LayerChange>> {
        LayerChange::hidden(LayerKind::Hand, [before, after], self.state.feature_level)
    }

    /// Remembers that an operator has set these options, also if they had these values already.
    fn mark_configured(&mut self, id: CircuitId, set: &Policy) {
        if !self.state.feature_level.remembers_controls() || set.is_empty() {
            return;
        }
        self.change(id, |circuit, _| {
            let before = circuit.configured().unwrap_or_default();
            circuit.set_configured(Some(before.union(OptionSet::of(set))));
        });
    }

    pub(super) fn details_of_change(&self, caller: &Caller, change: PolicyChange) -> EventDetails {
        let has_values =
            self.state.feature_level.records_policy_changes() && change != PolicyChange::default();
        EventDetails {
            policy_change: has_values.then(|| Box::new(change)),
            ..self.details_of(caller)
        }
    }

    /// Replaces the options that are set on a circuit, after the event for that.
    fn set_overrides(&mut self, id: CircuitId, overrides: &Policy) {
        let (now, level) = (self.state.time, self.state.feature_level);
        let source = self.policies.intern(overrides);
        let before = self.overrides(id);
        self.change(id, |circuit, _| {
            circuit.active_at = now;
            circuit.policy_source = source;
            if level.remembers_controls() {
                let cleared = OptionSet::of(&before).without(OptionSet::of(overrides));
                circuit.set_configured(Some(circuit.configured().unwrap_or_default().without(cleared)));
            }
            if before.expiry_differs(overrides) {
                circuit.follow_policy_again();
            }
            if level.has_policy_revisions() {
                circuit.set_policy_revision(circuit.revision);
            }
        });
        self.update_expiry(id);
    }

    fn configure_cluster(&mut self, configure: &Configure) -> Answer {
        check_revision(configure.if_revision, self.state.policy_revision)?;
        let mut layers = self.layers_of(&Target::Cluster);
        let (earlier, before) = (layers.clone(), layers.merged());
        let level = self.state.feature_level;
        let hand = &mut layers.hand;
        let set = configure.set.stored(level, [&hand.policy]);
        hand.policy = apply_to(&hand.policy, &set, &configure.clear);
        hand.global = hand.global.overlaid(&configure.global);
        for option in &configure.clear {
            hand.global.clear(*option);
        }
        let checked = to_check(&layers, &configure.set);
        let inherited = self.state.inherited_policy(&checked);
        if !level.adapts_expiry_range() {
            EffectivePolicy::resolve_values(level, &[&inherited]).validate()?;
        } else {
            checked.check_change(&before.policy, &inherited)?;
        }
        if set.classes.is_some() {
            let defaults = self.state.inherited_policy(&Policy::default());
            check_classes(&defaults, &earlier, &layers)?;
        }
        let after = layers.merged();
        let hidden = LayerChange::hidden(LayerKind::Hand, [&earlier, &layers], level);
        self.remember_hand(&Target::Cluster, layers.hand);
        let changed = before != after;
        if changed || hidden.is_some() {
            self.set_cluster_settings(after, configure.reason.clone(), &configure.caller, hidden);
        }
        let policy = self.state.shown_policy(None);
        Ok(Reply::Configured {
            changed,
            policy: Box::new(policy),
        })
    }

    /// Replaces the runtime global policy and options, and records the event.
    pub(super) fn set_cluster_settings(
        &mut self,
        after: Settings,
        reason: Option<Arc<str>>,
        caller: &Caller,
        layer_change: Option<Box<LayerChange>>,
    ) {
        let level = self.state.feature_level;
        let before = Settings::from(((*self.state.global_policy).clone(), self.state.global_options));
        let details = EventDetails {
            layer_change,
            ..self.details_of_change(caller, before.change_to(&after))
        };
        let moves_ramps =
            level.ramps_follow_policy() && after.policy.ramp_duration_ms != before.policy.ramp_duration_ms;
        if moves_ramps || (level.openings_follow_policy() && after.policy.expiry_differs(&before.policy)) {
            self.state.sweeps.update_expiries_from = Some(CircuitId(0));
        }
        self.state.global_policy = Arc::new(after.policy);
        self.state.global_options = after.global;
        self.resolver = None;
        let event = Event {
            kind: EventKind::Configured,
            cause: Cause::Request,
            reason,
            details: details.boxed(),
            ..Event::default()
        };
        self.events().record(event, None);
        if level.has_policy_revisions() {
            self.state.policy_revision = self.state.events.revision();
        }
    }

    pub(super) fn overrides(&self, id: CircuitId) -> Policy {
        let circuit = self.circuits.get(id);
        let overrides = circuit.and_then(|circuit| circuit.overrides());
        overrides.cloned().unwrap_or_default()
    }

    /// Checks a change of a circuit's policy overrides together with what the circuit inherits.
    pub(super) fn check_overrides(
        &self,
        profile: Option<usize>,
        before: &Policy,
        after: &Policy,
    ) -> Result<(), Refusal> {
        if !self.state.feature_level.adapts_expiry_range() {
            return self.state.resolve_policy(profile, after).validate();
        }
        after.check_change(before, &self.inherited_with(profile).overlaid(after))
    }

    /// The options that a circuit with this profile inherits.
    fn inherited_with(&self, profile: Option<usize>) -> Policy {
        let cluster = self.state.inherited_policy(&self.state.global_policy);
        cluster.overlaid(&self.state.profiles.options(profile))
    }
}

/// Checks the limits of the rules for classes after a change by hand, which adds to earlier ones.
fn check_classes(inherited: &Policy, before: &Layers, after: &Layers) -> Result<(), Refusal> {
    let all = |layers: &Layers| {
        let lowest_first = [&layers.code, &layers.file, &layers.hand].into_iter();
        lowest_first.fold(inherited.clone(), |all, layer| all.overlaid(&layer.policy))
    };
    all(after).check_room(&all(before))?;
    after.hand.only(OptionSet::CLASSES).policy.validate()
}

/// The options to check after a change by hand. An end of the range of the expiry that is set now
/// must fit the other end. One that only appears again adapts.
fn to_check(layers: &Layers, set: &Policy) -> Policy {
    match set.initial_expiry_ms.or(set.max_expiry_ms) {
        Some(_) => layers.overlaid().policy,
        None => layers.merged().policy,
    }
}

/// The policy after a change.
fn apply_to(policy: &Policy, set: &Policy, clear: &[PolicyOption]) -> Policy {
    let mut changed = policy.overlaid(set);
    for option in clear {
        changed.clear(*option);
    }
    changed
}
