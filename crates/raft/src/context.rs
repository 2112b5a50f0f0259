//! What every part of a node needs: its options, identity, storage and connections, and how it
//! stops.

pub(crate) mod introductions;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::introductions::Introductions;
use crate::cluster_clock::ClusterClock;
use crate::network::peers::Peers;
use crate::options::Options;
use crate::storage::data_dir::DataDirHandle;
use crate::storage::log_store::LogHandle;
use crate::storage::state_store::{RaftHandle, SharedState};
use crate::types::Incarnation;

/// Shared by all parts of a node. What only some of them need is passed to those.
pub(crate) struct NodeContext {
    pub(crate) options: Options,
    pub(crate) raft: RaftHandle,
    pub(crate) log: LogHandle,
    pub(crate) state: SharedState,
    pub(crate) data_dir: DataDirHandle,
    pub(crate) clock: ClusterClock,
    pub(crate) peers: Peers,
    /// Identifies this node's data directory.
    pub(crate) incarnation: Incarnation,
    /// Whether the data directory had a restored state at the start.
    pub(crate) is_restored: bool,
    /// Random for each process. Two processes with the same data directory differ in it.
    pub(crate) process_id: u128,
    /// Cancelled when the node stops accepting proposals.
    pub(crate) closing: CancellationToken,
    /// Cancelled when all tasks have to end.
    pub(crate) stop: CancellationToken,
    pub(crate) tasks: TaskTracker,
    pub(crate) introductions: Introductions,
    /// What keeps this node out of a cluster until an operator acts.
    pub(crate) obstacle: Mutex<Option<String>>,
    /// Set only by [`NodeContext::fail`].
    pub(crate) failure: watch::Sender<Option<String>>,
}

impl NodeContext {
    /// This node's id.
    pub(crate) fn id(&self) -> u64 {
        self.options.node_id
    }

    /// Marks the node as failed for good. The process exits with the first message.
    pub(crate) fn fail(&self, message: String) {
        self.failure.send_if_modified(|failure| {
            let first = failure.is_none();
            if first {
                tracing::error!("{message}");
                *failure = Some(message);
            }
            first
        });
    }

    /// The message of [`NodeContext::fail`], once it was called.
    pub(crate) fn failure(&self) -> watch::Receiver<Option<String>> {
        self.failure.subscribe()
    }

    /// Whether the node accepts no new requests, because it is stopping or has failed. Callers are
    /// rejected at once, so that they try another node: this one will not find a leader.
    pub(crate) fn rejects_requests(&self) -> bool {
        self.closing.is_cancelled() || self.failure.borrow().is_some()
    }
}
