//! The commands `restore` and `recover`.

use std::path::PathBuf;

use brama_core::format::snapshot::Frozen;
use brama_core::{ClusterTime, FeatureLevel};
use brama_node::backup::{self, BackupError, NewCluster, OldMember, StoppedNode};
use brama_node::config::{Config, Loaded, OriginConfig};
use clap::Args;
use serde_json::json;

use super::inspect::read_node;
use super::messages::{failed, progress_bar, time_text};
use super::settings;
use super::source::{Choice, warn_without_majority};
use super::summary::Summary;
use crate::commands::config::ConfigArgs;
use crate::exit::{CommandError, CommandResult, eprint_line};
use crate::output::outln;
use crate::process;

#[derive(Args, Debug)]
pub(crate) struct Restore {
    /// The backup, a folder (its newest sound backup), or - for standard input
    #[arg(required_unless_present = "empty")]
    file: Option<PathBuf>,
    #[command(flatten)]
    choice: Choice,
    /// Restore nothing: begin an empty cluster, although its nodes find backups
    #[arg(long, conflicts_with_all = ["file", "cluster_id"])]
    empty: bool,
    /// Prepare the data directory although a majority serves; the node waits until that has stopped
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    target: Target,
}

#[derive(Args, Debug)]
pub(crate) struct Recover {
    /// The data directory of the surviving node; nothing in it is changed
    #[arg(value_name = "DATA_DIR")]
    source: PathBuf,
    /// Continue although a member of the old cluster responds, or the node is out of service
    #[arg(long)]
    force: bool,
    /// Leave out the history and the audit
    #[arg(long)]
    no_history: bool,
    #[command(flatten)]
    target: Target,
}

#[derive(Args, Debug)]
struct Target {
    /// Print the summary as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten, next_help_heading = "The node that creates the new cluster")]
    node: ConfigArgs,
}

pub(crate) async fn restore(args: Restore) -> CommandResult {
    process::create_private_files();
    let loaded = args.target.node.load()?;
    let is_checked = !args.force && check_no_majority(&loaded.config, &[]).await?;
    let Some(file) = &args.file else {
        return begin_empty(&loaded.config, args.target.json);
    };
    let file = args.choice.resolve(file)?;
    let limits = settings::new_limits(&loaded);
    let pending = backup::restore(&file, &loaded.config, &mut progress_bar("restoring")).map_err(failed)?;
    if is_checked {
        check_no_majority(&loaded.config, pending.members()).await?;
    }
    let (backup, cluster) = pending.finish(limits).map_err(failed)?;
    let summary = Summary::of_backup(&file, &backup);
    explain(
        summary,
        &backup.state,
        backup.time(),
        &cluster,
        &loaded,
        args.target.json,
    )?;
    warn_without_majority(&backup.origin);
    Ok(())
}

/// Returns false, with a warning, if it cannot ask the nodes.
async fn check_no_majority(config: &Config, old: &[OldMember]) -> Result<bool, CommandError> {
    match backup::serving_majority(config, old).await {
        Ok(None) => Ok(true),
        Ok(Some(advice)) => Err(CommandError::general(advice).with_hint("nothing was changed")),
        // The certificates may be put in place later. The node checks again when it starts.
        Err(error) => {
            eprint_line(&format!(
                "warning: cannot check whether the old cluster still serves: {error}"
            ));
            Ok(false)
        }
    }
}

fn begin_empty(config: &Config, as_json: bool) -> CommandResult {
    let cluster = backup::begin_empty(config).map_err(failed)?;
    let mut summary = Summary::empty();
    summary.set("new_cluster_id", json!(cluster.id.to_string()));
    summary.print(as_json)?;
    if !as_json {
        print_next_step(config)?;
    }
    eprint_line(
        match config.security.as_ref().map(|security| security.first_token) {
            None => "warning: the new cluster has no circuits and no webhooks",
            Some(Some(_)) => {
                "warning: the new cluster has no circuits and no webhooks, and the token `first` is valid again"
            }
            Some(None) => {
                "warning: the new cluster has no circuits, webhooks or tokens: see \"Lost all tokens\" in docs/operate/security.md"
            }
        },
    );
    Ok(())
}

