//! Counts the deciding clients of this node. A client has any number of streams, or none.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use brama_core::command::ReportBatch;
use brama_core::limits::MAX_CALLER_BYTES;
use brama_core::types::text::cut;

use crate::feeds::StreamId;

/// With more clients, the pace is at its slowest anyway.
const MAX_SYNCING: usize = 8192;
/// A report concerns at most this number of streams of its client. Each has 1,000 circuits.
const MAX_STREAMS_OF_CLIENT: usize = 32;

/// The hash of an `instance`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ClientId(u64);

impl ClientId {
    /// A stream without an `instance` is a client of its own.
    pub(crate) fn of_stream(instance: &str) -> Self {
        Self::of_instance(instance).unwrap_or_else(|| Self(rand::random()))
    }

    /// Without an `instance`, the session stands for the client. `None`: it has neither.
    pub(crate) fn of_report(instance: &str, batch: &ReportBatch) -> Option<Self> {
        let of_session = || Some(Self(xxh3_64(&batch.session?.id.to_be_bytes())));
        Self::of_instance(instance).or_else(of_session)
    }

    fn of_instance(instance: &str) -> Option<Self> {
        (!instance.is_empty()).then(|| Self(xxh3_64(cut(instance, MAX_CALLER_BYTES).as_bytes())))
    }
}

/// The numbers from which the pace follows.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Crowd {
    /// Also those without circuits.
    pub(crate) streams: usize,
    /// The circuits of all streams together.
    pub(crate) watched: usize,
    /// Clients that watch a circuit.
    pub(crate) watching: usize,
    /// Other clients that report regularly.
    pub(crate) syncing: usize,
}

#[derive(Debug, Default)]
pub(crate) struct Clients {
    /// The streams with circuits, the newest at the end.
    watching: HashMap<ClientId, Vec<StreamId>>,
    /// The other clients, with the time of their last report.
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
