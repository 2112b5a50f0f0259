//! The commands `export`, `diff` and `apply`: policies in files.

mod changes;
mod effects;
mod folders;
mod input;
mod pruning;

use std::io::Write as _;
use std::path::PathBuf;

use brama_core::limits::MAX_APPLIED;
use brama_policy_file::PolicyFiles;
use brama_proto::{convert, v1};
use clap::Args;

use self::input::Size;
use crate::args::caller::{CallerArgs, origin};
use crate::connection::Connection;
use crate::exit::{CommandError, CommandResult, ExitCode, eprint_line};
use crate::output::format::count;
use crate::output::json::print_json;
use crate::output::{outln, policy_notes};

#[derive(Args, Debug)]
pub(crate) struct Export {
    /// Only the entries that files of this owner have applied
    #[arg(long, value_name = "OWNER")]
    owner: Option<String>,
    /// Only circuits of this scope, and neither profiles nor defaults
    #[arg(long, value_name = "SCOPE")]
    scope: Option<String>,
    /// Whether to include registered values; by default, only of circuits that follow no deployment
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    with_code: Option<bool>,
    /// Print the JSON schema of policy files instead, for editors; needs no cluster
    #[arg(long, conflicts_with_all = ["owner", "scope", "with_code"])]
    schema: bool,
    #[command(flatten)]
    connection: Connection,
}

/// What `diff` and `apply` share.
#[derive(Args, Debug)]
struct FileArgs {
    /// Policy files, folders with such files (*.toml), or - for standard input
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Also remove the entries of the files' owners that the files no longer have; never a
    /// circuit, or an entry outside the token's scopes. An owner without a file keeps its entries
    #[arg(long)]
    prune: bool,
    /// Take over entries of other owners, and equal values that were set by hand
    #[arg(long)]
    adopt: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Diff {
    #[command(flatten)]
    files: FileArgs,
    /// Count values that were set by hand as differences, also those that the files do not name.
    /// It examines the files' entries, the circuits that inherit from them, and what those inherit
    #[arg(long)]
    fail_on_manual: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args, Debug)]
pub(crate) struct Apply {
    #[command(flatten)]
    files: FileArgs,
    /// Only check the files; needs no cluster
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    caller: CallerArgs,
    #[command(flatten)]
    connection: Connection,
}

pub(crate) async fn export(args: Export) -> CommandResult {
    if args.schema {
        return outln!("{:#}", brama_policy_file::schema());
    }
    let mut request = v1::ExportPoliciesRequest {
        owner: args.owner,
        scope: args.scope,
        with_code: args.with_code,
        with_kept: true,
        ..Default::default()
    };
    let mut export = args.connection.call(request.clone()).await?;
    while !export.next_page_token.is_empty() {
        request.page_token.clone_from(&export.next_page_token);
        brama_policy_file::add_page(&mut export, args.connection.call(request.clone()).await?);
    }
    if args.connection.json {
        return print_json(&export);
    }
    let file = brama_policy_file::write(&request, &export).map_err(|refusal| {
        CommandError::general(format!("the cluster has a value of a newer version: {refusal}"))
            .with_hint("use the `brama` of the nodes")
    })?;
    std::io::stdout().write_all(file.as_bytes())?;
    let is_empty = export.circuits.is_empty() && export.profiles.is_empty() && export.defaults.is_none();
    if is_empty && request.owner.is_some() {
        eprint_line("note: this owner has no entries; without --owner, export has all that is set");
    } else if export.circuits.len() > MAX_APPLIED {
        eprint_line(&format!(
            "note: the file has {} circuits, and one apply takes at most {MAX_APPLIED}; --scope or --owner \
             exports a part",
            export.circuits.len()
        ));
    }
    Ok(())
}

