//! The entry point of this crate: [`FleetLogic`] has all that one node decides for its clients.
//!
//! A client admits or rejects calls by a [view](crate::view) of each circuit, and reports their
//! outcomes in batches. The node must answer three questions for it:
//!
//! - **Which view does it need?** [`FleetLogic::view`] answers for one request, and
//!   [`crate::stream`] for a *stream*, a connection that stays open. The [feeds](crate::feeds) know
//!   which stream watches which circuit.
//! - **How often may it report?** The [pace](crate::pace) has the intervals. The
//!   [shares](crate::shares) say which part of its calls it reports at once.
//! - **How long can its report wait**, so that several share a log entry? [`FleetLogic::on_batch`]
//!   decides that.
//!
//! For example, a client reports the failure that opens a circuit. The node calls `on_batch`, which
//! finds the report urgent, and passes it to Raft. When the entry is applied, every node calls
//! [`FleetLogic::on_applied`]. That wakes the circuit's streams, and each sends the new view.
//!
//! The logic has no tasks, and gets the time from its caller. So a node runs it in real time, and
//! `bench/outages` in simulated time.

use std::task::Waker;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use brama_core::command::reply::Admission;
use brama_core::command::{PermitId, ReportBatch};
use brama_core::{CircuitName, ClusterTime, Machine};
use brama_proto::v1;

use crate::feeds::Feeds;
use crate::group::{BatchOptions, Priority, Report};
use crate::memory::{MemoryFull, MemoryLimit, Reservation};
use crate::pace::Pace;
use crate::view::{self, Wanted};

/// The replicated state, as far as one node has applied it.
pub trait LocalState {
    /// Reads the state machine.
    fn read<T>(&self, read: impl FnOnce(&Machine) -> T) -> T;
    /// The cluster time by the clock of this node.
    fn now(&self) -> ClusterTime;
}

/// The pace, the shares and the views of the deciding clients of one node.
pub struct FleetLogic<S> {
    /// This node's copy of the replicated state.
    pub(crate) replica: S,
    /// The watched circuits and their streams. Locked before `pace` and the state machine.
    pub(crate) feeds: Mutex<Feeds>,
    pub(crate) pace: Mutex<Pace>,
    pub(crate) memory: MemoryLimit,
    pub(crate) started_at: Instant,
    /// Wakes the queue of delayed reports.
    hurry: Waker,
}

impl<S: LocalState> FleetLogic<S> {
    /// Begins without a quorum. `max_watch_bytes`: the memory of all streams together. `hurry` is
    /// woken when the delayed reports need [`Group::hurry`](crate::Group::hurry).
    pub fn new(replica: S, max_watch_bytes: u64, hurry: Waker, now: Instant) -> Self {
        let memory = MemoryLimit::new(max_watch_bytes);
        Self {
            replica,
            feeds: Mutex::new(Feeds::new(&memory, now)),
            pace: Mutex::new(Pace::new(now)),
            memory,
            started_at: now,
            hurry,
        }
    }

    /// Wakes the streams whose views the applied entries may have changed.
    pub fn on_applied(&self, now: Instant) {
        self.change_feeds(|feeds| feeds.read_events(&self.replica, now));
    }

    /// Tells the streams that this node has a quorum.
    pub fn on_quorum(&self, now: Instant) {
        let mut feeds = self.feeds.lock();
        // The first message has the views that have changed meanwhile.
        feeds.read_events(&self.replica, now);
        feeds.set_quorum(true);
    }

    /// Adapts the shares. Call this method after each [`TICK`](crate::TICK).
    pub fn tick(&self, has_quorum: bool, now: Instant) {
        let (keep, is_slow) = {
            let pace = self.pace.lock();
            (pace.syncing_time(), pace.is_slow(now))
        };
        self.change_feeds(|feeds| feeds.tick(&self.replica, keep, is_slow || !has_quorum, now));
    }

    /// Whether [`FleetLogic::fast_tick`] has work.
    pub fn needs_fast_tick(&self) -> bool {
        self.feeds.lock().needs_fast_tick()
    }

    /// Does the work that cannot wait for a tick. Call this method after each
    /// [`FAST_TICK`](crate::FAST_TICK).
    pub fn fast_tick(&self) {
        self.feeds.lock().fast_tick(&self.replica);
    }

    /// Changes the feeds. Afterwards it gives the pace the new number of clients. If the feeds have
    /// seen a failure or a changed view, it also lets the delayed reports hurry.
    pub(crate) fn change_feeds<T>(&self, change: impl FnOnce(&mut Feeds) -> T) -> T {
        let mut feeds = self.feeds.lock();
        let result = change(&mut feeds);
        if feeds.take_trouble() {
            self.hurry.wake_by_ref();
        }
        let mut pace = self.pace.lock();
        (pace.crowd, pace.flood_share) = (feeds.crowd(), feeds.flood_share());
        pace.has_calm = feeds.has_calm();
        result
    }

