//! The connection of a caller, as hyper gets it.
//!
//! A caller that leaves and one that closes only its own direction both end the input. Only a write
//! tells them apart, because the first answers it with a reset. So when the input ends before the
//! response, the socket sends the byte with which every response begins. During a response, the
//! next piece is that write. If none comes soon, the caller counts as gone.
//!
//! A request can go on after its caller has left. hyper then reads nothing, and writes to nobody.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::ReadHalf;
use tokio::time::Instant;

use crate::caller::Current;
use crate::caller::state::{Phase, State};
use crate::limits::MAX_HEAD_BYTES;
use crate::message::division::HeadStart;
use crate::message::pages::Door;
use crate::problem::Problem;

pub(super) struct Socket<'a> {
    pub(super) reader: ReadHalf<'a>,
    pub(super) stream: &'a TcpStream,
    pub(super) state: &'a Mutex<State>,
    pub(super) current: &'a Current,
}

impl Socket<'_> {
    /// Lets the screen judge the next head by the newest settings.
    fn next_request(&self, state: &mut State) -> Option<Result<HeadStart, Problem>> {
        if state.screen.waiting() == 0 {
            return None;
        }
        let newest = self.current.load();
        if !Arc::ptr_eq(&newest, &state.shared) {
            (state.shared, state.own_link) = (newest.clone(), None);
        }
        let settings = &newest.settings;
        state.screen.next_request(Door {
            origin: &settings.upstream,
            own_headers: &settings.headers,
            has_fallback: settings.fallback.is_some(),
            aliases: (!settings.allows_remote).then_some(&settings.allowed_hosts),
            allows_pages: settings.allows_web_pages,
        })
    }

    /// Gives hyper the next bytes of the current request.
    fn poll_request(
        &mut self,
        state: &mut State,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut taken = state
            .screen
            .take(buffer.remaining(), |bytes| buffer.put_slice(bytes));
        if taken == 0 && !state.screen.is_broken() {
            let start = buffer.filled().len();
            state.awaits_caller = true;
            ready!(Pin::new(&mut self.reader).poll_read(cx, buffer))?;
            if buffer.filled().len() == start {
                state.has_input_ended = true;
                return Poll::Ready(Ok(()));
            }
            state.awaits_caller = false;
            taken = state.screen.pass(&buffer.filled()[start..]);
            buffer.set_filled(start + taken);
        }
        if taken == 0 {
            return Poll::Ready(Err(io::ErrorKind::InvalidData.into()));
        }
        let now = Instant::now();
        (state.moved_at, state.received_at) = (now, (!state.screen.is_in_request()).then_some(now));
        Poll::Ready(Ok(()))
    }

    /// Reads bytes for the screen, through the free part of `buffer`.
    fn poll_ahead(
        &mut self,
        state: &mut State,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let start = buffer.filled().len();
        ready!(Pin::new(&mut self.reader).poll_read(cx, buffer))?;
        state.has_input_ended = buffer.filled().len() == start;
        state.screen.push(&buffer.filled()[start..]);
        buffer.set_filled(start);
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for Socket<'_> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let state = &mut *this.state.lock();
        if state.is_reset || state.left_at.is_some() {
            return Poll::Pending;
        }
        while !state.screen.is_in_request() {
            if state.is_between_requests() {
                if let Some(verdict) = this.next_request(state) {
                    state.begin(verdict, Instant::now());
                    break;
                }
                if state.has_input_ended {
                    return Poll::Ready(Ok(()));
                }
                if state.screen.waiting() > 0 {
                    state.head_began.get_or_insert_with(Instant::now);
                }
                ready!(this.poll_ahead(state, cx, buffer))?;
                continue;
            }
            // hyper reads during a response to see whether the caller leaves.
            state.has_deferred_input = state.has_input_ended || state.screen.waiting() > 0;
            if state.has_input_ended || state.screen.waiting() >= MAX_HEAD_BYTES {
                return Poll::Pending;
            }
            if ready!(this.poll_ahead(state, cx, buffer)).is_err() {
                state.is_reset = true;
                return Poll::Pending;
            }
            match state.phase {
                _ if !state.has_input_ended => {}
                Phase::Waiting if !state.has_output => state.splice.replace(1, b"H"),
                Phase::Responding if !state.has_output => state.closed_at = Some(Instant::now()),
                _ => {}
            }
        }
        this.poll_request(state, cx, buffer)
    }
}

/// `stream`: `None` once the caller has left.
fn write(stream: Option<&TcpStream>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
    let Some(stream) = stream else {
        return Poll::Ready(Ok(bytes.len()));
    };
    loop {
        ready!(stream.poll_write_ready(cx))?;
        match stream.try_write(bytes) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            result => return Poll::Ready(result),
        }
    }
}

impl AsyncWrite for Socket<'_> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let state = &mut *self.state.lock();
        (state.has_output, state.closed_at) = (true, None);
        let stream = state.left_at.is_none().then_some(self.stream);
        let written = ready!(state.splice.poll_write(bytes, |bytes| write(stream, cx, bytes)));
        state.moved_at = Instant::now();
        Poll::Ready(written)
    }

    /// hyper calls this whenever its buffer is empty.
    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let state = &mut *self.state.lock();
        let stream = state.left_at.is_none().then_some(self.stream);
        ready!(state.splice.poll_drain(|bytes| write(stream, cx, bytes)))?;
        state.has_output = false;
        let can_read = state.phase == Phase::Idle && std::mem::take(&mut state.has_deferred_input);
        if std::mem::take(&mut state.awaits_flush) || can_read {
            cx.waker().wake_by_ref();
        }
        Poll::Ready(Ok(()))
    }

    /// The owner of the connection decides how it is closed.
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_flush(cx)
    }
}
