//! Serves the clients that decide locally, see docs/reference/protocol.md.
//!
//! ```text
//!  Sync ──► report queue ──► Raft ──► events ──► feeds ──► views ──► Watch
//!    └────► rates of calls and requests ──► pace, shares ─────┘
//! ```
//!
//! Nothing here is replicated: each node paces its own clients.

mod call_window;
mod clients;
mod feed;
mod feeds;
mod memory;
mod pace;
mod report_queue;
mod sampling;
mod shares;
mod stream;
mod view;
mod watcher;

use std::sync::Arc;
use std::time::Duration;

use futures::future::OptionFuture;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use brama_core::command::ReportBatch;
use brama_core::{CircuitName, Machine};
use brama_proto::v1;
use brama_raft::{Replica, TokenId};

use self::feeds::Feeds;
pub(crate) use self::memory::MemoryFull;
use self::memory::{MemoryLimit, Reservation};
use self::pace::Pace;
use self::report_queue::{Answer, Priority, Report, ReportQueue};
pub(crate) use self::stream::StreamOptions;
pub(crate) use self::view::Wanted;

/// Up to this many clients of a node are a small fleet. All their calls count for consecutive
/// failures, and each is told of a failure.
const SMALL_FLEET: usize = 8;
/// The time between two updates of the shares.
const TICK: Duration = Duration::from_millis(250);
/// The time between two steps of the work that cannot wait for a tick.
const FAST_TICK: Duration = Duration::from_millis(20);

/// The deciding clients of this node.
pub(crate) struct Fleet {
    replica: Replica,
    /// Locked before `pace` and the state machine.
    feeds: Mutex<Feeds>,
    pace: Mutex<Pace>,
    reports: ReportQueue,
    memory: MemoryLimit,
    started_at: Instant,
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
    /// `max_watch_bytes`: the memory of all streams together.
    pub(crate) fn new(
        replica: Replica,
        quorum: watch::Receiver<bool>,
        max_watch_bytes: u64,
        stop: CancellationToken,
    ) -> (Arc<Self>, impl Future<Output = ()>) {
        let (reports, propose) = ReportQueue::new(replica.clone());
        let memory = MemoryLimit::new(max_watch_bytes);
        let fleet = Arc::new(Self {
            replica,
            feeds: Mutex::new(Feeds::new(&memory)),
            pace: Mutex::new(Pace::new(Instant::now())),
            reports,
            memory,
            started_at: Instant::now(),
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
        let mut fast_ticks = tokio::time::interval(FAST_TICK);
        fast_ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        self.feeds.lock().set_quorum(*quorum.borrow_and_update());
        // When the streams learn that the quorum is lost.
        let mut lost_at = None;
        loop {
            let needs_fast_tick = self.feeds.lock().needs_fast_tick();
            tokio::select! {
                Ok(()) = applied.changed() => self.change_feeds(|feeds| feeds.read_events(&self.replica)),
                Ok(()) = quorum.changed() => {
                    let has_quorum = *quorum.borrow_and_update();
                    lost_at = (!has_quorum).then(|| Instant::now() + self.pace.lock().quorum_grace());
                    if has_quorum {
                        let mut feeds = self.feeds.lock();
                        // The first message has the views that have changed meanwhile.
                        feeds.read_events(&self.replica);
                        feeds.set_quorum(true);
                    }
                }
                Some(()) = OptionFuture::from(lost_at.map(tokio::time::sleep_until)) => {
                    lost_at = None;
                    self.feeds.lock().set_quorum(false);
                }
                _ = fast_ticks.tick(), if needs_fast_tick => self.feeds.lock().fast_tick(&self.replica),
                _ = ticks.tick() => {
                    let has_quorum = *quorum.borrow();
                    self.tick(has_quorum);
                }
            }
        }
    }

    fn tick(&self, has_quorum: bool) {
        let now = Instant::now();
        let (keep, is_slow) = {
            let pace = self.pace.lock();
            (pace.syncing_time(), pace.is_slow(now))
        };
        self.change_feeds(|feeds| feeds.tick(&self.replica, keep, is_slow || !has_quorum, now));
    }

    /// Changes the feeds. Passes the new number of clients to the pace, and trouble to the queue.
    fn change_feeds<T>(&self, change: impl FnOnce(&mut Feeds) -> T) -> T {
        let mut feeds = self.feeds.lock();
        let result = change(&mut feeds);
        if feeds.take_trouble() {
            self.reports.hurry();
        }
        let mut pace = self.pace.lock();
        (pace.crowd, pace.flood_share) = (feeds.crowd(), feeds.flood_share());
        result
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
        let is_quiet = self.change_feeds(|feeds| {
            feeds.count_calls(&self.replica, instance, &mut batch, max_share, began);
            options.can_wait && feeds.is_quiet(instance, &batch)
        });
        if !self.replica.read(Machine::feature_level).has_fleet_rules() {
            self.replica
                .read(|machine| machine.extend_certain_runs(&mut batch.items));
        }
        let priority = Priority::of(&batch, options.can_wait);
        let delay = if options.can_wait {
            self.pace.lock().count_report(&batch, began)
        } else {
            Duration::ZERO
        };
        if !delay.is_zero() {
            for item in &mut batch.items {
                item.details.get_or_insert_default().shares_events = true;
            }
        }
        let (answer, took) = self
            .reports
            .propose(Report {
                batch,
                options,
                priority,
                delay,
                is_quiet,
            })
            .await;
        self.pace.lock().count_latency(took);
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
        let context = self
            .feeds
            .lock()
            .context_without_stream(&self.replica, &wanted.name);
        let view = view::build(&self.replica, &wanted.name, &context);
        wanted
            .known
            .take(&wanted.name, &view, &self.replica, sessions, with_status)
    }

    /// The pace in the response to a `Sync`.
    pub(crate) fn pace(&self) -> v1::Pace {
        self.pace.lock().message(0, Instant::now())
    }

    /// The number of streams.
    pub(crate) fn clients(&self) -> usize {
        self.pace.lock().crowd.streams
    }

    /// Counts memory that a stream needs besides its circuits, until the result is dropped.
    ///
    /// # Errors
    /// [`MemoryFull`].
    pub(crate) fn reserve(&self, bytes: usize) -> Result<Reservation, MemoryFull> {
        self.memory.reserve(bytes)
    }

    /// The bytes that count for `limits.max_watch_bytes`.
    pub(crate) fn watch_bytes(&self) -> u64 {
        self.memory.used()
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
