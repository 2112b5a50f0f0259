//! The commands that register, remove, configure, open and close circuits.

use brama_core::FeatureLevel;
use brama_core::policy::spec::OPTIONS;
use brama_proto::{VOCABULARY, convert, v1};
use clap::{ArgGroup, Args, ValueEnum};
use v1::bulk_request::Action;

use super::bulk::{BulkArgs, Target, TargetArgs};
use super::{class_rules, limits};
use crate::args::caller::{CallerArgs, origin};
use crate::args::policy_flags::PolicyArgs;
use crate::args::{
    NameArg, OptionalNameArg, parse_consistency, parse_expiry, parse_key_value, parse_milliseconds,
    require_field, shell_args,
};
use crate::connection::Connection;
use crate::exit::{CommandError, CommandResult, eprint_line};
use crate::lookup::names;
use crate::output::json::print_json;
use crate::output::{
    format, outln, policy_notes, print_circuit, print_field, print_policy, print_policy_with_origins,
};
use crate::unicode;

#[derive(Args, Debug)]
pub(crate) struct Register {
    #[command(flatten)]
    name: NameArg,
    /// Metadata of the circuit, which its events contain too; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_key_value)]
    metadata: Vec<(String, String)>,
    /// What to do if the circuit already exists, instead of failing
    #[arg(long, value_name = "WHAT")]
    if_exists: Option<IfExists>,
    /// Let the policy follow the deployments of this service: the options replace those that it has
    /// registered before, and all else stays. An existing circuit is no error
    #[arg(long, value_name = "SERVICE", conflicts_with = "if_exists")]
    follow_deployment: Option<String>,
    #[command(flatten)]
    caller: CallerArgs,
    #[command(flatten)]
    policy: PolicyArgs,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum IfExists {
    /// Leave the circuit as it is
    Keep,
    /// Replace its policy and metadata, and keep its state
    Update,
}

#[derive(Args, Debug)]
pub(crate) struct Unregister {
    #[command(flatten)]
    target: TargetArgs,
    /// Reason, for the event
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    #[command(flatten)]
    caller: CallerArgs,
    #[command(flatten)]
    bulk: BulkArgs,
    /// With --select: also remove circuits that are not closed, or have an incident or a mode
    #[arg(long, help_heading = "Several circuits")]
    force: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("target").args(["identifier", "select"])))]
pub(crate) struct Configure {
    #[command(flatten)]
    name: OptionalNameArg,
    /// An option whose value to remove, so that the next layer decides, e.g. max_attempts; may be
    /// repeated
    #[arg(long, value_name = "OPTION", value_delimiter = ',')]
    clear: Vec<String>,
    /// The same, but only if the value was set by hand, so a value of the code stays; `all` names
    /// all options
    #[arg(long, value_name = "OPTION", value_delimiter = ',', conflicts_with = "clear")]
    clear_manual: Vec<String>,
    /// Forget the service whose deployments the policy follows, so that another one can declare it
    #[arg(long, requires = "identifier", conflicts_with = "select")]
    release: bool,
    /// Without NAME only: remove circuits that were not used for this time
    #[arg(long, value_name = "TIME", value_parser = parse_milliseconds, conflicts_with = "target")]
    inactive_threshold: Option<u64>,
    /// Without NAME only: the same for circuits that were changed with configure
    #[arg(long, value_name = "TIME", value_parser = parse_milliseconds, conflicts_with = "target")]
    configured_inactive_threshold: Option<u64>,
    /// Without NAME only: how often the cluster looks for unused circuits
    #[arg(long, value_name = "TIME", value_parser = parse_milliseconds, conflicts_with = "target")]
    cleanup_interval: Option<u64>,
    /// Fail if the policy has another revision than this one, which `brama policy` prints
    #[arg(long, value_name = "REVISION", conflicts_with = "select")]
    if_revision: Option<u64>,
    #[command(flatten)]
    caller: CallerArgs,
    #[command(flatten)]
    bulk: BulkArgs,
    #[command(flatten)]
    policy: PolicyArgs,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args, Debug)]
