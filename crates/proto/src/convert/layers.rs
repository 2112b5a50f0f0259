//! Says where values come from, and what they hide.

use brama_core::layers::profile::ProfileStatus;
use brama_core::layers::{Field, FieldValue, Hiding, Layer, LayerChange, LayerKind, Settings, Target};
use brama_core::machine::KeptSettings;
use brama_core::policy::spec::OPTIONS;
use brama_core::policy::{EffectivePolicy, Policy};
use brama_core::selector::Selector;
use brama_core::{CircuitName, FeatureLevel, Machine, Name};

use super::{escaped, option_text, policy_change};
use crate::v1;

/// The value of a field as people write it. `None`: it is not set.
pub fn field_text(settings: &Settings, field: Field) -> Option<String> {
    Some(match settings.value(field)? {
        FieldValue::Option(kind, value) => option_text(kind, value, duration_text),
        FieldValue::Base(name) => name.to_string(),
        FieldValue::Bindings(bindings) => bindings.iter().map(binding_text).collect::<Vec<_>>().join(" or "),
    })
}

/// `1m 30s`.
fn duration_text(mut ms: u64) -> String {
    let mut parts = Vec::new();
    for (unit, length) in [
        ("d", 86_400_000),
        ("h", 3_600_000),
        ("m", 60_000),
        ("s", 1000),
        ("ms", 1),
    ] {
        if ms >= length {
            parts.push(format!("{}{unit}", ms / length));
            ms %= length;
        }
    }
    parts.join(" ")
}

/// `scope=shop,metadata.kind=http`.
pub(super) fn binding_text(binding: &Selector) -> String {
    let scope = binding
        .scope
        .iter()
        .map(|scope| match scope.to_string().as_str() {
            "" => "no-scope".to_owned(),
            scope => format!("scope={scope}"),
        });
    let name = binding.identifier.iter().map(|name| format!("name={name}"));
    let metadata = binding
        .metadata
        .iter()
        .map(|(key, value)| format!("metadata.{key}={value}"));
    let conditions = scope
        .chain(name)
        .chain(metadata)
        .map(|condition| condition.replace(',', "\\,"));
    conditions
        .reduce(|all, next| format!("{all},{next}"))
        .unwrap_or_else(|| "all".to_owned())
}

/// The value of a field in a layer. `None`: the layer does not set it.
pub(super) fn layer_value(layer: &Layer, field: Field) -> Option<v1::LayerValue> {
    let owner = layer.owner.as_deref();
    let who = match (layer.kind, owner) {
        (LayerKind::Hand, _) => "by hand".to_owned(),
        (LayerKind::Configuration, _) => "by the configuration".to_owned(),
        (kind, None | Some("")) => format!("by the {}", kind.name()),
        (kind, Some(owner)) => format!("by the {} of {owner:?}", kind.name()),
    };
    let (level, profile, source) = match &layer.target {
        Target::Circuit(_) => ("circuit", None, who),
        Target::Profile(name) => (
            "profile",
            Some(name.to_string()),
            format!("{who} for the profile {name:?}"),
        ),
        Target::Cluster => ("cluster", None, format!("{who} for the cluster")),
    };
    Some(v1::LayerValue {
        value: field_text(&layer.settings, field)?,
        layer: layer.kind.name().to_owned(),
        level: level.to_owned(),
        profile,
        owner: owner.map(str::to_owned),
        source,
    })
}

/// The origin of a field that has a value in `effective`.
pub(super) fn origin(layers: &[Layer], effective: &Settings, field: Field) -> Option<v1::OptionOrigin> {
    // An end of the range of the expiry can have adapted, so the layer does not say the value.
    let value = field_text(effective, field)?;
    let values = layers
        .iter()
        .filter_map(|layer| Some((layer, layer_value(layer, field)?)));
    let mut values = values.peekable();
    // The rules of classes come from each layer down to the first that replaces the others.
    let merges = |layer: &Layer| (layer.settings.class_rules(field)).is_some_and(|rules| !rules.replaces());
    let mut is_merging = values.peek().is_some_and(|(layer, _)| merges(layer));
    let first = values.next().map(|(_, first)| first);
    let mut first = first.unwrap_or_else(|| v1::LayerValue {
        layer: "built_in".to_owned(),
        level: "cluster".to_owned(),
        source: "built in".to_owned(),
        ..Default::default()
    });
    let mut hides = Vec::new();
    for (layer, value) in values {
        let mut rules = layer.settings.class_rules(field).into_iter().flatten();
        let applied = effective.class_rules(field).filter(|_| is_merging);
        if applied.is_some_and(|all| rules.any(|(class, rule)| all.get(class) == Some(rule))) {
            first.source += &format!(", and {}", value.source);
        }
        let is_empty = layer
            .settings
            .class_rules(field)
            .is_some_and(|rules| rules.is_empty());
        if !is_merging || !(is_empty || layer.settings.holds_in(field, effective)) {
            hides.push(value);
        }
        is_merging &= merges(layer);
    }
    Some(v1::OptionOrigin {
        option: field.name().to_owned(),
        applies: Some(v1::LayerValue { value, ..first }),
        hides,
    })
}

