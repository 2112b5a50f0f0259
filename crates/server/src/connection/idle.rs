//! Finds idle connections, and has the timeouts for clients that have none in their protocol.
//!
//! HTTP/2, which gRPC uses, detects lost clients with pings. HTTP/1.1 has none, so a client has:
//!
//! | for | time |
//! | --- | --- |
//! | the head of its first request | [`STALL_TIMEOUT`] |
//! | the next request, after a response | `http.idle_timeout` |
//! | the rest of a head that it has begun | at least [`STALL_TIMEOUT`] |
//! | reading the next part of a response | [`STALL_TIMEOUT`] |
//!
//! It need not send anything from the head of a request to the end of the response.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::task::AtomicWaker;
use http_body::{Frame, SizeHint};
use tokio::time::{Instant, Sleep, sleep};
use tonic::Status;
use tonic::body::Body;

use crate::stream_share::StreamGuard;

const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The buffers of any client take a response of this size at once.
const MAX_SMALL_RESPONSE_BYTES: usize = 16 * 1024;

/// A connection counts as idle this long after its handshake, after one of its first requests, and
/// after a later one. Before that, its next request is probably on the way.
const IDLE_IF_UNUSED: Duration = Duration::from_secs(2);
const IDLE_IF_SELDOM_USED: Duration = Duration::from_millis(250);
const IDLE_IF_OFTEN_USED: Duration = Duration::from_secs(5);

/// Counts the requests of a connection.
pub(crate) struct Exchanges {
    begun: AtomicU64,
    ended: AtomicU64,
    /// The parts of responses that hyper has taken, and not written yet. It takes a whole response
    /// at once, however slowly the client reads.
    unwritten: AtomicU64,
    opened_at: Instant,
    /// The milliseconds from `opened_at` to the end of the last exchange, or of its writing.
    ended_after_ms: AtomicU64,
    is_asked_to_close: AtomicBool,
    is_evicted: AtomicBool,
    /// Whether a response was so large that its client may still be reading it.
    has_large_response: AtomicBool,
    /// Wakes the task that reads the connection.
    reader: AtomicWaker,
    /// Whether a stream of views has begun, and the connection does not know it yet.
    expects_reads: AtomicBool,
}

impl Exchanges {
    pub(crate) fn new() -> Self {
        Self {
            begun: AtomicU64::new(0),
            ended: AtomicU64::new(0),
            unwritten: AtomicU64::new(0),
            opened_at: Instant::now(),
            ended_after_ms: AtomicU64::new(0),
            is_asked_to_close: AtomicBool::new(false),
            is_evicted: AtomicBool::new(false),
            has_large_response: AtomicBool::new(false),
            reader: AtomicWaker::new(),
            expects_reads: AtomicBool::new(false),
        }
    }

    /// Since when the connection has had no request, response or stream. `None`: it is in use.
    /// An evicted connection is not idle, because it has no slot to give.
    pub(crate) fn idle_since(&self) -> Option<Instant> {
        if self.is_in_use() {
            return None;
        }
        let since = self.opened_at + Duration::from_millis(self.ended_after_ms.load(Relaxed));
        let least = match self.ended.load(Relaxed) {
            0 => IDLE_IF_UNUSED,
            1 | 2 => IDLE_IF_SELDOM_USED,
            _ => IDLE_IF_OFTEN_USED,
        };
        (since.elapsed() >= least && !self.is_evicted()).then_some(since)
    }

    fn is_in_use(&self) -> bool {
        self.begun.load(Relaxed) != self.ended.load(Relaxed) || self.unwritten.load(Relaxed) > 0
    }

    fn note_use(&self) {
        let age_ms = self.opened_at.elapsed().as_millis() as u64;
        self.ended_after_ms.store(age_ms, Relaxed);
    }

    /// The connection closes, unless its client sends something first.
    pub(crate) fn ask_to_close(&self) {
        self.is_asked_to_close.store(true, Relaxed);
        self.reader.wake();
    }

    pub(crate) fn is_asked_to_close(&self) -> bool {
        self.is_asked_to_close.load(Relaxed)
    }

    /// The client has sent something, which can be a request.
    pub(crate) fn stay_open(&self) {
        self.is_asked_to_close.store(false, Relaxed);
    }

    /// Called when there is nothing to read. Returns whether the connection is evicted.
    pub(crate) fn poll_eviction(&self, cx: &Context<'_>) -> bool {
        self.reader.register(cx.waker());
        if self.is_asked_to_close() && self.idle_since().is_some() {
            self.is_evicted.store(true, Relaxed);
        }
        self.is_evicted()
    }

    /// Closes the connection after its responses, whether or not it is idle.
    pub(crate) fn evict(&self) {
        self.is_evicted.store(true, Relaxed);
        self.reader.wake();
    }

    pub(crate) fn is_evicted(&self) -> bool {
        self.is_evicted.load(Relaxed)
    }

    /// Whether a response runs, or can still be in the buffers of the operating system.
    pub(crate) fn may_be_responding(&self) -> bool {
        self.has_large_response.load(Relaxed) || self.is_in_use()
    }

