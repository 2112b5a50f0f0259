//! The stream of one client: changed views, and heartbeats between them.

use std::sync::Arc;
use std::time::Duration;

use prost::Message as _;
use tokio::sync::Notify;
use tokio::time::Instant;

use brama_core::CircuitName;
use brama_proto::v1;

use super::clients::ClientId;
use super::feeds::StreamId;
use super::memory::{MemoryFull, Reservation};
use super::{Fleet, TICK, Wanted};

/// After so many bytes, a stream lets its connection take them. tonic would collect 32 KiB, and
/// keep a buffer of twice that size.
const FLUSH_BYTES: usize = 1024;
/// A message up to this size fits into the buffers that each stream has.
const ORDINARY_MESSAGE_BYTES: usize = 6 * 1024;
/// The buffers for a larger one have about this many times its size, most of it for JSON.
const BUFFER_FACTOR: usize = 8;

/// What a client asks for.
pub(crate) struct StreamOptions {
    pub(crate) heartbeat_ms: u32,
    pub(crate) with_status: bool,
    /// Views with errors. The first message with a quorum has them.
    pub(crate) refused: Vec<v1::CircuitView>,
}

/// The client is forgotten when this is dropped.
pub(crate) struct ViewStream {
    fleet: Arc<Fleet>,
    id: StreamId,
    options: StreamOptions,
    wake: Arc<Notify>,
    heartbeat_at: Instant,
    /// What the last message said.
    has_quorum: bool,
    more: bool,
    revision: u64,
    /// The bytes since the last flush.
    unflushed: usize,
    /// For the refused views, and for the buffers of large messages.
    memory: Reservation,
}

impl Fleet {
    /// Begins a stream. Also returns the names of its circuits, which all streams share.
    ///
    /// # Errors
    /// [`MemoryFull`].
    pub(crate) fn watch(
        self: &Arc<Self>,
        instance: &str,
        sessions: Vec<u128>,
        circuits: Vec<Wanted>,
        options: StreamOptions,
    ) -> Result<(ViewStream, Vec<Arc<CircuitName>>), MemoryFull> {
        let refused = options
            .refused
            .iter()
            .map(|view| view.encoded_len())
            .sum::<usize>();
        let memory = self.reserve(refused + options.refused.capacity() * size_of::<v1::CircuitView>())?;
        let (client, wake) = (ClientId::of_stream(instance), Arc::new(Notify::new()));
        let (id, names) =
            self.change_feeds(|feeds| feeds.add(&self.replica, client, sessions, circuits, wake.clone()))?;
        let stream = ViewStream {
            fleet: self.clone(),
            id,
            options,
            wake,
            heartbeat_at: Instant::now(),
            has_quorum: false,
            more: false,
            revision: 0,
            unflushed: 0,
            memory,
        };
        Ok((stream, names))
    }

    /// A time after 80 to 100 % of the interval. It has jitter, because a transition makes all
    /// streams send at once. Streams share their times, so that the node wakes less often.
    fn next_heartbeat(&self, interval: Duration, now: Instant) -> Instant {
        let latest = now + interval.mul_f64(rand::random_range(0.9..1.0));
        let step = (interval / 10).min(TICK).as_nanos().max(1);
        latest - Duration::from_nanos(((latest - self.started_at).as_nanos() % step) as u64)
    }
}

impl ViewStream {
    /// Waits for the next message. Returns it without a header, and the revision that all views of
    /// the client then include.
    ///
    /// # Errors
    /// [`MemoryFull`]: the message is large, and its buffers have no room. The stream must end.
    pub(crate) async fn next(&mut self) -> Result<(v1::SyncResponse, u64), MemoryFull> {
        if self.unflushed >= FLUSH_BYTES {
            self.unflushed = 0;
            tokio::task::yield_now().await;
        }
        let mut message = self.next_message().await;
        if message.has_quorum {
            message.views.extend(std::mem::take(&mut self.options.refused));
        }
        let bytes = message.encoded_len();
        if bytes > ORDINARY_MESSAGE_BYTES {
            self.memory.grow_to(bytes * BUFFER_FACTOR)?;
        }
        self.unflushed += bytes;
        Ok((message, self.revision))
    }

    async fn next_message(&mut self) -> v1::SyncResponse {
        let fleet = &*self.fleet;
        loop {
            tokio::task::coop::consume_budget().await;
            let now = Instant::now();
            let changes =
                fleet
                    .feeds
                    .lock()
                    .take_changes(self.id, &fleet.replica, self.options.with_status, now);
            let more = changes.has_quorum && changes.complete_at.is_none();
            self.revision = changes.complete_at.unwrap_or(self.revision);
            let is_new =
                !changes.views.is_empty() || changes.needs_defaults || changes.has_quorum != self.has_quorum;
            if is_new || (self.more && !more) || now >= self.heartbeat_at {
                let pace = fleet.pace.lock().message(self.options.heartbeat_ms, now);
                fleet.feeds.lock().on_max_share(self.id, pace.max_share);
                self.heartbeat_at =
                    fleet.next_heartbeat(Duration::from_millis(pace.heartbeat_ms.into()), now);
                (self.has_quorum, self.more) = (changes.has_quorum, more);
                let defaults = || fleet.replica.read(|machine| (&machine.global_config().1).into());
                return v1::SyncResponse {
                    has_quorum: changes.has_quorum,
                    pace: Some(pace),
                    views: changes.views,
                    more,
                    defaults: changes.needs_defaults.then(|| Box::new(defaults())),
                    ..Default::default()
                };
            }
            if !more {
                let _ = tokio::time::timeout_at(self.heartbeat_at, self.wake.notified()).await;
            }
        }
    }
}

impl Drop for ViewStream {
    fn drop(&mut self) {
        self.fleet.change_feeds(|feeds| feeds.remove(self.id));
    }
}
