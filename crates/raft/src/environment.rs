//! The threads and network connections that a replica uses.
//!
//! A node runs in [`System`]. The simulation (`tests/simulation`) has its own environment, in which
//! threads, network and clocks are simulated, so that a seed determines every run.

mod dns_cache;
pub(crate) mod inbound;
mod isolated;
mod peer_port;
mod secure;

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, OnceLock, Weak};
use std::task::{Context, Poll};
use std::thread::JoinHandle;
use std::time::Duration;

use futures::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::transport::server::Connected;
use tonic::transport::{Channel, Endpoint};

use brama_tls::Identity;

use self::inbound::CountedConnection;
pub use self::isolated::Isolated;
pub use self::peer_port::MAX_PORT_DESCRIPTORS;
pub use self::secure::SecureSystem;
pub use crate::storage::log_store::{LogWriter, WriteGroup};
use crate::storage::threads::{SystemThreads, Threads};

/// The first bytes of an HTTP/2 connection.
const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// A connection that has not sent them by then is closed.
const PREFACE_TIMEOUT: Duration = Duration::from_secs(5);
const PREFACE_POLL: Duration = Duration::from_millis(10);

/// A boxed future.
pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// New connections from other nodes.
pub type Incoming = Pin<Box<dyn Stream<Item = io::Result<PeerStream>> + Send>>;

/// The machine that a replica runs on. By default, it has the threads of the operating system.
pub trait Environment: Send + Sync + 'static {
    /// Does work that may block, on another thread. If the process ends, it may never be done.
    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        SystemThreads.spawn_blocking(work);
    }

    /// Runs the writer of a log. Returns its thread, if that has to be joined at the end.
    ///
    /// # Errors
    /// When no thread can be created.
    fn spawn_log_writer(&self, writer: LogWriter) -> io::Result<Option<JoinHandle<()>>> {
        SystemThreads.spawn_log_writer(writer)
    }

    /// Listens for other nodes.
    fn listen(&self, address: SocketAddr) -> BoxFuture<io::Result<Incoming>>;

    /// A channel to another node. It connects with the first request.
    fn connect(&self, endpoint: Endpoint) -> Channel;

    /// Whether nodes prove who they are. If so, channels to known nodes are made with
    /// [`Environment::connect_to`].
    fn authenticates_nodes(&self) -> bool {
        false
    }

    /// A channel to the node with this id. Another node at this address is refused.
    fn connect_to(&self, node: u64, endpoint: Endpoint) -> Channel {
        let _ = node;
        self.connect(endpoint)
    }
}

/// An environment, as storage sees it.
pub(crate) struct ThreadsOf(pub(crate) Arc<dyn Environment>);

impl Threads for ThreadsOf {
    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        self.0.spawn_blocking(work);
    }

    fn spawn_log_writer(&self, writer: LogWriter) -> io::Result<Option<JoinHandle<()>>> {
        self.0.spawn_log_writer(writer)
    }
}

/// The threads and TCP connections of the operating system.
#[derive(Clone, Copy, Debug, Default)]
pub struct System;

impl Environment for System {
    fn listen(&self, address: SocketAddr) -> BoxFuture<io::Result<Incoming>> {
        LimitedSystem(MAX_PORT_DESCRIPTORS).listen(address)
    }

    fn connect(&self, endpoint: Endpoint) -> Channel {
        endpoint.connect_with_connector_lazy(dns_cache::connector(&endpoint))
    }
}

/// As [`System`], with this number of file descriptors for the port for nodes.
#[derive(Clone, Copy, Debug)]
pub struct LimitedSystem(pub usize);

impl Environment for LimitedSystem {
    fn listen(&self, address: SocketAddr) -> BoxFuture<io::Result<Incoming>> {
        Box::pin(peer_port::listen(address, self.0, |stream, permits| {
            Box::pin(accept_http2(stream, permits))
        }))
    }

    fn connect(&self, endpoint: Endpoint) -> Channel {
        System.connect(endpoint)
    }
}

