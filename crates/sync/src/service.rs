//! Runs [`FleetLogic`] on a real node: its timers, the queue of reports, and the streams of views.
//!
//! This is the only part of the crate that has tasks, reads the clock or talks to Raft. The
//! simulator replaces it, and so can run everything else in simulated time.

mod report_queue;
mod view_stream;

use std::sync::Arc;
use std::task::{Wake, Waker};

use futures::future::OptionFuture;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use crate::{BatchOptions, FAST_TICK, FleetLogic, LocalState, MemoryFull, Reservation, TICK, Wanted};
use brama_core::command::reply::Admission;
use brama_core::command::{PermitId, ReportBatch};
use brama_core::{CircuitName, ClusterTime, Machine};
use brama_proto::v1;
use brama_raft::Replica;

use self::report_queue::{Answer, ReportQueue};

/// Serves the clients that decide about their calls locally and are connected to this node.
pub struct Fleet {
    replica: Replica,
    logic: FleetLogic<Local>,
    reports: ReportQueue,
}

/// The state that this node has applied.
struct Local(Replica);

impl LocalState for Local {
    fn read<T>(&self, read: impl FnOnce(&Machine) -> T) -> T {
        self.0.read(read)
    }

    fn now(&self) -> ClusterTime {
        self.0.now()
    }

    fn nodes(&self) -> usize {
        self.0.status().members.len()
    }
}

/// Lets the logic wake a task.
#[derive(Default)]
struct Signal(Notify);

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.0.notify_one();
    }
}

impl Fleet {
    /// Returns the fleet, and the task that the fleet needs. The task runs until `stop` is
    /// cancelled. `max_watch_bytes`: the memory of all streams together.
    pub fn new(
        replica: Replica,
        quorum: watch::Receiver<bool>,
        max_watch_bytes: u64,
        stop: CancellationToken,
    ) -> (Arc<Self>, impl Future<Output = ()>) {
        let (reports, propose) = ReportQueue::new(replica.clone());
        let flush_early = Waker::from(reports.flush_early.clone());
        let fleet = Arc::new(Self {
            logic: FleetLogic::new(
                Local(replica.clone()),
                max_watch_bytes,
                flush_early,
                Instant::now(),
            ),
            replica,
            reports,
        });
        let follow = fleet.clone().follow(quorum);
        let task = async move {
            stop.run_until_cancelled(futures::future::join(follow, propose))
                .await;
        };
        (fleet, task)
    }

    /// Wakes the streams whose views may have changed.
    async fn follow(self: Arc<Self>, mut quorum: watch::Receiver<bool>) {
        let logic = &self.logic;
        let mut applied = self.replica.applied();
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut fast_ticks = tokio::time::interval(FAST_TICK);
        fast_ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        logic.set_quorum(*quorum.borrow_and_update());
        // When the streams learn that the quorum is lost.
        let mut lost_at = None;
        loop {
            let needs_fast_tick = logic.needs_fast_tick();
            tokio::select! {
                Ok(()) = applied.changed() => logic.on_applied(Instant::now()),
                Ok(()) = quorum.changed() => {
                    let has_quorum = *quorum.borrow_and_update();
                    lost_at = (!has_quorum).then(|| Instant::now() + logic.quorum_grace());
                    if has_quorum {
                        logic.on_quorum(Instant::now());
                    }
                }
                Some(()) = OptionFuture::from(lost_at.map(tokio::time::sleep_until)) => {
                    lost_at = None;
                    logic.set_quorum(false);
                }
                _ = fast_ticks.tick(), if needs_fast_tick => logic.fast_tick(),
                _ = ticks.tick() => {
                    let has_quorum = *quorum.borrow();
                    logic.tick(has_quorum, Instant::now());
                }
            }
        }
    }

    /// Proposes a batch, together with others if it can wait.
    pub async fn report(&self, instance: &str, batch: ReportBatch, options: BatchOptions) -> Answer {
        let report = self.logic.on_batch(instance, batch, options, Instant::now());
        let (answer, took) = self.reports.propose(report).await;
        self.logic.on_answer(took);
        answer
    }

    /// See [`FleetLogic::view`].
    pub fn view(&self, wanted: &mut Wanted, sessions: &[u128], with_status: bool) -> Option<v1::CircuitView> {
        self.logic.view(wanted, sessions, with_status, Instant::now())
    }

    /// The pace in the response to a `Sync`.
    pub fn pace(&self) -> v1::Pace {
        self.logic.pace(Instant::now())
    }

    /// The number of streams.
    pub fn clients(&self) -> usize {
        self.logic.streams()
    }

    /// Counts memory that a stream needs besides its circuits, until the result is dropped.
    ///
    /// # Errors
    /// [`MemoryFull`].
    pub fn reserve(&self, bytes: usize) -> Result<Reservation, MemoryFull> {
        self.logic.reserve(bytes)
    }

    /// The bytes that count for `limits.max_watch_bytes`.
    pub fn watch_bytes(&self) -> u64 {
        self.logic.watch_bytes()
    }

    /// See [`FleetLogic::refusal`].
    pub fn refusal(
        &self,
        name: &CircuitName,
        permit: Option<PermitId>,
        session: Option<u128>,
    ) -> Option<(Admission, u64)> {
        self.logic.refusal(name, permit, session)
    }

    /// How long a client waits after it got no permit, in milliseconds.
    pub fn permit_pause_ms(&self) -> u32 {
        self.logic.permit_pause_ms()
    }
}
