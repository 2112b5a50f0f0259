//! A connection to the upstream, as hyper gets it.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::message::splice::Splice;

pub(super) struct Socket<S> {
    pub(super) stream: S,
    pub(super) splice: Arc<Mutex<Splice>>,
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
            // Many servers close without TLS's farewell. The framing of HTTP still shows a cut.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
            result => result,
        })
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Socket<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let Self { stream, splice } = self.get_mut();
        let write = |parts: &[IoSlice<'_>]| Pin::new(&mut *stream).poll_write_vectored(cx, parts);
        unless_failed(splice.lock().poll_write(parts, write))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        unless_failed(Pin::new(&mut self.stream).poll_flush(cx))
    }

    /// An upstream that reads no more must not delay the end, so this tries only once.
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let _ = Pin::new(&mut self.stream).poll_shutdown(cx);
        Poll::Ready(Ok(()))
    }
}
