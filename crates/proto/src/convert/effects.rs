//! Converts the effects of policy files.

use brama_core::CircuitName;
use brama_core::layers::effects::{Effects, Group, Groups, IdleBinding, ManualValues, ValueChange};
use brama_core::layers::{Field, Settings, Target};

use super::{binding_text, clear_command, field_text};
use crate::v1;

impl From<&Effects> for v1::PolicyEffects {
    fn from(effects: &Effects) -> Self {
        let Effects {
            changes,
            warnings,
            manual,
            ..
        } = effects;
        let unregistered = |(name, similar): &(CircuitName, Option<CircuitName>)| v1::UnregisteredCircuit {
            name: Some(name.into()),
            similar: similar.as_ref().map(Into::into),
        };
        let owners = effects.other_owners.iter();
        let owners = owners.map(|(owner, entries)| v1::OwnerEntries {
            owner: owner.to_string(),
            entries: *entries,
        });
        Self {
            changed_circuits: effects.changed_circuits,
            changes: changes.largest().into_iter().map(effective_change).collect(),
            warnings: policy_warnings(warnings),
            manual: manual.largest().into_iter().map(manual_values).collect(),
            truncated: changes.is_truncated() || warnings.is_truncated() || manual.is_truncated(),
            unregistered_circuits: effects.unregistered_circuits,
            unregistered: effects.unregistered.iter().map(unregistered).collect(),
            idle_bindings: effects.bindings.iter().map(idle_binding).collect(),
            other_owners: owners.collect(),
        }
    }
}

/// The warnings that most circuits have.
pub fn policy_warnings(warnings: &Groups<String>) -> Vec<v1::PolicyWarning> {
    let warning = |group: &Group<String>| v1::PolicyWarning {
        targets: Some(targets(group)),
        text: group.finding.clone(),
    };
    warnings.largest().into_iter().map(warning).collect()
}

fn targets<T>(group: &Group<T>) -> v1::PolicyTargets {
    let mut targets = v1::PolicyTargets {
        circuits: group.circuits,
        ..Default::default()
    };
    for target in &group.targets {
        match target {
            Target::Cluster => targets.defaults = true,
            Target::Profile(name) => targets.profiles.push(name.to_string()),
            Target::Circuit(name) => targets.names.push(name.into()),
        }
    }
    targets
}

fn effective_change(group: &Group<ValueChange>) -> v1::EffectiveChange {
    let change = &group.finding;
    let value = |option: &str, [before, after]: [Option<String>; 2]| v1::ValueChange {
        option: option.to_owned(),
        before,
        after,
    };
    let profile = change.profile.clone();
    let profile = profile.map(|names| value("profile", names.map(|name| name.map(Into::into))));
    let sides = [&change.before, &change.after].map(|policy| Settings::from(policy.clone()));
    let options = Field::all().filter_map(|field| {
        let texts = sides.each_ref().map(|side| field_text(side, field));
        texts
            .iter()
            .any(Option::is_some)
            .then(|| value(field.name(), texts))
    });
    let periods = change.begins_short.map(|after| {
        let text = |is_short| {
            if is_short {
                "1s growing to 1m in a fleet"
            } else {
                "as set"
            }
        };
        value(
            "open_periods",
            [!after, after].map(|is_short| Some(text(is_short).to_owned())),
        )
    });
    v1::EffectiveChange {
        targets: Some(targets(group)),
        values: profile.into_iter().chain(options).chain(periods).collect(),
    }
}

fn manual_values(group: &Group<ManualValues>) -> v1::ManualValues {
    let ManualValues {
        inherited_from,
        settings,
    } = &group.finding;
    let values =
        Field::all().filter_map(|field| Some((field.name().to_owned(), field_text(settings, field)?)));
    let mut message = v1::ManualValues {
        targets: Some(targets(group)),
        values: values.collect(),
        advice: String::new(),
    };
    // The priority has a flag of its own.
    let (priority, others): (Vec<_>, Vec<_>) =
        (message.values.keys().map(String::as_str)).partition(|option| *option == "priority");
    let lists = [others, priority]
        .into_iter()
        .filter(|options| !options.is_empty());
    let commands = lists.map(|options| match inherited_from {
        Some(target) => clear_command(target, &options.join(",")),
        None => format!("`brama configure NAME --clear-manual {}`", options.join(",")),
    });
    message.advice = format!("clear with {}", commands.collect::<Vec<_>>().join(" and "));
    message
}

fn idle_binding(idle: &IdleBinding) -> v1::IdleBinding {
    v1::IdleBinding {
        profile: idle.profile.to_string(),
        binding: binding_text(&idle.binding),
        lost_circuits: idle.lost,
        example: idle.example.as_ref().map(|(name, _)| name.into()),
        other_profile: idle.example.as_ref().map(|(_, profile)| profile.to_string()),
    }
}
