//! The command `try-backup`: a temporary cluster of one node, from a backup.
//!
//! The copy shares nothing with the original. It reads no configuration, has a temporary directory
//! and a free port on loopback, writes no backups, and lacks the receivers of the webhooks. It is
//! as private as the backup: it accepts only the token that the command prints.

use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::Duration;

use brama_node::config::{self, Config, Override, Sources, logging};
use brama_node::security::token::OWNER_FILE;
use brama_node::{Node, backup};
use clap::Args;
use serde_json::json;

use super::messages::{failed, progress_bar};
use super::source::{Choice, warn_without_majority};
use super::summary::Summary;
use crate::commands::serve::Signals;
use crate::exit::{CommandError, CommandResult};
use crate::output::outln;
use crate::{process, unicode};

/// Long, because a part of the node that still runs could write into the deleted directory.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// With these, a command would use TLS, or a token of the original.
const CLIENT_VARIABLES: &str = "BRAMA_CA BRAMA_CERT BRAMA_KEY BRAMA_TOKEN_FILE";
/// A member needs an address for other nodes, but the copy opens no port for them.
const NO_PEER_ADDRESS: &str = "none.invalid:1";

#[derive(Args, Debug)]
pub(crate) struct TryBackup {
    /// A backup, a folder (its newest sound backup), or - for standard input
    #[arg(value_name = "FILE|DIR")]
    file: PathBuf,
    #[command(flatten)]
    choice: Choice,
    /// Print the summary, the endpoint and the token as one line of JSON
    #[arg(long)]
    json: bool,
}

/// Serves the copy until a signal, and deletes it then.
pub(crate) async fn try_backup(args: TryBackup) -> CommandResult {
    process::create_private_files();
    let file = args.choice.resolve(&args.file)?;
    let general = |action: &str, error| CommandError::general(format!("cannot {action}: {error}"));
    let folder = tempfile::Builder::new()
        .prefix("brama-copy-")
        .tempdir()
        .map_err(|error| general("create a temporary directory", error))?;
    // The listener keeps the port until the node starts.
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
    let (address, listener) = listener
        .and_then(|listener| Ok((listener.local_addr()?, listener)))
        .map_err(|error| general("find a free port", error))?;
    let config = copy_config(folder.path(), address)?;
    let token_file = config.node.data_dir.join(OWNER_FILE);
    let _log = logging::init(&config.log).map_err(failed)?;
    // From here on, a signal leaves no copy behind.
    let mut signals = Signals::new()?;
    let backup = backup::restore_copy(&file, &config, &mut progress_bar("restoring")).map_err(failed)?;
    warn_without_majority(&backup.origin);
    let summary = Summary::of_backup(&file, &backup);
    drop((backup, listener));

    let node = Node::start_with(config, unicode::visible_form)
        .await
        .map_err(failed)?;
    let serve = async {
        node.ready().await;
        let token = tokio::task::spawn_blocking(|| std::fs::read_to_string(token_file)).await;
        let token = token
            .map_err(failed)?
            .map_err(|error| general("read the token of the copy", error))?;
        print_ready(summary, address, token.trim(), args.json)?;
        std::future::pending().await
    };
    let result = tokio::select! {
        result = serve => result,
        message = node.failed() => Err(CommandError::general(format!("the copy has failed: {message}"))),
        _ = signals.next() => Ok(()),
    };
    node.stop(STOP_TIMEOUT).await;
    result
}

fn copy_config(folder: &Path, client: SocketAddr) -> Result<Config, CommandError> {
    let settings = [
        ("node.id", "1".to_owned()),
        ("node.data_dir", folder.join("data").display().to_string()),
        ("node.client_listen", client.to_string()),
        ("cluster.name", "copy-of-a-backup".to_owned()),
        ("cluster.members", format!("1={NO_PEER_ADDRESS}")),
        // Warnings would be about settings that the copy does not have.
        ("log.level", "error".to_owned()),
    ];
    let flags = settings.map(|(key, value)| Override {
        key: key.to_owned(),
        value,
        flag: "of brama try-backup".to_owned(),
    });
    let sources = Sources {
        flags: flags.into(),
        ..Default::default()
    };
    Ok(Config {
        is_private: true,
        ..config::load(&sources).map_err(failed)?.config
    })
}

fn print_ready(mut summary: Summary, endpoint: SocketAddr, token: &str, as_json: bool) -> CommandResult {
    summary.set("endpoint", json!(endpoint));
    summary.set("token", json!(token));
    summary.print(as_json)?;
    if !as_json {
        outln!(
            "\nThe copy is ready. It accepts only this token, and its webhooks send nothing.\n\
             Open http://{endpoint} in a browser and sign in, or try this in another terminal:\n\n  \
             unset {CLIENT_VARIABLES}\n  export BRAMA_ENDPOINTS={endpoint}\n  \
             export BRAMA_TOKEN={token}\n  brama list\n\n\
             Press Ctrl-C to stop it and delete its data."
        )?;
    }
    Ok(std::io::stdout().flush()?)
}