fn print_next_step(config: &Config) -> CommandResult {
    let node = &config.node;
    outln!(
        "\nNode {} creates the new cluster from {}.",
        node.id,
        node.data_dir.display()
    )?;
    let step = match config.cluster.origin {
        OriginConfig::Members(_) => "Start it, and start all other nodes with empty data directories.",
        OriginConfig::Join(_) => {
            "Start it first: nodes whose cluster.members lacks it would create an empty cluster.\n\
             Then start all other nodes with empty data directories."
        }
    };
    outln!("{step}")
}

pub(crate) async fn recover(args: Recover) -> CommandResult {
    process::create_private_files();
    let loaded = args.target.node.load()?;
    let node = read_node(&args.source)?;
    if !args.force {
        check_survivor(&node, &loaded.config).await?;
    }
    let recovered = backup::recover(
        &args.source,
        &node,
        !args.no_history,
        &loaded.config,
        settings::new_limits(&loaded),
        &mut progress_bar("recovering"),
    );
    let cluster = recovered.map_err(|error| match error {
        BackupError::History(_) => failed(error).with_hint("--no-history leaves it out"),
        error => failed(error),
    })?;
    let summary = Summary::of_node(&args.source, &node);
    explain(
        summary,
        &node.state,
        node.state.reader().time(),
        &cluster,
        &loaded,
        args.target.json,
    )?;
    if node.unconfirmed_entries > 0 {
        eprint_line(
            "note: the state includes the unconfirmed log entries; their callers may have got no response",
        );
    }
    Ok(())
}

async fn check_survivor(node: &StoppedNode, config: &Config) -> CommandResult {
    if let Some(why) = &node.out_of_service {
        return Err(
            CommandError::general(format!("this node is out of service: {why}"))
                .with_hint("use another node or a backup; --force uses this data anyway"),
        );
    }
    let running = backup::running_members(node, config).await.map_err(failed)?;
    if running.is_empty() {
        return Ok(());
    }
    let running: Vec<_> = running
        .iter()
        .map(|(id, address)| format!("node {id} at {address}"))
        .collect();
    Err(CommandError::general(format!("the old cluster still responds: {}", running.join(", "))).with_hint(
        "if it has a majority, replace the lost node instead. Otherwise stop all old nodes, and recover from the one for \
         which `brama inspect` shows the highest revision. --force skips this check",
    ))
}

/// Says what was done, what is lost, and what to do next. `time`: up to when the state is complete.
fn explain(
    mut summary: Summary,
    state: &Frozen,
    time: ClusterTime,
    cluster: &NewCluster,
    loaded: &Loaded,
    as_json: bool,
) -> CommandResult {
    summary.set("history_minutes", json!(cluster.history_minutes));
    summary.set("new_cluster_id", json!(cluster.id.to_string()));
    summary.print(as_json)?;
    let machine = state.reader();
    if !as_json {
        print_next_step(&loaded.config)?;
        if machine.webhooks().iter().len() > 0 {
            outln!("All webhooks are paused: resume each with `brama webhook resume NAME`.")?;
        }
        if machine.feature_level() < FeatureLevel::NEWEST {
            outln!("Then raise the feature level with `brama cluster upgrade`.")?;
        }
        outln!()?;
    }
    for note in settings::notes(loaded, &machine) {
        eprint_line(&note);
    }
    let (revision, time) = (machine.revision(), time_text(time));
    eprint_line(&format!(
        "warning: reports and changes after revision {revision} ({time}) are lost, also if they were acknowledged"
    ));
    eprint_line(
        "warning: tokens that were revoked since then are valid again: check `brama token list`, and revoke them again",
    );
    Ok(())
}