pub(crate) struct ShowPolicy {
    #[command(flatten)]
    name: OptionalNameArg,
    /// How up to date the response must be: linearizable (default), local, or at-least=REVISION
    #[arg(long, value_name = "LEVEL", value_parser = parse_consistency)]
    consistency: Option<v1::Consistency>,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args, Debug)]
pub(crate) struct Open {
    #[command(flatten)]
    target: TargetArgs,
    /// Length of this open period, or never; by default, as in the policy
    #[arg(long, value_name = "TIME", value_parser = parse_expiry)]
    expiry: Option<v1::Expiry>,
    /// Reason, for the event and the status of the circuit
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    #[command(flatten)]
    caller: CallerArgs,
    #[command(flatten)]
    bulk: BulkArgs,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args, Debug)]
pub(crate) struct Close {
    #[command(flatten)]
    target: TargetArgs,
    /// Reason, for the event and the status of the circuit
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    #[command(flatten)]
    caller: CallerArgs,
    #[command(flatten)]
    bulk: BulkArgs,
    #[command(flatten)]
    connection: Connection,
}

pub(crate) async fn register(args: Register) -> CommandResult {
    let if_exists = match args.if_exists {
        None if args.follow_deployment.is_some() => v1::IfExists::Keep,
        None => v1::IfExists::Unspecified,
        Some(IfExists::Keep) => v1::IfExists::Keep,
        Some(IfExists::Update) => v1::IfExists::Update,
    };
    let request = v1::RegisterRequest {
        default_deployment: None,
        name: Some(args.name.name()),
        policy: Some(args.policy.policy()),
        metadata: args.metadata.into_iter().collect(),
        if_exists: if_exists.into(),
        vocabulary: VOCABULARY,
        actor: args.caller.actor(),
        origin: origin(),
        deployment: args.follow_deployment.clone().map(|service| v1::Deployment {
            service,
            process_age_ms: 0,
            instance: String::new(),
        }),
    };
    let response = args.connection.call(request).await?;
    let name = args.name.name();
    if response.created && name.scope.is_none() && name.identifier.contains(" / ") {
        eprint_line(
            "note: the new circuit has no scope, and the slash is a part of its name; --scope sets one",
        );
    }
    if !response.look_alikes.is_empty() {
        let others = response
            .look_alikes
            .iter()
            .map(|other| format::circuit_name(Some(other)));
        eprint_line(&format!(
            "warning: the name {} looks the same as {}. These are separate circuits, so one of the names may be a mistake",
            format::circuit_name(Some(&name)),
            others.collect::<Vec<_>>().join(" and ")
        ));
    }
    if let Some(policy) = response
        .circuit
        .as_ref()
        .and_then(|circuit| circuit.policy.as_ref())
    {
        policy_notes::warn(&policy.warnings);
    }
    if let Some(kept) = &response.kept {
        eprint_line(&policy_notes::operator_settings(kept));
    }
    if let Some(note) = &response.note {
        eprint_line(&format!("note: {}", note.text));
    }
    if args.connection.json {
        return print_json(&response);
    }
    let circuit = require_field(response.circuit.as_ref(), "circuit")?;
    let is_stored = response.note.as_ref().is_none_or(|note| note.kind == "hidden");
    let done = match (response.created, args.if_exists) {
        (true, _) => "registered",
        (false, None) if is_stored => "already exists, policy follows the deployment",
        (false, Some(IfExists::Update)) => "already exists, policy and metadata updated",
        (false, _) => "already exists, unchanged",
    };
    let prefix = format!("{} {done}: ", format::circuit_name(circuit.name.as_ref()));
    print_circuit(&prefix, circuit, response.header.as_ref())
}

pub(crate) async fn unregister(args: Unregister) -> CommandResult {
    let name = match args.target.target(args.bulk, &args.connection).await? {
        Target::Circuit(_) if args.force => return Err(CommandError::usage("--force needs --select")),
        Target::Circuit(name) => name,
        Target::Selected(selection) => {
            return selection
                .unregister(&args.connection, args.force, args.reason, args.caller)
                .await;
        }
    };
    let request = v1::UnregisterRequest {
        name: Some(name.clone()),
        reason: args.reason,
        actor: args.caller.actor(),
        origin: origin(),
    };
    let response = args.connection.call(request).await?;
    let done = if response.existed {
        "was removed"
    } else {
        "was not registered"
    };
    let name = format::circuit_name(Some(&name));
    args.connection.print(&response, format!("{name} {done}"))
}

