//! Turns a client's registration of a circuit into a command, and tells the program if the circuit
//! does not have the policy in its code.
//!
//! A program *declares* a policy when it registers a circuit: it sends the policy in its code.
//! If the program follows its deployments, the newest process of one service [replaces the
//! policy](brama_core::layers::deployment) of an existing circuit. The policy that the cluster has
//! stored from a program is the *registered* one.
//!
//! The registered policy is only one [*layer*](brama_core::layers) of a circuit's policy.
//! The values of two other layers overrule it: those of a file, and those that an operator has set
//! by hand.
//!
//! So a developer can change `max_attempts` from 5 to 10, deploy, and see no effect. The response
//! to the registration then has a *note*, which the client logs. The note has a `kind` that names
//! the cause for programs. Its text names each option that differs, where its value comes from, and
//! what to do:
//!
//! ```text
//! the circuit pay has another policy: max_attempts is 5 (registered), and this program
//! declares 10. An existing circuit keeps its policy. Change it with `brama configure`, or ...
//! ```

use brama_core::command::{Command, Declare};
use brama_core::layers::deployment::{Claim, Process, Standing};
use brama_core::layers::{Field, LayerKind, Settings, Target};
use brama_core::limits::MAX_CALLER_BYTES;
use brama_core::policy::spec::{OPTIONS, OptionSpec};
use brama_core::policy::{EffectivePolicy, Policy};
use brama_core::types::text::cut;
use brama_core::{CircuitName, ClusterTime, FeatureLevel, Machine, Name};

use super::{clear_command, escaped, field_text, origin};
use crate::v1;

/// The process that has sent a request at `now`. The request states how old the process is, and not
/// when it started. So a wrong clock on its machine does not matter.
pub fn process(deployment: &v1::Deployment, now: ClusterTime) -> Process {
    let age = deployment.process_age_ms.saturating_mul(1000);
    Process {
        service: Name::new(cut(&deployment.service, MAX_CALLER_BYTES)),
        instance: Name::new(cut(&deployment.instance, MAX_CALLER_BYTES)),
        started_at: ClusterTime::from_micros(now.as_micros().saturating_sub(age)),
        claim: Claim::Explicit,
    }
}

/// The process whose deployments the policy of a request follows in a cluster at `level`. `None`:
/// the request only registers a missing circuit.
pub fn declaring_process(
    request: &v1::RegisterRequest,
    level: FeatureLevel,
    now: ClusterTime,
) -> Option<Process> {
    request.policy.as_ref()?;
    if let Some(deployment) = &request.deployment {
        return Some(process(deployment, now));
    }
    let deployment = request.default_deployment.as_ref()?;
    let follows = level.follows_by_default()
        && !deployment.service.is_empty()
        && request.if_exists() == v1::IfExists::Keep;
    follows.then(|| Process {
        claim: Claim::ByDefault,
        ..process(deployment, now)
    })
}

/// Turns a `Register` command into a `Declare` command, whose policy can replace the registered
/// one. `process`: see [`declaring_process`]. If it is `None`, the command stays as it is.
pub fn declaration(command: Command, process: Option<Process>) -> Command {
    match (command, process) {
        (Command::Register(register), Some(process)) => Command::Declare(Box::new(Declare {
            register: *register,
            process,
        })),
        (command, _) => command,
    }
}

/// Builds the note that says why a circuit does not have the `declared` policy. `None`: the circuit
/// has that policy, or is not registered. `process`: see [`declaring_process`].
pub fn policy_note(
    machine: &Machine,
    name: &CircuitName,
    declared: &Policy,
    process: Option<&Process>,
) -> Option<v1::PolicyNote> {
    if declared.is_empty() && process.is_none() {
        return None;
    }
    let effective = Settings::from(machine.circuit_config(name)?.1.all_values());
    // A value can differ for two reasons:
    //
    // 1. The cluster has not stored the declared value. `refusal` says why, and `kept` has the
    //    options that keep their old values.
    // 2. The cluster has stored it, but a file or an operator overrules it.
    let refusal = why_left_out(machine.feature_level(), declared)
        .or_else(|| why_kept(machine, name, declared, process));
    let kept = (refusal.as_ref()).map_or_else(Vec::new, |_| machine.code_differences(name, declared));
    let declared = Settings::from(declared.clone());
    let differs = |field: &Field| kept.contains(field) || !declared.holds_in(*field, &effective);
    let differing: Vec<_> = Field::all().filter(differs).collect();
    if differing.is_empty() {
        return None;
    }
    let layers = machine.all_layers(name);
    let (mut options, mut values, mut by_hand, mut by_file) = (Vec::new(), Vec::new(), Vec::new(), false);
    for field in differing {
        let (option, applies) = (
            field.name(),
            origin(&layers, &effective, field).and_then(|origin| origin.applies),
        );
        let Some(applies) = applies else { continue };
        let is_by = |kind: LayerKind| applies.level == "circuit" && applies.layer == kind.name();
        let (is_by_hand, is_by_file) = (is_by(LayerKind::Hand), is_by(LayerKind::File));
        if !is_by_hand && !is_by_file && !kept.contains(&field) {
            continue;
        }
        by_hand.extend(is_by_hand.then_some(option));
        by_file |= is_by_file;
        let source = match applies.layer == LayerKind::Code.name() {
            true => "registered".to_owned(),
            false if applies.layer == "built_in" => applies.source,
            false => format!("set {}", applies.source),
        };
        let wanted = field_text(&declared, field).unwrap_or_else(|| "none".to_owned());
        values.push(format!(
            "{option} is {} ({source}), and this program declares {wanted}",
            applies.value
        ));
        options.push(option.to_owned());
    }
    if options.is_empty() {
        return None;
    }
    let (kind, why) = refusal.filter(|_| !kept.is_empty()).unzip();
    let mut sentences = vec![format!(
        "the circuit {} has another policy: {}",
        escaped(name),
        values.join("; ")
    )];
    if !by_hand.is_empty() {
        let options = by_hand.join(",");
        // Recommend `--clear-manual` where possible, because it removes only what was set by hand.
        // If somebody runs `--clear` twice, the second run also removes the value of this program.
        let command = match kind.is_none() && machine.feature_level().audits_layers() {
            true => format!("`brama configure NAME --clear-manual {options}`"),
            false => clear_command(&Target::Circuit(name.clone()), &options),
        };
        sentences.push(format!("What is set by hand comes first, until {command}"));
    }
    sentences.extend(
        by_file.then(|| "A file comes before the code, so change or remove the value there".to_owned()),
    );
    sentences.extend(why);
    Some(v1::PolicyNote {
        name: Some(name.into()),
        kind: kind.unwrap_or("hidden").to_owned(),
        options,
        text: sentences.join(". "),
    })
}

