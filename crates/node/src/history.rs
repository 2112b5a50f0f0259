//! Records the history of this node, and answers questions about it.
//!
//! A node works without its history. So nothing here fails the node, and when the disk is almost
//! full, history ends first.

mod copier;
mod peers;
mod question;
mod reader;
mod recorder;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::thread::{JoinHandle, Thread};

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use brama_history::{History, Usage};
use brama_raft::Replica;

pub(crate) use self::reader::{ReadProblem, part_of};
use crate::background;
use crate::config::{Config, HistoryConfig};

/// The folder in the data directory.
pub(crate) const FOLDER: &str = "history";
/// Questions that are answered at the same time. Others wait.
const MAX_READERS: usize = 4;
/// Policies that are tried at the same time. Others wait.
const MAX_TRIALS: usize = 2;

/// What a node does with its history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HistoryState {
    /// The configuration turns it off.
    Off,
    /// The node does not belong to a cluster yet, or is opening its files.
    Starting,
    Recording,
    /// The disk is almost full, or the history has reached its limit within a day.
    NoSpace,
    /// The folder cannot be used. The log has the reason.
    Failed,
}

impl HistoryState {
    pub(crate) const ALL: [Self; 5] = [
        Self::Off,
        Self::Starting,
        Self::Recording,
        Self::NoSpace,
        Self::Failed,
    ];

    /// The name in metrics and messages.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Starting => "starting",
            Self::Recording => "recording",
            Self::NoSpace => "no_space",
            Self::Failed => "failed",
        }
    }
}

/// The history of a node. Cheap to clone.
#[derive(Clone)]
pub(crate) struct NodeHistory {
    shared: Arc<Shared>,
}

struct Shared {
    replica: Replica,
    config: HistoryConfig,
    folder: PathBuf,
    min_free_bytes: u64,
    state: Arc<Mutex<HistoryState>>,
    /// Set when the folder is open.
    history: OnceLock<Arc<History>>,
    usage: Mutex<Usage>,
    readers: Arc<Semaphore>,
    trials: Arc<Semaphore>,
    /// The revision up to which the thread that records has looked for audited events.
    audited: AtomicU64,
    stopping: AtomicBool,
    /// The thread that records.
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl NodeHistory {
    /// Begins to record, if the configuration allows it.
    pub(crate) fn start(config: &Config, replica: Replica) -> Self {
        let is_on = config.history.keep.is_some();
        let state = if is_on {
            HistoryState::Starting
        } else {
            HistoryState::Off
        };
        let history = Self {
            shared: Arc::new(Shared {
                replica,
                config: config.history,
                folder: config.node.data_dir.join(FOLDER),
                min_free_bytes: config.limits.min_free_bytes,
                state: Arc::new(Mutex::new(state)),
                history: OnceLock::new(),
                usage: Mutex::default(),
                readers: Arc::new(Semaphore::new(MAX_READERS)),
                trials: Arc::new(Semaphore::new(MAX_TRIALS)),
                audited: AtomicU64::new(0),
                stopping: AtomicBool::new(false),
                thread: Mutex::new(None),
            }),
        };
        if is_on {
            let shared = history.shared.clone();
            let record = move || {
                if catch_unwind(AssertUnwindSafe(|| recorder::run(&shared))).is_err() {
                    tracing::error!(
                        "the thread for history has panicked: nothing is recorded until the next start"
                    );
                    shared.set_state(HistoryState::Failed);
                }
            };
            match background::spawn(record) {
                Ok(thread) => *history.shared.thread.lock() = Some(thread),
                Err(error) => {
                    tracing::error!(%error, "cannot start the thread for history");
                    history.shared.set_state(HistoryState::Failed);
                }
            }
        }
        history
    }

    /// Copies what is missing from other nodes, and keeps the limits, until `stop`.
    pub(crate) async fn run(self, stop: CancellationToken) {
        if self.state() != HistoryState::Off {
            // What is not done then is done after the next start.
            let _ = stop.run_until_cancelled(copier::run(self.shared)).await;
        }
    }

    pub(crate) fn state(&self) -> HistoryState {
        *self.shared.state.lock()
    }

    /// `None`: it is turned off, or not open yet.
    pub(crate) fn files(&self) -> Option<Arc<History>> {
        self.shared.history.get().cloned()
    }

    /// What the files use, some seconds ago.
    pub(crate) fn usage(&self) -> Usage {
        *self.shared.usage.lock()
    }

    /// Minutes that were recorded, minutes that were copied, and damaged days, since the start.
    pub(crate) fn counts(&self) -> [u64; 3] {
        let Some(history) = self.shared.history.get() else {
            return [0; 3];
        };
        let counters = history.counters();
        [&counters.recorded, &counters.copied, &counters.damaged].map(|count| count.load(Relaxed))
    }

    /// Writes what is not on disk yet, and closes the files.
    pub(crate) async fn stop(&self, deadline: Instant) {
        self.shared.stopping.store(true, Relaxed);
        let Some(thread) = self.shared.thread.lock().take() else {
            return;
        };
        thread.thread().unpark();
        let joined = tokio::task::spawn_blocking(move || thread.join());
        if tokio::time::timeout_at(deadline, joined).await.is_err() {
            tracing::warn!("the history was not closed in time");
        }
    }
}

impl Shared {
    fn set_state(&self, state: HistoryState) {
        *self.state.lock() = state;
    }

    fn is_stopping(&self) -> bool {
        self.stopping.load(Relaxed)
    }

    /// The thread that records, to wake it.
    fn recording_thread(&self) -> Option<Thread> {
        self.thread.lock().as_ref().map(|thread| thread.thread().clone())
    }
}
