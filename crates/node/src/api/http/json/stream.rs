//! Sends a stream of messages as server-sent events, or as a file.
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
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse as _, Response};
use bytes::{Buf as _, BytesMut};
use futures::{Stream, StreamExt as _};
use http_body_util::BodyExt as _;
use prost::Message as _;
use tonic::{Code, Status};

use brama_proto::json::MessageType;
use brama_proto::v1;
use brama_server::problem::Problem;
use v1::watch_response::Message;

use super::call::PREFIX_BYTES;
use super::route::Route;

/// A quiet stream gets a comment after this time, because proxies close idle connections.
const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// Responds with the messages in the body of a gRPC response.
pub(super) fn respond(route: &Route, body: Body) -> Response {
    let (message_type, has_events) = (route.output, !route.is_of_fleet());
    let events = messages(body).scan((), move |(), message| {
        let event = match message {
            Ok(message) => event(message_type, has_events, &message),
            Err(status) => Some(
                Event::default()
                    .event("problem")
                    .data(Problem::from(status).json().to_string()),
            ),
        };
        std::future::ready(event.map(Ok::<_, Infallible>))
    });
    // nginx would collect events until its buffer is full.
    let unbuffered = [(HeaderName::from_static("x-accel-buffering"), "no")];
    let events = Sse::new(events).keep_alive(KeepAlive::new().interval(KEEP_ALIVE));
    (unbuffered, events).into_response()
}

/// Responds with the data in a stream of [`v1::BackupChunk`]. An error aborts the response.
pub(super) fn respond_with_file(body: Body) -> Response {
    let data = messages(body).map(|message| {
        let chunk = v1::BackupChunk::decode(message?);
        chunk
            .map(|chunk| chunk.data)
            .map_err(|error| Status::internal(error.to_string()))
    });
    let headers = [
        (CONTENT_TYPE, "application/octet-stream"),
        (CACHE_CONTROL, "no-store"),
    ];
    (headers, Body::from_stream(data)).into_response()
}

/// The messages in the body of a gRPC response. An error is the last item.
fn messages(body: Body) -> impl Stream<Item = Result<BytesMut, Status>> {
    let messages = Messages {
        body,
        received: BytesMut::new(),
        has_ended: false,
    };
    futures::stream::unfold(messages, async |mut messages| {
        Some((messages.next().await?, messages))
    })
}

struct Messages {
    body: Body,
    /// Bytes that are not a whole message yet.
    received: BytesMut,
    has_ended: bool,
}

impl Messages {
    async fn next(&mut self) -> Option<Result<BytesMut, Status>> {
        loop {
            if let Some(message) = self.take_message() {
                return Some(Ok(message));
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
                    return (status.code() != Code::Ok).then_some(Err(status));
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
}

/// `has_events`: the message has a cursor and a kind.
/// `None` ends the stream: the message is not one of this protocol, which would be a bug.
fn event(message_type: &MessageType, has_events: bool, message: &[u8]) -> Option<Event> {
    let mut json = Vec::with_capacity(2 * message.len());
    message_type.write(message, &mut json).ok()?;
    let mut event = Event::default().data(String::from_utf8(json).ok()?);
    if !has_events {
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
