//! Serves the clients that decide locally, see docs/protocol.md.
//!
//! ```text
//!  Sync ──► report queue ──► Raft ──► events ──► feeds ──► views ──► Watch
//!    └────► rates of calls and requests ──► pace, shares ─────┘
//! ```
//!
//! Nothing here is replicated: each node paces its own clients.

mod feeds;
mod pace;
mod report_queue;
mod sampling;
mod stream;
mod view;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use brama_core::command::ReportBatch;
use brama_core::{CircuitName, Machine};
use brama_proto::v1;
use brama_raft::{Replica, TokenId};

use self::feeds::Feeds;
use self::pace::Pace;
use self::report_queue::{Answer, Priority, Report, ReportQueue};
pub(crate) use self::stream::StreamOptions;
pub(crate) use self::view::Wanted;

/// Up to this many clients of a node are a small fleet. All their calls count for consecutive
/// failures, and each is told of a failure.
const SMALL_FLEET: usize = 8;
/// The time between two updates of the shares.
const TICK: Duration = Duration::from_millis(250);
/// The time between two checks of the circuits that wait for a picked success.
const WAIT_TICK: Duration = Duration::from_millis(20);

/// The deciding clients of this node.
pub(crate) struct Fleet {
    replica: Replica,
    /// Locked before the state machine.
    feeds: Mutex<Feeds>,
    pace: Mutex<Pace>,
    reports: ReportQueue,
}

/// What a request says about its batch.
pub(crate) struct BatchOptions {
    pub(crate) can_wait: bool,
    /// The size of the request.
    pub(crate) bytes: usize,
    pub(crate) token: Option<TokenId>,
    pub(crate) deadline: Instant,
}

impl Fleet {
    /// Also returns the task that the fleet needs. It runs until `stop` is cancelled.
    pub(crate) fn new(
        replica: Replica,
        quorum: watch::Receiver<bool>,
        stop: CancellationToken,
    ) -> (Arc<Self>, impl Future<Output = ()>) {
        let (reports, propose) = ReportQueue::new(replica.clone());
        let fleet = Arc::new(Self {
            replica,
            feeds: Mutex::default(),
            pace: Mutex::new(Pace::new(Instant::now())),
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
        let mut applied = self.replica.applied();
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut had_quorum_at = None;
        let mut wait_ticks = tokio::time::interval(WAIT_TICK);
        wait_ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let has_waiting = self.feeds.lock().has_waiting();
            tokio::select! {
                Ok(()) = applied.changed() => {
                    self.feeds.lock().read_events(&self.replica);
                    continue;
                }
                _ = wait_ticks.tick(), if has_waiting => {
                    self.feeds.lock().check_waiting(&self.replica);
                    continue;
                }
                Ok(()) = quorum.changed() => {}
                _ = ticks.tick() => {
                    let is_stalled = !self.replica.has_quorum() || self.pace.lock().is_slow(Instant::now());
                    self.feeds.lock().tick(Instant::now(), is_stalled);
                }
            }
            let has_quorum = *quorum.borrow_and_update();
            if has_quorum {
                had_quorum_at = Some(Instant::now());
            }
            let grace = self.pace.lock().quorum_grace();
            self.feeds
                .lock()
                .set_quorum(has_quorum || had_quorum_at.is_some_and(|at| at.elapsed() < grace));
        }
    }

    /// Proposes a batch, together with others if it can wait.
    pub(crate) async fn report(
        &self,
        instance: &str,
        mut batch: ReportBatch,
        options: BatchOptions,
    ) -> Answer {
        let began = Instant::now();
        let max_share = self.pace().max_share;
        let calls = self.feeds.lock().count_calls(instance, &batch, max_share, began);
        if !self.replica.read(Machine::feature_level).has_fleet_rules() {
            self.replica
                .read(|machine| machine.extend_certain_runs(&mut batch.items));
        }
        let priority = Priority::of(&batch, options.can_wait);
        let hold = if options.can_wait {
            self.pace.lock().count_report(&batch, calls, began)
        } else {
            Duration::ZERO
        };
        if !hold.is_zero() {
            for item in &mut batch.items {
                item.details.get_or_insert_default().shares_events = true;
            }
        }
        let answer = self
            .reports
            .propose(Report {
                batch,
                options,
                priority,
                hold,
            })
            .await;
        self.pace
            .lock()
            .count_latency(began.elapsed().saturating_sub(hold));
        answer
    }

    /// The view of a circuit for a client without a stream. `None`: the client has it.
    /// `sessions`: those of the client, as far as this node knows them.
    pub(crate) fn view(
        &self,
        wanted: &mut Wanted,
        sessions: &[u128],
        with_status: bool,
    ) -> Option<v1::CircuitView> {
        let context = self.feeds.lock().context_without_stream(&wanted.name);
        let view = view::build(&self.replica, &wanted.name, &context);
        wanted.take(&view, &self.replica, sessions, with_status)
    }

    /// The pace in the response to a `Sync`.
    pub(crate) fn pace(&self) -> v1::Pace {
        self.pace.lock().message(0, Instant::now())
    }

    /// The number of streams.
    pub(crate) fn clients(&self) -> usize {
        self.pace.lock().clients
    }

    /// Whether so many clients use a circuit that only some of their calls are picked.
    pub(crate) fn is_large(&self, name: &CircuitName) -> bool {
        self.feeds.lock().is_large(name)
    }

    /// How long a client waits after it got no permit, in milliseconds.
    pub(crate) fn permit_pause_ms(&self) -> u32 {
        self.pace.lock().permit_pause_ms()
    }
}
