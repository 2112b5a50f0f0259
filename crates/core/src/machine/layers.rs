//! Applies the commands that change the [layers](crate::layers) of policies.
//!
//! This file reads and stores the layers of circuits, profiles and the cluster. Its modules handle
//! profiles, policy files, deployments, and the settings that outlive a removed circuit.

pub(super) mod deployments;
mod effects;
mod entries;
mod entry_plan;
mod export;
mod kept_changes;
pub(super) mod kept_settings;
pub(super) mod profiles;
mod removed;
mod unmatched;

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Machine;
use crate::circuit::Circuit;
use crate::command::Caller;
use crate::event::{Cause, Event, EventDetails, EventKind};
use crate::layers::{Field, Hiding, Layer, LayerChange, LayerKind, Layers, Settings, Target};
use crate::policy::{ClassRules, OptionSet, Policy, PolicyChange};
use crate::types::ids::{CircuitId, CircuitName};

impl Machine {
    /// The layers of a target, also of one that does not exist.
    pub(super) fn layers_of(&self, target: &Target) -> Layers {
        let (entry, file) = (self.state.entries.get(target), self.file_of(target));
        let hand = match (target, entry) {
            (Target::Circuit(name), _) => match self.find(name) {
                Ok(circuit) => return circuit.layers(file),
                Err(_) => None,
            },
            (_, Some(entry)) => entry.hand.as_deref().cloned(),
            (Target::Profile(name), None) => {
                let found = self.state.profiles.get(name);
                found.map(|found| found.profile.clone().into())
            }
            (Target::Cluster, None) => {
                Some(((*self.state.global_policy).clone(), self.state.global_options).into())
            }
        };
        Layers {
            hand: hand.unwrap_or_default(),
            file,
            code: Settings::default(),
        }
    }

    /// The values of the file's entry for a target.
    pub(super) fn file_of(&self, target: &Target) -> Settings {
        let entry = self.state.entries.get(target);
        entry.map(|entry| entry.file.clone()).unwrap_or_default()
    }

    pub(super) fn circuit_layers(&self, id: CircuitId) -> Layers {
        (self.circuits.get(id)).map_or_else(Layers::default, |circuit| self.layers_of_circuit(circuit))
    }

    pub(super) fn layers_of_circuit(&self, circuit: &Circuit) -> Layers {
        circuit.layers(self.file_of(&Target::Circuit(circuit.name.clone())))
    }

    /// The layers of a target for the change of an entry, which the state hash has. Below feature
    /// level 13, a kept name has only its values of `Configure` there.
    pub(super) fn layers_for_entry(&self, target: &Target) -> Layers {
        let kept = match target {
            Target::Circuit(name) if !self.state.feature_level.changes_kept_settings() => self.kept(name),
            _ => None,
        };
        match kept {
            None => self.layers_of(target),
            Some(kept) => Layers {
                hand: (*kept.hand).clone().into(),
                file: self.file_of(target),
                code: Settings::default(),
            },
        }
    }

    /// Stores what is set by hand for a profile or the cluster, if a file sets values, too.
    pub(super) fn remember_hand(&mut self, target: &Target, hand: Settings) {
        if let Some(entry) = self.state.entries.get_mut(target) {
            Arc::make_mut(entry).hand = (!hand.is_empty()).then(|| Box::new(hand));
        }
    }

    /// Stores the layers of a circuit after a file or a deployment has changed its own, and records
    /// the event. Neither of them shortens a manual opening.
    pub(super) fn set_layers(
        &mut self,
        id: CircuitId,
        layers: &Layers,
        change: LayerChange,
        caller: &Caller,
    ) {
        let (before, after) = (self.overrides(id), layers.merged().policy);
        let source = self.policies.intern(&after);
        let by_registration = change.kind == LayerKind::Code && !change.removed;
        let details = EventDetails {
            by_registration,
            audited: by_registration && self.state.feature_level.audits_layers(),
            layer_change: Some(Box::new(change)),
            ..self.details_of_change(caller, PolicyChange::of(&before, &after))
        };
        self.change(id, |circuit, events| {
            circuit.policy_source = source;
            circuit.remember_layers(layers);
            if by_registration {
                circuit.set_has_operator_options(false);
            }
            let event = Event {
                details: details.boxed(),
                ..circuit.event(EventKind::Configured, Cause::Request)
            };
            events.record(event, Some(circuit));
            if before != after {
                circuit.set_policy_revision(circuit.revision);
            }
        });
        if before != after {
            self.change_by_rules(id, |circuit, rules, _| circuit.keep_manual_opening(rules.policy));
            self.update_expiry(id);
        }
    }