    pub(crate) fn begin(self: &Arc<Self>) -> Exchange {
        self.begun.fetch_add(1, Relaxed);
        Exchange(self.clone())
    }

    /// From now on, the client must also read what the operating system has buffered for it.
    pub(crate) fn expect_reads(&self) {
        self.expects_reads.store(true, Relaxed);
    }
}

/// A request and its response. The connection is not idle until this is dropped.
pub(crate) struct Exchange(Arc<Exchanges>);

impl Exchange {
    /// Lets the exchange end with the body of its response. So does its `stream`.
    pub(crate) fn end_with(self, body: Body, stream: Option<StreamGuard>) -> Body {
        Body::new(ResponseBody {
            body,
            bytes: 0,
            exchange: self,
            stream,
        })
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        self.0.note_use();
        self.0.ended.fetch_add(1, Relaxed);
    }
}

/// A part of a response, which keeps its connection in use. hyper drops it when it is written.
struct Unwritten {
    data: Bytes,
    exchanges: Arc<Exchanges>,
}

impl Unwritten {
    fn track(data: Bytes, exchanges: Arc<Exchanges>) -> Bytes {
        exchanges.unwritten.fetch_add(1, Relaxed);
        Bytes::from_owner(Self { data, exchanges })
    }
}

impl AsRef<[u8]> for Unwritten {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl Drop for Unwritten {
    fn drop(&mut self) {
        self.exchanges.note_use();
        self.exchanges.unwritten.fetch_sub(1, Relaxed);
    }
}

struct ResponseBody {
    body: Body,
    /// The data so far.
    bytes: usize,
    exchange: Exchange,
    stream: Option<StreamGuard>,
}

impl http_body::Body for ResponseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        if let Poll::Ready(Some(Ok(frame))) = &polled {
            self.bytes = self.bytes.saturating_add(frame.data_ref().map_or(0, Bytes::len));
            if self.bytes > MAX_SMALL_RESPONSE_BYTES {
                self.exchange.0.has_large_response.store(true, Relaxed);
            }
        }
        // The exchange of a stream lasts, and `backpressure` follows its writes.
        if self.stream.is_some() {
            return polled;
        }
        polled.map_ok(|frame| frame.map_data(|data| Unwritten::track(data, self.exchange.0.clone())))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// The timers of a connection.
pub(crate) struct IdleTimers {
    exchanges: Arc<Exchanges>,
    idle_timeout: Duration,
    next_request: Pin<Box<Sleep>>,
    /// The exchanges that had ended when `next_request` was set.
    ended: u64,
    /// Whether the time for the head of the next request runs.
    head_has_begun: bool,
    /// Set while the client does not read.
    blocked_write: Option<Pin<Box<Sleep>>>,
}

impl IdleTimers {
    pub(crate) fn new(exchanges: Arc<Exchanges>, idle_timeout: Duration) -> Self {
        Self {
            exchanges,
            idle_timeout,
            next_request: Box::pin(sleep(STALL_TIMEOUT)),
            ended: 0,
            head_has_begun: true,
            blocked_write: None,
        }
    }

    /// Whether [`Exchanges::expect_reads`] was called since the last call of this.
    pub(crate) fn begins_to_expect_reads(&self) -> bool {
        self.exchanges.expects_reads.swap(false, Relaxed)
    }

    /// The client has sent something.
    pub(crate) fn on_read(&mut self) {
        if self.is_idle() && !std::mem::replace(&mut self.head_has_begun, true) {
            let deadline = self.next_request.deadline().max(Instant::now() + STALL_TIMEOUT);
            self.next_request.as_mut().reset(deadline);
        }
    }

    /// The client has taken a part of a response.
    pub(crate) fn on_write(&mut self, cx: &mut Context<'_>) {
        if self.blocked_write.take().is_some() {
            self.restart();
        }
        // The read that waits for the next request may have begun while no timer ran.
        let _ = self.poll_read_timeout(cx);
    }

    /// Called when there is nothing to read. Ready if the next request is late.
    pub(crate) fn poll_read_timeout(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        match self.is_idle() {
            true => self.next_request.as_mut().poll(cx),
            false => Poll::Pending,
        }
    }

    /// Called when nothing can be written. Ready if that has lasted too long.
    pub(crate) fn poll_write_timeout(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.blocked_write
            .get_or_insert_with(|| Box::pin(sleep(STALL_TIMEOUT)))
            .as_mut()
            .poll(cx)
    }

    /// Whether the node waits for a request. Starts the time for it if a response has just ended.
    fn is_idle(&mut self) -> bool {
        let ended = self.exchanges.ended.load(Relaxed);
        if std::mem::replace(&mut self.ended, ended) != ended {
            self.restart();
        }
        self.exchanges.begun.load(Relaxed) == ended && self.blocked_write.is_none()
    }

    fn restart(&mut self) {
        self.head_has_begun = false;
        self.next_request
            .as_mut()
            .reset(Instant::now() + self.idle_timeout);
    }
}