    /// Counts the calls of a batch, and decides how long it waits for others. `instance`: the name
    /// that its client gives itself, or empty.
    pub fn on_batch(
        &self,
        instance: &str,
        mut batch: ReportBatch,
        options: BatchOptions,
        now: Instant,
    ) -> Report {
        let max_share = self.pace(now).max_share;
        let (is_quiet, is_calm) = self.change_feeds(|feeds| {
            feeds.count_calls(&self.replica, instance, &mut batch, max_share, now);
            let is_quiet = options.can_wait && feeds.is_quiet(instance, &batch);
            (is_quiet, is_quiet && feeds.is_calm(&batch))
        });
        // In a long run of failures, unsampled failures count too. From feature level 8 on, the
        // state machine sees to that.
        if !self.replica.read(Machine::feature_level).has_fleet_rules() {
            self.replica
                .read(|machine| machine.extend_certain_runs(&mut batch.items));
        }
        let priority = Priority::of(&batch, options.can_wait);
        let delay = if options.can_wait {
            self.pace.lock().count_report(&batch, is_quiet, is_calm, now)
        } else {
            Duration::ZERO
        };
        if !delay.is_zero() {
            for item in &mut batch.items {
                item.details.get_or_insert_default().shares_events = true;
            }
        }
        Report {
            batch,
            options,
            priority,
            delay,
            is_quiet,
        }
    }

    /// Counts the latency of an answered report. `took`: the time of the report, without the delay
    /// that it got on purpose.
    pub fn on_answer(&self, took: Duration) {
        self.pace.lock().count_latency(took);
    }

    /// The view of a circuit for a client without a stream. `None`: the client has the view
    /// already. `sessions`: the sessions of the client, as far as this node knows them.
    pub fn view(
        &self,
        wanted: &mut Wanted,
        sessions: &[u128],
        with_status: bool,
        now: Instant,
    ) -> Option<v1::CircuitView> {
        let context = self
            .feeds
            .lock()
            .context_without_stream(&self.replica, &wanted.name);
        let view = view::build(&self.replica, &wanted.name, &context, now);
        wanted
            .known
            .take(&wanted.name, &view, &self.replica, sessions, with_status)
    }

    /// The pace in the response to a `Sync`.
    pub fn pace(&self, now: Instant) -> v1::Pace {
        self.pace.lock().message(now)
    }

    /// Refuses a permit for a probe by the local state, and also returns the revision of that
    /// state. `None`: the request must go to the leader.
    ///
    /// A half-open circuit usually allows one probe, and all other clients ask in vain. So the node
    /// refuses by itself if the fleet is large, or if this client must let healthier ones probe
    /// first. It never refuses the repeated request for a permit that was granted.
    pub fn refusal(
        &self,
        name: &CircuitName,
        permit: Option<PermitId>,
        session: Option<u128>,
    ) -> Option<(Admission, u64)> {
        let (is_large, now) = (self.feeds.lock().is_large(name), self.replica.now());
        self.replica.read(|machine| {
            let refused = machine
                .available_to(name, session, now)
                .filter(|own| !own.available)?;
            let is_retry = permit.is_some_and(|permit| machine.has_permit(name, permit));
            let is_barred = machine.available(name, now)?.available;
            (!is_retry && (is_large || is_barred)).then(|| (refused.into(), machine.revision()))
        })
    }

    /// How long a client waits after it got no permit, in milliseconds.
    pub fn permit_pause_ms(&self) -> u32 {
        self.pace.lock().permit_pause_ms()
    }

    /// Tells the streams at once whether this node has a quorum.
    pub fn set_quorum(&self, has_quorum: bool) {
        self.feeds.lock().set_quorum(has_quorum);
    }

    /// How long the streams are not told of a lost quorum.
    pub fn quorum_grace(&self) -> Duration {
        self.pace.lock().quorum_grace()
    }

    /// The number of streams.
    pub fn streams(&self) -> usize {
        self.pace.lock().crowd.streams
    }

    /// Counts memory that a stream needs besides its circuits, until the result is dropped.
    ///
    /// # Errors
    /// [`MemoryFull`].
    pub fn reserve(&self, bytes: usize) -> Result<Reservation, MemoryFull> {
        self.memory.reserve(bytes)
    }

    /// The bytes that count for `limits.max_watch_bytes`.
    pub fn watch_bytes(&self) -> u64 {
        self.memory.used()
    }
}
