//! The commands of scripts for layers, deployments and the entries of files.

use brama_core::command::Declare;
use brama_core::layers::deployment::{Claim, Process};
use brama_core::layers::entries::{Apply, Entry, EntryChange};
use brama_core::layers::{Field, FieldValue, LayerChange, Settings, Target};
use brama_core::policy::spec::Value;
use brama_core::selector::Pattern;
use brama_core::{Command, Name};

use crate::golden::arguments::{Arguments, Result};
use crate::golden::run::Script;
use crate::golden::{commands, control};
use crate::support::{START, name};

pub(crate) fn run(script: &mut Script, command: &str, arguments: &mut Arguments<'_>) -> Result<String> {
    match command {
        // `declare pay service=shop started=5s`. As a node does, it writes only what is needed.
        "declare" => {
            let Command::Register(register) = commands::parse("register", arguments)? else {
                return Err("no registration".into());
            };
            let process = Process {
                service: arguments.text("service").unwrap_or_default().into(),
                instance: arguments.text("instance").unwrap_or_default().into(),
                started_at: START.plus_ms(arguments.duration("started")?.unwrap_or(script.ms)),
                claim: match arguments.text("claim") {
                    None => Claim::Explicit,
                    Some("default") => Claim::ByDefault,
                    Some("alone") => Claim::Alone,
                    Some(other) => return Err(format!("claim={other}").into()),
                },
            };
            let machine = &script.machine;
            if !machine.needs_declaration(&register.name, &register.policy, &process, script.now()) {
                return Ok(format!(
                    "not written: {:?}",
                    machine.standing(&register.name, &process)
                ));
            }
            let register = *register;
            script.apply(Command::Declare(Box::new(Declare { register, process })))
        }
        // `entry pay max_attempts=3`, `entry "profile:http" name="*"` or `entry cluster`.
        "entry" => {
            let target = target(arguments.required("the target")?);
            let binding =
                Some(control::selector(arguments)?).filter(|binding| *binding != Default::default());
            script.entries.push(Entry {
                target,
                owner: Name::default(),
                settings: Settings {
                    policy: arguments.policy()?,
                    global: arguments.global()?,
                    base: arguments.text("base").map(Name::new),
                    bindings: binding.into_iter().collect(),
                    priority: 0,
                },
            });
            Ok(String::new())
        }
        // `apply team prune=true scopes=shop` with the entries before it.
        "apply" => {
            let owner = Name::new(arguments.required("the owner")?);
            let mut entries = std::mem::take(&mut script.entries);
            entries.iter_mut().for_each(|entry| entry.owner = owner.clone());
            script.apply(Command::Apply(Box::new(Apply {
                entries,
                prune: Vec::from_iter(arguments.number("prune")?.unwrap_or(false).then_some(owner)),
                scopes: Vec::from_iter(arguments.text("scopes").map(Pattern::new)),
                adopt: arguments.number("adopt")?.unwrap_or(false),
                caller: arguments.caller(),
            })))
        }
        _ => {
            let layers = match target(arguments.required("the target")?) {
                Target::Circuit(name) => script.machine.all_layers(&name),
                other => script.machine.own_layers(&other),
            };
            let lines = layers
                .iter()
                .filter(|layer| !layer.settings.is_empty())
                .map(|layer| {
                    let owner = layer
                        .owner
                        .as_ref()
                        .map(|owner| format!(" of {owner:?}"))
                        .unwrap_or_default();
                    let (target, kind) = (target_text(&layer.target), layer.kind.name());
                    format!("{target}, {kind}{owner}: {}", values(&layer.settings))
                });
            Ok(lines
                .reduce(|all, line| format!("{all}\n{line}"))
                .unwrap_or("nothing is set".into()))
        }
    }
}

fn target(text: &str) -> Target {
    match text.strip_prefix("profile:") {
        Some(profile) => Target::Profile(profile.into()),
        None if text == "cluster" => Target::Cluster,
        None => Target::Circuit(name(text)),
    }
}

fn target_text(target: &Target) -> String {
    match target {
        Target::Cluster => "cluster".to_owned(),
        Target::Profile(name) => format!("profile {name}"),
        Target::Circuit(name) => name.to_string(),
    }
}

fn values(settings: &Settings) -> String {
    let values = Field::all().filter_map(|field| {
        let value = match settings.value(field)? {
            FieldValue::Option(_, Value::Classes(rules)) => {
                let removed = rules.removed().map(|class| format!("-{class}"));
                let named = rules.keys().map(Name::to_string).chain(removed);
                let only = if rules.replaces() { "only" } else { "" };
                format!("{only}({})", named.collect::<Vec<_>>().join(","))
            }
            FieldValue::Option(_, Value::Services(names)) => {
                format!("({})", Vec::from_iter(names.iter().map(Name::as_str)).join(","))
            }
            FieldValue::Option(_, value) => format!("{value:?}").matches(char::is_numeric).collect(),
            FieldValue::Base(base) => base.to_string(),
            FieldValue::Bindings(bindings) => bindings.len().to_string(),
        };
        Some(format!("{}={value}", field.name()))
    });
    values.collect::<Vec<_>>().join(" ")
}

pub(crate) fn changes(changes: &[EntryChange]) -> String {
    let lines = changes.iter().map(|change| {
        let hidden: Vec<_> = change.hidden().map(Field::name).collect();
        let (action, target) = (change.action, target_text(&change.target));
        format!(
            "{action:?} {target}: differs={} hidden={hidden:?}",
            change.differs()
        )
    });
    lines
        .reduce(|all, line| format!("{all}\n{line}"))
        .unwrap_or("no changes".into())
}

pub(crate) fn layer_change(change: &LayerChange) -> String {
    let side = |policy: &brama_core::policy::Policy| values(&policy.clone().into());
    format!(
        "{} of {:?}{}{}: [{}] -> [{}]",
        change.kind.name(),
        change.owner,
        change
            .previous_owner
            .as_ref()
            .map(|owner| format!(", from {owner:?}"))
            .unwrap_or_default(),
        if change.removed { ", removed" } else { "" },
        side(&change.change.before),
        side(&change.change.after),
    )
}
