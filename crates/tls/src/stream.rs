//! A TCP connection with or without encryption.

use tokio::net::TcpStream;
use tokio_rustls::TlsStream;
use tokio_util::either::Either;
pub use tokio_util::either::Either::{Left as Plain, Right as Tls};

/// A TCP connection: [`Plain`] or [`Tls`]. The latter is boxed, because it is far larger.
pub type Stream = Either<TcpStream, Box<TlsStream<TcpStream>>>;

/// The socket below a stream.
pub fn tcp_of(stream: &Stream) -> &TcpStream {
    match stream {
        Plain(stream) => stream,
        Tls(stream) => stream.get_ref().0,
    }
}