/// Accepts a connection once it has begun to speak HTTP/2, if the limit allows it. Keepalive pings
/// detect connections that become silent later, but not those that never send anything.
async fn accept_http2(
    stream: io::Result<TcpStream>,
    permits: Arc<Semaphore>,
) -> Option<io::Result<PeerStream>> {
    let stream = match stream {
        Ok(stream) => stream,
        Err(error) => return Some(Err(error)),
    };
    let preface = async {
        let mut begin = [0; PREFACE.len()];
        loop {
            let length = stream.peek(&mut begin).await.ok()?;
            if length == begin.len() {
                return (begin == *PREFACE).then_some(());
            }
            if length == 0 || !PREFACE.starts_with(&begin[..length]) {
                return None;
            }
            // Peeked bytes stay in the buffer, so without a pause this would be a busy loop.
            tokio::time::sleep(PREFACE_POLL).await;
        }
    };
    tokio::time::timeout(PREFACE_TIMEOUT, preface).await.ok()??;
    let permit = permits.try_acquire_owned().ok()?;
    Some(Ok(PeerStream {
        _permit: Some(permit),
        ..PeerStream::new(stream)
    }))
}

/// A connection from another node.
pub struct PeerStream {
    stream: Box<dyn Duplex>,
    certificate: Option<Arc<Identity>>,
    counted: Arc<OnceLock<CountedConnection>>,
    /// Counts towards the limit of the port. `None` in the simulation.
    _permit: Option<OwnedSemaphorePermit>,
}

/// What a request knows about its connection.
#[derive(Clone, Debug)]
pub struct PeerConnection {
    /// To whom its certificate belongs. `None`: it has none, because it is not encrypted.
    pub(crate) certificate: Option<Arc<Identity>>,
    counted: Weak<OnceLock<CountedConnection>>,
}

impl PeerConnection {
    /// Keeps the result of `count` until the connection closes. Only the first call has an effect.
    pub(crate) fn count_once(&self, count: impl FnOnce() -> CountedConnection) {
        if let Some(counted) = self.counted.upgrade() {
            counted.get_or_init(count);
        }
    }
}

trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

impl PeerStream {
    /// Wraps any bidirectional stream.
    pub fn new(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> Self {
        Self {
            stream: Box::new(stream),
            certificate: None,
            counted: Arc::default(),
            _permit: None,
        }
    }
}

impl Connected for PeerStream {
    type ConnectInfo = PeerConnection;

    fn connect_info(&self) -> PeerConnection {
        PeerConnection {
            certificate: self.certificate.clone(),
            counted: Arc::downgrade(&self.counted),
        }
    }
}

impl AsyncRead for PeerStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for PeerStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use futures::StreamExt as _;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn connections_without_the_http2_preface_are_closed() {
        let free = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = free.local_addr().unwrap();
        drop(free);
        let mut incoming = System.listen(address).await.unwrap();
        let server = tokio::spawn(async move {
            let mut admitted = Vec::new();
            while let Some(stream) = incoming.next().await {
                admitted.push(stream.unwrap());
            }
        });
        let shut_out = async |says: &[u8]| {
            let mut stream = TcpStream::connect(address).await.unwrap();
            stream.write_all(says).await.unwrap();
            // The connection is closed or reset.
            let ended = stream.read_u8();
            tokio::time::timeout(6 * PREFACE_TIMEOUT, ended)
                .await
                .is_ok_and(|read| read.is_err())
        };
        let mut whole = TcpStream::connect(address).await.unwrap();
        whole.write_all(PREFACE).await.unwrap();
        let mut slow = TcpStream::connect(address).await.unwrap();
        slow.write_all(&PREFACE[..5]).await.unwrap();
        let (silent, partly, other) = tokio::join!(
            shut_out(b""),
            shut_out(&PREFACE[..23]),
            shut_out(b"GET / HTTP/1.1\r\n\r\n")
        );
        assert!(silent && partly && other, "{silent} {partly} {other}");
        // The incomplete connection was closed after the timeout, and the complete one is open.
        assert!(slow.read_u8().await.is_err());
        let quiet = tokio::time::timeout(Duration::from_millis(100), whole.read_u8()).await;
        assert!(quiet.is_err(), "it was closed: {quiet:?}");
        server.abort();
    }
}