/// The origin of an end of the range of the expiry that has adapted to the other end: the layer
/// that sets the other end. `None`: the field has not adapted.
fn adapted_origin(layers: &[Layer], effective: &Settings, field: Field) -> Option<v1::OptionOrigin> {
    let other = match field.name() {
        "initial_expiry" => "max_expiry",
        "max_expiry" => "initial_expiry",
        _ => return None,
    };
    let other = Field::all().find(|field| field.name() == other)?;
    let value = field_text(effective, field)?;
    let hides: Vec<_> = layers
        .iter()
        .filter_map(|layer| layer_value(layer, field))
        .collect();
    let by_default = || {
        let expiry = Policy {
            expiry: effective.policy.expiry,
            ..Policy::default()
        };
        let policy = EffectivePolicy::resolve_values(FeatureLevel::NEWEST, &[&expiry]);
        field_text(&policy.all_values().into(), field)
    };
    if hides.first().map(|set| set.value.clone()).or_else(by_default)? == value {
        return None;
    }
    let mut others = layers.iter().filter_map(|layer| layer_value(layer, other));
    let mut applies = others.find(|other| other.value == value)?;
    applies.source += &format!(", through {}", other.name());
    Some(v1::OptionOrigin {
        option: field.name().to_owned(),
        applies: Some(applies),
        hides,
    })
}

/// An option that needs a feature level above 8 has an entry only if a layer sets it. So the
/// entries keep their positions, by which scripts find them.
fn origins(layers: &[Layer], effective: &Settings) -> Vec<v1::OptionOrigin> {
    let is_newer = |field: Field| {
        OPTIONS
            .iter()
            .any(|option| option.name == field.name() && option.level > FeatureLevel::EIGHTH)
    };
    let is_set = |field| layers.iter().any(|layer| layer_value(layer, field).is_some());
    Field::all()
        .filter(|field| !is_newer(*field) || is_set(*field))
        .filter_map(|field| {
            adapted_origin(layers, effective, field).or_else(|| origin(layers, effective, field))
        })
        .collect()
}

fn owner_of(layers: &[Layer], target: &Target) -> Option<String> {
    let entry = layers
        .iter()
        .find(|layer| layer.kind == LayerKind::File && layer.target == *target);
    entry?.owner.as_deref().map(str::to_owned)
}

/// The response of `GetConfig`, without its header. `None`: the circuit is not registered.
pub fn config(machine: &Machine, name: Option<&CircuitName>) -> Option<v1::GetConfigResponse> {
    let Some(name) = name else {
        let (own, policy, global) = machine.global_config();
        let layers = machine.own_layers(&Target::Cluster);
        return Some(v1::GetConfigResponse {
            own: Some((&own).into()),
            policy: Some((&policy).into()),
            global: Some(global.into()),
            limits: Some(machine.limits().into()),
            origins: origins(&layers, &(policy.all_values(), global).into()),
            owner: owner_of(&layers, &Target::Cluster),
            ..Default::default()
        });
    };
    let (own, policy) = machine.circuit_config(name)?;
    let layers = machine.all_layers(name);
    Some(v1::GetConfigResponse {
        own: Some((&own).into()),
        policy: Some((&policy).into()),
        origins: origins(&layers, &policy.all_values().into()),
        service: machine.followed_service(name).map(Into::into),
        owner: owner_of(&layers, &Target::Circuit(name.clone())),
        removed_at: machine.kept(name).map(|kept| super::timestamp(kept.removed_at)),
        ..Default::default()
    })
}

/// The settings that are kept of a removed circuit.
pub fn kept_settings(name: &CircuitName, kept: &KeptSettings) -> v1::KeptSettings {
    v1::KeptSettings {
        name: Some(name.into()),
        configured: Some((&*kept.hand).into()),
        registered: Some((&*kept.registered).into()),
        metadata: super::metadata_message(&kept.metadata),
        removed_at: Some(super::timestamp(kept.removed_at)),
        program_metadata: super::metadata_message(&kept.program_metadata),
    }
}

