//! Keeps a stream that nobody reads from filling the memory, and ends it.
//!
//! hyper buffers 400 KiB for each response, which is 4 GB for 10,000 streams. Here a stream gets
//! its next message only when the connection has written the earlier ones. The streams of a node
//! have no queues, so they only send later.
//!
//! A stream of views ends when it has written nothing for [`UNREAD_TIMEOUT`]. With HTTP/2,
//! [`CallExecutor`] resets it. With HTTP/1.1, its [connection](crate::connection::idle) ends.

use std::cell::Cell;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::header::CONNECTION;
use http::{HeaderValue, Response, StatusCode};
use http_body::{Frame, SizeHint};
use parking_lot::Mutex;
use pin_project_lite::pin_project;
use tokio::time::Instant;
use tonic::Status;
use tonic::body::Body;

/// How long the client of a stream of views may take nothing, after its own buffers are full.
pub(crate) const UNREAD_TIMEOUT: Duration = Duration::from_secs(10);
/// A stream waits while so many bytes are not written.
const MAX_UNWRITTEN_BYTES: usize = 2048;
/// The memory that a buffered frame needs besides its data.
const FRAME_BYTES: usize = 400;

tokio::task_local! {
    /// Where a response leaves the future that ends its call.
    static END: Cell<Option<BoxFuture<'static, ()>>>;
}

/// A response that lasts for as long as its client likes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum StreamKind {
    /// A deciding client that does not read has views that are out of date.
    Views,
    /// A subscriber may be as slow as it likes.
    Events,
}

impl StreamKind {
    pub(crate) fn of(path: &str) -> Option<Self> {
        match path {
            "/brama.v1.Fleet/Watch" | "/v1/client/watch" => Some(Self::Views),
            "/brama.v1.Events/Subscribe" | "/brama.v1.Events/Watch" | "/v1/events" | "/v1/watch" => {
                Some(Self::Events)
            }
            _ => None,
        }
    }

    /// Applies the backpressure to a response. Call it in the task of the call.
    pub(crate) fn limit(self, mut response: Response<Body>, is_http1: bool) -> Response<Body> {
        // The clients of a full node go elsewhere, and their connections need memory, too.
        if is_http1 && response.status() == StatusCode::TOO_MANY_REQUESTS {
            response
                .headers_mut()
                .insert(CONNECTION, HeaderValue::from_static("close"));
        }
        let unwritten = Arc::new(Mutex::new(Unwritten {
            bytes: 0,
            since: Instant::now(),
            waker: None,
        }));
        if self == Self::Views {
            // HTTP/1.1 has no task for a call.
            let _ = END.try_with(|end| end.set(Some(unread(Arc::downgrade(&unwritten)).boxed())));
        }
        response.map(|body| Body::new(LimitedBody { body, unwritten }))
    }
}

/// The frames of a stream that its connection still has.
struct Unwritten {
    bytes: usize,
    /// When the connection last wrote a frame, or got the first of these.
    since: Instant,
    /// Set while the stream waits.
    waker: Option<Waker>,
}

/// Completes when the client of a stream has taken nothing for too long.
async fn unread(unwritten: Weak<Mutex<Unwritten>>) {
    loop {
        let waits_since = unwritten.upgrade().and_then(|unwritten| {
            let unwritten = unwritten.lock();
            (unwritten.bytes > 0).then_some(unwritten.since)
        });
        let deadline = waits_since.unwrap_or_else(Instant::now) + UNREAD_TIMEOUT;
        if deadline <= Instant::now() {
            return tracing::debug!("ending a stream that its client does not read");
        }
        tokio::time::sleep_until(deadline).await;
    }
}

/// The data of a frame. The connection drops it when it is written.
struct CountedData {
    data: Bytes,
    unwritten: Arc<Mutex<Unwritten>>,
}

impl CountedData {
    fn new(data: Bytes, unwritten: Arc<Mutex<Unwritten>>) -> Self {
        {
            let mut unwritten = unwritten.lock();
            if unwritten.bytes == 0 {
                unwritten.since = Instant::now();
            }
            unwritten.bytes += data.len() + FRAME_BYTES;
        }
        Self { data, unwritten }
    }
}

impl AsRef<[u8]> for CountedData {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl Drop for CountedData {
    fn drop(&mut self) {
        // Freed first, so that the stream can use the same buffer again.
        let bytes = std::mem::take(&mut self.data).len() + FRAME_BYTES;
        let waker = {
            let mut unwritten = self.unwritten.lock();
            (unwritten.bytes, unwritten.since) = (unwritten.bytes - bytes, Instant::now());
            unwritten.waker.take()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

struct LimitedBody {
    body: Body,
    unwritten: Arc<Mutex<Unwritten>>,
}

impl http_body::Body for LimitedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        {
            let mut unwritten = self.unwritten.lock();
            if unwritten.bytes >= MAX_UNWRITTEN_BYTES {
                unwritten.waker = Some(cx.waker().clone());
                return Poll::Pending;
            }
        }
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        let count = |data| Bytes::from_owner(CountedData::new(data, self.unwritten.clone()));
        Poll::Ready(frame.map(|frame| frame.map(|frame| frame.map_data(count))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Runs each call of HTTP/2 in a task, which ends with the call or with its connection.
///
/// hyper does not poll a body while the window of its stream is closed. So the body cannot end
/// such a stream, but the end of the task resets it.
#[derive(Clone, Copy)]
pub(crate) struct CallExecutor;

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for CallExecutor {
    fn execute(&self, call: F) {
        tokio::spawn(END.scope(Cell::new(None), Call { call, end: None }));
    }
}

pin_project! {
    struct Call<F> {
        #[pin]
        call: F,
        end: Option<BoxFuture<'static, ()>>,
    }
}

impl<F: Future<Output = ()>> Future for Call<F> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = self.project();
        if this.call.poll(cx).is_ready() {
            return Poll::Ready(());
        }
        if this.end.is_none() {
            *this.end = END.with(Cell::take);
        }
        this.end
            .as_mut()
            .map_or(Poll::Pending, |end| end.as_mut().poll(cx))
    }
}
