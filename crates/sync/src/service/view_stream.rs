//! Waits for the messages of one client's stream, and counts their memory.

use std::sync::Arc;

use prost::Message as _;
use tokio::time::Instant;

use brama_core::CircuitName;
use brama_proto::v1;

use super::{Fleet, Signal};
use crate::{MemoryFull, Reservation, Stream, StreamOptions, Wanted};

/// The bytes after which a stream yields, so that its connection takes them. tonic would collect 32
/// KiB, and keep a buffer of twice that size.
const FLUSH_BYTES: usize = 1024;
/// The size in bytes up to which a message fits into the buffers that each stream has.
const ORDINARY_MESSAGE_BYTES: usize = 6 * 1024;
/// The approximate ratio of the buffers for a large message to the size of the message. Most of
/// that memory is for JSON.
const BUFFER_FACTOR: usize = 8;

/// The stream of views of one client. The node forgets the stream when it is dropped.
pub struct ViewStream {
    fleet: Arc<Fleet>,
    stream: Stream,
    wake: Arc<Signal>,
    /// The bytes since the last flush.
    unflushed: usize,
    /// The memory that is reserved for the refused views, and for the buffers of large messages.
    memory: Reservation,
}

impl Fleet {
    /// Begins a stream. Also returns the names of its circuits, which all streams share.
    ///
    /// # Errors
    /// [`MemoryFull`].
    pub fn watch(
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
    pub async fn next(&mut self) -> Result<(v1::SyncResponse, u64), MemoryFull> {
        if self.unflushed >= FLUSH_BYTES {
            self.unflushed = 0;
            tokio::task::yield_now().await;
        }
        let mut message = self.next_message().await;
        if message.has_quorum {
            message.views.extend(self.stream.take_refused());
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
