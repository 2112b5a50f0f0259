//! Starts a proxy, accepts its connections, and stops it.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use brama_client::Client;
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::admin;
use crate::caller::linger;
use crate::limits::LINGER_PAUSE;
use crate::message::responses;
use crate::ports::{Accepted, Ports};
use crate::reload::{Environment, MAX_REFUSALS, Reloader};
use crate::settings::{Config, StartError};

/// The pause after a failure to accept, as when the process has no file descriptor left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A proxy that listens. Connections wait until [`Proxy::run`] serves them.
pub struct Proxy {
    ports: Arc<Mutex<Ports>>,
    client: Client,
}

/// The newest tasks of a kind.
#[derive(Default)]
struct Newest(VecDeque<AbortOnDropHandle<()>>);

impl Proxy {
    /// Listens, and registers the circuits with `client`. It waits for the cluster for at most half
    /// a second, and does not need it.
    ///
    /// # Errors
    /// [`StartError::Listen`], or another [`StartError`] for a wrong setting.
    pub async fn start(
        config: Config,
        environment: Environment,
        client: Client,
    ) -> Result<(Self, Reloader), StartError> {
        let mut reloader = Reloader::new(environment, client.clone())?;
        reloader.reload(config).await?;
        let ports = reloader.ports.clone();
        Ok((Self { ports, client }, reloader))
    }

    /// The addresses for callers, in the order of the dependencies.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        let ports = self.ports.lock();
        let listeners = ports.ports.iter().flat_map(|port| &port.listener);
        listeners.map(|listener| listener.address).collect()
    }

    /// The address of the health check and the metrics, if there is one.
    pub fn admin_address(&self) -> Option<SocketAddr> {
        self.ports.lock().admin.as_ref().map(|admin| admin.address)
    }

    /// Serves until `stop` completes. Then it lets running requests finish, until the drain timeout
    /// has passed or `cut` completes. `cut` is first polled after `stop`.
    ///
    /// Afterwards the client has the outcomes of all calls. [`Client::close`] reports them.
    pub async fn run(self, stop: impl Future<Output = ()>, cut: impl Future<Output = ()>) {
        let serve = async {
            stop.await;
            self.stop(pin!(cut)).await;
        };
        tokio::select! {
            biased;
            () = serve => {}
            never = self.accept() => match never {},
            never = self.tidy() => match never {},
        }
        *self.ports.lock() = Ports::default();
    }

    /// The service manager starts the next proxy only after this one. The callers of its sockets
    /// would wait for the end of the longest stream, so they are served until then.
    async fn stop(&self, mut cut: Pin<&mut impl Future<Output = ()>>) {
        let mut has_listeners = false;
        for port in &mut self.ports.lock().ports {
            port.current.load().stopping.cancel();
            port.listener.take_if(|listener| !listener.is_inherited);
            has_listeners |= port.listener.is_some();
        }
        let limit = self.ports.lock().drain_timeout;
        tracing::info!("stopping: running requests go on for up to {limit:?}");
        let is_cut = has_listeners && self.drain(limit, cut.as_mut()).await;
        for port in &mut self.ports.lock().ports {
            port.listener = None;
        }
        match is_cut {
            true => self.drain(limit, std::future::ready(())).await,
            false => self.drain(limit, cut).await,
        };
    }

    /// Waits for the connections that are open now, and closes the rest of them after `limit`.
    /// Returns whether `cut` has completed.
    async fn drain(&self, limit: Duration, cut: impl Future<Output = ()>) -> bool {
        let mut tasks: Vec<_> = self.ports.lock().connections().collect();
        let is_cut = tokio::select! {
            biased;
            () = cut => true,
            _ = timeout(limit, poll_fn(|cx| self.ports.lock().poll_ended(&mut tasks, cx))) => false,
        };
        let connections = self.ports.lock().cut(&tasks);
        if connections > 0 {
            tracing::warn!(connections, "the proxy stops before all connections have ended");
            poll_fn(|cx| self.ports.lock().poll_ended(&mut tasks, cx)).await;
        }
        is_cut
    }

    async fn accept(&self) -> Infallible {
        let (mut refusals, mut admins, mut has_warned) = (Newest::default(), Newest::default(), false);
        loop {
            match poll_fn(|cx| self.ports.lock().poll_accept(cx)).await {
                Ok(Accepted::Done) => {
                    has_warned = false;
                    continue;
                }
                Ok(Accepted::Refused(stream, problem)) => {
                    refusals.spawn(MAX_REFUSALS, refuse(stream, responses::encoded(&problem)));
                }
                Ok(Accepted::Admin(stream)) => {
                    let ports = self.ports.clone();
                    let serve = admin::serve(stream, move || ports.lock().circuits(), self.client.clone());
                    admins.spawn(admin::MAX_CONNECTIONS, serve);
                }
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    if !std::mem::replace(&mut has_warned, true) {
                        tracing::warn!(%error, "cannot accept a connection; check the limit of open files");
                    }
                    sleep(ACCEPT_PAUSE).await;
                }
            }
            // The answer is written before further ones can displace it.
            tokio::task::yield_now().await;
        }
    }

    async fn tidy(&self) -> Infallible {
        loop {
            sleep(Duration::from_secs(1)).await;
            self.ports.lock().tidy();
        }
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proxy")
            .field("addresses", &self.addresses())
            .finish_non_exhaustive()
    }
}

async fn refuse(mut stream: TcpStream, refusal: Vec<u8>) {
    if let Ok(Ok(())) = timeout(LINGER_PAUSE, stream.write_all(&refusal)).await {
        linger::close(&mut stream).await;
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
