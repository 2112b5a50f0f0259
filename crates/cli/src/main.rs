//! The binary `brama`: nodes, temporary clusters, and commands for clients and operators.

// Texts for a terminal.
mod unicode;
mod wrapping;

// What commands share: their errors, the parsing and help, and the settings of the process.
mod exit;
mod help;
mod leading_options;
mod process;
mod systemd;

// What the commands for a running cluster share: its responses as text and JSON, common arguments,
// the connection, and the lookup of circuits and hosts by name.
mod output;

mod args;

mod connection;

mod lookup;

// One module for each command, or group of commands.
mod commands;

use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use crate::commands::config::{self, ConfigArgs, ConfigCommand};
use crate::commands::{ClientCommand, cert, dev, init, proxy, serve, shell};

#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// A circuit breaker shared by all replicas of a service
#[derive(Parser, Debug)]
#[command(name = "brama", version = VERSION, propagate_version = true, max_term_width = 100)]
struct Brama {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Run a node
    Serve(ConfigArgs),
    /// Run a temporary cluster of three nodes in one process, for development
    Dev(dev::DevArgs),
    /// Write the configuration, the certificates and the first token of a new cluster
    Init(init::InitArgs),
    /// Create certificates for encrypted connections
    #[command(subcommand)]
    Cert(cert::CertCommand),
    /// Check or show the configuration of a node
    #[command(subcommand)]
    Config(ConfigCommand),
    #[command(flatten)]
    Client(Box<ClientCommand>),
    /// Guard the HTTP requests of any program, as a sidecar
    Proxy(Box<proxy::ProxyArgs>),
    /// Print a script that completes commands and options in a shell
    Completions(shell::Completions),
    /// Write manual pages
    Man(shell::Man),
}

/// A build with failpoints or mutants says so in its version.
const VERSION: &str = if brama_node::fault_build::IS_ONE {
    concat!(
        env!("CARGO_PKG_VERSION"),
        ", A BUILD FOR FAULT RUNS: it can inject faults, do not use it in production"
    )
} else {
    env!("CARGO_PKG_VERSION")
};

fn main() -> ExitCode {
    let arguments = leading_options::moved_behind_command(std::env::args_os());
    let mut matches = help::with_groups(Brama::command()).get_matches_from(arguments);
    let brama = Brama::from_arg_matches_mut(&mut matches).unwrap_or_else(|error| error.exit());
    exit::finish(match brama.command {
        Command::Serve(args) => serve::run(args),
        Command::Dev(args) => dev::run(&args),
        Command::Init(args) => init::run(&args),
        Command::Cert(command) => cert::run(command),
        Command::Config(command) => config::run(command),
        Command::Client(command) => commands::run(*command),
        Command::Proxy(args) => proxy::run(*args),
        Command::Completions(args) => shell::completions(&args, Brama::command()),
        Command::Man(args) => shell::man(&args, Brama::command()),
    })
}
