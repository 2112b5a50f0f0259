//! What this node remembers for operators. Nothing here is replicated, and all of it is bounded.
//!
//! | file | purpose |
//! | --- | --- |
//! | [`traffic`] | the calls of circuits in the last minutes, from their replicated totals |
//! | [`clients`] | who sends reports to this node, and for which circuits |
//! | [`merge`] | makes one answer of what several nodes know of clients |

mod clients;
pub(crate) mod merge;
mod traffic;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::MissedTickBehavior;

use brama_raft::Replica;

pub(crate) use self::clients::{ClientQuery, Clients};
pub(crate) use self::traffic::{STEP_MS, Traffic};

/// The time between two samples of the traffic.
const TICK: Duration = Duration::from_secs(1);
/// The ticks between two searches for clients to forget.
const SWEEP_TICKS: u64 = 10;

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Monitor {
    replica: Replica,
    pub(crate) clients: Clients,
    /// Locked before the state machine, and only on threads for blocking work.
    traffic: Arc<Mutex<Traffic>>,
}

impl Monitor {
    pub(crate) fn new(replica: Replica) -> Self {
        Self {
            replica,
            clients: Clients::default(),
            traffic: Arc::default(),
        }
    }

    /// Reads the traffic up to now. Blocks for some milliseconds.
    pub(crate) fn with_traffic<T>(&self, read: impl FnOnce(&Traffic) -> T) -> T {
        let mut traffic = self.traffic.lock();
        traffic.sample(&self.replica);
        read(&traffic)
    }

    /// Samples the traffic and forgets old clients. Never ends.
    pub(crate) async fn run(self) {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for tick in 1_u64.. {
            ticks.tick().await;
            let monitor = self.clone();
            let work = tokio::task::spawn_blocking(move || {
                monitor.with_traffic(|_| ());
                if tick.is_multiple_of(SWEEP_TICKS) {
                    monitor.clients.sweep(monitor.replica.now());
                }
            });
            // Any other error means that the runtime is ending.
            if let Err(Ok(panic)) = work.await.map_err(tokio::task::JoinError::try_into_panic) {
                std::panic::resume_unwind(panic);
            }
        }
    }
}
