//! A request body with a timeout, so that a client that never completes it cannot occupy the node
//! forever.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use tokio::time::Sleep;
use tonic::Status;

use crate::test_timers::lengthened;

/// How long the node waits for a body; see [`Timeout`].
pub const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// A body that ends with DEADLINE_EXCEEDED if its client stops in the middle.
pub(crate) struct RequestBody {
    body: Incoming,
    timeout: Timeout,
    /// Set when the node first has to wait.
    sleep: Option<Pin<Box<Sleep>>>,
}

/// What may take [`BODY_TIMEOUT`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Timeout {
    /// The client of a stream may send for as long as it likes.
    None,
    /// Calls of gRPC share a connection, so a slow one may continue.
    EachPart,
    Whole,
}

impl RequestBody {
    pub(crate) fn new(body: Incoming, timeout: Timeout) -> Self {
        Self {
            body,
            timeout,
            sleep: None,
        }
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) {
            if self.timeout == Timeout::EachPart {
                self.sleep = None;
            }
            let status = |error| Status::from_error(Box::new(error));
            return Poll::Ready(frame.map(|frame| frame.map_err(status)));
        }
        if self.timeout == Timeout::None {
            return Poll::Pending;
        }
        let sleep = self
            .sleep
            .get_or_insert_with(|| Box::pin(tokio::time::sleep(lengthened(BODY_TIMEOUT))));
        ready!(sleep.as_mut().poll(cx));
        let text = format!("the request is incomplete, and nothing more arrived for {BODY_TIMEOUT:?}");
        Poll::Ready(Some(Err(Status::deadline_exceeded(text))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