/// A profile with its owner and its origins.
pub fn profile_with_layers(machine: &Machine, status: &ProfileStatus) -> v1::Profile {
    let target = Target::Profile(status.name.clone());
    let layers = machine.own_layers(&target);
    let owner = owner_of(&layers, &target);
    v1::Profile {
        origins: (owner.as_ref()).map_or_else(Vec::new, |_| origins(&layers, &status.profile.clone().into())),
        owner,
        ..status.into()
    }
}

/// How to remove a value that was set by hand.
pub(super) fn clear_command(target: &Target, options: &str) -> String {
    match target {
        Target::Circuit(_) => format!("`brama configure NAME --clear {options}`"),
        Target::Profile(_) if options == "priority" => "`brama profile set NAME --priority 0`".to_owned(),
        Target::Profile(_) => format!("`brama profile set NAME --clear {options}`"),
        Target::Cluster => format!("`brama configure --clear {options}`"),
    }
}

/// A value of `file` that `hand` hides. `None`: it does not.
pub(super) fn hidden_by_hand(
    target: &Target,
    file: &Settings,
    hand: &Settings,
    field: Field,
) -> Option<v1::HiddenValue> {
    let value = field_text(file, field).filter(|_| file.is_hidden_by(field, hand))?;
    let layer = Layer {
        kind: LayerKind::Hand,
        target: target.clone(),
        owner: None,
        settings: hand.clone(),
    };
    let (by, option) = (layer_value(&layer, field)?, field.name());
    let command = clear_command(target, option);
    Some(v1::HiddenValue {
        text: format!(
            "{option} = {value} is hidden: {} is set by hand, until {command}",
            by.value
        ),
        option: option.to_owned(),
        value: Some(value),
        by: Some(by),
        ..Default::default()
    })
}

/// The fields that a change by hand has cleared, and that a file still sets.
pub fn kept_by_file(
    machine: &Machine,
    target: &Target,
    is_cleared: impl Fn(Field) -> bool,
) -> Vec<v1::HiddenValue> {
    let layers = machine.own_layers(target);
    let file = layers.iter().find(|layer| layer.kind == LayerKind::File);
    let kept = Field::all()
        .filter(|field| is_cleared(*field))
        .filter_map(|field| {
            let (by, option) = (layer_value(file?, field)?, field.name());
            Some(v1::HiddenValue {
                text: format!(
                    "{option} is {}, set {}: only a change of that file removes it",
                    by.value, by.source
                ),
                option: option.to_owned(),
                by: Some(by),
                ..Default::default()
            })
        });
    kept.collect()
}

/// A value of `settings` that some circuits hide.
pub fn hidden_by_circuits(hiding: &Hiding, settings: &Settings) -> Option<v1::HiddenValue> {
    let (by, option) = (layer_value(&hiding.by, hiding.field)?, hiding.field.name());
    let (value, example) = (field_text(settings, hiding.field)?, escaped(&hiding.example));
    let circuits = match hiding.circuits {
        1 => "1 circuit:".to_owned(),
        count => format!("{count} circuits: for example,"),
    };
    Some(v1::HiddenValue {
        text: format!(
            "{option} = {value} is hidden in {circuits} {example} has {}, set {}",
            by.value, by.source
        ),
        option: option.to_owned(),
        value: Some(value),
        by: Some(by),
        circuits: hiding.circuits,
        example: Some((&hiding.example).into()),
    })
}

impl From<&LayerChange> for v1::LayerChange {
    fn from(change: &LayerChange) -> Self {
        Self {
            layer: change.kind.name().to_owned(),
            owner: change.owner.to_string(),
            previous_owner: change.previous_owner.as_deref().map(str::to_owned),
            change: Some((&change.change).into()),
            removed: change.removed,
        }
    }
}

/// Converts a change that a node sent. `None`: only a newer version knows its layer or its values.
pub fn layer_change(message: &v1::LayerChange) -> Option<LayerChange> {
    Some(LayerChange {
        kind: LayerKind::ALL
            .into_iter()
            .find(|kind| kind.name() == message.layer)?,
        owner: Name::new(&message.owner),
        previous_owner: message.previous_owner.as_deref().map(Name::new),
        change: policy_change(message.change.as_ref()?)?,
        removed: message.removed,
    })
}