/// The policy without the options that a cluster at this feature level does not support.
pub fn policy_at_level(level: FeatureLevel, policy: &Policy) -> Policy {
    let mut supported = Policy::new();
    for option in OPTIONS.iter().filter(|option| option.level <= level) {
        if let Some(value) = option.value(policy) {
            option.set(&mut supported, value);
        }
    }
    supported
}

/// The option of `policy` that needs the highest feature level. Options that have their built-in
/// values do not count. `None`: the policy sets no other option.
pub fn newest_option(policy: &Policy) -> Option<&'static OptionSpec> {
    let built_in = EffectivePolicy::default().all_values();
    let is_used = |option: &&OptionSpec| {
        option
            .value(policy)
            .is_some_and(|value| Some(value) != option.value(&built_in))
    };
    OPTIONS.iter().filter(is_used).max_by_key(|option| option.level)
}

/// The `kind` and the advice for a note, if the cluster's feature level is too low for an option of
/// the declared policy.
fn why_left_out(level: FeatureLevel, declared: &Policy) -> Option<(&'static str, String)> {
    let option = newest_option(declared).filter(|option| option.level > level)?;
    let (name, needed) = (option.name, option.level);
    let advice = format!(
        "The option {name} needs feature level {needed}, and the cluster has {level}: run `brama cluster upgrade` \
         when all nodes run {}. Then set it with `brama configure`, or restart this program with \
         `follow_deployment`",
        needed.release()
    );
    Some(("feature_level", advice))
}

/// The `kind` and the advice for a note, if the declared policy does not replace the registered
/// one.
fn why_kept(
    machine: &Machine,
    name: &CircuitName,
    declared: &Policy,
    process: Option<&Process>,
) -> Option<(&'static str, String)> {
    let Some(process) = process else {
        let advice = match machine
            .followed_service(name)
            .filter(|service| !service.is_empty())
        {
            Some(service) => {
                format!("The policy follows the deployments of {service:?}. Declare the same one, or none")
            }
            None if machine.feature_level().follows_by_default() => {
                "An existing circuit keeps its policy. Change it with `brama configure`, or let the policy \
                 follow the deployment: state the service in BRAMA_SERVICE, or set the client's option \
                 `follow_deployment`"
                    .to_owned()
            }
            None => {
                "An existing circuit keeps its policy. Change it with `brama configure`, or let the policy \
                     follow the deployment: the client's option `follow_deployment`"
                    .to_owned()
            }
        };
        return Some(("kept", advice));
    };
    if !machine.feature_level().has_layers() {
        let advice = "A policy follows deployments from feature level 8 on: run `brama cluster upgrade`, then \
                      restart this program";
        return Some(("feature_level", advice.to_owned()));
    }
    match machine.standing(name, process) {
        Standing::Newest if machine.must_settle(name, declared, process) => Some((
            "newer_process",
            "Another release has replaced this policy. It returns when this process has run for a minute"
                .to_owned(),
        )),
        Standing::Newest | Standing::Repeated => None,
        Standing::Shared => Some((
            "other_service",
            "Another service may call this circuit, so it keeps its policy: `brama clients --circuit NAME` lists \
             them. Declare the same policy or none, or use another scope. To take the circuit over, set the \
             client's option `follow_deployment`"
                .to_owned(),
        )),
        Standing::Older => Some((
            "newer_process",
            "A newer process has declared its policy".to_owned(),
        )),
        Standing::OtherService(service) => {
            let own = match process.service.as_str() {
                "" => "a service without a name".to_owned(),
                own => format!("{own:?}"),
            };
            let advice = format!(
                "The policy follows the deployments of {service:?}, not of {own}. Declare the same one or none, or \
                 use another scope. If {service:?} is gone, run `brama configure NAME --release` and restart this \
                 program"
            );
            Some(("other_service", advice))
        }
    }
}
