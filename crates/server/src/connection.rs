//! One client connection. It ends when its client is [idle], or the node stops.

pub(crate) mod eviction;
pub(crate) mod graceful;
pub(crate) mod idle;
pub(crate) mod precedence;
pub(crate) mod protocol;
pub(crate) mod spare;
pub(crate) mod write_coalescing;

use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use brama_tls::{Identity, Stream, tcp_of};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use self::idle::{Exchanges, IdleTimers};
use self::protocol::DetectedProtocol;
use self::spare::Spare;
use crate::Remote;
use crate::connection_limit::ConnectionSlot;

/// The most bytes of one read with HTTP/1.1. After a read of 8 KiB, hyper doubles its buffer, up to
/// 400 KiB. A stream would keep that buffer for as long as it lasts.
const MAX_HTTP1_READ: usize = 8 * 1024 - 1;

/// The time in which the client of an evicted connection must confirm its end: usually, and while a
/// new connection waits for its slot.
const GOODBYE_TIMEOUT: Duration = Duration::from_secs(1);
const AWAITED_GOODBYE_TIMEOUT: Duration = Duration::from_millis(50);
/// The time in which it must read the rest of a response.
const LAST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// A client connection. Dropping it frees its slot.
pub struct Connection {
    stream: Stream,
    exchanges: Arc<Exchanges>,
    /// `None` for HTTP/2.
    timers: Option<Box<IdleTimers>>,
    protocol: DetectedProtocol,
    /// A flush does not count, because hyper flushes while it waits for the first bytes.
    has_written: bool,
    cut: Pin<Box<WaitForCancellationFutureOwned>>,
    slot: ConnectionSlot,
    /// Set after its eviction: the end of the time for its last response, and its next deadline.
    eviction: Option<(Instant, Pin<Box<Sleep>>)>,
    address: IpAddr,
    identity: Option<Identity>,
}

impl Connection {
    pub(crate) fn new(
        stream: Stream,
        slot: ConnectionSlot,
        cut: &CancellationToken,
        from: IpAddr,
        identity: Option<Identity>,
    ) -> Self {
        // Otherwise a response can wait 40 ms for the client's delayed acknowledgement. If this
        // fails, the client has disconnected already, and the first read reports that.
        if let Err(error) = tcp_of(&stream).set_nodelay(true) {
            tracing::debug!(%error, "cannot set TCP_NODELAY");
        }
        Self {
            stream,
            exchanges: Arc::new(Exchanges::new()),
            timers: None,
            protocol: DetectedProtocol::Undetermined(0),
            has_written: false,
            cut: Box::pin(cut.clone().cancelled_owned()),
            slot,
            eviction: None,
            address: from.to_canonical(),
            identity,
        }
    }

    /// The other end. Only the first call gets its identity.
    pub(crate) fn take_remote(&mut self) -> Remote {
        Remote {
            address: self.address,
            identity: self.identity.take(),
            is_encrypted: matches!(self.stream, brama_tls::Tls(_)),
        }
    }

    /// Set if the connection is beyond the limit.
    pub(crate) fn spare(&self) -> Option<Arc<Spare>> {
        self.slot.spare.clone()
    }

    /// The service of the connection must count its requests in this.
    pub(crate) fn exchanges(&self) -> &Arc<Exchanges> {
        &self.exchanges
    }

    /// Starts the timers.
    pub(crate) fn close_when_idle(&mut self, idle_timeout: Duration) {
        self.timers = Some(Box::new(IdleTimers::new(self.exchanges.clone(), idle_timeout)));
    }

    /// Reads from the stream, at most [`MAX_HTTP1_READ`] bytes unless the protocol is HTTP/2.
    fn poll_read_part(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.protocol == DetectedProtocol::Http2 {
            return Pin::new(&mut self.stream).poll_read(cx, buf);
        }
        let mut part = ReadBuf::new(buf.initialize_unfilled_to(buf.remaining().min(MAX_HTTP1_READ)));
        ready!(Pin::new(&mut self.stream).poll_read(cx, &mut part))?;
        let read = part.filled().len();
        buf.advance(read);
        Poll::Ready(Ok(()))
    }

