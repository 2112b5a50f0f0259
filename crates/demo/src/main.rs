//! The programs of `scripts/demo`, in one binary.
//!
//! Without a subcommand, the binary is the runner. It starts all other programs as processes: three
//! nodes (`brama serve`), an upstream service, nine replicas that call it, and three subscribers.
//! Then it plays the scenario, checks the results and prints a summary. The other programs are
//! hidden subcommands. They exit when their standard input is closed, so none outlives the runner.

mod checks;
#[expect(unreachable_pub, reason = "the harness exports it")]
#[path = "../../../tests/harness/src/closed_pipe.rs"]
mod closed_pipe;
mod messages;
mod processes;
mod replica;
mod runner;
mod scenario;
mod subscriber;
mod summary;
mod terminal;
mod updates;
mod upstream;
mod upstream_client;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

/// Shows how nine replicas of a service share one circuit breaker while their upstream fails
#[derive(Parser, Debug)]
#[command(name = "brama-demo", version)]
struct Demo {
    #[command(subcommand)]
    role: Option<Role>,
    /// Path of the binary `brama`
    #[arg(long, default_value = "target/debug/brama")]
    brama: PathBuf,
    /// Directory with node1.toml, node2.toml and node3.toml
    #[arg(long, default_value = "config")]
    config: PathBuf,
}

#[derive(Subcommand, Debug)]
enum Role {
    #[command(hide = true)]
    Upstream,
    #[command(hide = true)]
    Replica(replica::Args),
    #[command(hide = true)]
    Subscriber(subscriber::Args),
}

fn main() -> ExitCode {
    closed_pipe::end_quietly(run)
}

fn run() -> ExitCode {
    let demo = Demo::parse();
    let runtime = match tokio::runtime::Runtime::new() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("cannot start threads: {error}");
            return ExitCode::FAILURE;
        }
    };
    let code = runtime.block_on(async {
        let result = match demo.role {
            None => return runner::run(&demo.brama, &demo.config).await,
            Some(Role::Upstream) => upstream::run().await,
            Some(Role::Replica(args)) => replica::run(args).await,
            Some(Role::Subscriber(args)) => subscriber::run(args).await,
        };
        match result {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                eprintln!("{error:#}");
                ExitCode::FAILURE
            }
        }
    });
    // Do not wait for a blocking read of standard input.
    runtime.shutdown_background();
    code
}
