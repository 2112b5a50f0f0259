//! Makes a backup of a running node.
//!
//! A thread with a low priority encodes a frozen state, so no entry waits for it. The thread ends
//! when its reader is gone or stalls.

use std::cell::Cell;
use std::io::{self, BufWriter, Write};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::BoxStream;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;
use tonic::{Code, Status};

use brama_core::Machine;
use brama_core::format::snapshot::Frozen;
use brama_history::History;
use brama_proto::reason::ErrorReason;
use brama_proto::v1::BackupChunk;
use brama_raft::{OldMember, Replica};

use super::format::{Origin, Writer};
use crate::history::{HistoryState, NodeHistory};
use crate::{background, errors};

/// Backups that a node makes at the same time. Each keeps an old state in memory.
const MAX_BACKUPS: usize = 2;
const CHUNK_BYTES: usize = 256 * 1024;
const MAX_WAITING_CHUNKS: usize = 4;
/// How long a backup that needs no majority waits for one.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a chunk may wait for the reader.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The parts of a node from which backups are made. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Source {
    replica: Replica,
    history: NodeHistory,
    cluster_name: Arc<str>,
    running: Arc<Semaphore>,
}

impl Source {
    pub(crate) fn new(replica: Replica, history: NodeHistory, cluster_name: &str) -> Self {
        Self {
            replica,
            history,
            cluster_name: cluster_name.into(),
            running: Arc::new(Semaphore::new(MAX_BACKUPS)),
        }
    }

    /// Asks a majority whether the local state is current. Returns the moment at which it was.
    pub(crate) async fn confirm(&self) -> Option<Instant> {
        let asked_at = Instant::now();
        let is_current = self.replica.reaches_majority()
            && self.replica.linearize(asked_at + CONFIRM_TIMEOUT).await.is_ok();
        is_current.then_some(asked_at)
    }

    /// A backup of the local state. It is complete if the stream ends without an error.
    /// `current_at`: a moment of which a majority has confirmed that the state has all changes.
    pub(crate) fn begin(
        &self,
        with_history: bool,
        current_at: Option<Instant>,
    ) -> Result<BoxStream<'static, Result<BackupChunk, Status>>, Status> {
        let history = with_history.then(|| self.open_history()).transpose()?;
        let permit = self.running.clone().try_acquire_owned().map_err(|_| {
            errors::overloaded(
                format!("this node is making {MAX_BACKUPS} other backups"),
                Duration::from_secs(1),
            )
        })?;
        let state = self.replica.read(Machine::freeze);
        let machine = state.reader();
        let cluster_id = machine.cluster_id().ok_or_else(errors::not_a_member)?;
        // A quiet cluster writes no entries, so its state is complete beyond its own time.
        let confirmed_us = current_at.map_or(0, |at| {
            let age_us = u64::try_from(at.elapsed().as_micros()).unwrap_or(u64::MAX);
            self.replica.now().as_micros().saturating_sub(age_us)
        });
        let members = self.replica.status().members.into_iter().map(|member| OldMember {
            id: member.node_id,
            peer_address: member.peer_address,
            is_voter: member.voter,
        });
        let origin = Origin {
            cluster_name: self.cluster_name.to_string(),
            node_id: self.replica.node_id(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            time_us: machine.time().as_micros().max(confirmed_us),
            with_history,
            had_majority: Some(current_at.is_some()),
            cluster_id: Some(cluster_id.to_string()),
            revision: Some(machine.revision()),
            members: members.collect(),
        };
        let history = history.map(|files| (files, self.history.usage().bytes));
        let (sender, receiver) = mpsc::channel(MAX_WAITING_CHUNKS);
        let runtime = Handle::current();
        let thread = background::spawn(move || {
            let _permit = permit;
            write(&origin, &state, history, |chunk| {
                let sent = runtime.block_on(sender.send_timeout(chunk, STALL_TIMEOUT));
                sent.map_err(|_| io::Error::other("its reader has stalled"))
            })
        });
        let thread = thread.map_err(|error| failure(&error))?;
        let end = async move {
            match tokio::task::spawn_blocking(move || thread.join()).await {
                Ok(Ok(written)) => written.err().map(|error| Err(failure(&error))),
                _ => Some(Err(failure(&"its thread has panicked"))),
            }
        };
        let chunks = tokio_stream::wrappers::ReceiverStream::new(receiver).map(Ok);
        Ok(chunks
            .chain(futures::stream::once(end).filter_map(std::future::ready))
            .boxed())
    }

    fn open_history(&self) -> Result<Arc<History>, Status> {
        self.history.files().ok_or_else(|| match self.history.state() {
            HistoryState::Starting => Status::unavailable("this node is opening its history; try again"),
            state => {
                let text = format!(
                    "this node has no history (state: {}): use another node, or leave the history out",
                    state.name()
                );
                errors::plain(Code::FailedPrecondition, ErrorReason::Refused, text)
            }
        })
    }
}

fn failure(cause: &dyn std::fmt::Display) -> Status {
    Status::unavailable(format!("the backup has failed: {cause}"))
}

/// `history`: with the size of its files.
fn write(
    origin: &Origin,
    state: &Frozen,
    history: Option<(Arc<History>, u64)>,
    send: impl Fn(BackupChunk) -> io::Result<()>,
) -> io::Result<()> {
    // The sizes only weigh the progress.
    let history_bytes = history.as_ref().map_or(0.0, |(_, bytes)| *bytes as f64);
    let (state_bytes, history_done, sent) = (Cell::new(0.0), Cell::new(0.0), Cell::new(0.0));
    let out = Writes(|data: &[u8]| {
        sent.set(sent.get() + data.len() as f64);
        let done = sent.get().min(state_bytes.get()) + history_done.get() * history_bytes;
        send(BackupChunk {
            data: data.to_vec(),
            progress: done / (state_bytes.get() + history_bytes).max(1.0),
        })
    });
    let mut out = BufWriter::with_capacity(CHUNK_BYTES, out);
    let mut writer = Writer::begin(&mut out, origin)?;
    // At once, so that the caller does not ask another node.
    writer.flush()?;
    state.write_to(&mut Writes(|data: &[u8]| {
        state_bytes.set(state_bytes.get() + data.len() as f64);
        Ok(())
    }))?;
    writer.state(state)?;
    if let Some((history, _)) = history {
        let mut written = Ok(());
        let exported = history.export(state.reader().revision(), &mut |part, done| {
            history_done.set(done);
            written = writer.history(&part);
            written.is_ok()
        });
        written?;
        exported.map_err(io::Error::other)?;
    }
    writer.end()
}

/// Gives each write to a function, in pieces that fit into a message.
struct Writes<F>(F);

impl<F: FnMut(&[u8]) -> io::Result<()>> Write for Writes<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let piece = &bytes[..bytes.len().min(2 * CHUNK_BYTES)];
        (self.0)(piece).map(|()| piece.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