/// The options that the cluster has. It refuses the names of the others.
async fn clearable_options(connection: &Connection) -> Result<Vec<String>, CommandError> {
    let status = connection.call(v1::ClusterStatusRequest {}).await?;
    // Below that level, the cluster refuses the request itself, and says why.
    let level = FeatureLevel::from_number(status.feature_level).max(FeatureLevel::NINTH);
    let options = OPTIONS.iter().filter(|option| option.level <= level);
    Ok(options.map(|option| option.name.to_owned()).collect())
}

pub(crate) async fn configure(args: Configure) -> CommandResult {
    let name = match args.name.name() {
        Some(typed) => Some(names::resolve(&args.connection, typed).await?),
        None => None,
    };
    let manual_only = !args.clear_manual.is_empty();
    let clear = match args.clear_manual.iter().any(|option| option == "all") {
        true => clearable_options(&args.connection).await?,
        false => [args.clear, args.clear_manual].concat(),
    };
    if let Some(selection) = args.bulk.selection()? {
        let policy = args.policy.policy();
        if policy == v1::Policy::default() && clear.is_empty() {
            let problem = "nothing to change: add policy options, such as --expiry 30s, or --clear";
            return Err(CommandError::usage(problem));
        }
        class_rules::check_selected(&args.connection, &policy).await?;
        let action = Action::Configure(v1::BulkConfigure {
            policy: Some(policy),
            clear,
            manual_only,
        });
        return selection
            .change(&args.connection, action, None, args.caller)
            .await;
    }
    let global = v1::GlobalOptions {
        inactive_threshold_ms: args.inactive_threshold,
        cleanup_interval_ms: args.cleanup_interval,
        configured_inactive_threshold_ms: args.configured_inactive_threshold,
    };
    let request = v1::ConfigureRequest {
        policy: Some(args.policy.policy()),
        clear,
        manual_only,
        global: name.is_none().then_some(global),
        name,
        actor: args.caller.actor(),
        origin: origin(),
        if_revision: args.if_revision,
        release: args.release,
        reason: None,
    };
    class_rules::check_configure(&args.connection, &request).await?;
    let response = args.connection.call(request.clone()).await?;
    policy_notes::print_overridden(&response.hidden);
    if args.connection.json {
        return print_json(&response);
    }
    let policy = require_field(response.policy.as_ref(), "policy")?;
    let done = if response.changed { "changed" } else { "unchanged" };
    outln!("{}, {done}:", format::circuit_name(request.name.as_ref()))?;
    print_policy(policy)
}

pub(crate) async fn policy(args: ShowPolicy) -> CommandResult {
    let read = async |name| {
        let consistency = args.consistency;
        args.connection
            .call(v1::GetConfigRequest { name, consistency })
            .await
    };
    let (name, response) = match args.name.name() {
        Some(typed) => {
            let (name, response) =
                names::look_up(&args.connection, typed, async |name| read(Some(name)).await).await?;
            (Some(name), response)
        }
        None => (None, read(None).await?),
    };
    if let Some(removed_at) = &response.removed_at {
        let ago = format::ago(Some(removed_at), format::cluster_time(response.header.as_ref()));
        eprint_line(&format!(
            "note: the cleanup removed this idle circuit {ago}; these settings return with it"
        ));
    }
    if args.connection.json {
        return print_json(&response);
    }
    let policy = require_field(response.policy.as_ref(), "policy")?;
    // The options are worth printing even if this request fails.
    let node = args
        .connection
        .call(v1::ClusterStatusRequest {})
        .await
        .unwrap_or_default();
    outln!("{}:", format::circuit_name(name.as_ref()))?;
    print_policy_with_origins(policy, &response.origins)?;
    if let Some(periods) = format::open_periods(policy, FeatureLevel::from_number(node.feature_level)) {
        print_field("open_periods", periods)?;
    }
    for (option, value) in
        format::global_options(convert::global_options(response.global.unwrap_or_default()))
    {
        print_field(option, &format::with_origin(&value, option, &response.origins))?;
    }
    if let Some(owner) = &response.owner {
        print_field("file_owner", &unicode::escape_name(owner))?;
    }
    if let Some(service) = &response.service {
        let service = if service.is_empty() {
            "(a service without a name)"
        } else {
            service
        };
        print_field("follows_deployment", &unicode::escape_name(service))?;
    }
    if let Some(limits) = &response.limits {
        limits::print(limits)?;
    }
    Ok(())
}

