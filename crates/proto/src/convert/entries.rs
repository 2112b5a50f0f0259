//! Converts the entries of policy files.

use std::collections::BTreeMap;

use brama_core::command::Command;
use brama_core::layers::entries::{Action, Apply, Entry, EntryChange, Exported};
use brama_core::layers::{Field, Hiding, Layer, LayerKind, Settings, Target};
use brama_core::{Name, Refusal};

use super::{
    caller, circuit_name, field_text, global_options, hidden_by_circuits, hidden_by_hand, layer_value,
    policy, selector, within,
};
use crate::v1;

/// Converts an `Apply` request to a command. [`Command::check_values`] checks the rest.
///
/// # Errors
/// [`Refusal::InvalidArgument`] that names the entry and its field, such as
/// `circuits[3].policy.expiry`.
pub fn apply_policies(message: v1::ApplyPoliciesRequest) -> Result<Command, Refusal> {
    apply_command(message).map(|apply| Command::Apply(Box::new(apply)))
}

/// As [`apply_policies`], for a caller that needs the content of the command.
pub fn apply_command(message: v1::ApplyPoliciesRequest) -> Result<Apply, Refusal> {
    Apply::check_counts(message.circuits.len(), message.profiles.len())?;
    Entry::check_owner("owner", &message.owner)?;
    for owner in &message.other_owners {
        Entry::check_owner("other_owners", owner)?;
    }
    let entry = |(target, settings), owner: Option<String>| Entry {
        target,
        owner: Name::new(owner.as_ref().unwrap_or(&message.owner)),
        settings,
    };
    let mut entries = Vec::new();
    if let Some(defaults) = message.defaults {
        let options = policy(defaults.policy).map_err(within("defaults"))?;
        let global = global_options(defaults.global.unwrap_or_default());
        entries.push(entry((Target::Cluster, (options, global).into()), defaults.owner));
    }
    for (at, mut profile) in message.profiles.into_iter().enumerate() {
        let owner = profile.owner.take();
        let converted = profile_entry(profile).map_err(within(&format!("profiles[{at}]")))?;
        entries.push(entry(converted, owner));
    }
    for (at, circuit) in message.circuits.into_iter().enumerate() {
        let converted = circuit_name(circuit.name.as_ref())
            .and_then(|name| Ok((Target::Circuit(name), policy(circuit.policy)?.into())))
            .map_err(within(&format!("circuits[{at}]")))?;
        entries.push(entry(converted, circuit.owner));
    }
    let owners = [&message.owner].into_iter().chain(&message.other_owners);
    Ok(Apply {
        entries,
        prune: owners.filter(|_| message.prune).map(Name::new).collect(),
        scopes: Vec::new(),
        adopt: message.adopt,
        caller: caller(message.actor, message.origin),
    })
}

fn profile_entry(message: v1::ProfileEntry) -> Result<(Target, Settings), Refusal> {
    let bindings = message.bindings.into_iter().enumerate();
    let bindings =
        bindings.map(|(at, binding)| selector(binding).map_err(within(&format!("bindings[{at}]"))));
    let settings = Settings {
        base: message.base.map(Name::new),
        bindings: bindings.collect::<Result<_, _>>()?,
        priority: message.priority,
        ..policy(message.policy)?.into()
    };
    Ok((Target::Profile(Name::new(message.name)), settings))
}

impl From<v1::DiffPoliciesRequest> for v1::ApplyPoliciesRequest {
    fn from(diff: v1::DiffPoliciesRequest) -> Self {
        Self {
            owner: diff.owner,
            circuits: diff.circuits,
            profiles: diff.profiles,
            defaults: diff.defaults,
            prune: diff.prune,
            other_owners: diff.other_owners,
            adopt: diff.adopt,
            actor: None,
            origin: None,
        }
    }
}

