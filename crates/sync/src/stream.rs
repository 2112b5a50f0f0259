//! Produces the messages of one stream: changed views, and heartbeats between them.
//!
//! A stream is a client's `Watch` request. The client must notice a dead node, so an idle stream
//! gets a *heartbeat*, a message without views. Without a quorum, the node's state can be outdated,
//! so it sends only heartbeats.

use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use rand::RngExt;
use tokio::time::Instant;

use brama_core::CircuitName;
use brama_proto::v1;

use crate::clients::ClientId;
use crate::feeds::StreamId;
use crate::memory::MemoryFull;
use crate::{FleetLogic, LocalState, TICK, Wanted};

/// What a client asks for.
pub struct StreamOptions {
    /// The shortest interval of heartbeats, in milliseconds.
    pub heartbeat_ms: u32,
    /// Whether each view also has the full status of its circuit.
    pub with_status: bool,
    /// A view with an error for each circuit that the node refuses to watch. They go into the first
    /// message with a quorum.
    pub refused: Vec<v1::CircuitView>,
}

/// What a node has sent to one stream.
pub struct Stream {
    id: StreamId,
    options: StreamOptions,
    heartbeat_at: Instant,
    /// Whether the last message said that the node has a quorum.
    has_quorum: bool,
    /// Whether the last message said that more views follow.
    more: bool,
    /// The client's views reflect all changes up to this revision.
    revision: u64,
}

impl<S: LocalState> FleetLogic<S> {
    /// Begins a stream. Also returns the names of its circuits. All streams point to one copy of
    /// each name, so that a name takes memory only once.
    ///
    /// `instance` is the name that the client gives itself, and `sessions` are the ids under which
    /// it reports. `wake` is woken when the stream may have a message.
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

    /// The next message of a stream. The caller must add the header of the response.
    ///
    /// # Errors
    /// The stream has no message yet. Ask again at the returned time, or when the stream is woken.
    pub fn next_message(
        &self,
        stream: &mut Stream,
        random: &mut impl RngExt,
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
        let mut pace = self.pace.lock().of_stream(stream.options.heartbeat_ms, now);
        self.feeds.lock().adapt_pace(stream.id, &mut pace);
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

    /// The time of the next heartbeat, after 80 to 100 % of `interval`. The time is random, because
    /// an opening makes all streams send at once. With a fixed interval, all their later heartbeats
    /// would come at once too.
    fn next_heartbeat(&self, interval: Duration, random: &mut impl RngExt, now: Instant) -> Instant {
        // Rounding down to a multiple of `step` lets heartbeats coincide, so the node wakes less
        // often.
        let latest = now + interval.mul_f64(random.random_range(0.9..1.0));
        let step = (interval / 10).min(TICK).as_nanos().max(1);
        latest - Duration::from_nanos(((latest - self.started_at).as_nanos() % step) as u64)
    }
}

impl Stream {
    /// After the last message, the client's views reflect all changes up to this revision.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Takes out [`StreamOptions::refused`], so that the caller can add these views to a message.
    pub fn take_refused(&mut self) -> Vec<v1::CircuitView> {
        std::mem::take(&mut self.options.refused)
    }
}
