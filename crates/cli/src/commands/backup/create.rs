//! The command `backup`.

use std::fs::File;
use std::io::{self, IsTerminal as _, Read, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use brama_node::backup::{Draft, Kept, Origin, Published, Verified};
use brama_proto::rpc::Idempotency;
use brama_proto::v1;
use brama_proto::v1::backups_client::BackupsClient;
use clap::Args;
use serde_json::json;
use tonic::Status;

use super::messages::{failed, progress_bar, time_text};
use super::source::{Choice, is_standard_input, warn_without_majority};
use super::summary::Summary;
use crate::args::parse_consistency;
use crate::commands::serve::Signals;
use crate::connection::{Connection, errors};
use crate::exit::{CommandError, CommandResult, eprint_line};
use crate::unicode;

/// How long a busy node may take for the next part of a backup.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(60);
const PIECE_BYTES: u64 = 256 * 1024;

#[derive(Args, Debug)]
pub(crate) struct Create {
    /// The file, which gets mode 0600, or - for standard output. Only a complete backup replaces
    /// it. If it is no backup of the same cluster, it is renamed first
    file: PathBuf,
    /// Include the history and the audit of the node, up to the last complete minute
    #[arg(long)]
    history: bool,
    /// linearizable (the default), local (works without a majority), or at-least=REVISION
    #[arg(long, value_name = "LEVEL", value_parser = parse_consistency)]
    consistency: Option<v1::Consistency>,
    /// Copy and verify this backup instead of asking a node: a file, the newest sound one in a
    /// folder, or - for standard input
    #[arg(long, value_name = "FILE|DIR", conflicts_with_all = ["history", "consistency"])]
    from: Option<PathBuf>,
    #[command(flatten)]
    choice: Choice,
    #[command(flatten)]
    connection: Connection,
}

pub(crate) async fn create(args: Create) -> CommandResult {
    let from = args
        .from
        .as_deref()
        .map(|from| args.choice.resolve(from))
        .transpose()?;
    if from.is_none() && args.choice.is_set() {
        return Err(CommandError::usage(
            "--cluster-id chooses among the backups in a folder: give one with --from",
        ));
    }
    if args.file == Path::new("-") {
        let mut out = io::stdout();
        if out.is_terminal() {
            return Err(CommandError::usage(
                "a backup is not text: give a file, or redirect the output",
            ));
        }
        return match from {
            Some(from) => copy_out(&from, &mut out),
            None => download(&args, &mut out).await,
        };
    }
    // After a signal, the draft is dropped, which deletes it.
    let mut signals = Signals::new()?;
    let mut draft = Draft::beside(&args.file).map_err(failed)?;
    let fill = async {
        match from {
            Some(from) => copy_in(&from, &args.file, &mut draft).await,
            None => download(&args, &mut draft).await,
        }
    };
    tokio::select! {
        done = fill => done?,
        _ = signals.next() => return Err(CommandError::general("interrupted: no backup was written")),
    }
    let unchanged = format!("{} is as it was", args.file.display());
    let Published { backup, kept } = draft
        .publish()
        .map_err(|error| failed(error).with_hint(unchanged))?;
    if args.from.is_some() {
        warn_without_majority(backup.origin());
    }
    let mut summary = match &backup {
        Verified::Known(backup) => Summary::of_backup(&args.file, backup),
        Verified::Newer { origin, bytes } => {
            warn_of_newer(origin);
            Summary::of_origin(&args.file, origin, *bytes)
        }
    };
    if let Some(kept) = kept {
        say_kept(&args.file, &kept);
        summary.set("old_file", json!(kept.path.display().to_string()));
    }
    summary.print(args.connection.json)
}

fn say_kept(file: &Path, kept: &Kept) {
    let what = match kept.cluster {
        Some(id) => format!("a backup of another cluster, {id}"),
        None => "no readable backup".to_owned(),
    };
    eprint_line(&format!(
        "note: {} was {what}: it is kept as {}",
        file.display(),
        kept.path.display()
    ));
}

fn warn_of_newer(origin: &Origin) {
    eprint_line(&format!(
        "warning: the backup is from Brama {}, which is newer than this program. Its checksums are right, but its \
         content was not verified. Use the `brama` of the nodes to verify or restore it",
        unicode::escape_text(&origin.version)
    ));
}

/// Verifies a file, and writes it to standard output.
fn copy_out(from: &Path, out: &mut impl Write) -> CommandResult {
    if is_standard_input(from) {
        return Err(CommandError::usage(
            "give a file to write, or a file or folder to read",
        ));
    }
    match Verified::read(from, &mut progress_bar("verifying")).map_err(failed)? {
        Verified::Known(backup) => eprint_line(&format!(
            "note: copying {}, with the state of {}",
            from.display(),
            time_text(backup.time())
        )),
        Verified::Newer { origin, .. } => warn_of_newer(&origin),
    }
    let copied = File::open(from)
        .and_then(|mut file| io::copy(&mut file, out))
        .and_then(|_| out.flush());
    copied.map_err(cannot("copy", from))
}

/// Reads on another thread, so that a signal is noticed while a pipe is silent.
async fn copy_in(from: &Path, to: &Path, out: &mut impl Write) -> CommandResult {
    let mut input: Box<dyn Read + Send> = match is_standard_input(from) {
        true => Box::new(io::stdin()),
        false => Box::new(File::open(from).map_err(cannot("open", from))?),
    };
    let (send, mut pieces) = tokio::sync::mpsc::channel(1);
    // Not joined: it can wait for the pipe for ever, and ends with the process.
    let reading = std::thread::Builder::new().spawn(move || {
        loop {
            let mut piece = Vec::new();
            let read = input.by_ref().take(PIECE_BYTES).read_to_end(&mut piece);
            if matches!(read, Ok(0)) || send.blocking_send(read.map(|_| piece)).is_err() {
                return;
            }
        }
    });
    reading.map_err(cannot("read", from))?;
    while let Some(piece) = pieces.recv().await {
        out.write_all(&piece.map_err(cannot("read", from))?)
            .map_err(cannot("write", to))?;
    }
    Ok(())
}

fn cannot(action: &'static str, path: &Path) -> impl Fn(io::Error) -> CommandError {
    move |error| CommandError::general(format!("cannot {action} {}: {error}", path.display()))
}

async fn download(args: &Create, out: &mut impl Write) -> CommandResult {
    let request = v1::BackupRequest {
        with_history: args.history,
        consistency: args.consistency,
    };
    let open = async |channel| {
        let mut request = tonic::Request::new(request);
        // The header only limits the wait for a leader, not the stream.
        request.set_timeout(args.connection.timeout);
        BackupsClient::new(channel).create(request).await
    };
    let (first, mut stream) = args.connection.open_stream(false, open).await?;
    let mut progress = progress_bar("backing up");
    let unwritten = cannot("write", &args.file);
    // A node sends the origin first, and by itself.
    if let Ok(origin) = Origin::read(&first.data[..], &args.file) {
        warn_without_majority(&origin);
    }
    let mut next = Some(first);
    while let Some(chunk) = next {
        out.write_all(&chunk.data).map_err(&unwritten)?;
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