/// The response to `Apply` or `Diff`, without its header and its effects.
pub fn applied(apply: &Apply, changes: &[EntryChange], hidings: &[Hiding]) -> v1::ApplyPoliciesResponse {
    let mut entries: BTreeMap<_, v1::EntryChange> = changes
        .iter()
        .map(|change| (&change.target, change.into()))
        .collect();
    for hiding in hidings {
        if let Some(entry) = apply.entries.iter().find(|entry| entry.target == hiding.target) {
            let listed = entries
                .entry(&entry.target)
                .or_insert_with(|| kept_entry(&entry.target, &entry.owner));
            listed.hidden.extend(hidden_by_circuits(hiding, &entry.settings));
        }
    }
    let stored = changes
        .iter()
        .filter(|change| matches!(change.action, Action::Add | Action::Change));
    v1::ApplyPoliciesResponse {
        header: None,
        changed: changes.iter().any(|change| change.action != Action::Keep),
        differs: entries.values().any(|entry| entry.differs),
        entries: entries.into_values().collect(),
        unchanged: apply.entries.len().saturating_sub(stored.count()) as u64,
        effects: None,
    }
}

fn kept_entry(target: &Target, owner: &str) -> v1::EntryChange {
    let (circuit, profile) = match target {
        Target::Cluster => (None, None),
        Target::Profile(name) => (None, Some(name.to_string())),
        Target::Circuit(name) => (Some(name.into()), None),
    };
    v1::EntryChange {
        circuit,
        profile,
        action: "keep".to_owned(),
        owner: owner.to_owned(),
        ..Default::default()
    }
}

impl From<&EntryChange> for v1::EntryChange {
    fn from(change: &EntryChange) -> Self {
        let EntryChange {
            target,
            before,
            file,
            hand,
            ..
        } = change;
        let others =
            [(LayerKind::Hand, &before.hand), (LayerKind::Code, &before.code)].map(|(kind, settings)| {
                Layer {
                    kind,
                    target: target.clone(),
                    owner: None,
                    settings: settings.clone(),
                }
            });
        let option = |(field, differs)| {
            let before = field_text(&before.file, field);
            let mut current = others.iter().filter(|_| before.is_none());
            v1::OptionChange {
                option: Field::name(field).to_owned(),
                current: current.find_map(|layer| layer_value(layer, field)),
                before,
                after: field_text(file, field),
                differs,
            }
        };
        let action = match change.action {
            Action::Add => "add",
            Action::Change => "change",
            Action::Remove => "remove",
            Action::Keep => "keep",
        };
        Self {
            action: action.to_owned(),
            differs: change.differs(),
            previous_owner: change.previous_owner.as_deref().map(str::to_owned),
            options: change.fields().into_iter().map(option).collect(),
            hidden: change
                .hidden()
                .filter_map(|field| hidden_by_hand(target, file, hand, field))
                .collect(),
            unregistered: !change.exists && matches!(target, Target::Circuit(_)),
            ..kept_entry(target, &change.owner)
        }
    }
}

/// The response to `Export`, without its header and its token.
pub fn exported(entries: &[Exported]) -> v1::ExportPoliciesResponse {
    let mut response = v1::ExportPoliciesResponse::default();
    for Exported {
        target,
        owner,
        settings,
        hand,
    } in entries
    {
        let hidden: Vec<_> = Field::all()
            .filter_map(|field| hidden_by_hand(target, settings, hand, field))
            .collect();
        if !hidden.is_empty() {
            let entry = kept_entry(target, owner.as_deref().unwrap_or_default());
            response.hidden.push(v1::EntryChange { hidden, ..entry });
        }
        let (policy, owner) = (
            Some((&settings.policy).into()),
            owner.as_deref().map(str::to_owned),
        );
        match target {
            Target::Cluster => {
                let global = Some(settings.global.into());
                response.defaults = Some(v1::DefaultsEntry {
                    policy,
                    global,
                    owner,
                });
            }
            Target::Profile(name) => response.profiles.push(v1::ProfileEntry {
                name: name.to_string(),
                base: settings.base.as_deref().map(str::to_owned),
                policy,
                bindings: settings.bindings.iter().map(Into::into).collect(),
                priority: settings.priority,
                owner,
            }),
            Target::Circuit(name) => {
                let name = Some(name.into());
                response.circuits.push(v1::CircuitEntry { name, policy, owner });
            }
        }
    }
    response
}