    /// The layers of a target in their order, also empty ones. A file has a layer if it has an
    /// entry.
    pub fn own_layers(&self, target: &Target) -> Vec<Layer> {
        let Layers { hand, file, code } = self.layers_of(target);
        let layer = |kind, owner, settings| Layer {
            kind,
            target: target.clone(),
            owner,
            settings,
        };
        let mut layers = vec![layer(LayerKind::Hand, None, hand)];
        let entry = self.state.entries.get(target);
        layers.extend(entry.map(|entry| layer(LayerKind::File, Some(entry.owner.clone()), file)));
        match target {
            Target::Circuit(name) => layers.push(layer(LayerKind::Code, self.followed_service(name), code)),
            Target::Profile(_) => {}
            Target::Cluster => {
                let defaults = self.defaults();
                layers
                    .extend(defaults.map(|defaults| layer(LayerKind::Configuration, None, defaults.into())));
            }
        }
        layers
    }

    /// All layers from which a circuit has its options, in their order.
    pub fn all_layers(&self, name: &CircuitName) -> Vec<Layer> {
        let profile = (self.find(name).ok()).and_then(|circuit| self.state.profiles.of(&circuit));
        let profiles = self.state.profiles.with_bases(profile);
        let targets = [Target::Circuit(name.clone())]
            .into_iter()
            .chain(profiles.map(|profile| Target::Profile(profile.name.clone())))
            .chain([Target::Cluster]);
        targets.flat_map(|target| self.own_layers(&target)).collect()
    }

    /// The options of these profiles, or of the cluster, for which circuits have other values from
    /// an earlier layer.
    ///
    /// It examines all circuits, so use a [reader](crate::format::snapshot::Frozen::reader).
    pub fn hidings(&self, wanted: &BTreeMap<Target, Policy>) -> Vec<Hiding> {
        if wanted.values().all(Policy::is_empty) {
            return Vec::new();
        }
        let mut found = BTreeMap::<_, (u64, &CircuitName)>::new();
        for (_, circuit) in self.circuits.iter() {
            let mut earlier: Vec<&Policy> = circuit.overrides().into_iter().collect();
            let profiles = self.state.profiles.with_bases(self.state.profiles.of(circuit));
            for profile in profiles.map(Some).chain([None]) {
                let target = profile.map_or(Target::Cluster, |profile| Target::Profile(profile.name.clone()));
                if let Some((target, policy)) = wanted.get_key_value(&target) {
                    for field in Field::of(hidden_options(policy, &earlier)) {
                        found.entry((target, field)).or_insert((0, &circuit.name)).0 += 1;
                    }
                }
                earlier.extend(profile.map(|profile| &profile.profile.policy));
            }
        }
        let hiding = |((target, field), (circuits, example)): ((&Target, Field), (u64, &CircuitName))| {
            let mut layers = self.all_layers(example);
            layers.retain(|layer| layer.settings.value(field).is_some());
            // Several layers can have rules of classes, and the first need not be the one that
            // hides.
            let wanted = Settings::from(wanted.get(target)?.clone());
            let by = (layers.iter()).find(|layer| wanted.is_hidden_by(field, &layer.settings));
            Some(Hiding {
                target: target.clone(),
                field,
                circuits,
                example: example.clone(),
                by: by.or(layers.first())?.clone(),
            })
        };
        found.into_iter().filter_map(hiding).collect()
    }
}

/// The options of `policy` for which the first of `earlier` that sets them has another value.
fn hidden_options(policy: &Policy, earlier: &[&Policy]) -> OptionSet {
    let mut undecided = OptionSet::of(policy).without(OptionSet::CLASSES);
    let higher = earlier.iter().filter_map(|layer| layer.classes.as_ref());
    let mut hidden = match &policy.classes {
        Some(rules) if ClassRules::of_layers(higher).is_some_and(|it| rules.is_hidden_by(&it)) => {
            OptionSet::CLASSES
        }
        _ => OptionSet::default(),
    };
    for layer in earlier {
        let decided = undecided.intersection(OptionSet::of(layer));
        hidden = hidden.union(decided.intersection(OptionSet::differing(layer, policy)));
        undecided = undecided.without(decided);
    }
    hidden
}
