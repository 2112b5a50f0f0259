//! Counts the clients of this node, for the [pace](crate::pace).
//!
//! A client is the Brama library in one process. Streams and reports belong to the same client if
//! they state the same `instance`, the name that it gives itself.
//!
//! - A *watching* client has a [stream](crate::stream), or several while it replaces one.
//! - A *syncing* client has none, and gets its views in the responses to its `Sync` requests.
//!
//! A client has *moved* here from another node if its first report here is not the first of its
//! session. For a few seconds it sends a *backlog* of old calls, which say little about the
//! present.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use brama_core::command::ReportBatch;
use brama_core::limits::MAX_CALLER_BYTES;
use brama_core::types::text::cut;

use crate::feeds::StreamId;

/// The most clients without a stream that a node counts. With more clients, the pace is at its
/// slowest anyway.
const MAX_SYNCING: usize = 8192;
/// When a client reports, the node looks at no more than this many of its streams. That bounds the
/// work for a report, because each stream can have 1,000 circuits.
const MAX_STREAMS_OF_CLIENT: usize = 32;
/// How long a client still sends its backlog after it has arrived from another node. The client
/// repeats a lost report at once. It then pauses for up to 3.2 s before it reconnects, and this
/// time covers that pause.
const BACKLOG_TIME: Duration = Duration::from_secs(5);

/// Identifies a client: the hash of its `instance`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ClientId(u64);

impl ClientId {
    /// The client that has opened a stream. A stream without an `instance` counts as a client of
    /// its own.
    pub(crate) fn of_stream(instance: &str) -> Self {
        Self::of_instance(instance).unwrap_or_else(|| Self(rand::random()))
    }

    /// The client that sent a report. Without an `instance`, the session stands for the client.
    /// `None`: the report has neither.
    pub(crate) fn of_report(instance: &str, batch: &ReportBatch) -> Option<Self> {
        let of_session = || Some(Self(xxh3_64(&batch.session?.id.to_be_bytes())));
        Self::of_instance(instance).or_else(of_session)
    }

    fn of_instance(instance: &str) -> Option<Self> {
        (!instance.is_empty()).then(|| Self(xxh3_64(cut(instance, MAX_CALLER_BYTES).as_bytes())))
    }
}

/// The numbers of streams and clients, from which the node computes the pace.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ClientCounts {
    /// The number of streams, including streams without circuits.
    pub(crate) streams: usize,
    /// The number of circuits of all streams together.
    pub(crate) watched: usize,
    /// The number of clients that watch a circuit.
    pub(crate) watching: usize,
    /// The number of clients that report regularly, and watch no circuit.
    pub(crate) syncing: usize,
}

/// The clients that this node knows.
#[derive(Debug, Default)]
pub(crate) struct Clients {
    /// Each client's streams that have circuits, the newest at the end.
    watching: HashMap<ClientId, Vec<StreamId>>,
    /// The clients that watch no circuit, with the time of their last report.
    syncing: HashMap<ClientId, Instant>,
    /// The clients that have arrived within [`BACKLOG_TIME`], at most [`MAX_SYNCING`].
    arrivals: HashMap<ClientId, Arrival>,
}

/// The first contact of a client with this node.
#[derive(Debug)]
struct Arrival {
    at: Instant,
    /// Whether the client has moved here from another node. `None`: it has not reported here yet,
    /// so that is not known.
    has_moved: Option<bool>,
}

impl Clients {
    /// The numbers of clients, together with the given numbers of streams and of their circuits.
    pub(crate) fn counts(&self, streams: usize, watched: usize) -> ClientCounts {
        ClientCounts {
            streams,
            watched,
            watching: self.watching.len(),
            syncing: self.syncing.len(),
        }
    }

    pub(crate) fn add_stream(&mut self, client: ClientId, id: StreamId, now: Instant) {
        self.on_contact(client, now);
        self.syncing.remove(&client);
        self.watching.entry(client).or_default().push(id);
    }

    pub(crate) fn remove_stream(&mut self, client: ClientId, id: StreamId) {
        if let Some(ids) = self.watching.get_mut(&client) {
            ids.retain(|other| *other != id);
            if ids.is_empty() {
                self.watching.remove(&client);
            }
        }
    }

    /// The newest streams of a client, the newest at the end.
    pub(crate) fn streams_of(&self, client: ClientId) -> &[StreamId] {
        let ids = self.watching.get(&client).map_or(&[][..], Vec::as_slice);
        &ids[ids.len().saturating_sub(MAX_STREAMS_OF_CLIENT)..]
    }

    /// Counts a report of a client. Returns whether the client has moved here from another node
    /// within [`BACKLOG_TIME`]. `is_regular` says that the client has sent reports before, to any
    /// node. A process that sends only one report is not counted as a syncing client.
    pub(crate) fn on_report(&mut self, client: ClientId, is_regular: bool, now: Instant) -> bool {
        self.on_contact(client, now);
        let has_room = self.syncing.len() < MAX_SYNCING || self.syncing.contains_key(&client);
        if is_regular && has_room && !self.watching.contains_key(&client) {
            self.syncing.insert(client, now);
        }
        (self.arrivals.get_mut(&client)).is_some_and(|arrival| *arrival.has_moved.get_or_insert(is_regular))
    }

    /// Notes the arrival of a client, unless it is known.
    fn on_contact(&mut self, client: ClientId, at: Instant) {
        let is_known = self.watching.contains_key(&client) || self.syncing.contains_key(&client);
        // If `syncing` is full, a client can be missing there although it reports regularly. It
        // would seem to arrive again and again, so no arrival is noted then.
        if !is_known && self.arrivals.len().max(self.syncing.len()) < MAX_SYNCING {
            self.arrivals
                .entry(client)
                .or_insert(Arrival { at, has_moved: None });
        }
    }

    /// Forgets the clients without a stream that have not reported for `keep`.
    pub(crate) fn expire(&mut self, keep: Duration, now: Instant) {
        self.syncing.retain(|_, at| now < *at + keep);
        self.arrivals.retain(|_, arrival| now < arrival.at + BACKLOG_TIME);
    }
}
