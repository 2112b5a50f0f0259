//! The command `inspect`.

use std::path::{Path, PathBuf};

use brama_core::Machine;
use brama_core::command::query::ListQuery;
use brama_node::backup::{Backup, StoppedNode, is_data_dir};
use brama_proto::{convert, v1};
use clap::Args;

use super::listing;
use super::messages::{failed, progress_bar};
use super::source::{check_input, is_standard_input, warn_without_majority};
use super::summary::Summary;
use crate::commands::{kept, profiles, tokens};
use crate::exit::{CommandError, CommandResult};
use crate::output::{CircuitTable, json, outln, print_policy};

const PAGE_CIRCUITS: usize = 1000;

#[derive(Args, Debug)]
pub(crate) struct Inspect {
    /// A backup (- is standard input), a folder of backups, or the data directory of a stopped
    /// node; nothing in it is changed
    #[arg(value_name = "FILE|DATA_DIR")]
    path: PathBuf,
    /// Verify everything, but print only the summary
    #[arg(long)]
    summary: bool,
    /// Print JSON: the summary, and then one line for each token, profile, circuit and kept name
    #[arg(long)]
    json: bool,
}

/// Reads a data directory. Its errors are those of a node that starts.
pub(super) fn read_node(path: &Path) -> Result<StoppedNode, CommandError> {
    path.metadata()
        .map_err(|error| CommandError::usage(format!("cannot open {}: {error}", path.display())))?;
    StoppedNode::read(path).map_err(|error| {
        failed(error)
            .with_hint("this needs the complete data of a stopped node; `brama backup` reads a running one")
    })
}

pub(crate) fn inspect(args: &Inspect) -> CommandResult {
    check_input(&args.path)?;
    let (summary, state) = if args.path.is_dir() && !is_standard_input(&args.path) {
        if !is_data_dir(&args.path) && listing::print(&args.path, args.json)? {
            return Ok(());
        }
        let node = read_node(&args.path)?;
        (Summary::of_node(&args.path, &node), node.state)
    } else {
        let backup = Backup::read(&args.path, &mut progress_bar("verifying")).map_err(failed)?;
        warn_without_majority(&backup.origin);
        (Summary::of_backup(&args.path, &backup), backup.state)
    };
    summary.print(args.json)?;
    match (args.summary, args.json) {
        (true, _) => Ok(()),
        (false, true) => print_lines(&state.reader()),
        (false, false) => print_tables(&state.reader()),
    }
}

/// The messages have no hashes of tokens.
fn tokens_and_profiles(machine: &Machine) -> (Vec<v1::Token>, Vec<v1::Profile>) {
    (
        machine.tokens().iter().map(Into::into).collect(),
        machine.profiles().iter().map(Into::into).collect(),
    )
}

/// All circuits, ordered by name.
fn pages(machine: &Machine) -> impl Iterator<Item = Vec<v1::Circuit>> {
    let mut query = ListQuery {
        limit: PAGE_CIRCUITS,
        ..ListQuery::default()
    };
    std::iter::from_fn(move || {
        let page = machine.list(&query);
        query.after = Some(page.last()?.name.clone());
        Some(page.iter().map(Into::into).collect())
    })
}

fn print_lines(machine: &Machine) -> CommandResult {
    let (tokens, profiles) = tokens_and_profiles(machine);
    json::print_wrapped("policy", [&v1::EffectivePolicy::from(&machine.global_config().1)])?;
    json::print_wrapped("token", &tokens)?;
    json::print_wrapped("profile", &profiles)?;
    pages(machine).try_for_each(|page| json::print_wrapped("circuit", &page))?;
    kept_settings(machine).try_for_each(|kept| json::print_wrapped("kept", [&kept]))
}

fn kept_settings(machine: &Machine) -> impl Iterator<Item = v1::KeptSettings> {
    (machine.kept_settings(None)).map(|(name, kept)| convert::kept_settings(name, kept))
}

/// Times are relative to that of the state.
fn print_tables(machine: &Machine) -> CommandResult {
    let (tokens, profiles) = tokens_and_profiles(machine);
    let header = Some(v1::ResponseHeader {
        cluster_time: Some(convert::timestamp(machine.time())),
        ..Default::default()
    });
    outln!("\npolicy of the cluster")?;
    print_policy(&(&machine.global_config().1).into())?;
    if !tokens.is_empty() {
        outln!()?;
        tokens::print_table(&tokens)?;
    }
    if !profiles.is_empty() {
        outln!()?;
        profiles::print_table(&v1::ListProfilesResponse {
            header: header.clone(),
            profiles,
        })?;
    }
    if machine.circuit_count() > 0 {
        outln!()?;
        let mut table = CircuitTable::default();
        pages(machine).for_each(|page| table.add(&page, header.as_ref()));
        table.print()?;
    }
    let kept: Vec<_> = kept_settings(machine).collect();
    if kept.is_empty() {
        return Ok(());
    }
    outln!("\nkept settings of removed circuits")?;
    kept::print(&kept, header.as_ref())
}
