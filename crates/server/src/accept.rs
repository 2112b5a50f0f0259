//! Listens on the client port and accepts connections, up to a limit.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use brama_tls::{Accepted, NodeTls};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, Stream, StreamExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::connection::Connection;
use crate::connection::eviction::IdleConnections;
use crate::connection::precedence::Precedence;
use crate::connection::spare::Waiting;
use crate::connection_limit::{ConnectionLimit, ConnectionSlot};

/// The delay before the next attempt when the system refuses to accept, usually because the process
/// is out of file descriptors.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// The shortest time between two warnings about rejected connections.
const WARNING_INTERVAL: Duration = Duration::from_secs(1);
/// The same for evicted ones. Their clients only connect again.
const EVICTION_WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The longest time for which a new connection waits until an idle one has closed.
const EVICTION_TIMEOUT: Duration = Duration::from_millis(100);

/// Connections that wait to be accepted. Thousands arrive when another node dies.
const BACKLOG: u32 = 4096;
/// The longest time until a client has completed the handshake of TLS.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Listens at `address`. A restarted node gets its port back at once.
///
/// # Errors
/// The error of the operating system; usually the port is in use.
pub fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() {
        TcpSocket::new_v4()?
    } else {
        TcpSocket::new_v6()?
    };
    // A new process can then listen while connections of the old one are still closing.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Accepts connections, without end. At the `limit`, a new one takes the place of an idle one. If
/// none is idle, it is refused at once, so that the client uses another node instead of waiting for
/// this one. Cancelling `cut` ends all connections.
///
/// `tls`: the certificate of this node, if connections are encrypted.
pub fn connections(
    listener: TcpListener,
    limit: Arc<ConnectionLimit>,
    cut: CancellationToken,
    tls: Option<NodeTls>,
) -> impl Stream<Item = Connection> + Send {
    let acceptor = Acceptor {
        listener,
        limit,
        cut,
        tls,
        handshakes: FuturesUnordered::new(),
        waiting: Waiting::default(),
        idle: IdleConnections::default(),
        precedence: Precedence::default(),
        last_warning: None,
        last_eviction_warning: None,
    };
    futures::stream::unfold(acceptor, |mut acceptor| async move {
        Some((acceptor.next().await, acceptor))
    })
}

struct Acceptor {
    listener: TcpListener,
    limit: Arc<ConnectionLimit>,
    cut: CancellationToken,
    tls: Option<NodeTls>,
    /// Connections that are not encrypted yet. Each has a slot, so their number is limited.
    handshakes: FuturesUnordered<BoxFuture<'static, Option<Connection>>>,
    waiting: Waiting,
    idle: IdleConnections,
    precedence: Precedence,
    /// When the last warning about rejected connections was logged.
    last_warning: Option<Instant>,
    last_eviction_warning: Option<Instant>,
}

/// Completes the handshake of a connection. `None`: it failed.
async fn encrypt(
    stream: TcpStream,
    from: SocketAddr,
    slot: ConnectionSlot,
    tls: NodeTls,
    cut: CancellationToken,
) -> Option<Connection> {
    match timeout(HANDSHAKE_TIMEOUT, tls.accept_client(stream)).await {
        Ok(Ok(Accepted { stream, identity })) => {
            Some(Connection::new(stream, slot, &cut, from.ip(), identity))
        }
        Ok(Err(error)) => {
            tracing::debug!(%from, %error, "refused a client connection");
            None
        }
        Err(_) => {
            slot.record_timeout();
            None
        }
    }
}

impl Acceptor {
    async fn next(&mut self) -> Connection {
        self.precedence.give_way().await;
        let connection = self.accept().await;
        if connection.spare().is_none() {
            self.idle.add(connection.exchanges());
        }
        connection
    }

    async fn accept(&mut self) -> Connection {
        loop {
            let accepted = tokio::select! {
                // Handshakes that have ended free their slots.
                biased;
                Some(connection) = self.handshakes.next(), if !self.handshakes.is_empty() => match connection {
                    Some(connection) => return connection,
                    None => continue,
                },
                accepted = self.listener.accept() => accepted,
            };
            match accepted {
                Ok((stream, from)) => {
                    if self.limit.is_reached() && self.idle.close_longest() {
                        self.warn_of_eviction();
                        let _ = timeout(EVICTION_TIMEOUT, self.limit.room()).await;
                    }
                    if let Some(connection) = self.admit(stream, from) {
                        return connection;
                    }
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a client connection");
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// Returns the connection if it can be served now. `None`: it is closed, or in its handshake.
    fn admit(&mut self, stream: TcpStream, from: SocketAddr) -> Option<Connection> {
        let slot = self.limit.accept();
        if slot.as_ref().is_none_or(|slot| slot.spare.is_some()) {
            self.warn_of_limit(from);
        }
        let slot = slot?;
        let spare = slot.spare.clone();
        if let Some(spare) = &spare {
            self.waiting.add(spare, self.limit.max_spare() / 2);
        }
        let Some(tls) = self.tls.clone() else {
            let stream = brama_tls::Plain(stream);
            return Some(Connection::new(stream, slot, &self.cut, from.ip(), None));
        };
        let handshake = encrypt(stream, from, slot, tls, self.cut.clone()).boxed();
        self.handshakes.push(match spare {
            None => handshake,
            Some(spare) => async move { spare.handshake(handshake).await }.boxed(),
        });
        None
    }

    fn warn_of_eviction(&mut self) {
        if is_due(&mut self.last_eviction_warning, EVICTION_WARNING_INTERVAL) {
            let limit = self.limit.max();
            tracing::warn!(
                limit,
                "closing idle client connections to make room: {}",
                self.limit.cause()
            );
        }
    }

    fn warn_of_limit(&mut self, from: SocketAddr) {
        if is_due(&mut self.last_warning, WARNING_INTERVAL) {
            let limit = self.limit.max();
            tracing::warn!(%from, limit, "rejecting client connections: {}", self.limit.cause());
        }
    }
}

/// Sets `last` to now and returns true, unless that was done within `interval`.
fn is_due(last: &mut Option<Instant>, interval: Duration) -> bool {
    let is_due = last.is_none_or(|at| at.elapsed() >= interval);
    is_due.then(|| *last = Some(Instant::now())).is_some()
}
