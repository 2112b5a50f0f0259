//! Sends a stream of messages as server-sent events.
//!
//! ```text
//! id: CURSOR               a browser sends it back as Last-Event-ID when it reconnects
//! event: progress          the kind of message; left out for events of circuits
//! data: {"cursor": ..}     the message
//! ```

use std::convert::Infallible;
use std::time::Duration;

use axum::body::Body;
use axum::http::HeaderName;
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse as _, Response};
use bytes::{Buf as _, BytesMut};
use http_body_util::BodyExt as _;
use prost::Message as _;
use tonic::{Code, Status};

use brama_proto::json::MessageType;
use brama_proto::v1;
use v1::watch_response::Message;

use super::call::PREFIX_BYTES;
use super::route::Route;
use crate::errors::problem::Problem;

/// A quiet stream gets a comment after this time, because proxies close idle connections.
const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// Responds with the messages in the body of a gRPC response.
pub(super) fn respond(route: &Route, body: Body) -> Response {
    let messages = Messages {
        message_type: route.output,
        has_events: !route.is_of_fleet(),
        body,
        received: BytesMut::new(),
        has_ended: false,
    };
    let events = futures::stream::unfold(messages, |mut messages| async move {
        let event = messages.next().await?;
        Some((Ok::<_, Infallible>(event), messages))
    });
    // nginx would collect events until its buffer is full.
    let unbuffered = [(HeaderName::from_static("x-accel-buffering"), "no")];
    let events = Sse::new(events).keep_alive(KeepAlive::new().interval(KEEP_ALIVE));
    (unbuffered, events).into_response()
}

struct Messages {
    message_type: &'static MessageType,
    /// Whether the messages have a cursor and a kind.
    has_events: bool,
    body: Body,
    /// Bytes that are not a whole message yet.
    received: BytesMut,
    has_ended: bool,
}

impl Messages {
    async fn next(&mut self) -> Option<Event> {
        loop {
            if let Some(message) = self.take_message() {
                return self.event(&message);
            }
            if self.has_ended {
                return None;
            }
            let frame = self.body.frame().await?.ok()?;
            match frame.into_data() {
                Ok(data) => self.received.extend_from_slice(&data),
                Err(frame) => {
                    self.has_ended = true;
                    let status = frame.trailers_ref().and_then(Status::from_header_map)?;
                    return (status.code() != Code::Ok).then(|| {
                        let problem = Problem::from(status).json();
                        Event::default().event("problem").data(problem.to_string())
                    });
                }
            }
        }
    }

    fn take_message(&mut self) -> Option<BytesMut> {
        let length = self.received.get(1..PREFIX_BYTES)?.try_into().ok()?;
        let length = u32::from_be_bytes(length) as usize;
        if self.received.len() < PREFIX_BYTES + length {
            return None;
        }
        self.received.advance(PREFIX_BYTES);
        Some(self.received.split_to(length))
    }

    /// `None` ends the stream: the message is not one of this protocol, which would be a bug.
    fn event(&self, message: &[u8]) -> Option<Event> {
        let mut json = Vec::with_capacity(2 * message.len());
        self.message_type.write(message, &mut json).ok()?;
        let mut event = Event::default().data(String::from_utf8(json).ok()?);
        if !self.has_events {
            return Some(event);
        }
        // Each message of a stream of events can be read as this type.
        let kind = v1::WatchResponse::decode(message).ok()?;
        if !kind.cursor.is_empty() {
            event = event.id(kind.cursor);
        }
        Some(match kind.message? {
            Message::Event(_) => event,
            Message::Progress(_) => event.event("progress"),
            Message::Snapshot(_) => event.event("snapshot"),
            Message::Synced(_) => event.event("synced"),
        })
    }
}