    /// The client has sent these bytes, or closed its side if there are none.
    fn on_read(&mut self, bytes: &[u8]) {
        self.exchanges.stay_open();
        if let Some(timers) = &mut self.timers {
            timers.on_read();
            self.protocol = self.protocol.after(bytes);
            if self.protocol == DetectedProtocol::Http2 {
                self.timers = None;
            }
        }
    }

    /// Returns the result of a write, or an error if the client has read nothing for too long.
    fn on_write<T>(&mut self, written: Poll<io::Result<T>>, cx: &mut Context<'_>) -> Poll<io::Result<T>> {
        let Some(timers) = &mut self.timers else {
            return written;
        };
        if timers.begins_to_expect_reads() {
            limit_unread_time(tcp_of(&self.stream));
        }
        if written.is_ready() {
            timers.on_write(cx);
            return written;
        }
        ready!(timers.poll_write_timeout(cx));
        Poll::Ready(Err(self.time_out()))
    }

    /// Called when there is nothing to read. Ready if the connection is evicted, and its time to
    /// [close gracefully](graceful) is over.
    fn poll_eviction(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.exchanges.poll_eviction(cx) && self.eviction.is_none() {
            let time = match self.slot.evict() {
                true => GOODBYE_TIMEOUT,
                false => AWAITED_GOODBYE_TIMEOUT,
            };
            self.eviction = Some((Instant::now() + LAST_RESPONSE_TIMEOUT, Box::pin(sleep(time))));
        }
        let Some((latest, timer)) = &mut self.eviction else {
            return Poll::Pending;
        };
        ready!(timer.as_mut().poll(cx));
        if self.exchanges.may_be_responding() {
            timer.as_mut().reset(*latest);
        }
        timer.as_mut().poll(cx)
    }

    fn time_out(&mut self) -> io::Error {
        self.timers = None;
        self.slot.record_timeout();
        let text = "the client sent no request, or read no response, in time";
        io::Error::new(io::ErrorKind::TimedOut, text)
    }
}

/// Lets the operating system end a connection whose client takes nothing. Without this, heartbeats
/// need hours to fill the send buffer. Other systems than Linux wait for that.
fn limit_unread_time(socket: &tokio::net::TcpStream) {
    #[cfg(target_os = "linux")]
    if let Err(error) =
        socket2::SockRef::from(socket).set_tcp_user_timeout(Some(super::backpressure::UNREAD_TIMEOUT))
    {
        tracing::debug!(%error, "cannot set TCP_USER_TIMEOUT");
    }
    #[cfg(not(target_os = "linux"))]
    let _ = socket;
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        if let Poll::Ready(done) = self.poll_read_part(cx, buf) {
            self.on_read(&buf.filled()[before..]);
            return Poll::Ready(done);
        }
        if self.cut.as_mut().poll(cx).is_ready() {
            let text = "this node is stopping";
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, text)));
        }
        if self.poll_eviction(cx).is_ready() {
            let text = "the node is full, and this connection has been idle for longest";
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, text)));
        }
        let Some(timers) = &mut self.timers else {
            return Poll::Pending;
        };
        ready!(timers.poll_read_timeout(cx));
        Poll::Ready(Err(self.time_out()))
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.has_written = true;
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.on_write(written, cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.has_written = true;
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, bytes);
        self.on_write(written, cx)
    }

    /// h2 asks before its first write which messages to copy into its buffer: those under 256 bytes
    /// if writes are vectored, and else those under 1 KiB. Each larger one costs a system call, and
    /// the status of a circuit is between the two. Later it asks how to write a large message.
    fn is_write_vectored(&self) -> bool {
        (self.has_written || self.protocol != DetectedProtocol::Http2) && self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        self.on_write(flushed, cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.stream).poll_shutdown(cx))?;
        // A client of HTTP/2 confirms what it reads. A closed socket would answer that with a
        // reset, which discards the rest of the response. So wait until the client has closed.
        let is_http2 = self.protocol == DetectedProtocol::Http2;
        let mut is_read = is_http2 && self.exchanges.is_evicted() && self.exchanges.may_be_responding();
        let mut ignored = [0; 1024];
        while is_read {
            let mut sent = ReadBuf::new(&mut ignored);
            is_read = ready!(self.as_mut().poll_read(cx, &mut sent)).is_ok() && !sent.filled().is_empty();
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests;