pub(crate) async fn open(args: Open) -> CommandResult {
    let name = match args.target.target(args.bulk, &args.connection).await? {
        Target::Circuit(name) => name,
        Target::Selected(selection) => {
            let action = Action::Open(v1::BulkOpen { expiry: args.expiry });
            return selection
                .change(&args.connection, action, args.reason, args.caller)
                .await;
        }
    };
    let request = v1::OpenCircuitRequest {
        name: Some(name),
        expiry: args.expiry,
        reason: args.reason,
        actor: args.caller.actor(),
        origin: origin(),
    };
    let response = args.connection.call(request).await?;
    print_manual_response(&args.connection, &response)?;
    if let Some(circuit) = response
        .circuit
        .filter(|circuit| circuit.mode.is_none() && !args.connection.json)
        && let Some(name) = &circuit.name
    {
        let maintenance = format!("brama mode {} forced_open", shell_args(name));
        eprint_line(&match &circuit.expires_at {
            Some(at) => format!(
                "note: calls resume in {}, at {}, if a probe succeeds; for maintenance, use `{maintenance}`",
                format::duration(format::remaining(
                    at,
                    format::cluster_time(response.header.as_ref())
                )),
                format::event_time(at)
            ),
            None => format!(
                "note: calls resume after `brama close {}`; for maintenance, use `{maintenance}`",
                shell_args(name)
            ),
        });
    }
    Ok(())
}

pub(crate) async fn close(args: Close) -> CommandResult {
    let name = match args.target.target(args.bulk, &args.connection).await? {
        Target::Circuit(name) => name,
        Target::Selected(selection) => {
            let action = Action::Close(v1::BulkClose {});
            return selection
                .change(&args.connection, action, args.reason, args.caller)
                .await;
        }
    };
    let request = v1::CloseCircuitRequest {
        name: Some(name),
        reason: args.reason,
        actor: args.caller.actor(),
        origin: origin(),
    };
    let response = args.connection.call(request).await?;
    print_manual_response(&args.connection, &response)
}

pub(crate) async fn reset(args: Close) -> CommandResult {
    let name = match args.target.target(args.bulk, &args.connection).await? {
        Target::Circuit(name) => name,
        Target::Selected(selection) => {
            let action = Action::Reset(v1::BulkReset {});
            return selection
                .change(&args.connection, action, args.reason, args.caller)
                .await;
        }
    };
    let request = v1::ResetCircuitRequest {
        name: Some(name),
        reason: args.reason,
        actor: args.caller.actor(),
        origin: origin(),
    };
    let response = args.connection.call(request).await?;
    print_manual_response(&args.connection, &response)
}

fn print_manual_response(connection: &Connection, response: &v1::ManualResponse) -> CommandResult {
    let mode = response
        .circuit
        .as_ref()
        .and_then(|circuit| circuit.mode.as_ref());
    if let Some(mode) = mode {
        eprint_line(&format!(
            "note: only the state underneath changed, because the mode is {}; `brama mode` changes it",
            format::mode(mode.mode())
        ));
    }
    if connection.json {
        return print_json(response);
    }
    let circuit = require_field(response.circuit.as_ref(), "circuit")?;
    let prefix = format!("{}: ", format::circuit_name(circuit.name.as_ref()));
    print_circuit(&prefix, circuit, response.header.as_ref())
}
