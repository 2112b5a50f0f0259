//! Watches the disk of the data directory. A node with an unhealthy disk hands over leadership.
//!
//! "A full or hanging disk" in docs/internals/storage.md lists the states and the reactions. If no
//! voter has a healthier disk, this node continues to lead, so that leadership does not move back
//! and forth. A low disk is ok again at 25 % above `min_free_bytes`.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::consensus::leader::LeaderWatch;
use crate::consistency::quarantine::Quarantine;
use crate::context::NodeContext;
use crate::environment::BoxFuture;
use crate::membership::changes::ClusterAdmin;
use crate::status::DiskState;
use crate::storage::free_space;
use crate::storage::log_store::LogHandle;
use crate::storage::threads::{Threads, Unfinished};

const CHECK_EVERY: Duration = Duration::from_millis(250);
/// Pause before the other nodes are asked again.
const HAND_OVER_PAUSE: Duration = Duration::from_secs(2);

pub(crate) struct DiskMonitor {
    pub(crate) node: Arc<NodeContext>,
    pub(crate) leader: LeaderWatch,
    pub(crate) admin: Arc<ClusterAdmin>,
    pub(crate) quarantine: Arc<Quarantine>,
    /// Receives the state.
    pub(crate) disk: watch::Sender<DiskState>,
}

impl DiskMonitor {
    /// Runs until the node stops.
    pub(crate) async fn run(self) {
        let node = &self.node;
        let mut free_space = FreeSpaceProbe::new(node);
        let mut next_hand_over = Instant::now();
        let mut hand_over: Option<JoinHandle<()>> = None;
        let mut was_slow = false;
        loop {
            node.log.check_disk();
            free_space.update().await;
            let state = disk_state(&node.log, &free_space, node.options.timing.election_max);
            let is_slow = matches!(state, DiskState::Slow { .. });
            if std::mem::replace(&mut was_slow, is_slow) != is_slow {
                log_slow(&state);
            }
            node.raft
                .runtime_config()
                .elect(state.may_be_elected() && self.quarantine.reason().is_none());
            self.disk.send_replace(state);
            let is_busy = hand_over.as_ref().is_some_and(|task| !task.is_finished());
            if state.rank() > 0 && self.leader.is_self() && !is_busy && Instant::now() >= next_hand_over {
                next_hand_over = Instant::now() + HAND_OVER_PAUSE;
                let task = hand_over_leadership(node.clone(), self.admin.clone(), state);
                hand_over = Some(node.tasks.spawn(task));
            }
            tokio::select! {
                () = node.stop.cancelled() => return,
                () = tokio::time::sleep(CHECK_EVERY) => {}
            }
        }
    }
}

async fn hand_over_leadership(node: Arc<NodeContext>, admin: Arc<ClusterAdmin>, disk: DiskState) {
    let result = tokio::select! {
        () = node.stop.cancelled() => return,
        result = admin.transfer_to_healthier(disk.rank()) => result,
    };
    match result {
        Some(Ok(leader)) => {
            tracing::warn!(leader, %disk, "handed over leadership, because the disk of this node is unhealthy");
        }
        // openraft waits for the disk with its vote for the new leader.
        Some(Err(error)) => {
            tracing::warn!(%error, %disk, "asked another node to lead; the result is not known yet");
        }
        None => tracing::debug!(%disk, "no voter has a healthier disk: this node continues to lead"),
    }
}

fn disk_state(log: &LogHandle, free_space: &FreeSpaceProbe, max_flush: Duration) -> DiskState {
    if let Some(since) = log.full_since() {
        return DiskState::Full {
            free_bytes: free_space.free,
            since: since.elapsed(),
            takes_entries: log.has_capacity(),
        };
    }
    if let Some(flushing_for) = log.flushing_for().filter(|took| *took > max_flush) {
        return DiskState::Slow { flushing_for };
    }
    match free_space.free {
        Some(free_bytes) if free_space.is_low => DiskState::Low {
            free_bytes,
            min_free_bytes: free_space.min_free,
        },
        free_bytes => DiskState::Ok { free_bytes },
    }
}

fn log_slow(state: &DiskState) {
    if let DiskState::Slow { flushing_for } = state {
        tracing::error!(
            ?flushing_for,
            "the disk is not responding: a log flush is still running"
        );
    } else {
        tracing::info!("the disk is responding again");
    }
}

/// The newest known free space. The request for it may take long.
struct FreeSpaceProbe {
    folder: PathBuf,
    min_free: u64,
    free: Option<u64>,
    is_low: bool,
    threads: Arc<dyn Threads>,
    pending: Option<BoxFuture<Result<std::io::Result<u64>, Unfinished>>>,
}

impl FreeSpaceProbe {
    fn new(node: &NodeContext) -> Self {
        Self {
            folder: node.options.data_dir.clone(),
            min_free: node.options.min_free_bytes,
            free: None,
            is_low: false,
            threads: node.options.threads(),
            pending: None,
        }
    }

    async fn update(&mut self) {
        let (folder, threads) = (self.folder.clone(), &self.threads);
        let request = || Box::pin(threads.blocking(move || free_space::available(&folder))) as BoxFuture<_>;
        // Only one request at a time, in case the file system does not respond.
        let pending = self.pending.get_or_insert_with(request);
        let Ok(response) = tokio::time::timeout(CHECK_EVERY, pending).await else {
            return;
        };
        self.pending = None;
        match response {
            Ok(Ok(free)) => self.set(free),
            Ok(Err(error)) => tracing::debug!(%error, "the free space on the disk is unknown"),
            // The process is ending.
            Err(_) => {}
        }
    }

    fn set(&mut self, free: u64) {
        let threshold = if self.is_low {
            self.min_free.saturating_add(self.min_free / 4)
        } else {
            self.min_free
        };
        let is_low = free < threshold;
        if std::mem::replace(&mut self.is_low, is_low) != is_low {
            let data_dir = self.folder.display();
            if is_low {
                tracing::warn!(
                    free_bytes = free, limits.min_free_bytes = self.min_free, %data_dir,
                    "the disk is almost full: free some space before this node can no longer write; if it leads, it hands over"
                );
            } else {
                tracing::info!(free_bytes = free, %data_dir, "the disk has enough free space again");
            }
        }
        self.free = Some(free);
    }
}
