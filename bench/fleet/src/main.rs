//! An ordinary day and an outage of a fleet, with four kinds of circuit breakers.
//!
//! This process starts the servers and measures. The replicas run in [workers](worker).

mod breaker;
mod calls;
mod measure;
mod output;
mod servers;
mod worker;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Parser, Subcommand};

use crate::breaker::Kind;

/// Runs the same fleet with Brama, with a breaker in each process, and with a breaker on Redis.
/// Fails if Brama rejects calls of a healthy dependency, or if its totals are not exact.
#[derive(Parser)]
struct Arguments {
    /// The breakers to measure
    #[arg(long, value_delimiter = ',', default_value = "brama,adaptive,failsafe,redis")]
    only: Vec<Kind>,
    #[command(flatten)]
    load: Load,
    /// Write a chart (SVG)
    #[arg(long, value_name = "FILE")]
    chart: Option<PathBuf>,
    /// Run replicas for another process of this program
    #[arg(long, hide = true)]
    worker: bool,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Subcommand)]
enum Command {
    /// Measure one row of `scripts/bench calls`
    #[command(hide = true)]
    Calls(calls::Row),
}

/// What the fleet does.
#[derive(Args, Clone)]
struct Load {
    /// Replicas, each with its own breaker and connections
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..))]
    replicas: u32,
    /// Dependencies that each replica calls
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    circuits: u16,
    /// Calls a second of each replica
    #[arg(long, default_value_t = 20.0, value_parser = rate)]
    rate: f64,
    /// Calls a second of the first replica, if it is busier than the others
    #[arg(long, value_parser = rate)]
    busy: Option<f64>,
    /// The share of calls that fail by chance
    #[arg(long, default_value_t = 0.01)]
    failing: f64,
    /// The length of the ordinary day
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Seconds for which a circuit stays open. The outage lasts twice as long
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..))]
    expiry: u64,
    /// After the day, make no calls for so many seconds, and then all again
    #[arg(long, value_name = "SECONDS")]
    silence: Option<u64>,
    /// Nodes of Brama that serve clients beside its three voters
    #[arg(long, default_value_t = 0)]
    learners: u8,
    /// After the day, kill the leader of Brama
    #[arg(long)]
    kill_leader: bool,
    /// Flags for `brama configure`
    #[arg(last = true)]
    policy: Vec<String>,
}

fn rate(text: &str) -> Result<f64, &'static str> {
    text.parse()
        .ok()
        .filter(|rate| (0.001..=1000.0).contains(rate))
        .ok_or("must be a number from 0.001 to 1000")
}

fn main() -> ExitCode {
    brama_harness::closed_pipe::end_quietly(run)
}

fn run() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    if let Some(Command::Calls(row)) = arguments.command {
        return row.measure();
    }
    if arguments.worker {
        return worker::serve(&arguments.load);
    }
    let mut results = Vec::new();
    for kind in arguments.only {
        eprintln!("measuring {} ...", kind.title());
        results.push(measure::run(kind, &arguments.load)?);
    }
    println!("{}", output::table(&results));
    if let Some(path) = arguments.chart {
        output::draw(&results, &arguments.load, &path)?;
        println!("chart: {}", path.display());
    }
    for brama in results.iter().filter(|figures| figures.kind.is_brama()) {
        anyhow::ensure!(
            brama.wrong_openings == 0,
            "Brama opened the circuit of a healthy dependency"
        );
        anyhow::ensure!(brama.miscounted == Some(0), "the totals of Brama are not exact");
    }
    Ok(())
}
