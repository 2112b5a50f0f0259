//! Timeouts for clients that have none in their protocol.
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
use http_body::{Frame, SizeHint};
use tokio::time::{Instant, Sleep, sleep};
use tonic::Status;
use tonic::body::Body;

const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Counts the requests of a connection of HTTP/1.1.
#[derive(Default)]
pub(super) struct Exchanges {
    begun: AtomicU64,
    ended: AtomicU64,
    /// Whether a stream of views has begun, and the connection does not know it yet.
    expects_reads: AtomicBool,
}

impl Exchanges {
    pub(super) fn begin(self: &Arc<Self>) -> Exchange {
        self.begun.fetch_add(1, Relaxed);
        Exchange(self.clone())
    }

    /// From now on, the client must also read what the operating system has buffered for it.
    pub(super) fn expect_reads(&self) {
        self.expects_reads.store(true, Relaxed);
    }
}

/// A request and its response. The connection is not idle until this is dropped.
pub(super) struct Exchange(Arc<Exchanges>);

impl Exchange {
    /// Lets the exchange end with the body of its response.
    pub(super) fn end_with(self, body: Body) -> Body {
        Body::new(ResponseBody {
            body,
            _exchange: self,
        })
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        self.0.ended.fetch_add(1, Relaxed);
    }
}

struct ResponseBody {
    body: Body,
    _exchange: Exchange,
}

impl http_body::Body for ResponseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// The timers of a connection.
pub(super) struct IdleTimers {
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
    pub(super) fn new(exchanges: Arc<Exchanges>, idle_timeout: Duration) -> Self {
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
    pub(super) fn begins_to_expect_reads(&self) -> bool {
        self.exchanges.expects_reads.swap(false, Relaxed)
    }

    /// The client has sent something.
    pub(super) fn on_read(&mut self) {
        if self.is_idle() && !std::mem::replace(&mut self.head_has_begun, true) {
            let deadline = self.next_request.deadline().max(Instant::now() + STALL_TIMEOUT);
            self.next_request.as_mut().reset(deadline);
        }
    }

    /// The client has taken a part of a response.
    pub(super) fn on_write(&mut self, cx: &mut Context<'_>) {
        if self.blocked_write.take().is_some() {
            self.restart();
        }
        // The read that waits for the next request may have begun while no timer ran.
        let _ = self.poll_read_timeout(cx);
    }

    /// Called when there is nothing to read. Ready if the next request is late.
    pub(super) fn poll_read_timeout(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        match self.is_idle() {
            true => self.next_request.as_mut().poll(cx),
            false => Poll::Pending,
        }
    }

    /// Called when nothing can be written. Ready if that has lasted too long.
    pub(super) fn poll_write_timeout(&mut self, cx: &mut Context<'_>) -> Poll<()> {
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
