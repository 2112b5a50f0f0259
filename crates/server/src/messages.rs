//! Splits the body of a gRPC request into messages, and checks each one before it is decoded.
//!
//! A service gets only complete messages that are within the limits, and for which the
//! [budget](super::budget) has room.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes};
use http_body::Body as _;
use tonic::Status;

use brama_core::limits::MAX_REQUEST_BYTES;
use brama_proto::json::MessageType;
use brama_proto::reason::ErrorReason;
use brama_proto::status;

use crate::budget::{OverBudget, Reservation};
use crate::cost;
use crate::request_body::RequestBody;
use crate::request_stats::MethodStats;
use crate::upload::Upload;

/// The bytes before each message: whether it is compressed, and its length.
pub(crate) const PREFIX_BYTES: usize = 5;
/// The size of a request for health or reflection. It has one name, and health needs no token.
const MAX_FOREIGN_BYTES: usize = 4096;
/// A stream skips a message up to this size and continues. A larger one ends it.
const MAX_SKIPPED_BYTES: usize = 8 * MAX_REQUEST_BYTES;
/// What is kept of a message that is skipped.
const BEGIN_BYTES: usize = 256;

/// Checks the size of a request.
///
/// # Errors
/// REQUEST_TOO_LARGE.
pub fn check_size(bytes: usize) -> Result<(), Status> {
    check_size_of(bytes, MAX_REQUEST_BYTES, String::new)
}

fn check_size_of(bytes: usize, max: usize, advice: impl FnOnce() -> String) -> Result<(), Status> {
    if bytes <= max {
        return Ok(());
    }
    let text = format!(
        "the request has {bytes} bytes, at most {max} are allowed{}",
        advice()
    );
    Err(status::limit_reached(
        ErrorReason::RequestTooLarge,
        max as u64,
        text,
    ))
}

/// The length of the message that begins with these bytes. `None`: they are too few.
pub(crate) fn length_in(begin: &[u8]) -> Option<usize> {
    let [_, length @ ..] = begin.first_chunk::<PREFIX_BYTES>()?;
    Some(u32::from_be_bytes(*length) as usize)
}

/// A message of a request.
pub(crate) struct Message {
    /// With the prefix. Of a message that was skipped, only the beginning.
    pub(crate) bytes: Bytes,
    /// What the reservation holds for it, or an error if it must not be decoded.
    pub(crate) cost: Result<usize, Status>,
}

/// The messages of a request.
pub(crate) struct Messages {
    body: RequestBody,
    /// `None`: it is no method of `brama.v1`.
    input: Option<&'static MessageType>,
    /// A larger message ends the request as soon as its length is known.
    max_bytes: usize,
    /// What has arrived, and is not looked at yet.
    unread: Bytes,
    /// The beginning of a message that arrives in parts.
    partial: Upload,
    /// Set if the budget has no room for that message: the bytes that were removed from `partial`.
    freed: Option<usize>,
    reservation: Reservation,
    /// Set when a request that is no stream has had its message.
    is_complete: bool,
    /// The bytes of a refused message that are still to come.
    skipped: usize,
}

impl Messages {
    pub(crate) fn new(body: RequestBody, method: &MethodStats) -> Self {
        let input = method.input;
        let max_bytes = match input {
            None => MAX_FOREIGN_BYTES,
            Some(_) if method.is_client_stream => MAX_SKIPPED_BYTES,
            Some(input) => input.max_bytes(),
        };
        Self {
            body,
            input,
            max_bytes,
            unread: Bytes::new(),
            partial: Upload::default(),
            freed: None,
            reservation: method.reservation(),
            is_complete: false,
            skipped: 0,
        }
    }

    /// Waits for the end of a request that is no stream, and returns its message. That counts in
    /// the budget until the reservation is dropped.
    pub(crate) async fn single(mut self) -> Result<(Bytes, Reservation), Status> {
        let mut first = None;
        // The client decides when the request ends, so the message counts as arriving until then.
        while let Some((bytes, length)) = std::future::poll_fn(|cx| self.poll_whole(cx)).await? {
            self.check(&bytes, length)?;
            self.is_complete = true;
            if !self.body.is_end_stream() {
                self.partial.count(bytes.len(), &mut self.reservation)?;
            }
            first = Some(bytes);
        }
        let message = first.unwrap_or_default();
        let cost = self.cost(&message);
        self.reservation.process(cost)?;
        Ok((message, self.reservation))
    }

    /// The next message of a stream. `None`, or an error: the request has ended.
    pub(crate) fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Message>, Status>> {
        let Some((bytes, length)) = ready!(self.poll_whole(cx))? else {
            return Poll::Ready(Ok(None));
        };
        self.reservation.end_receiving();
        let cost = self.check(&bytes, length).and_then(|()| {
            let cost = self.cost(&bytes);
            Ok(self.reservation.process_further(cost)?)
        });
        Poll::Ready(Ok(Some(Message { bytes, cost })))
    }

