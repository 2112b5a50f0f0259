//! The commands of `brama profile`: named policies for many circuits.

use std::time::SystemTime;

use brama_core::FeatureLevel;
use brama_core::policy::{Policy, PolicyOption};
use brama_proto::rpc::Idempotency;
use brama_proto::{convert, v1};
use clap::{Args, Subcommand};

use crate::args::caller::{CallerArgs, origin};
use crate::args::parse_consistency;
use crate::args::policy_flags::PolicyArgs;
use crate::args::selector::{self, parse_standing_selector};
use crate::connection::Connection;
use crate::exit::{CommandError, CommandResult, ExitCode, eprint_line};
use crate::output::json::{print_json, print_json_lines};
use crate::output::{format, outln, policy_notes, print_field, print_lines};
use crate::unicode;

/// How often `set` reads the profile again because another change came between.
const MAX_ATTEMPTS: u32 = 5;
/// What `--clear` takes besides the names of options.
const BASE: &str = "base";
const BINDINGS: &str = "bindings";

#[derive(Subcommand, Debug)]
pub(crate) enum Profile {
    /// Create a profile, or change an existing one; what is not given stays
    Set(Box<SetProfile>),
    /// Show the options of a profile, and the circuits that have it
    Show(ShowProfile),
    /// List all profiles
    List(ListProfiles),
    /// Remove a profile; its circuits keep their states, and inherit other options
    Remove(RemoveProfile),
}

#[derive(Args, Debug)]
pub(crate) struct SetProfile {
    /// Name of the profile
    #[arg(value_name = "PROFILE")]
    name: String,
    /// The circuits that have the profile, e.g. scope=shop,name=pay*,metadata.team=pay, or all. May
    /// be repeated. Earlier bindings stay, unless you add --clear bindings
    #[arg(long, value_name = "CONDITIONS", value_parser = parse_standing_selector)]
    bind: Vec<v1::Selector>,
    /// If several profiles match a circuit, it has the one with the highest priority
    #[arg(long, value_name = "N")]
    priority: Option<u32>,
    /// Another profile, from which this one inherits the options that it does not set
    #[arg(long, value_name = "PROFILE")]
    base: Option<String>,
    /// An option to remove, so that it is inherited again, e.g. max_attempts; also base or
    /// bindings. May be repeated
    #[arg(long, value_name = "OPTION", value_delimiter = ',')]
    clear: Vec<String>,
    /// Fail if the profile has another revision than this one, which `brama profile show` prints;
    /// 0: if it exists
    #[arg(long, value_name = "REVISION")]
    if_revision: Option<u64>,
    #[command(flatten)]
    caller: CallerArgs,
    #[command(flatten)]
    policy: PolicyArgs,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args, Debug)]
pub(crate) struct ShowProfile {
    /// Name of the profile
    #[arg(value_name = "PROFILE")]
    name: String,
    /// How up to date the response must be: linearizable (default), local, or at-least=REVISION
    #[arg(long, value_name = "LEVEL", value_parser = parse_consistency)]
    consistency: Option<v1::Consistency>,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args, Debug)]
pub(crate) struct ListProfiles {
    /// How up to date the response must be: linearizable (default), local, or at-least=REVISION
    #[arg(long, value_name = "LEVEL", value_parser = parse_consistency)]
    consistency: Option<v1::Consistency>,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args, Debug)]
pub(crate) struct RemoveProfile {
    /// Name of the profile
    #[arg(value_name = "PROFILE")]
    name: String,
    /// Fail if the profile has another revision than this one
    #[arg(long, value_name = "REVISION")]
    if_revision: Option<u64>,
    #[command(flatten)]
    caller: CallerArgs,
    #[command(flatten)]
    connection: Connection,
}

pub(crate) async fn run(command: Profile) -> CommandResult {
    match command {
        Profile::Set(args) => set(*args).await,
        Profile::Show(args) => show(&args).await,
        Profile::List(args) => list(&args).await,
        Profile::Remove(args) => remove(args).await,
    }
}

