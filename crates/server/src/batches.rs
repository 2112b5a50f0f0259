//! Splits a stream of reports into batches. The stream continues after a batch that was refused
//! before decoding, and each batch counts in the [budget](crate::budget) until it has its response.
//!
//! tonic ends a stream at its first error, and keeps a buffer for its largest message. So it gets
//! an empty message in place of a refused or large batch, which reaches the service through
//! [`Intake`].

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use parking_lot::Mutex;
use prost::Message as _;
use tokio_util::task::AbortOnDropHandle;
use tonic::body::Body;
use tonic::{Status, Streaming};

use brama_proto::v1;

use crate::messages::{Messages, PREFIX_BYTES, length_in};

/// The key of `ReportRequest.session`. It is the first field, so encoders write it first.
const SESSION_KEY: u8 = 0x0a;
/// The buffer that tonic has anyway.
const MAX_PASSED_BYTES: usize = 8 * 1024;
/// A stream is not read while its unanswered batches cost more, so flow control stops its client.
const MAX_UNANSWERED_COST: usize = 16 << 20;
/// The time between two looks at a stream. Two of them make the timeout of a batch.
const WATCH_INTERVAL: Duration = Duration::from_secs(5);

/// A batch of a stream.
pub struct Batch {
    /// The number in its session; 0 without one.
    pub sequence: u64,
    /// The decoded batch, or the reason why it was refused.
    pub request: Result<v1::ReportRequest, Status>,
}

/// What the request, the service and the response of a stream share. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Intake(Arc<Mutex<State>>);

struct State {
    messages: Messages,
    /// The number of messages that were read, and of those that have their response.
    read: u64,
    answered: u64,
    /// The messages that count in the budget, by their positions in the stream.
    costs: VecDeque<(u64, usize)>,
    /// What tonic did not get, by position. It reads a message only when the service asks for one,
    /// so these do not pile up.
    bypassed: VecDeque<(u64, Bypassed)>,
    /// Set while the stream waits for responses.
    waker: Option<Waker>,
    _watch: AbortOnDropHandle<()>,
}

enum Bypassed {
    Refused { sequence: u64, status: Status },
    Large(Bytes),
}

impl Intake {
    /// Returns the request that the service of a stream gets.
    pub(crate) fn begin(request: Request<Messages>) -> (Request<Body>, Self) {
        let (mut head, messages) = request.into_parts();
        let intake = Self(Arc::new_cyclic(|state| {
            Mutex::new(State {
                messages,
                read: 0,
                answered: 0,
                costs: VecDeque::new(),
                bypassed: VecDeque::new(),
                waker: None,
                _watch: AbortOnDropHandle::new(tokio::spawn(watch(state.clone()))),
            })
        }));
        head.extensions.insert(intake.clone());
        let state = intake.0.clone();
        let frames = futures::stream::poll_fn(move |cx| state.lock().poll_frame(cx));
        (
            Request::from_parts(head, Body::new(StreamBody::new(frames))),
            intake,
        )
    }

    /// Releases a message for each response. They have the same order.
    pub(crate) fn follow(self, response: Response<Body>) -> Response<Body> {
        let count = move |frame: Frame<Bytes>| {
            let mut state = self.0.lock();
            // tonic sends whole messages.
            let mut rest = frame.data_ref().map_or(&[][..], |data| data);
            while let Some(length) = length_in(rest) {
                rest = rest.get(PREFIX_BYTES + length..).unwrap_or_default();
                state.answered += 1;
            }
            let answered = state.answered;
            state.release_up_to(answered);
            frame
        };
        response.map(|body| Body::new(body.map_frame(count)))
    }
}

impl State {
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.messages.reservation().processing() > MAX_UNANSWERED_COST {
            self.waker = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let Some(message) = ready!(self.messages.poll_next(cx))? else {
            return Poll::Ready(None);
        };
        self.read += 1;
        let bypassed = match message.cost {
            Ok(cost) => {
                self.costs.push_back((self.read, cost));
                // tonic refuses a compressed message.
                if message.bytes.len() <= MAX_PASSED_BYTES || message.bytes[0] != 0 {
                    return Poll::Ready(Some(Ok(Frame::data(message.bytes))));
                }
                Bypassed::Large(message.bytes.slice(PREFIX_BYTES..))
            }
            Err(status) => Bypassed::Refused {
                sequence: sequence(&message.bytes[PREFIX_BYTES..]),
                status,
            },
        };
        self.bypassed.push_back((self.read, bypassed));
        Poll::Ready(Some(Ok(Frame::data(Bytes::from_static(&[0; PREFIX_BYTES])))))
    }

    fn release_up_to(&mut self, position: u64) {
        let mut released = 0;
        while let Some((_, cost)) = self.costs.pop_front_if(|(at, _)| *at <= position) {
            released += cost;
        }
        self.messages.reservation().release(released);
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

/// Keeps a stream from holding the budget while its client reads no responses. Nothing polls such a
/// stream, but its batches end.
async fn watch(state: Weak<Mutex<State>>) {
    let mut read_earlier = [0; 2];
    loop {
        tokio::time::sleep(WATCH_INTERVAL).await;
        let Some(state) = state.upgrade() else { return };
        let mut state = state.lock();
        state.release_up_to(read_earlier[0]);
        state.messages.give_way_if_slow();
        read_earlier = [read_earlier[1], state.read];
    }
}

/// The sequence number in the beginning of an encoded batch.
fn sequence(begin: &[u8]) -> u64 {
    let session = begin.strip_prefix(&[SESSION_KEY]);
    let session = session.and_then(|bytes| v1::Session::decode_length_delimited(bytes).ok());
    session.map_or(0, |session| session.sequence)
}

/// The batches of a stream in their order, with those that were not decoded.
pub struct Batches {
    decoded: Streaming<v1::ReportRequest>,
    intake: Option<Intake>,
    position: u64,
}

impl Batches {
    /// Reads the batches of a call of `ReportStream`.
    pub fn new(mut request: tonic::Request<Streaming<v1::ReportRequest>>) -> Self {
        Self {
            intake: request.extensions_mut().remove(),
            decoded: request.into_inner(),
            position: 0,
        }
    }

    /// The next batch. `None`, or an error: the stream has ended. Safe to cancel.
    pub async fn message(&mut self) -> Result<Option<Batch>, Status> {
        let Some(passed) = self.decoded.message().await? else {
            return Ok(None);
        };
        self.position += 1;
        let bypassed = self.intake.as_ref().and_then(|intake| {
            let mut state = intake.0.lock();
            state.bypassed.pop_front_if(|(at, _)| *at == self.position)
        });
        let request = match bypassed {
            None => passed,
            Some((_, Bypassed::Large(bytes))) => {
                v1::ReportRequest::decode(bytes).map_err(|error| Status::internal(error.to_string()))?
            }
            Some((_, Bypassed::Refused { sequence, status })) => {
                let request = Err(status);
                return Ok(Some(Batch { sequence, request }));
            }
        };
        Ok(Some(Batch {
            sequence: request.session.as_ref().map_or(0, |session| session.sequence),
            request: Ok(request),
        }))
    }
}
