//! The runner: checks the environment, plays a scenario, and deletes all data afterwards.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;

use crate::check::{self, Check};
use crate::cluster::NODES;
use crate::node_config::NodeConfig;
use crate::stage::Stage;
use crate::terminal::{Colour, Terminal};
use crate::{adaptive, open_circuit};

#[derive(clap::Args, Debug)]
pub(crate) struct Args {
    /// What to show
    #[arg(long, value_enum, default_value_t = Scenario::Adaptive)]
    scenario: Scenario,
    /// Give up after this time
    #[arg(long, value_name = "SECONDS", default_value_t = 89, value_parser = clap::value_parser!(u32).range(1..))]
    time_limit: u32,
    /// Path of the binary `brama`
    #[arg(long, default_value = "target/debug/brama")]
    brama: PathBuf,
    /// Directory with node1.toml, node2.toml and node3.toml
    #[arg(long, default_value = "config")]
    config: PathBuf,
    #[command(flatten)]
    adaptive: adaptive::Options,
}

#[derive(clap::ValueEnum, Clone, Copy, Debug)]
enum Scenario {
    /// A broken replica, an outage and an overload, with the adaptive policy and with a breaker in
    /// each process
    Adaptive,
    /// A circuit opens for a whole fleet, outlasts its leader, and sends one probe at a time
    OpenCircuit,
}

/// What a scenario needs.
struct Setting {
    /// An absolute path.
    brama: PathBuf,
    configs: Vec<NodeConfig>,
    /// For data and logs.
    directory: TempDir,
}

/// Runs the demo. Succeeds only if all checks pass.
pub(crate) async fn run(args: &Args) -> ExitCode {
    let deadline = Instant::now() + Duration::from_secs(args.time_limit.into());
    let setting = match prepare(&args.brama, &args.config).await {
        Ok(setting) => setting,
        Err(error) => {
            eprintln!("the demo cannot start: {error:#}");
            return ExitCode::from(2);
        }
    };
    let terminal = Terminal::new();
    let result = tokio::select! {
        result = play(args, &setting, deadline) => result,
        () = interrupted() => {
            // Dropping the stage kills its processes. Dropping the directory deletes their data.
            println!("\n  interrupted; all processes are stopped and their data is deleted");
            return ExitCode::from(130);
        }
    };
    terminal.print("");
    match result {
        Ok(checks) => {
            check::print(&terminal, &checks);
            if checks.iter().all(|check| check.passed) {
                return ExitCode::SUCCESS;
            }
        }
        Err(error) => terminal.print_item(Colour::Red, '✗', &format!("{error:#}")),
    }
    let directory = setting.directory.keep();
    terminal.print(&format!("  logs and data are in {}", directory.display()));
    ExitCode::FAILURE
}

/// Checks that files and ports are available, and creates a directory for the data.
async fn prepare(brama: &Path, config: &Path) -> anyhow::Result<Setting> {
    if !brama.is_file() {
        bail!("{} does not exist; scripts/demo builds it", brama.display());
    }
    let brama = brama.canonicalize()?;
    let mut configs = Vec::new();
    for number in 1..=NODES {
        configs.push(NodeConfig::read(&brama, &config.join(format!("node{number}.toml"))).await?);
    }
    let mut taken = Vec::new();
    for address in configs.iter().flat_map(|config| [config.client, config.peer]) {
        if TcpListener::bind(address).await.is_err() {
            taken.push(address.port().to_string());
        }
    }
    if !taken.is_empty() {
        bail!(
            "it needs these ports, but another program uses them: {}. Is another demo or `brama dev` running?",
            taken.join(", ")
        );
    }
    let directory = tempfile::Builder::new().prefix("brama-demo-").tempdir();
    Ok(Setting {
        brama,
        configs,
        directory: directory.context("cannot create a temporary directory")?,
    })
}

/// Plays the scenario, and returns its checks. All its processes are killed afterwards.
async fn play(args: &Args, setting: &Setting, deadline: Instant) -> anyhow::Result<Vec<Check>> {
    let mut stage = Stage::new(&setting.brama, &setting.configs, setting.directory.path())?;
    let scenario = async {
        match args.scenario {
            Scenario::Adaptive => adaptive::play(&mut stage, &args.adaptive).await,
            Scenario::OpenCircuit => open_circuit::play(&mut stage).await,
        }
    };
    let result = tokio::time::timeout_at(deadline, scenario).await;
    result.unwrap_or_else(|_| {
        let awaited = stage.awaited.as_deref().unwrap_or("the end of a step");
        Err(anyhow!(
            "after {} s, the demo still waits for {awaited}. On a busy machine, raise --time-limit",
            args.time_limit
        ))
    })
}

/// Waits for SIGINT (Ctrl-C) or SIGTERM.
async fn interrupted() {
    let (Ok(mut interrupt), Ok(mut terminate)) =
        (signal(SignalKind::interrupt()), signal(SignalKind::terminate()))
    else {
        return std::future::pending().await;
    };
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
}
