//! A connection to the upstream, as hyper gets it.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::message::splice::Splice;

pub(crate) struct Socket<S> {
    pub(crate) stream: S,
    pub(crate) output: Arc<Mutex<Output>>,
}

/// What the socket has to write.
#[derive(Default)]
pub(crate) struct Output {
    splice: Splice,
    /// Whether hyper has bytes that the socket has not taken.
    is_pending: bool,
    /// Whether hyper runs, and so may have bytes that the socket has not seen.
    pub(crate) is_polled: bool,
}

impl Output {
    /// A request follows. `start` takes the place of the first `replaced` bytes that hyper writes.
    pub(crate) fn expect(&mut self, replaced: usize, start: &[u8]) {
        self.splice.replace(replaced, start);
    }

    /// Whether the next bytes of hyper will be those of a new request. hyper itself takes one while
    /// it still has the end of an upload, if the response has come early.
    pub(crate) fn is_written(&self) -> bool {
        !self.is_pending && !self.is_polled && self.splice.waiting() == 0
    }
}

/// An upstream can answer during an upload, and close. hyper would give up at the failed write,
/// although the response has arrived. So the write waits, and the read finds the end.
fn unless_failed<T>(result: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
    match result {
        Poll::Ready(Err(_)) => Poll::Pending,
        result => result,
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Socket<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Poll::Ready(match ready!(Pin::new(&mut self.stream).poll_read(cx, buffer)) {
            // Many servers close without TLS's `close_notify`. A length or chunks still show a cut.
            // A body with neither counts as complete, as it does for curl.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
            result => result,
        })
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Socket<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let Self { stream, output } = self.get_mut();
        let mut output = output.lock();
        output.is_pending = true;
        unless_failed(
            output
                .splice
                .poll_write(bytes, |bytes| Pin::new(&mut *stream).poll_write(cx, bytes)),
        )
    }

    /// hyper calls this whenever its buffer is empty.
    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { stream, output } = self.get_mut();
        let mut output = output.lock();
        // The start of a head waits until hyper has begun its request.
        if output.is_pending {
            ready!(unless_failed(
                output
                    .splice
                    .poll_drain(|bytes| Pin::new(&mut *stream).poll_write(cx, bytes))
            ))?;
            ready!(unless_failed(Pin::new(stream).poll_flush(cx)))?;
            output.is_pending = false;
        }
        Poll::Ready(Ok(()))
    }

    /// An upstream that reads no more must not delay the end, so this tries only once.
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let _ = Pin::new(&mut self.stream).poll_shutdown(cx);
        Poll::Ready(Ok(()))
    }
}
