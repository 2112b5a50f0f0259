//! The command `inspect`, and the summary that other commands print, too.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use brama_core::command::query::ListQuery;
use brama_core::format::snapshot::Frozen;
use brama_core::{ClusterTime, Machine};
use brama_node::backup::{Backup, Origin, StoppedNode, is_data_dir};
use brama_proto::{convert, v1};
use clap::Args;
use serde_json::{Map, Value, json};

use super::listing;
use super::messages::{failed, progress_bar, time_text};
use super::source::{check_input, is_standard_input, warn_without_majority};
use crate::client::commands::{profiles, tokens};
use crate::client::output::{CircuitTable, json, print_field, print_policy};
use crate::exit::{CommandError, CommandResult};
use crate::unicode;

const PAGE_CIRCUITS: usize = 1000;

/// `brama inspect ..`
#[derive(Args, Debug)]
pub(crate) struct Inspect {
    /// A backup (- is standard input), a folder of backups, or the data directory of a stopped
    /// node; nothing in it is changed
    #[arg(value_name = "FILE|DATA_DIR")]
    path: PathBuf,
    /// Verify everything, but print only the summary
    #[arg(long)]
    summary: bool,
    /// Print JSON: the summary, and then one line for each token, profile and circuit
    #[arg(long)]
    json: bool,
}

/// What a backup or a data directory has, as named values.
pub(super) struct Summary(Vec<(&'static str, Value)>);

impl Summary {
    /// Of a backup whose state is not read.
    pub(super) fn of_origin(path: &Path, origin: &Origin, bytes: u64) -> Self {
        Self(vec![
            ("backup", json!(path.display().to_string())),
            ("bytes", json!(bytes)),
            ("cluster_name", json!(origin.cluster_name)),
            ("node_id", json!(origin.node_id)),
            ("version", json!(origin.version)),
        ])
    }

    pub(super) fn of_backup(path: &Path, backup: &Backup) -> Self {
        let origin = &backup.origin;
        let Self(mut fields) = Self::of_origin(path, origin, backup.bytes);
        fields.extend(of_state(&backup.state, backup.time()));
        fields.push(("had_majority", json!(origin.had_majority)));
        if !origin.members.is_empty() {
            let members = origin
                .members
                .iter()
                .map(|member| format!("{}={}", member.id, member.peer_address));
            fields.push(("members", json!(members.collect::<Vec<_>>().join(","))));
        }
        fields.push((
            "history_minutes",
            json!(origin.with_history.then_some(backup.history_minutes)),
        ));
        Self(fields)
    }

    pub(super) fn of_node(path: &Path, node: &StoppedNode) -> Self {
        let members = node.members.iter().map(|(id, address)| format!("{id}={address}"));
        let mut fields = vec![
            ("data_dir", json!(path.display().to_string())),
            ("cluster_name", json!(node.cluster_name)),
            ("node_id", json!(node.node_id)),
            ("members", json!(members.collect::<Vec<_>>().join(","))),
        ];
        fields.extend(of_state(&node.state, node.state.reader().time()));
        fields.push(("unconfirmed_entries", json!(node.unconfirmed_entries)));
        fields.extend(
            node.out_of_service
                .as_ref()
                .map(|why| ("out_of_service", json!(why))),
        );
        Self(fields)
    }

    /// Of a new cluster without a source.
    pub(super) fn empty() -> Self {
        Self(Vec::new())
    }

    /// A value as text for a terminal. "-": it is missing.
    pub(super) fn text(&self, name: &str) -> String {
        match self
            .0
            .iter()
            .find(|(known, _)| *known == name)
            .map(|(_, value)| value)
        {
            None | Some(Value::Null) => "-".to_owned(),
            Some(Value::String(text)) => unicode::escape_text(text).into_owned(),
            Some(value) => value.to_string(),
        }
    }

    /// Adds a value, or replaces it.
    pub(super) fn set(&mut self, name: &'static str, value: Value) {
        self.0.retain(|(known, _)| *known != name);
        self.0.push((name, value));
    }

    pub(super) fn print(&self, as_json: bool) -> CommandResult {
        let mut out = std::io::stdout().lock();
        if as_json {
            let fields = self
                .0
                .iter()
                .map(|(name, value)| ((*name).to_owned(), value.clone()));
            return Ok(writeln!(out, "{}", Value::from(fields.collect::<Map<_, _>>()))?);
        }
        self.0
            .iter()
            .try_for_each(|(name, _)| print_field(&mut out, name, &self.text(name)))
    }
}

fn of_state(state: &Frozen, time: ClusterTime) -> [(&'static str, Value); 9] {
    let machine = state.reader();
    [
        ("cluster_id", json!(machine.cluster_id().map(|id| id.to_string()))),
        ("time", json!(time_text(time))),
        ("revision", json!(machine.revision())),
        ("feature_level", json!(machine.feature_level().number())),
        ("circuits", json!(machine.circuit_count())),
        ("profiles", json!(machine.profiles().len())),
        ("webhooks", json!(machine.webhooks().iter().len())),
        ("tokens", json!(machine.tokens().iter().len())),
        (
            "events",
            json!(machine.revision() + 1 - machine.oldest_revision()),
        ),
    ]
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
    pages(machine).try_for_each(|page| json::print_wrapped("circuit", &page))
}

/// Times are relative to that of the state.
fn print_tables(machine: &Machine) -> CommandResult {
    let (tokens, profiles) = tokens_and_profiles(machine);
    let header = Some(v1::ResponseHeader {
        cluster_time: Some(convert::timestamp(machine.time())),
        ..Default::default()
    });
    let mut out = std::io::stdout();
    writeln!(out, "\npolicy of the cluster")?;
    print_policy(&mut out, &(&machine.global_config().1).into())?;
    if !tokens.is_empty() {
        writeln!(out)?;
        tokens::print_table(&tokens)?;
    }
    if !profiles.is_empty() {
        writeln!(out)?;
        profiles::print_table(&v1::ListProfilesResponse {
            header: header.clone(),
            profiles,
        })?;
    }
    if machine.circuit_count() == 0 {
        return Ok(());
    }
    writeln!(out)?;
    let mut table = CircuitTable::default();
    pages(machine).for_each(|page| table.add(&page, header.as_ref()));
    table.print()
}