async fn set(args: SetProfile) -> CommandResult {
    let (actor, origin) = (args.caller.clone().actor(), origin());
    let change = ProfileChange::new(&args)?;
    // Without a revision of the user, the loop handles a repetition that finds a new revision.
    let idempotency = args
        .if_revision
        .map_or(Idempotency::Overwrites, |_| Idempotency::NotIdempotent);
    let mut attempts = 0;
    let (current, profile, response) = loop {
        attempts += 1;
        let current = find(&args.connection, &args.name).await?;
        let revision = current.as_ref().map_or(0, |current| current.revision);
        check_revision(args.if_revision, revision)?;
        if current.is_some() {
            check_feature_level(&args.connection).await?;
        }
        let profile = change.apply(&args.name, current.clone())?;
        let earlier = current.as_ref().and_then(|current| current.policy.as_ref());
        if earlier.is_none_or(|earlier| earlier.classes.is_none()) {
            super::class_rules::check_profile(&args.connection, &profile).await?;
        }
        let request = v1::PutProfileRequest {
            profile: Some(profile.clone()),
            if_revision: Some(revision),
            actor: actor.clone(),
            origin: origin.clone(),
        };
        match args.connection.call_as(idempotency, request).await {
            Err(error)
                if error.code == ExitCode::PolicyChanged
                    && args.if_revision.is_none()
                    && attempts < MAX_ATTEMPTS => {}
            response => break (current, profile, response?),
        }
    };
    policy_notes::warn(&response.warnings);
    // The request has the whole profile, but the user has only named some options.
    let mut hidden = response.hidden.clone();
    hidden.retain(|hidden| change.affects(&hidden.option));
    policy_notes::print_overridden(&hidden);
    if args.connection.json {
        return print_json(&response);
    }
    let done = match (response.changed, &current) {
        (false, _) => "unchanged",
        (true, None) => "created",
        (true, Some(_)) => "changed",
    };
    // A file decides about the options that the request leaves out.
    let of_file = match current.is_some_and(|current| current.owner.is_some()) {
        true => find(&args.connection, &args.name).await.ok().flatten(),
        false => None,
    };
    let profile = of_file.unwrap_or(v1::Profile {
        revision: response.revision,
        ..profile
    });
    outln!("{}, {done}:", unicode::escape_name(&profile.name))?;
    print_profile(&profile, format::cluster_time(response.header.as_ref()))
}

struct ProfileChange<'a> {
    args: &'a SetProfile,
    policy: Policy,
    clear: Vec<PolicyOption>,
}

impl<'a> ProfileChange<'a> {
    fn new(args: &'a SetProfile) -> Result<Self, CommandError> {
        let policy = args.policy.clone().policy();
        let mut change = Self {
            args,
            policy: to_core(Some(policy))?,
            clear: Vec::new(),
        };
        for name in &args.clear {
            match PolicyOption::parse(name) {
                Some(option) if !option.is_global() => change.clear.push(option),
                _ if name == BASE || name == BINDINGS => {}
                _ => {
                    let text = format!("--clear {name}: profiles have no such option");
                    return Err(CommandError::usage(text).with_hint(
                        "docs/reference/policies.md has the names of all options, such as max_attempts; others are base and bindings",
                    ));
                }
            }
        }
        Ok(change)
    }

    /// Whether the change sets or clears the option, or gives it to other circuits.
    fn affects(&self, option: &str) -> bool {
        let set = convert::option_names(&self.policy.options());
        !self.args.bind.is_empty()
            || self.args.priority.is_some()
            || set.iter().chain(&self.args.clear).any(|name| name == option)
    }

    /// The profile after the change.
    fn apply(&self, name: &str, current: Option<v1::Profile>) -> Result<v1::Profile, CommandError> {
        let args = self.args;
        let is_cleared = |what: &str| args.clear.iter().any(|name| name == what);
        let current = current.unwrap_or_default();
        let mut policy = to_core(current.policy)?.overlaid(&self.policy);
        for option in &self.clear {
            policy.clear(*option);
        }
        let mut bindings = current.bindings;
        if is_cleared(BINDINGS) {
            bindings.clear();
        }
        for binding in &args.bind {
            // The node's form of a selector can differ from the typed one.
            let meaning = |binding: &v1::Selector| convert::selector(binding.clone()).ok();
            if bindings.iter().all(|known| meaning(known) != meaning(binding)) {
                bindings.push(binding.clone());
            }
        }
        Ok(v1::Profile {
            name: name.to_owned(),
            base: args.base.clone().or(current.base.filter(|_| !is_cleared(BASE))),
            policy: Some((&policy).into()),
            bindings,
            priority: args.priority.unwrap_or(current.priority),
            ..Default::default()
        })
    }
}

fn to_core(policy: Option<v1::Policy>) -> Result<Policy, CommandError> {
    convert::policy(policy).map_err(CommandError::invalid)
}

fn check_revision(expected: Option<u64>, found: u64) -> CommandResult {
    match expected {
        Some(expected) if expected != found => {
            let text = match (expected, found) {
                (_, 0) => "the profile does not exist".to_owned(),
                (0, _) => format!("the profile exists, with revision {found}"),
                _ => format!("the profile has revision {found}, not {expected}"),
            };
            Err(CommandError::new(ExitCode::PolicyChanged, text)
                .with_hint("`brama profile show` prints its options and its revision"))
        }
        _ => Ok(()),
    }
}

/// `set` replaces a profile by what it has read. In a cluster with newer features, it would remove
/// options that this program does not know.
async fn check_feature_level(connection: &Connection) -> CommandResult {
    let request = v1::ClusterStatusRequest {};
    let status = connection.call(request).await?;
    if status.feature_level <= FeatureLevel::NEWEST.number() {
        return Ok(());
    }
    let text = "the cluster has newer features than this program, which could remove options of the profile";
    Err(CommandError::general(text).with_hint("use the `brama` of the nodes"))
}

