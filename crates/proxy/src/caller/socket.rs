//! The connection of a caller, as hyper gets it.
//!
//! A caller that leaves and one that closes only its own direction both end the input. Only a write
//! tells them apart, because the first answers it with a reset. So when the input ends before the
//! response, the socket sends the byte with which every response begins. During a response, the
//! next piece is that write. If none comes soon, the caller counts as gone.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::ReadHalf;
use tokio::time::Instant;

use crate::caller::state::{Phase, State};
use crate::limits::{MAX_HEAD_BYTES, UNSURE_END};
use crate::message::origin::Origin;

pub(super) struct Socket<'a> {
    pub(super) reader: ReadHalf<'a>,
    pub(super) stream: &'a TcpStream,
    pub(super) state: &'a Mutex<State>,
    pub(super) origin: &'a Origin,
}

impl Socket<'_> {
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
        let now = Some(Instant::now());
        (state.moved_at, state.received_at) = (now, now.filter(|_| !state.screen.is_in_request()));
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
        while !state.screen.is_in_request() {
            if state.is_between_requests() {
                if let Some(verdict) = state.screen.next_request(this.origin) {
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
            ready!(this.poll_ahead(state, cx, buffer))?;
            match state.phase {
                _ if !state.has_input_ended => {}
                Phase::Waiting if !state.has_output => state.splice.replace(1, b"H"),
                Phase::Responding if !state.has_output => state.gone_at = Some(Instant::now() + UNSURE_END),
                _ => {}
            }
        }
        this.poll_request(state, cx, buffer)
    }
}

fn write(stream: &TcpStream, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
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
        (state.has_output, state.gone_at) = (true, None);
        let written = ready!(
            state
                .splice
                .poll_write(bytes, |bytes| write(self.stream, cx, bytes))
        );
        state.moved_at = Some(Instant::now());
        Poll::Ready(written)
    }

    /// hyper calls this whenever its buffer is empty.
    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let state = &mut *self.state.lock();
        ready!(state.splice.poll_drain(|bytes| write(self.stream, cx, bytes)))?;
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
