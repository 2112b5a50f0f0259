//! The command `backup`.

use std::io::{IsTerminal as _, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use brama_node::backup::Draft;
use brama_proto::rpc::Idempotency;
use brama_proto::v1;
use brama_proto::v1::backups_client::BackupsClient;
use clap::Args;
use tonic::{Code, Status};

use super::inspect::Summary;
use super::{failed, progress_bar};
use crate::client::args::{ConsistencyArg, parse_consistency};
use crate::client::connection::Connection;
use crate::client::errors;
use crate::exit::{CommandError, CommandResult, ExitCode};
use crate::serve::Signals;

/// How long a busy node may take for the next part of a backup.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(60);

/// `brama backup ..`
#[derive(Args, Debug)]
pub(crate) struct Create {
    /// The file, which gets mode 0600; only a complete backup replaces it. - is standard output
    file: PathBuf,
    /// Include the history and the audit of the node
    #[arg(long)]
    history: bool,
    /// linearizable (the default), local (works without a majority), or at-least=REVISION
    #[arg(long, value_name = "LEVEL", value_parser = parse_consistency)]
    consistency: Option<ConsistencyArg>,
    #[command(flatten)]
    connection: Connection,
}

pub(crate) async fn create(args: Create) -> CommandResult {
    if args.file == Path::new("-") {
        let mut out = std::io::stdout();
        if out.is_terminal() {
            return Err(CommandError::usage(
                "a backup is not text: give a file, or redirect the output",
            ));
        }
        return download(&args, &mut out).await;
    }
    // After a signal, the draft is dropped, which deletes it.
    let mut signals = Signals::new()?;
    let mut draft = Draft::beside(&args.file).map_err(failed)?;
    tokio::select! {
        done = download(&args, &mut draft) => done?,
        _ = signals.next() => return Err(CommandError::new(ExitCode::General, "interrupted: no backup was written")),
    }
    let backup = draft.publish().map_err(failed)?;
    Summary::of_backup(&args.file, &backup).print(args.connection.json)
}

async fn download(args: &Create, out: &mut impl Write) -> CommandResult {
    let request = v1::BackupRequest {
        with_history: args.history,
        consistency: args.consistency.map(ConsistencyArg::to_proto),
    };
    let open = async |channel| {
        let mut request = tonic::Request::new(request);
        // The header only limits the wait for a leader, not the stream.
        request.set_timeout(args.connection.timeout);
        BackupsClient::new(channel).create(request).await.map_err(explain)
    };
    let (first, mut stream) = args.connection.open_stream(false, open).await?;
    let mut progress = progress_bar("backing up");
    let unwritten = |error| {
        CommandError::new(
            ExitCode::General,
            format!("cannot write {}: {error}", args.file.display()),
        )
    };
    let mut next = Some(first);
    while let Some(chunk) = next {
        out.write_all(&chunk.data).map_err(unwritten)?;
        progress(chunk.progress);
        let received = tokio::time::timeout(CHUNK_TIMEOUT, stream.message()).await;
        let received = received.unwrap_or_else(|_| Err(Status::unavailable("the node has stopped sending")));
        next = received.map_err(|status| {
            errors::to_command_error(&status, Idempotency::ReadOnly)
                .with_hint("no backup was written: try again")
        })?;
    }
    out.flush().map_err(unwritten)
}

fn explain(status: Status) -> Status {
    match status.code() {
        Code::Unimplemented => Status::failed_precondition("backups need a node with Brama 0.7.0 or later"),
        _ => status,
    }
}
