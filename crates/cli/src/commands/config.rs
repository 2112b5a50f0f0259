//! The options that configure a node, and the commands of `brama config`.

use std::path::PathBuf;

use brama_node::config::{self, Loaded, Override, Sources};
use clap::{Args, Subcommand};
use comfy_table::Table;
use comfy_table::presets::NOTHING;

use crate::exit::{CommandError, CommandResult, eprint_line};
use crate::output::outln;

/// The options that configure a node.
#[derive(Args, Debug)]
pub(crate) struct ConfigArgs {
    /// Path of the configuration file
    #[arg(long, short, env = "BRAMA_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,
    /// Number of this node in the cluster (node.id)
    #[arg(long, value_name = "N")]
    id: Option<String>,
    /// Directory for the data of this node (node.data_dir)
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
    /// Address to listen on for clients (node.client_listen)
    #[arg(long, value_name = "IP:PORT")]
    client_listen: Option<String>,
    /// Address to listen on for other nodes (node.peer_listen)
    #[arg(long, value_name = "IP:PORT")]
    peer_listen: Option<String>,
    /// Address at which clients reach this node (node.client_address)
    #[arg(long, value_name = "HOST:PORT")]
    client_address: Option<String>,
    /// Address at which other nodes reach this node (node.peer_address)
    #[arg(long, value_name = "HOST:PORT")]
    peer_address: Option<String>,
    /// Name of the cluster (cluster.name)
    #[arg(long, value_name = "NAME")]
    cluster_name: Option<String>,
    /// Create a cluster with these nodes, including this one: 1=host:port,2=host:port
    /// (cluster.members)
    #[arg(long, value_name = "ID=HOST:PORT,..")]
    members: Option<String>,
    /// Join an existing cluster through one of these peer addresses (cluster.join)
    #[arg(long, value_name = "HOST:PORT,..")]
    join: Option<String>,
    /// Log format: text or json (log.format)
    #[arg(long, value_name = "FORMAT")]
    log_format: Option<String>,
    /// Log level: error, warn, info, debug, trace, or directives such as info,brama_raft=debug
    /// (log.level)
    #[arg(long, value_name = "LEVEL")]
    log_level: Option<String>,
    /// Set any other configuration key, e.g. --set raft.snapshot_every=10000; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
}

#[derive(Subcommand, Debug)]
pub(crate) enum ConfigCommand {
    /// Check the configuration of a node: prints ok, or the first error (exit code 2)
    Check(ConfigArgs),
    /// Show all settings with their values and origins
    Show {
        #[command(flatten)]
        from: ConfigArgs,
        /// Print one JSON object per line
        #[arg(long)]
        json: bool,
    },
}

impl ConfigArgs {
    /// Reads and checks the configuration: file, environment and flags.
    pub(crate) fn load(self) -> Result<Loaded, CommandError> {
        let key_flags = [
            ("node.id", "--id", self.id),
            ("node.data_dir", "--data-dir", self.data_dir),
            ("node.client_listen", "--client-listen", self.client_listen),
            ("node.peer_listen", "--peer-listen", self.peer_listen),
            ("node.client_address", "--client-address", self.client_address),
            ("node.peer_address", "--peer-address", self.peer_address),
            ("cluster.name", "--cluster-name", self.cluster_name),
            ("cluster.members", "--members", self.members),
            ("cluster.join", "--join", self.join),
            ("log.format", "--log-format", self.log_format),
            ("log.level", "--log-level", self.log_level),
        ];
        let mut overrides: Vec<Override> = Vec::new();
        for (key, flag, value) in key_flags {
            overrides.extend(value.map(|value| Override {
                key: key.to_owned(),
                value,
                flag: flag.to_owned(),
            }));
        }
        for pair in self.set {
            let Some((key, value)) = pair.split_once('=') else {
                return Err(CommandError::usage(format!(
                    "--set {pair}: expected KEY=VALUE, such as raft.keep_entries=500"
                )));
            };
            let (key, value) = (key.trim().to_owned(), value.to_owned());
            overrides.push(Override {
                flag: format!("--set {key}"),
                key,
                value,
            });
        }
        config::load(&Sources::of_process(self.config, overrides)).map_err(CommandError::invalid)
    }
}

pub(crate) fn run(command: ConfigCommand) -> CommandResult {
    match command {
        ConfigCommand::Check(from) => {
            let config = from.load()?.config;
            if let Some(security) = &config.security {
                let checked = security.check(&config.cluster.name, config.node.id);
                let warnings = checked
                    .map_err(|error| CommandError::usage(format!("[security] is refused: {error}")))?;
                for warning in warnings {
                    eprint_line(&format!("warning: {warning}"));
                }
            }
            outln!("ok")?;
        }
        ConfigCommand::Show { from, json: true } => {
            for setting in from.load()?.settings {
                let line = serde_json::json!({
                    "key": setting.key, "value": setting.value, "origin": setting.origin,
                });
                outln!("{line}")?;
            }
        }
        ConfigCommand::Show { from, json: false } => {
            let mut table = Table::new();
            table.load_style(NOTHING).set_header(["KEY", "VALUE", "FROM"]);
            for setting in from.load()?.settings {
                table.add_row([
                    setting.key,
                    setting.value.as_deref().unwrap_or("-"),
                    &setting.origin,
                ]);
            }
            for line in table.lines() {
                outln!("{}", line.trim())?;
            }
        }
    }
    Ok(())
}
