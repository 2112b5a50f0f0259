//! A TLS connection that fails when the upstream asks to renegotiate.
//!
//! Some servers ask for a client certificate in this way, after they have read the path. rustls
//! only queues a warning for them, so both sides would wait until the call's timeout.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use rustls::ProtocolVersion;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

pub(super) struct Encrypted(pub(super) TlsStream<TcpStream>);

#[derive(Debug, thiserror::Error)]
#[error(
    "the upstream has asked to renegotiate TLS, which the proxy does not support; \
     it must ask for a client certificate in the first handshake"
)]
pub(super) struct Renegotiation;

impl AsyncRead for Encrypted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let had_output = self.0.get_ref().1.wants_write();
        let result = Pin::new(&mut self.0).poll_read(cx, buffer);
        // In TLS 1.2, nothing else makes a read without an error produce output.
        let tls = self.0.get_ref().1;
        let has_refused =
            !had_output && tls.wants_write() && tls.protocol_version() == Some(ProtocolVersion::TLSv1_2);
        match result {
            Poll::Pending if has_refused => Poll::Ready(Err(io::Error::other(Renegotiation))),
            result => result,
        }
    }
}

impl AsyncWrite for Encrypted {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
