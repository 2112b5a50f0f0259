//! Ends a stream when its caller loses the right to read it, because the token is revoked or has
//! expired. Other responses are sent completely, such as the response to the revocation itself.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use brama_server::problem::Problem;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, Response};
use http_body::{Frame, SizeHint};
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::body::Body;

use crate::errors;

/// Ends a stream with an error when `revoked` is cancelled, or after `time_left`.
pub(super) fn guard(
    response: Response<Body>,
    revoked: CancellationToken,
    time_left: Option<Duration>,
) -> Response<Body> {
    let kind = match response.headers() {
        headers if is_grpc(headers) => Kind::Grpc,
        headers if has_type(headers, "text/event-stream") => Kind::Events,
        headers if has_type(headers, "application/octet-stream") => Kind::File,
        _ => return response,
    };
    let revoked = revoked.cancelled_owned();
    let end = Some(match time_left {
        Some(time_left) => tokio::time::timeout(time_left, revoked).map(drop).boxed(),
        None => revoked.boxed(),
    });
    response.map(|body| Body::new(GuardedBody { body, end, kind }))
}

pub(super) fn is_grpc(headers: &HeaderMap) -> bool {
    has_type(headers, "application/grpc")
}

fn has_type(headers: &HeaderMap, prefix: &str) -> bool {
    let content_type = headers.get(CONTENT_TYPE);
    content_type.is_some_and(|value| value.as_bytes().starts_with(prefix.as_bytes()))
}

struct GuardedBody {
    body: Body,
    /// Completes when the rights end. `None`: they have ended.
    end: Option<BoxFuture<'static, ()>>,
    kind: Kind,
}

enum Kind {
    Grpc,
    /// Each frame is a server-sent event.
    Events,
    /// It has no place for an error, so the response is aborted.
    File,
}

impl GuardedBody {
    fn last_frame(&self) -> Result<Frame<Bytes>, Status> {
        let status = errors::rights_ended();
        match self.kind {
            Kind::Grpc => {
                let mut trailers = HeaderMap::new();
                status.add_header(&mut trailers)?;
                Ok(Frame::trailers(trailers))
            }
            Kind::Events => {
                let event = format!("event: problem\ndata: {}\n\n", Problem::from(status).json());
                Ok(Frame::data(event.into()))
            }
            Kind::File => Err(status),
        }
    }
}

impl http_body::Body for GuardedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Some(end) = &mut self.end else {
            return Poll::Ready(None);
        };
        if end.as_mut().poll(cx).is_ready() {
            self.end = None;
            return Poll::Ready(Some(self.last_frame()));
        }
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.end.is_none() || self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::{BodyExt as _, StreamBody};

    use super::*;

    #[tokio::test]
    async fn a_stream_ends_with_its_session() {
        let endless = StreamBody::new(futures::stream::pending::<Result<Frame<Bytes>, Status>>());
        let response = Response::builder()
            .header(CONTENT_TYPE, "text/event-stream")
            .body(Body::new(endless));
        let guarded = guard(
            response.unwrap(),
            CancellationToken::new(),
            Some(Duration::from_millis(1)),
        );
        let sent = guarded.into_body().collect().await.unwrap().to_bytes();
        assert!(sent.starts_with(b"event: problem\n"), "{sent:?}");
    }
}
