//! The command `try-backup`: a temporary cluster of one node, from a backup.
//!
//! The copy shares nothing with the original. It reads no configuration, has a temporary directory
//! and free ports on loopback, writes no backups, and lacks the receivers of the webhooks.

use std::fs::Permissions;
use std::io::Write as _;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use brama_node::config::{self, Config, Override, Sources, logging};
use brama_node::{Node, backup};
use clap::Args;
use serde_json::json;

use super::messages::{failed, progress_bar};
use super::source::{Choice, warn_without_majority};
use super::summary::Summary;
use crate::exit::{CommandError, CommandResult, ExitCode};
use crate::serve::Signals;
use crate::unicode;

/// Long, because a part of the node that still runs could write into the deleted directory.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// With these, a command would use TLS, or send a token of the original without it.
const CLIENT_VARIABLES: &str = "BRAMA_CA BRAMA_CERT BRAMA_KEY BRAMA_TOKEN BRAMA_TOKEN_FILE";

/// `brama try-backup ..`
#[derive(Args, Debug)]
pub(crate) struct TryBackup {
    /// A backup, a folder (its newest sound backup), or - for standard input
    #[arg(value_name = "FILE|DIR")]
    file: PathBuf,
    #[command(flatten)]
    choice: Choice,
    /// Print the summary and the endpoint as one line of JSON
    #[arg(long)]
    json: bool,
}

/// Serves the copy until a signal, and deletes it then.
pub(crate) async fn try_backup(args: TryBackup) -> CommandResult {
    let file = args.choice.resolve(&args.file)?;
    let general =
        |action: &str, error| CommandError::new(ExitCode::General, format!("cannot {action}: {error}"));
    let folder = tempfile::Builder::new()
        .prefix("brama-copy-")
        .permissions(Permissions::from_mode(0o700))
        .tempdir()
        .map_err(|error| general("create a temporary directory", error))?;
    // The listeners keep the ports until the node starts.
    let listen = || {
        TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
            .and_then(|port| Ok((port.local_addr()?.to_string(), port)))
    };
    let ports = listen().and_then(|client| Ok((client, listen()?)));
    let (client, peer) = ports.map_err(|error| general("find free ports", error))?;
    let config = copy_config(folder.path(), &client.0, &peer.0)?;
    let _log = logging::init(&config.log).map_err(failed)?;
    // From here on, a signal leaves no copy behind.
    let mut signals = Signals::new()?;
    let backup = backup::restore_copy(&file, &config, &mut progress_bar("restoring")).map_err(failed)?;
    warn_without_majority(&backup.origin);
    let summary = Summary::of_backup(&file, &backup);
    drop((backup, client, peer));

    let node = Node::start_with(config, unicode::visible_form)
        .await
        .map_err(failed)?;
    let serve = async {
        node.ready().await;
        print_ready(summary, &node.client_address().to_string(), args.json)?;
        std::future::pending().await
    };
    let result = tokio::select! {
        result = serve => result,
        message = node.failed() => Err(CommandError::new(ExitCode::General, format!("the copy has failed: {message}"))),
        _ = signals.next() => Ok(()),
    };
    node.stop(STOP_TIMEOUT).await;
    result
}

fn copy_config(folder: &Path, client: &str, peer: &str) -> Result<Config, CommandError> {
    let settings = [
        ("node.id", "1".to_owned()),
        ("node.data_dir", folder.join("data").display().to_string()),
        ("node.client_listen", client.to_owned()),
        ("node.peer_listen", peer.to_owned()),
        ("cluster.name", "copy-of-a-backup".to_owned()),
        ("cluster.members", format!("1={peer}")),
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
    Ok(config::load(&sources).map_err(failed)?.config)
}

fn print_ready(mut summary: Summary, endpoint: &str, as_json: bool) -> CommandResult {
    summary.set("endpoint", json!(endpoint));
    summary.print(as_json)?;
    let mut out = std::io::stdout().lock();
    if !as_json {
        writeln!(
            out,
            "\nThe copy is ready. It needs no token, and its webhooks send nothing.\n\
             Open http://{endpoint} in a browser, or try this in another terminal:\n\n  \
             unset {CLIENT_VARIABLES}\n  export BRAMA_ENDPOINTS={endpoint}\n  brama list\n\n\
             Press Ctrl-C to stop it and delete its data."
        )?;
    }
    Ok(out.flush()?)
}
