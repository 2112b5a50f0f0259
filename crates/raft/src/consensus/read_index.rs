//! Confirms for linearizable reads that this node still leads, and tells them up to which log index
//! they must wait (`ReadIndex` in Raft). One request to a majority serves all reads that are
//! waiting.

use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};

use brama_core::mutants::{self, Mutant};

use crate::context::NodeContext;

/// Reads that may wait on the leader.
const MAX_WAITING: usize = 16 * 1024;

/// A read may use any state that has applied this index. `None` if this node does not lead, or no
/// majority responded.
pub(crate) type ReadIndex = Option<u64>;

/// Reads that wait for their index. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ReadIndexQueue {
    reads: mpsc::Sender<oneshot::Sender<ReadIndex>>,
}

impl ReadIndexQueue {
    pub(crate) fn new() -> (Self, mpsc::Receiver<oneshot::Sender<ReadIndex>>) {
        let (reads, waiting) = mpsc::channel(MAX_WAITING);
        (Self { reads }, waiting)
    }

    /// The index for a read that begins now.
    pub(crate) async fn get(&self) -> ReadIndex {
        let (reply, index) = oneshot::channel();
        self.reads.send(reply).await.ok()?;
        index.await.ok()?
    }
}

/// Serves reads until the node stops. A read that arrives during a request waits for the next one:
/// the result is valid only for reads that began before the request.
pub(crate) async fn run(mut waiting: mpsc::Receiver<oneshot::Sender<ReadIndex>>, node: Arc<NodeContext>) {
    let mut group = Vec::new();
    loop {
        tokio::select! {
            biased;
            () = node.stop.cancelled() => break,
            n = waiting.recv_many(&mut group, MAX_WAITING) => if n == 0 { break },
        }
        // Lets tasks that are just receiving reads add them to this group.
        tokio::task::yield_now().await;
        while group.len() < MAX_WAITING
            && let Ok(reply) = waiting.try_recv()
        {
            group.push(reply);
        }
        if mutants::active(Mutant::LeaderReads) {
            for reply in group.drain(..) {
                let _ = reply.send(Some(0));
            }
            continue;
        }
        let request = node.raft.get_read_log_id(openraft::ReadPolicy::ReadIndex);
        let index = match tokio::time::timeout(node.options.timing.election_max, request).await {
            Ok(Ok((read, _applied))) => Some(read.index()),
            Ok(Err(error)) => {
                tracing::debug!(%error, "no linearizable read");
                None
            }
            Err(_) => None,
        };
        for reply in group.drain(..) {
            let _ = reply.send(index);
        }
    }
}