async fn load(
    connection: &Connection,
    consistency: Option<v1::Consistency>,
) -> Result<v1::ListProfilesResponse, CommandError> {
    connection.call(v1::ListProfilesRequest { consistency }).await
}

async fn find(connection: &Connection, name: &str) -> Result<Option<v1::Profile>, CommandError> {
    let response = load(connection, None).await?;
    Ok(response.profiles.into_iter().find(|profile| profile.name == name))
}

async fn show(args: &ShowProfile) -> CommandResult {
    let response = load(&args.connection, args.consistency).await?;
    let Some(profile) = response.profiles.iter().find(|profile| profile.name == args.name) else {
        let text = format!("there is no profile {}", unicode::escape_name(&args.name));
        return Err(CommandError::new(ExitCode::NotFound, text)
            .with_hint("`brama profile list` shows all profiles, and `brama profile set` creates one"));
    };
    if args.connection.json {
        return print_json(profile);
    }
    outln!("{}:", unicode::escape_name(&profile.name))?;
    print_profile(profile, format::cluster_time(response.header.as_ref()))
}

async fn list(args: &ListProfiles) -> CommandResult {
    let response = load(&args.connection, args.consistency).await?;
    if args.connection.json {
        return print_json_lines(&response.profiles);
    }
    print_table(&response)
}

pub(super) fn print_table(response: &v1::ListProfilesResponse) -> CommandResult {
    if response.profiles.is_empty() {
        return outln!("no profiles");
    }
    let now = format::cluster_time(response.header.as_ref());
    let mut table = format::table(["PROFILE", "PRIORITY", "CIRCUITS", "BASE", "OPTIONS", "CHANGED"]);
    for profile in &response.profiles {
        let options: Vec<_> = profile_options(profile)
            .into_iter()
            .map(|(option, value)| format!("{option}={value}"))
            .collect();
        let base = profile.base.as_deref().map(unicode::escape_name);
        table.add_row([
            unicode::escape_name(&profile.name).into_owned(),
            profile.priority.to_string(),
            bindings(profile).join(" or "),
            base.map_or_else(|| "-".to_owned(), Into::into),
            options.join(", "),
            format::ago(profile.changed_at.as_ref(), now),
        ]);
    }
    print_lines(format::table_lines(&table))
}

async fn remove(args: RemoveProfile) -> CommandResult {
    let owner = find(&args.connection, &args.name)
        .await?
        .and_then(|profile| profile.owner);
    let request = v1::RemoveProfileRequest {
        name: args.name.clone(),
        if_revision: args.if_revision,
        actor: args.caller.actor(),
        origin: origin(),
    };
    let response = args.connection.call(request).await?;
    if let Some(owner) = owner {
        let owner = unicode::escape_name(&owner);
        eprint_line(&format!(
            "note: a file of {owner} has this profile, so its next `brama apply` creates it again"
        ));
    }
    let done = if response.existed {
        "was removed"
    } else {
        "did not exist"
    };
    let name = unicode::escape_name(&args.name);
    args.connection
        .print(&response, format!("the profile {name} {done}"))
}

fn print_profile(profile: &v1::Profile, now: SystemTime) -> CommandResult {
    let of_profile = format!(" for the profile {:?}", profile.name);
    let with_origin =
        |value: &str, option| format::with_origin(value, option, &profile.origins).replace(&of_profile, "");
    for circuits in bindings(profile) {
        print_field("circuits", &with_origin(&circuits, "bindings"))?;
    }
    print_field(
        "priority",
        &with_origin(&profile.priority.to_string(), "priority"),
    )?;
    if let Some(base) = &profile.base {
        print_field("base", &with_origin(&unicode::escape_name(base), "base"))?;
    }
    for (option, value) in profile_options(profile) {
        print_field(option, &with_origin(&value, option))?;
    }
    if let Some(owner) = &profile.owner {
        print_field("file_owner", &unicode::escape_name(owner))?;
    }
    print_field("revision", &profile.revision.to_string())?;
    if profile.changed_at.is_some() {
        print_field("changed", &format::ago(profile.changed_at.as_ref(), now))?;
    }
    Ok(())
}

/// The circuits that have a profile.
fn bindings(profile: &v1::Profile) -> Vec<String> {
    match profile.bindings.is_empty() {
        true => vec!["none".to_owned()],
        false => profile.bindings.iter().map(selector::visible).collect(),
    }
}

fn profile_options(profile: &v1::Profile) -> Vec<(&'static str, String)> {
    match convert::policy(profile.policy.clone()) {
        Ok(policy) => format::profile_options(&policy),
        Err(_) => vec![("options", "of a newer version".to_owned())],
    }
}
