//! The programs of `scripts/demo`, in one binary.
//!
//! Without a subcommand, the binary is the runner. It starts all other programs as processes: three
//! nodes (`brama serve`), three subscribers, and for each fleet an upstream service and the
//! replicas that call it. Then it plays a scenario, prints a summary and checks the results. The
//! scenarios are [`adaptive`] and [`open_circuit`]. The other programs are hidden subcommands. They
//! exit when their standard input is closed, so none outlives the runner.

mod activity;
mod adaptive;
mod check;
#[expect(unreachable_pub, reason = "the harness exports it")]
#[path = "../../../tests/harness/src/closed_pipe.rs"]
mod closed_pipe;
mod cluster;
mod fleet;
mod messages;
mod node_config;
mod open_circuit;
mod processes;
mod replica;
mod runner;
mod stage;
mod subscriber;
mod terminal;
mod updates;
mod upstream;
mod upstream_client;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

/// Shows how the replicas of a service share one circuit breaker while their upstream fails
#[derive(Parser, Debug)]
#[command(name = "brama-demo", version, args_override_self = true)]
struct Demo {
    #[command(subcommand)]
    role: Option<Role>,
    #[command(flatten)]
    runner: runner::Args,
}

#[derive(Subcommand, Debug)]
enum Role {
    #[command(hide = true)]
    Upstream(upstream::Args),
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
    // The demo has dozens of these processes, and one thread is enough for each.
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("cannot start the runtime: {error}");
            return ExitCode::FAILURE;
        }
    };
    let code = runtime.block_on(async {
        let result = match demo.role {
            None => return runner::run(&demo.runner).await,
            Some(Role::Upstream(args)) => upstream::run(args).await,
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