pub(crate) async fn diff(args: Diff) -> CommandResult {
    let (files, unread) = input::read(&args.files.files, Size::Export)?;
    // An export can be larger than one request. Only `prune` needs all circuits in one.
    match files.check_size() {
        Err(error) if args.files.prune => return Err(CommandError::usage(error.to_string())),
        Err(error) => eprint_line(&format!("warning: {error}")),
        Ok(()) => {}
    }
    let mut rest = brama_policy_file::diff_request(args.files.request(&files));
    let mut circuits = std::mem::take(&mut rest.circuits).into_iter();
    let mut all = v1::ApplyPoliciesResponse::default();
    for skipped in (0..circuits.len().max(1)).step_by(MAX_APPLIED) {
        let request = v1::DiffPoliciesRequest {
            circuits: circuits.by_ref().take(MAX_APPLIED).collect(),
            profiles: std::mem::take(&mut rest.profiles),
            defaults: rest.defaults.take(),
            ..rest.clone()
        };
        let part = match args.connection.call(request).await {
            Ok(part) => part,
            Err(error) => return Err(located(error, &files, skipped, &args.connection).await),
        };
        all.header = part.header;
        all.changed |= part.changed;
        all.differs |= part.differs;
        all.unchanged += part.unchanged;
        all.entries.extend(part.entries);
        match (&mut all.effects, part.effects) {
            (Some(all), Some(part)) => effects::add_part(all, part),
            (all, part) => *all = part,
        }
    }
    pruning::check(&all.entries, &unread)?;
    let has_manual = all
        .effects
        .as_ref()
        .is_some_and(|effects| !effects.manual.is_empty());
    let fails = all.differs || (args.fail_on_manual && has_manual);
    let printed = match args.connection.json {
        true => print_json(&all),
        false => changes::print_differences(&all, args.fail_on_manual),
    };
    match printed {
        Err(error) if error.code != ExitCode::OutputClosed => Err(error),
        _ if fails => Err(CommandError::silent(ExitCode::Differences)),
        _ => Ok(()),
    }
}

pub(crate) async fn apply(args: Apply) -> CommandResult {
    let (files, unread) = input::read(&args.files.files, Size::OneRequest)?;
    files.check().map_err(CommandError::invalid)?;
    let request = v1::ApplyPoliciesRequest {
        actor: args.caller.actor(),
        origin: origin(),
        ..args.files.request(&files)
    };
    if args.check {
        return print_checked(&request, args.connection.json);
    }
    if request.prune && !unread.is_empty() {
        match args
            .connection
            .call(brama_policy_file::diff_request(request.clone()))
            .await
        {
            Ok(differences) => pruning::check(&differences.entries, &unread)?,
            Err(error) => return Err(located(error, &files, 0, &args.connection).await),
        }
    }
    match args.connection.call(request).await {
        Ok(response) if args.connection.json => print_json(&response),
        Ok(response) => changes::print_applied(&response),
        Err(error) => Err(located(error, &files, 0, &args.connection).await),
    }
}

impl FileArgs {
    fn request(&self, files: &PolicyFiles) -> v1::ApplyPoliciesRequest {
        v1::ApplyPoliciesRequest {
            prune: self.prune,
            adopt: self.adopt,
            ..files.request()
        }
    }
}

fn print_checked(request: &v1::ApplyPoliciesRequest, as_json: bool) -> CommandResult {
    let (circuits, profiles) = (request.circuits.len() as u64, request.profiles.len() as u64);
    let has_defaults = request.defaults.is_some();
    let apply = convert::apply_command(request.clone()).map_err(CommandError::invalid)?;
    let warnings = convert::policy_warnings(&apply.warnings());
    let warnings = warnings.iter().map(|warning| {
        let text = effects::warning(warning);
        format!("{text} (unless the code or the cluster sets more)")
    });
    let warnings: Vec<_> = warnings.collect();
    let line = match as_json {
        true => serde_json::json!({
            "circuits": circuits, "profiles": profiles, "defaults": has_defaults, "warnings": warnings,
        })
        .to_string(),
        false => {
            for note in request
                .circuits
                .iter()
                .filter_map(|entry| effects::pattern_note(entry.name.as_ref()))
            {
                eprint_line(&format!("note: {note}"));
            }
            policy_notes::warn(&warnings);
            let defaults = if has_defaults { ", defaults" } else { "" };
            format!(
                "valid: {}, {}{defaults}",
                count(circuits, "circuit"),
                count(profiles, "profile")
            )
        }
    };
    outln!("{line}")
}

/// The error of the cluster, with the file and the line of the entry that it is about.
async fn located(
    error: CommandError,
    files: &PolicyFiles,
    skipped: usize,
    connection: &Connection,
) -> CommandError {
    let message = error.message.as_deref().unwrap_or_default();
    let Some(mut found) = files.locate(message, skipped, &[]) else {
        return error;
    };
    if found.key.as_deref() == Some("base")
        && let Ok(stored) = connection.call(v1::ListProfilesRequest::default()).await
    {
        let names: Vec<_> = stored.profiles.into_iter().map(|profile| profile.name).collect();
        found = files.locate(message, skipped, &names).unwrap_or(found);
    }
    CommandError {
        message: Some(found.to_string()),
        ..error
    }
}
