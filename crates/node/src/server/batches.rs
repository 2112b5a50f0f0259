//! A stream of reports continues after a batch that is refused before it is decoded.
//!
//! tonic ends a stream at its first error. So it gets an empty message in place of such a batch,
//! and the error reaches the service through [`Refusals`].

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Poll, ready};

use bytes::Bytes;
use http::Request;
use http_body::Frame;
use http_body_util::StreamBody;
use parking_lot::Mutex;
use prost::Message as _;
use tonic::body::Body;
use tonic::{Status, Streaming};

use brama_proto::v1;

use super::messages::{Messages, PREFIX_BYTES};

/// The key of `ReportRequest.session`. It is the first field, so encoders write it first.
const SESSION_KEY: u8 = 0x0a;

/// A batch of a stream.
pub(crate) struct Batch {
    /// The number in its session; 0 without one.
    pub(crate) sequence: u64,
    pub(crate) request: Result<v1::ReportRequest, Status>,
}

/// Refused batches with their positions in the stream. tonic reads a message only when the service
/// asks for one, so they do not pile up.
#[derive(Clone, Default)]
struct Refusals(Arc<Mutex<VecDeque<(u64, Batch)>>>);

/// The request that the service of a stream gets.
pub(super) fn checked_stream(mut request: Request<Messages>) -> Request<Body> {
    let refusals = Refusals::default();
    request.extensions_mut().insert(refusals.clone());
    let mut position = 0;
    request.map(|mut messages| {
        let frames = futures::stream::poll_fn(move |cx| {
            let Some(mut message) = ready!(messages.poll_next(cx))? else {
                return Poll::Ready(None);
            };
            position += 1;
            if let Err(status) = message.checked {
                let batch = Batch {
                    sequence: sequence(&message.bytes[PREFIX_BYTES..]),
                    request: Err(status),
                };
                refusals.0.lock().push_back((position, batch));
                message.bytes = Bytes::from_static(&[0; PREFIX_BYTES]);
            }
            Poll::Ready(Some(Ok::<_, Status>(Frame::data(message.bytes))))
        });
        Body::new(StreamBody::new(frames))
    })
}

/// The sequence number in the beginning of an encoded batch.
fn sequence(begin: &[u8]) -> u64 {
    let session = begin.strip_prefix(&[SESSION_KEY]);
    let session = session.and_then(|bytes| v1::Session::decode_length_delimited(bytes).ok());
    session.map_or(0, |session| session.sequence)
}

/// The batches of a stream in their order, with those that were not decoded.
pub(crate) struct Batches {
    decoded: Streaming<v1::ReportRequest>,
    refusals: Refusals,
    position: u64,
}

impl Batches {
    pub(crate) fn new(mut request: tonic::Request<Streaming<v1::ReportRequest>>) -> Self {
        Self {
            refusals: request.extensions_mut().remove().unwrap_or_default(),
            decoded: request.into_inner(),
            position: 0,
        }
    }

    /// The next batch. `None`, or an error: the stream has ended. Safe to cancel.
    pub(crate) async fn message(&mut self) -> Result<Option<Batch>, Status> {
        let Some(request) = self.decoded.message().await? else {
            return Ok(None);
        };
        self.position += 1;
        let refused = self
            .refusals
            .0
            .lock()
            .pop_front_if(|(at, _)| *at == self.position);
        Ok(Some(match refused {
            Some((_, batch)) => batch,
            None => Batch {
                sequence: request.session.as_ref().map_or(0, |session| session.sequence),
                request: Ok(request),
            },
        }))
    }
}
