//! Load tests for Brama and etcd, with the same generator, connections and machine.
//!
//! `brama-bench run` measures one system. `brama-bench compare` runs both in turn and prints the
//! ratios. `brama-bench size` and `brama-bench soak` test only Brama: with large amounts of data,
//! and over a long time. `brama-bench cost` times single operations without nodes.

mod against;
mod compare;
mod connect;
mod connection;
mod cost;
mod cpu;
mod etcd;
mod failover;
mod fanout;
mod figures;
mod floor;
#[cfg(test)]
mod instructions;
mod load;
mod operations;
mod past;
mod pb;
mod secure;
mod size;
mod soak;
mod stream;
mod system;
mod timed;
mod wire;
mod workload;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use brama_harness::findings::{Findings, Verdict};
use brama_harness::process_stats;
use clap::{Parser, Subcommand};

use crate::against::Against;
use crate::compare::Compare;
use crate::cost::Costs;
use crate::floor::Floor;
use crate::past::Past;
use crate::secure::Secure;
use crate::size::Sizes;
use crate::soak::Soak;
use crate::system::{Kind, System};
use crate::workload::Workload;

/// The same allocator as in the `brama` binary.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

#[derive(Parser)]
#[command(about = "Load tests for Brama and etcd", version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
    /// Folder for the data of the nodes; selects the disk to measure
    #[arg(long, global = true, default_value_os_t = std::env::temp_dir())]
    data: PathBuf,
    /// Threads of the load generator; subscribers have an additional one
    #[arg(long, global = true, default_value_t = 1)]
    threads: usize,
}

#[derive(Subcommand)]
enum Command {
    /// Measures the shortest possible time of a replicated write on this machine
    Floor,
    /// Starts one system and runs workloads on it
    Run {
        #[arg(long, value_enum, default_value = "brama")]
        on: Kind,
        /// Measured seconds of each workload
        #[arg(long, default_value_t = 5.0)]
        seconds: f64,
        /// For example report:64, one-circuit:1024, stream:64, stream:64x4, linearizable:64,
        /// local:64, rate:1000, fanout:1000x100, kill:5
        #[arg(required = true)]
        workloads: Vec<Workload>,
    },
    /// Measures both systems in turn and compares the results
    ///
    /// Exit codes: 0 measured; with --check: 1 a target was missed, 3 a target could not be
    /// checked.
    Compare(Compare),
    /// Measures this build and another one in turn, and prints the ratios
    Against(Against),
    /// Compares unary reports with and without encryption and access control
    Secure(Secure),
    /// Measures single operations of the state machine and the history, without nodes
    Cost(Costs),
    /// Prepares the data directory of a node with days of history
    Past(Past),
    /// Measures the cost of many circuits, sessions and subscribers
    ///
    /// Exit codes: 0 within all limits; 1 a limit was exceeded; 3 inconclusive.
    Size(Sizes),
    /// Runs a steady load for a long time with restarts of nodes, and checks that no resource grows
    ///
    /// Exit codes: 0 all checks passed; 1 a check failed or a resource grows; 3 inconclusive.
    Soak(Soak),
}

fn main() -> ExitCode {
    brama_harness::closed_pipe::end_quietly(start)
}

fn start() -> anyhow::Result<ExitCode> {
    let arguments = Arguments::parse();
    let runtime = if arguments.threads <= 1 {
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?
    } else {
        tokio::runtime::Builder::new_multi_thread()
            .worker_threads(arguments.threads)
            .enable_all()
            .build()?
    };
    runtime.block_on(run(arguments))
}

async fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    match arguments.command {
        Command::Floor => {
            let folder = arguments.data.clone();
            let floor = tokio::task::spawn_blocking(move || Floor::measure(&folder)).await??;
            println!(
                "round trip {:.3} ms, three fdatasync at once {:.3} ms: a write takes at least {:.3} ms",
                floor.round_trip.as_secs_f64() * 1e3,
                floor.sync_of_three.as_secs_f64() * 1e3,
                floor.write().as_secs_f64() * 1e3
            );
        }
        Command::Run {
            on,
            seconds,
            workloads,
        } => {
            let mut system = System::start(on, &arguments.data).await?;
            system.prepare(operations::CIRCUITS).await?;
            for workload in workloads {
                let figures = workload
                    .run(&mut system, Duration::from_secs_f64(seconds))
                    .await?;
                println!("{}", workload::line(on, &workload, &figures));
            }
            let memory = process_stats::resident_bytes(&system.pids());
            println!(
                "resident MiB: {:?}",
                memory.iter().map(|bytes| bytes >> 20).collect::<Vec<_>>()
            );
        }
        Command::Compare(compare) => return compare::run(&compare, &arguments.data).await,
        Command::Against(against) => against::compare(&against, &arguments.data).await?,
        Command::Secure(secure) => secure::compare(&secure, &arguments.data).await?,
        Command::Cost(costs) => cost::measure(&costs, &arguments.data)?,
        Command::Past(past) => past::write(&past)?,
        Command::Size(sizes) => return Ok(print_findings(size::measure(&sizes, &arguments.data).await)),
        Command::Soak(soak) => return Ok(print_findings(soak::run(&soak, &arguments.data).await)),
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints the result, like the fault runs do.
fn print_findings(outcome: anyhow::Result<Findings>) -> ExitCode {
    match outcome {
        Ok(findings) => {
            println!("{findings}");
            findings.verdict().into()
        }
        Err(error) => {
            eprintln!("inconclusive: {error:#}");
            Verdict::Unknown.into()
        }
    }
}
