//! The stream of one client: changed views, and heartbeats between them.

use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use prost::Message as _;
use rand::Rng;
use tokio::time::Instant;

use brama_core::CircuitName;
use brama_proto::v1;

use super::clients::ClientId;
use super::feeds::StreamId;
use super::memory::{MemoryFull, Reservation};
use super::{Fleet, FleetLogic, LocalState, Signal, TICK, Wanted};

/// After so many bytes, a stream lets its connection take them. tonic would collect 32 KiB, and
/// keep a buffer of twice that size.
const FLUSH_BYTES: usize = 1024;
/// A message up to this size fits into the buffers that each stream has.
const ORDINARY_MESSAGE_BYTES: usize = 6 * 1024;
/// The buffers for a larger one have about this many times its size, most of it for JSON.
const BUFFER_FACTOR: usize = 8;

/// What a client asks for.
pub struct StreamOptions {
    /// The shortest interval of heartbeats, in milliseconds.
    pub heartbeat_ms: u32,
    /// Whether views have the status of their circuit.
    pub with_status: bool,
    /// Views with errors. The first message with a quorum has them.
    pub refused: Vec<v1::CircuitView>,
}

/// What a node has sent to one stream.
pub struct Stream {
    id: StreamId,
    options: StreamOptions,
    heartbeat_at: Instant,
    /// What the last message said.
    has_quorum: bool,
    more: bool,
    revision: u64,
}

impl<S: LocalState> FleetLogic<S> {
    /// Begins a stream. Also returns the names of its circuits, which all streams share. `wake` is
    /// woken when the stream may have a message.
    ///
    /// # Errors
    /// [`MemoryFull`].
    pub fn open_stream(
        &self,
        instance: &str,
        sessions: Vec<u128>,
        circuits: Vec<Wanted>,
        options: StreamOptions,
        wake: Waker,
        now: Instant,
    ) -> Result<(Stream, Vec<Arc<CircuitName>>), MemoryFull> {
        let client = ClientId::of_stream(instance);
        let (id, names) =
            self.change_feeds(|feeds| feeds.add(&self.replica, client, sessions, circuits, wake, now))?;
        let stream = Stream {
            id,
            options,
            heartbeat_at: now,
            has_quorum: false,
            more: false,
            revision: 0,
        };
        Ok((stream, names))
    }

    /// Forgets a stream that has ended.
    pub fn close_stream(&self, stream: &Stream) {
        self.change_feeds(|feeds| feeds.remove(stream.id));
    }

    /// The next message of a stream, without a header.
    ///
    /// # Errors
    /// It has none. Ask again at this time, or when the stream is woken.
    pub fn next_message(
        &self,
        stream: &mut Stream,
        random: &mut impl Rng,
        now: Instant,
    ) -> Result<v1::SyncResponse, Instant> {
        let with_status = stream.options.with_status;
        let changes = self
            .feeds
            .lock()
            .take_changes(stream.id, &self.replica, with_status, now);
        let more = changes.has_quorum && changes.complete_at.is_none();
        stream.revision = changes.complete_at.unwrap_or(stream.revision);
        let is_new =
            !changes.views.is_empty() || changes.needs_defaults || changes.has_quorum != stream.has_quorum;
        if !(is_new || (stream.more && !more) || now >= stream.heartbeat_at) {
            return Err(if more { now } else { stream.heartbeat_at });
        }
        let pace = self.pace.lock().of_stream(stream.options.heartbeat_ms, now);
        self.feeds.lock().on_max_share(stream.id, pace.max_share);
        stream.heartbeat_at =
            self.next_heartbeat(Duration::from_millis(pace.heartbeat_ms.into()), random, now);
        (stream.has_quorum, stream.more) = (changes.has_quorum, more);
        let defaults = || self.replica.read(|machine| (&machine.global_config().1).into());
        Ok(v1::SyncResponse {
            has_quorum: changes.has_quorum,
            pace: Some(pace),
            views: changes.views,
            more,
            defaults: changes.needs_defaults.then(|| Box::new(defaults())),
            ..Default::default()
        })
    }

    /// A time after 80 to 100 % of the interval. It has jitter, because a transition makes all
    /// streams send at once. Streams share their times, so that the node wakes less often.
    fn next_heartbeat(&self, interval: Duration, random: &mut impl Rng, now: Instant) -> Instant {
        let latest = now + interval.mul_f64(random.random_range(0.9..1.0));
        let step = (interval / 10).min(TICK).as_nanos().max(1);
        latest - Duration::from_nanos(((latest - self.started_at).as_nanos() % step) as u64)
    }
}

impl Stream {
    /// The revision that all views of the client include after the last message.
    pub fn revision(&self) -> u64 {
        self.revision
    }
}

/// The client is forgotten when this is dropped.
pub(crate) struct ViewStream {
    fleet: Arc<Fleet>,
    stream: Stream,
    wake: Arc<Signal>,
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
        let wake = Arc::new(Signal::default());
        let (waker, now) = (wake.clone().into(), Instant::now());
        let (stream, names) = self
            .logic
            .open_stream(instance, sessions, circuits, options, waker, now)?;
        let stream = ViewStream {
            fleet: self.clone(),
            stream,
            wake,
            unflushed: 0,
            memory,
        };
        Ok((stream, names))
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
            message
                .views
                .extend(std::mem::take(&mut self.stream.options.refused));
        }
        let bytes = message.encoded_len();
        if bytes > ORDINARY_MESSAGE_BYTES {
            self.memory.grow_to(bytes * BUFFER_FACTOR)?;
        }
        self.unflushed += bytes;
        Ok((message, self.stream.revision()))
    }

    async fn next_message(&mut self) -> v1::SyncResponse {
        loop {
            tokio::task::coop::consume_budget().await;
            let now = Instant::now();
            let next = self
                .fleet
                .logic
                .next_message(&mut self.stream, &mut rand::rng(), now);
            match next {
                Ok(message) => return message,
                Err(at) if at > now => _ = tokio::time::timeout_at(at, self.wake.0.notified()).await,
                Err(_) => {}
            }
        }
    }
}

impl Drop for ViewStream {
    fn drop(&mut self) {
        self.fleet.logic.close_stream(&self.stream);
    }
}
