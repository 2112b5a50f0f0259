//! Starts a proxy, accepts its connections, and stops it.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use std::{fmt, io};

use brama_client::Client;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::admin;
use crate::caller::{Shared, connection, linger};
use crate::guard::Guard;
use crate::limits::LINGER_PAUSE;
use crate::message::responses;
use crate::metrics::Metrics;
use crate::problem::Kind;
use crate::settings::{Settings, StartError};
use crate::upstream::connector::Connector;
use crate::upstream::pool::Pool;

/// Connections that wait to be accepted.
const BACKLOG: u32 = 4096;
/// The most connections over the limit that get their refusal at once. A further one closes the
/// oldest.
const MAX_REFUSALS: usize = 64;
/// The pause after a failure to accept, as when the process has no file descriptor left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A proxy that listens. Connections wait until [`Proxy::run`] serves them.
pub struct Proxy {
    listener: Listener,
    admin: Option<Listener>,
    shared: Arc<Shared>,
    client: Client,
}

struct Listener {
    socket: TcpListener,
    address: SocketAddr,
}

/// The newest tasks of a kind.
#[derive(Default)]
struct Newest(VecDeque<AbortOnDropHandle<()>>);

impl Proxy {
    /// The file descriptors that a proxy needs besides two for each connection of a caller.
    pub const SPARE_DESCRIPTORS: usize = MAX_REFUSALS + admin::MAX_CONNECTIONS + 64;

    /// Listens, and registers the circuit with `client`. It waits for the cluster for at most half
    /// a second, and does not need it.
    ///
    /// # Errors
    /// [`StartError::Listen`], or another [`StartError`] for a wrong setting.
    pub async fn start(settings: Settings, client: Client) -> Result<Self, StartError> {
        settings.check()?;
        let listener = Listener::bind(settings.listen)?;
        let admin = settings.admin_listen.map(Listener::bind).transpose()?;
        let pool = Pool::new(Connector::new(&settings, listener.address)?);
        let (circuit, metrics) = (client.named(settings.circuit.clone()), Arc::<Metrics>::default());
        let shared = Shared {
            guard: Guard::start(circuit, settings.timeout, metrics.clone()).await?,
            settings,
            pool,
            metrics,
            stopping: CancellationToken::new(),
        };
        Ok(Self {
            listener,
            admin,
            shared: Arc::new(shared),
            client,
        })
    }

    /// The address for callers.
    pub fn address(&self) -> SocketAddr {
        self.listener.address
    }

    /// The address of the health check and the metrics, if there is one.
    pub fn admin_address(&self) -> Option<SocketAddr> {
        self.admin.as_ref().map(|admin| admin.address)
    }

    /// Serves until `stop` completes. Then it accepts no more connections, and lets running
    /// requests finish until `cut` completes. `cut` is first polled after `stop`.
    ///
    /// Afterwards the client has the outcomes of all calls. [`Client::close`] reports them.
    pub async fn run(self, stop: impl Future<Output = ()>, cut: impl Future<Output = ()>) {
        let (shared, mut connections) = (&self.shared, JoinSet::new());
        let serve = async {
            tokio::select! {
                never = accept_callers(self.listener, shared, &mut connections) => match never {},
                () = stop => {}
            }
            shared.stopping.cancel();
            tokio::select! {
                biased;
                () = cut => {
                    let calls = shared.metrics.running_calls.load(Relaxed);
                    tracing::warn!(calls, "the proxy stops before all connections have ended");
                }
                () = async { while connections.join_next().await.is_some() {} } => {}
            }
            connections.shutdown().await;
        };
        tokio::select! {
            () = serve => {}
            never = accept_admins(self.admin, shared, &self.client) => match never {},
            never = close_expired(shared) => match never {},
        }
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proxy")
            .field("settings", &self.shared.settings)
            .finish_non_exhaustive()
    }
}

async fn accept_callers(
    listener: Listener,
    shared: &Arc<Shared>,
    connections: &mut JoinSet<()>,
) -> Infallible {
    let limit = shared.settings.max_connections;
    let full = Kind::TooManyConnections.because(format!("the proxy has its limit of {limit} connections"));
    let (refusal, mut refusals) = (Arc::<[u8]>::from(responses::encoded(&full)), Newest::default());
    loop {
        let stream = listener.accept().await;
        while connections.try_join_next().is_some() {}
        if connections.len() < limit {
            connection::spawn(stream, shared.clone(), connections);
        } else {
            shared.metrics.count_error(full.kind);
            refusals.spawn(MAX_REFUSALS, refuse(stream, refusal.clone()));
            // The refusal is written before further ones can displace it.
            tokio::task::yield_now().await;
        }
    }
}

async fn refuse(mut stream: TcpStream, refusal: Arc<[u8]>) {
    if let Ok(Ok(())) = timeout(LINGER_PAUSE, stream.write_all(&refusal)).await {
        linger::close(&mut stream).await;
    }
}

async fn accept_admins(listener: Option<Listener>, shared: &Arc<Shared>, client: &Client) -> Infallible {
    let Some(listener) = listener else {
        return std::future::pending().await;
    };
    let mut connections = Newest::default();
    loop {
        let stream = listener.accept().await;
        connections.spawn(
            admin::MAX_CONNECTIONS,
            admin::serve(stream, shared.clone(), client.clone()),
        );
        tokio::task::yield_now().await;
    }
}

async fn close_expired(shared: &Shared) -> Infallible {
    loop {
        sleep(Duration::from_secs(1)).await;
        shared.pool.close_expired();
    }
}

impl Listener {
    fn bind(address: SocketAddr) -> Result<Self, StartError> {
        let bind = || -> io::Result<Self> {
            let socket = if address.is_ipv4() {
                TcpSocket::new_v4()
            } else {
                TcpSocket::new_v6()
            }?;
            socket.set_reuseaddr(true)?;
            socket.bind(address)?;
            Ok(Self {
                address: socket.local_addr()?,
                socket: socket.listen(BACKLOG)?,
            })
        };
        bind().map_err(|source| StartError::Listen { address, source })
    }

    async fn accept(&self) -> TcpStream {
        let mut has_warned = false;
        loop {
            match self.socket.accept().await {
                Ok((stream, _)) => return stream,
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    if !std::mem::replace(&mut has_warned, true) {
                        tracing::warn!(%error, "cannot accept a connection; check the limit of open files");
                    }
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }
}

impl Newest {
    /// Starts a task, and aborts the oldest one if `limit` are running.
    fn spawn(&mut self, limit: usize, task: impl Future<Output = ()> + Send + 'static) {
        self.0.retain(|task| !task.is_finished());
        if self.0.len() >= limit {
            self.0.pop_front();
        }
        self.0.push_back(AbortOnDropHandle::new(tokio::spawn(task)));
    }
}
