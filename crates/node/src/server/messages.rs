//! Splits the body of a gRPC request into messages, and checks each one before it is decoded.
//!
//! A service gets only complete messages that are within the limits. Until a message is complete,
//! it takes only as much memory as the client has sent.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes};
use http_body::Body as _;
use tonic::Status;

use brama_core::limits::MAX_REQUEST_BYTES;
use brama_proto::json::MessageType;
use brama_proto::reason::ErrorReason;

use super::request_body::RequestBody;
use crate::errors;

/// The bytes before each message: whether it is compressed, and its length.
pub(super) const PREFIX_BYTES: usize = 5;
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
pub(crate) fn check_size(bytes: usize) -> Result<(), Status> {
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
    Err(errors::limit_reached(
        ErrorReason::RequestTooLarge,
        max as u64,
        text,
    ))
}

/// A message of a request.
pub(super) struct Message {
    /// With the prefix. Of a message that is too large, only the beginning.
    pub(super) bytes: Bytes,
    /// An error if it must not be decoded.
    pub(super) checked: Result<(), Status>,
}

/// The messages of a request.
pub(super) struct Messages {
    body: RequestBody,
    /// `None`: it is no method of `brama.v1`.
    input: Option<&'static MessageType>,
    /// A larger message ends the request as soon as its length is known.
    max_bytes: usize,
    /// What has arrived, and is not looked at yet.
    unread: Bytes,
    /// The beginning of a message that arrives in parts.
    partial: Vec<u8>,
    /// The bytes of a refused message that are still to come.
    skipped: usize,
}

impl Messages {
    pub(super) fn new(body: RequestBody, input: Option<&'static MessageType>, is_stream: bool) -> Self {
        let max_bytes = match input {
            None => MAX_FOREIGN_BYTES,
            Some(_) if is_stream => MAX_SKIPPED_BYTES,
            Some(input) => input.max_bytes(),
        };
        Self {
            body,
            input,
            max_bytes,
            unread: Bytes::new(),
            partial: Vec::new(),
            skipped: 0,
        }
    }

    /// Waits for the end of a request that is no stream, and returns its message.
    pub(super) async fn single(mut self) -> Result<Bytes, Status> {
        let mut first = None;
        while let Some(message) = std::future::poll_fn(|cx| self.poll_next(cx)).await? {
            message.checked?;
            if first.replace(message.bytes).is_some() {
                return Err(errors::invalid("request", "has more than one message"));
            }
        }
        Ok(first.unwrap_or_default())
    }

    /// The next message. `None`, or an error: the request has ended.
    pub(super) fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Message>, Status>> {
        loop {
            if let Some((bytes, length)) = self.take()? {
                let checked = self.check_length(length).and_then(|()| {
                    let counted = self
                        .input
                        .map_or(Ok(()), |input| input.check_counts(&bytes[PREFIX_BYTES..]));
                    counted.map_err(|error| errors::invalid(&error.field, &error.problem))
                });
                return Poll::Ready(Ok(Some(Message { bytes, checked })));
            }
            match ready!(Pin::new(&mut self.body).poll_frame(cx)) {
                Some(frame) => self.unread = frame?.into_data().unwrap_or_default(),
                None if self.partial.is_empty() => return Poll::Ready(Ok(None)),
                None => return Poll::Ready(Err(Status::internal("the request ends within a message"))),
            }
        }
    }

    /// Takes a message and its length from what has arrived. `None`: all of that is used.
    fn take(&mut self) -> Result<Option<(Bytes, usize)>, Status> {
        let skipped = self.skipped.min(self.unread.len());
        self.unread.advance(skipped);
        self.skipped -= skipped;
        // Most messages arrive in one part, and are not copied.
        if self.partial.is_empty()
            && let Some(length) = self.length(&self.unread)?
            && self.unread.len() >= PREFIX_BYTES + length
        {
            return Ok(Some((self.unread.split_to(PREFIX_BYTES + length), length)));
        }
        self.fill(PREFIX_BYTES);
        let Some(length) = self.length(&self.partial)? else {
            return Ok(None);
        };
        let kept = if length > self.max_message_bytes() {
            BEGIN_BYTES
        } else {
            length
        };
        self.fill(PREFIX_BYTES + kept);
        if self.partial.len() < PREFIX_BYTES + kept {
            return Ok(None);
        }
        self.skipped = length - kept;
        Ok(Some((std::mem::take(&mut self.partial).into(), length)))
    }

    /// Moves bytes to `partial` until it has this many.
    fn fill(&mut self, wanted: usize) {
        let moved = wanted.saturating_sub(self.partial.len()).min(self.unread.len());
        self.partial.extend_from_slice(&self.unread[..moved]);
        self.unread.advance(moved);
    }

    /// The length of the message that begins with these bytes. `None`: they are too few.
    fn length(&self, begin: &[u8]) -> Result<Option<usize>, Status> {
        let Some([_, length @ ..]) = begin.first_chunk::<PREFIX_BYTES>() else {
            return Ok(None);
        };
        let length = u32::from_be_bytes(*length) as usize;
        if length > self.max_bytes {
            self.check_length(length)?;
        }
        Ok(Some(length))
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
