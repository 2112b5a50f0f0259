//! Counts the deciding clients of this node. A client has any number of streams, or none.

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
/// The most streams of one client that a report concerns. Each stream has up to 1,000 circuits.
const MAX_STREAMS_OF_CLIENT: usize = 32;

/// The hash of an `instance`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ClientId(u64);

impl ClientId {
    /// A stream without an `instance` is a client of its own.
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

/// The numbers of streams and clients from which the pace follows.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Crowd {
    /// The number of streams, including streams without circuits.
    pub(crate) streams: usize,
    /// The number of circuits of all streams together.
    pub(crate) watched: usize,
    /// The number of clients that watch a circuit.
    pub(crate) watching: usize,
    /// The number of clients that report regularly, and watch no circuit.
    pub(crate) syncing: usize,
}

#[derive(Debug, Default)]
pub(crate) struct Clients {
    /// Each client's streams that have circuits, the newest at the end.
    watching: HashMap<ClientId, Vec<StreamId>>,
    /// The clients that watch no circuit, with the time of their last report.
    syncing: HashMap<ClientId, Instant>,
}

impl Clients {
    pub(crate) fn crowd(&self, streams: usize, watched: usize) -> Crowd {
        Crowd {
            streams,
            watched,
            watching: self.watching.len(),
            syncing: self.syncing.len(),
        }
    }

    pub(crate) fn add_stream(&mut self, client: ClientId, id: StreamId) {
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

    pub(crate) fn on_report(&mut self, client: ClientId, now: Instant) {
        let has_room = self.syncing.len() < MAX_SYNCING || self.syncing.contains_key(&client);
        if has_room && !self.watching.contains_key(&client) {
            self.syncing.insert(client, now);
        }
    }

    /// Forgets the clients without a stream that have not reported for `keep`.
    pub(crate) fn expire(&mut self, keep: Duration, now: Instant) {
        self.syncing.retain(|_, at| now < *at + keep);
    }
}