    /// What the messages of a stream hold.
    pub(crate) fn reservation(&mut self) -> &mut Reservation {
        &mut self.reservation
    }

    /// Refuses the message that is arriving, if it has taken long and others need its memory.
    pub(crate) fn give_way_if_slow(&mut self) {
        if self.partial.must_give_way(&self.reservation) {
            self.refuse_partial();
        }
    }

    /// The next message that is complete or refused, and its length.
    fn poll_whole(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<(Bytes, usize)>, Status>> {
        loop {
            if self.is_complete && !self.unread.is_empty() {
                return Poll::Ready(Err(status::invalid("request", "has more than one message")));
            }
            if let Some(message) = self.take()? {
                return Poll::Ready(Ok(Some(message)));
            }
            match Pin::new(&mut self.body).poll_frame(cx) {
                Poll::Ready(Some(frame)) => self.unread = frame?.into_data().unwrap_or_default(),
                Poll::Ready(None) if self.partial.bytes().is_empty() => return Poll::Ready(Ok(None)),
                Poll::Ready(None) => {
                    return Poll::Ready(Err(Status::internal("the request ends within a message")));
                }
                Poll::Pending => {
                    let refusal = ready!(self.partial.poll_give_way(cx, &self.reservation));
                    if self.is_complete {
                        return Poll::Ready(Err(refusal.into()));
                    }
                    self.refuse_partial();
                }
            }
        }
    }

    /// Takes a message and its length from what has arrived. `None`: all of that is used.
    fn take(&mut self) -> Result<Option<(Bytes, usize)>, Status> {
        let skipped = self.skipped.min(self.unread.len());
        self.unread.advance(skipped);
        self.skipped -= skipped;
        // Most messages arrive in one part, and are not copied.
        if self.partial.bytes().is_empty()
            && let Some(length) = self.length(&self.unread)?
            && self.unread.len() >= PREFIX_BYTES + length
        {
            return Ok(Some((self.unread.split_to(PREFIX_BYTES + length), length)));
        }
        self.fill(PREFIX_BYTES)?;
        let Some(length) = self.length(self.partial.bytes())? else {
            return Ok(None);
        };
        let is_too_large = length > self.max_message_bytes();
        if !is_too_large && self.freed.is_none() && self.fill(PREFIX_BYTES + length).is_err() {
            self.refuse_partial();
        }
        let kept = if is_too_large || self.freed.is_some() {
            BEGIN_BYTES.min(length)
        } else {
            length
        };
        self.fill(PREFIX_BYTES + kept)?;
        if self.partial.bytes().len() < PREFIX_BYTES + kept {
            return Ok(None);
        }
        self.skipped = length - kept - self.freed.take().unwrap_or(0);
        Ok(Some((self.partial.take(), length)))
    }

    /// Frees all of `partial` but its beginning. The rest of the message is skipped.
    fn refuse_partial(&mut self) {
        let kept = PREFIX_BYTES + BEGIN_BYTES;
        self.freed = Some(self.partial.bytes().len().saturating_sub(kept));
        self.partial.truncate(kept, &mut self.reservation);
    }

    /// Moves bytes to `partial` until it has this many.
    fn fill(&mut self, wanted: usize) -> Result<(), OverBudget> {
        let missing = wanted.saturating_sub(self.partial.bytes().len());
        let moved = missing.min(self.unread.len());
        self.partial
            .append(&self.unread[..moved], wanted, &mut self.reservation)?;
        self.unread.advance(moved);
        Ok(())
    }

    /// As [`length_in`]. An error if the length ends the request.
    fn length(&self, begin: &[u8]) -> Result<Option<usize>, Status> {
        let length = length_in(begin);
        if let Some(length) = length.filter(|length| *length > self.max_bytes) {
            self.check_length(length)?;
        }
        Ok(length)
    }

    /// Checks that a message with this length may be decoded.
    fn check(&self, bytes: &[u8], length: usize) -> Result<(), Status> {
        self.check_length(length)?;
        if bytes.len() < PREFIX_BYTES + length {
            return Err(OverBudget.into());
        }
        let counted = self
            .input
            .map_or(Ok(()), |input| input.check_counts(&bytes[PREFIX_BYTES..]));
        counted.map_err(|error| status::invalid(&error.field, &error.problem))
    }

    /// Requests for health and reflection are tiny, and always pass.
    fn cost(&self, bytes: &[u8]) -> usize {
        let message = self.input.and(bytes.get(PREFIX_BYTES..));
        message.map_or(0, cost::of_message)
    }

    /// The largest message that is decoded.
    fn max_message_bytes(&self) -> usize {
        self.input.map_or(MAX_FOREIGN_BYTES, MessageType::max_bytes)
    }

    fn check_length(&self, length: usize) -> Result<(), Status> {
        check_size_of(length, self.max_message_bytes(), || {
            self.input.map(MessageType::advice).unwrap_or_default()
        })
    }
}
