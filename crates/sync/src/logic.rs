//! The entry point of this crate: [`FleetLogic`] has all that one node decides for its clients.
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
    /// The number of nodes in the cluster, with its learners.
    fn nodes(&self) -> usize;
}

/// The pace, the shares and the views for the clients of one node.
pub struct FleetLogic<S> {
    /// This node's copy of the replicated state.
    pub(crate) replica: S,
    /// The watched circuits and their streams. Take this lock before those of `pace` and of the
    /// state machine.
    pub(crate) feeds: Mutex<Feeds>,
    pub(crate) pace: Mutex<Pace>,
    pub(crate) memory: MemoryLimit,
    pub(crate) started_at: Instant,
    /// Wakes the queue of delayed reports.
    flush_early: Waker,
}

impl<S: LocalState> FleetLogic<S> {
    /// Creates the logic of a node, which has no quorum at first. `replica` is the node's copy of
    /// the replicated state. `max_watch_bytes` limits the memory of all streams together.
    /// `flush_early` is woken when a failure or another change means that the delayed reports
    /// should go soon. The node must then call [`Group::flush_early`](crate::Group::flush_early).
    pub fn new(replica: S, max_watch_bytes: u64, flush_early: Waker, now: Instant) -> Self {
        let memory = MemoryLimit::new(max_watch_bytes);
        Self {
            replica,
            feeds: Mutex::new(Feeds::new(&memory, now)),
            pace: Mutex::new(Pace::new(now)),
            memory,
            started_at: now,
            flush_early,
        }
    }

    /// Wakes the streams whose views the applied entries may have changed.
    pub fn on_applied(&self, now: Instant) {
        self.change_feeds(|feeds| feeds.read_events(&self.replica, now));
    }

    /// Tells the streams that this node has a quorum.
    pub fn on_quorum(&self, now: Instant) {
        let mut feeds = self.feeds.lock();
        // Read the changes first, so that each stream's next message has the views that changed
        // while the quorum was lost.
        feeds.read_events(&self.replica, now);
        feeds.set_quorum(true);
    }

    /// Adapts the shares to the traffic. Call this method at intervals of [`TICK`](crate::TICK).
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

    /// Does the work that cannot wait for the next [`FleetLogic::tick`]. Call this method at
    /// intervals of [`FAST_TICK`](crate::FAST_TICK).
    pub fn fast_tick(&self) {
        self.feeds.lock().fast_tick(&self.replica);
    }

    /// Runs `change` on the feeds, and then gives the pace the new number of clients. If the feeds
    /// have seen a failure or a changed view, this method also wakes `flush_early`.
    pub(crate) fn change_feeds<T>(&self, change: impl FnOnce(&mut Feeds) -> T) -> T {
        let mut feeds = self.feeds.lock();
        let result = change(&mut feeds);
        if feeds.take_trouble() {
            self.flush_early.wake_by_ref();
        }
        let mut pace = self.pace.lock();
        (pace.counts, pace.flood_share) = (feeds.counts(), feeds.flood_share());
        (pace.has_reduced_sampling, pace.spread) = (feeds.has_reduced_sampling(), feeds.spread());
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
        let (is_quiet, is_reduced) = self.change_feeds(|feeds| {
            feeds.count_calls(&self.replica, instance, &mut batch, max_share, now);
            let is_quiet = options.can_wait && feeds.is_quiet(instance, &batch);
            (is_quiet, is_quiet && feeds.is_reduced(&batch))
        });
        // After 20 failures in a row, the failures that were not sampled count for that series too.
        // From feature level 8 on, the state machine adds them. Below it, the node must.
        if !self.replica.read(Machine::feature_level).has_fleet_rules() {
            self.replica
                .read(|machine| machine.extend_certain_runs(&mut batch.items));
        }
        let priority = Priority::of(&batch, options.can_wait);
        let delay = if options.can_wait {
            self.pace.lock().count_report(&batch, is_quiet, is_reduced, now)
        } else {
            Duration::ZERO
        };
        if !delay.is_zero() {
            // Delayed reports go into one log entry. Their outcomes may then be recorded together,
            // in fewer events.
            for item in &mut batch.items {
                item.details.get_or_insert_default().shares_events = true;
            }
        }
        let aligned = self.pace.lock().aligned(delay, || self.replica.now());
        Report {
            batch,
            options,
            priority,
            delay: aligned.unwrap_or(delay),
            is_aligned: aligned.is_some(),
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

    /// The pace in the response to a `Sync`, the request with which a client reports.
    pub fn pace(&self, now: Instant) -> v1::Pace {
        self.pace.lock().message(now)
    }

    /// Refuses a request for a permit by this node's own state, and returns that state's revision.
    /// `None`: the request must go to the leader.
    ///
    /// A half-open circuit usually allows one probe, and all other clients ask in vain. So the node
    /// refuses by itself if the fleet is large, or if this client must let healthier ones probe
    /// first.
    ///
    /// A client repeats its request if the answer was lost. So the node never refuses a `permit`
    /// that the cluster has granted already.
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
            // `available_to` has refused this client. If a permit is free for others, this client
            // must let them probe first.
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

    /// How long the node should wait before it tells its streams of a lost quorum. With many
    /// clients, the wait keeps them from all moving to other nodes during a short election.
    pub fn quorum_grace(&self) -> Duration {
        self.pace.lock().quorum_grace()
    }

    /// The number of streams.
    pub fn streams(&self) -> usize {
        self.pace.lock().counts.streams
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
