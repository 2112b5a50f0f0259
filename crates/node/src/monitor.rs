//! What this node remembers for operators. Nothing here is replicated, and all of it is bounded.

mod clients;
mod conditions;
mod failing;
pub(crate) mod health;
mod incident_log;
pub(crate) mod merge;
mod presence;
mod traffic;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::MissedTickBehavior;

use brama_core::{CircuitName, ClusterTime};
use brama_raft::Replica;

pub(crate) use self::clients::{ClientQuery, Clients};
pub(crate) use self::conditions::Conditions;
pub(crate) use self::failing::Failing;
use self::incident_log::IncidentLog;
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
    /// Locked only to copy or replace the pointer.
    conditions: Arc<Mutex<Arc<Conditions>>>,
    incident_log: Arc<Mutex<IncidentLog>>,
    /// The time of the state at the last tick. `None`: the node has not recovered one.
    state_time: Arc<Mutex<Option<ClusterTime>>>,
}

impl Monitor {
    pub(crate) fn new(replica: Replica) -> Self {
        Self {
            replica,
            clients: Clients::default(),
            traffic: Arc::default(),
            conditions: Arc::default(),
            incident_log: Arc::default(),
            state_time: Arc::default(),
        }
    }

    /// The time of the state, if the node has one and does not know the present. It takes no lock
    /// of the state machine.
    pub(crate) fn last_known_at(&self) -> Option<ClusterTime> {
        (!self.replica.has_quorum()).then(|| *self.state_time.lock())?
    }

    /// The present, or [`Monitor::last_known_at`].
    pub(crate) fn known_until(&self) -> ClusterTime {
        self.last_known_at().unwrap_or_else(|| self.replica.now())
    }

    fn note_state_time(&self) {
        if !self.replica.is_recovered() {
            return;
        }
        let (time, circuits) = (self.replica).read(|machine| (machine.time(), machine.circuit_count()));
        // Only a cluster with circuits writes an entry each second.
        let is_idle = circuits == 0 && self.replica.has_quorum();
        let time = if is_idle { self.replica.now() } else { time };
        let mut noted = self.state_time.lock();
        *noted = Some(time).max(*noted);
    }

    /// What finds the conditions of circuits. Does not block.
    pub(crate) fn conditions(&self) -> Arc<Conditions> {
        self.conditions.lock().clone()
    }

    /// Reads the traffic up to now: of one circuit, or of all. Blocks for some milliseconds.
    pub(crate) fn with_traffic<T>(&self, only: Option<&CircuitName>, read: impl FnOnce(&Traffic) -> T) -> T {
        let mut traffic = self.traffic.lock();
        traffic.sample(&self.replica, only);
        read(&traffic)
    }

    /// Samples the traffic, logs incidents and forgets old clients. Never ends.
    pub(crate) async fn run(self) {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for tick in 1_u64.. {
            ticks.tick().await;
            let monitor = self.clone();
            let work = tokio::task::spawn_blocking(move || {
                monitor.note_state_time();
                // This keeps the old ones, so that they are not freed under the lock.
                let old = monitor.conditions();
                if let Some(new) =
                    monitor.with_traffic(None, |traffic| old.renewed(traffic, monitor.replica.now()))
                {
                    *monitor.conditions.lock() = Arc::new(new);
                }
                monitor.incident_log.lock().follow(&monitor.replica);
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
