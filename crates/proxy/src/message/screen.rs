//! Validates and filters a caller's bytes before hyper parses them, one request at a time.
//!
//! hyper alone would not do: it drops a `Content-Length` beside `Transfer-Encoding` without a word,
//! refuses a query with a quote, and gives no reason for a refusal. So each head is
//! [judged](super::head) and [divided](super::division) here. In place of a refused head, hyper
//! gets a request without a body, which the proxy answers with the refusal.

use bytes::{Buf, BytesMut};

use crate::limits::{MAX_HEAD_BYTES, MAX_HEADERS};
use crate::message::chunks::Body;
use crate::message::division::{HeadStart, divide};
use crate::message::head;
use crate::message::pages::Door;
use crate::problem::{Kind, Problem};

const STAND_IN: &[u8] = b"GET / HTTP/1.1\r\nconnection: close\r\n\r\n";

#[derive(Debug, Default)]
pub(crate) struct Screen {
    /// What the caller has sent, and hyper has not got.
    input: BytesMut,
    /// So many bytes of an incomplete head are known not to have its end.
    searched: usize,
    /// What hyper has not got of its part of the current head.
    head: Vec<u8>,
    body: Body,
    has_refused: bool,
}

impl Screen {
    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.input.extend_from_slice(bytes);
    }

    pub(crate) fn waiting(&self) -> usize {
        self.input.len()
    }

    /// Whether hyper lacks a part of the current request.
    pub(crate) fn is_in_request(&self) -> bool {
        !self.head.is_empty() || self.body != Body::Ended
    }

    pub(crate) fn is_broken(&self) -> bool {
        self.body == Body::Broken
    }

    /// Whether the caller may have sent bytes that nobody will read.
    pub(crate) fn leaves_input(&self) -> bool {
        self.has_refused || self.is_in_request() || !self.input.is_empty()
    }

    /// Begins the next request, if its head is complete. The request before must have ended.
    pub(crate) fn next_request(&mut self, door: Door<'_>) -> Option<Result<HeadStart, Problem>> {
        if self.has_refused {
            return None;
        }
        let result = self.judge_head(door).transpose()?;
        if result.is_err() {
            self.refuse();
        }
        Some(result)
    }

    /// Replaces the incomplete or refused head by the last request of the connection.
    pub(crate) fn refuse(&mut self) {
        *self = Self {
            head: STAND_IN.into(),
            has_refused: true,
            ..Self::default()
        };
    }

    /// Gives `put` the waiting bytes of the current request, at most `room`. Returns their number.
    pub(crate) fn take(&mut self, room: usize, mut put: impl FnMut(&[u8])) -> usize {
        let of_head = self.head.len().min(room);
        put(&self.head[..of_head]);
        self.head.drain(..of_head);
        let of_body = self
            .body
            .follow(&self.input[..self.input.len().min(room - of_head)]);
        put(&self.input[..of_body]);
        self.input.advance(of_body);
        of_head + of_body
    }

    /// As [`Screen::push`] and [`Screen::take`] while no bytes wait, but the body is not copied.
    /// Returns how many of the bytes belong to it.
    pub(crate) fn pass(&mut self, bytes: &[u8]) -> usize {
        let taken = self.body.follow(bytes);
        self.push(&bytes[taken..]);
        taken
    }

    fn judge_head(&mut self, door: Door<'_>) -> Result<Option<HeadStart>, Problem> {
        // Some callers send an empty line after a body.
        let blank = self
            .input
            .iter()
            .take_while(|byte| b"\r\n".contains(byte))
            .count();
        self.input.advance(blank);
        // A handshake of TLS has no empty line for which to wait.
        if self.input.first().is_some_and(|first| !head::is_token(*first)) {
            return Err(head::not_http());
        }
        let Some(length) = self.head_length()? else {
            return Ok(None);
        };
        let mut room = [httparse::EMPTY_HEADER; MAX_HEADERS];
        let head = head::judge(&self.input[..length], &mut room)?;
        let mut start = divide(&head, length, door.origin, door.own_headers, &mut self.head)?;
        door.check(&head, start.is_absolute)?;
        // A caller that names the host has signed the request for it, or keeps its cookies for it.
        if door.has_fallback && !start.is_absolute {
            start.original = Some(self.input[..length].into());
        }
        (self.searched, self.body) = (0, head.body);
        self.input.advance(length);
        Ok(Some(start))
    }

    fn head_length(&mut self) -> Result<Option<usize>, Problem> {
        let input = &self.input[..MAX_HEAD_BYTES.min(self.input.len())];
        let mut ends = memchr::memchr_iter(b'\n', &input[self.searched..]).map(|at| self.searched + at + 1);
        let length = ends.find(|end| matches!(input[..*end], [.., b'\n', b'\n'] | [.., b'\n', b'\r', b'\n']));
        if length.is_none() && input.len() == MAX_HEAD_BYTES {
            let kib = MAX_HEAD_BYTES / 1024;
            return Err(Kind::HeadTooLarge.because(format!("the head of the request has over {kib} KiB")));
        }
        self.searched = input.len();
        Ok(length)
    }
}
