//! Gives a proxy its settings, at its start and later.
//!
//! All that can fail or wait comes first, while the old settings serve. Then one step replaces
//! them, so wrong settings change nothing.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use brama_client::{CircuitName, Client};
use futures::future::try_join_all;
use parking_lot::Mutex;

use crate::admin;
use crate::caller::Shared;
use crate::dependency::Route;
use crate::guard::Guard;
use crate::listener::Listener;
use crate::ports::Ports;
use crate::settings::{Config, Settings, StartError};
use crate::upstream::connector::Connector;
use crate::upstream::forward_proxy::ProxyVariables;
use crate::upstream::pool::Pool;
use crate::upstream::tls::{SystemRoots, Tls};

/// The most connections over the limit that get their refusal at once. A further one closes the
/// oldest.
pub(crate) const MAX_REFUSALS: usize = 64;
/// The file descriptors that a proxy needs besides its listeners, and two for each connection of a
/// caller.
const SPARE_DESCRIPTORS: usize = MAX_REFUSALS + admin::MAX_CONNECTIONS + 64;

/// What a proxy gets from its process. No reload changes it.
#[derive(Debug, Default)]
pub struct Environment {
    /// The sockets of the service manager. Each is used in place of a new one with its address.
    pub sockets: Vec<std::net::TcpListener>,
    /// The limit of open files. `None`: it is unknown.
    pub descriptors: Option<usize>,
    /// They name the forward proxy.
    pub variables: ProxyVariables,
}

/// Changes the settings of a running [`Proxy`](crate::Proxy).
pub struct Reloader {
    pub(crate) ports: Arc<Mutex<Ports>>,
    client: Client,
    inherited: Vec<Arc<Listener>>,
    descriptors: Option<usize>,
    variables: ProxyVariables,
    /// What the log says about each dependency, so that a reload logs only its changes.
    logged: Vec<String>,
}

/// The listeners that new settings can take over. Each is taken once.
struct Free(Vec<Arc<Listener>>);

/// The circuits in use. A guard has learned about its calls, and the metrics go on.
struct Routes<'a> {
    client: &'a Client,
    known: Vec<Route>,
    new: Vec<Arc<Guard>>,
}

impl Reloader {
    pub(crate) fn new(environment: Environment, client: Client) -> Result<Self, StartError> {
        let inherited = environment
            .sockets
            .into_iter()
            .map(|it| Listener::inherit(it).map(Arc::new));
        Ok(Self {
            ports: Arc::default(),
            client,
            inherited: inherited
                .collect::<Result<_, _>>()
                .map_err(StartError::Inherited)?,
            descriptors: environment.descriptors,
            variables: environment.variables,
            logged: Vec::new(),
        })
    }

    /// Each later request has these settings. No connection of a dependency that stays is closed.
    /// It waits for the cluster for at most half a second, and does not need it. Call it only
    /// until the proxy begins to stop.
    ///
    /// # Errors
    /// [`StartError`]. The proxy then has all its old settings.
    pub async fn reload(&mut self, config: Config) -> Result<(), StartError> {
        for settings in &config.dependencies {
            settings.check()?;
            settings.check_fallback(&config.dependencies)?;
        }
        let loaded = tokio::task::spawn_blocking(move || with_tls(config.dependencies)).await??;
        let (mut free, before, old_admin) = self.in_use();
        let mut routes = Routes {
            client: &self.client,
            known: before.iter().flat_map(|it| it.routes().cloned()).collect(),
            new: Vec::new(),
        };
        let (mut dependencies, mut lines) = (Vec::new(), Vec::new());
        for (settings, tls) in loaded {
            let way = self.variables.way_to(&settings)?;
            let same = before.iter().find(|it| it.settings.circuit == settings.circuit);
            let listener = free.take(settings.listen, same.map(|it| it.address))?;
            let (circuit, address, upstream) = (&settings.circuit, listener.address, &settings.upstream);
            lines.push(format!("{circuit}: requests to {address} go to {upstream} {way}"));
            let pool = Pool::new(Connector::new(&settings, address, tls, way));
            let before = before
                .iter()
                .find(|it| it.address == address && !it.stopping.is_cancelled());
            let route = |circuit: &CircuitName, timeout| routes.get(circuit, timeout);
            let dependency = Shared::new(settings, address, pool, before.map(|it| &**it), route);
            dependencies.push((listener, Arc::new(dependency)));
        }
        for (_, from) in &dependencies {
            let name = from.settings.fallback.as_ref().map(|it| &it.dependency);
            if let Some((_, to)) = (dependencies.iter()).find(|(_, to)| Some(&to.settings.circuit) == name) {
                from.fallback.get_or_init(|| to.clone());
            }
        }
        let admin = config
            .admin_listen
            .map(|address| free.take(address, old_admin))
            .transpose()?;
        let registered = try_join_all(routes.new.iter().map(|guard| guard.register())).await;
        registered.map_err(StartError::Circuit)?;

        for line in lines.iter().filter(|line| !self.logged.contains(line)) {
            tracing::info!("{line}");
        }
        self.logged = lines;
        let max_connections = self.possible_connections(&dependencies);
        let mut ports = self.ports.lock();
        (ports.admin, ports.unused) = (admin, free.into_inherited());
        (ports.drain_timeout, ports.max_connections) = (config.drain_timeout, max_connections);
        ports.replace(dependencies);
        Ok(())
    }

    /// The listeners, the dependencies, and the address of the health check.
    fn in_use(&self) -> (Free, Vec<Arc<Shared>>, Option<SocketAddr>) {
        let ports = self.ports.lock();
        let listeners = ports
            .ports
            .iter()
            .flat_map(|port| &port.listener)
            .chain(&ports.admin);
        let own = listeners.filter(|listener| !listener.is_inherited);
        (
            Free(own.chain(&self.inherited).cloned().collect()),
            ports.ports.iter().map(|port| port.current.load_full()).collect(),
            ports.admin.as_ref().map(|admin| admin.address),
        )
    }

    /// What the file descriptors allow, so that each caller gets an answer.
    fn possible_connections(&self, dependencies: &[(Arc<Listener>, Arc<Shared>)]) -> usize {
        let Some(descriptors) = self.descriptors else {
            return usize::MAX;
        };
        let possible = (descriptors.saturating_sub(SPARE_DESCRIPTORS + dependencies.len()) / 2).max(1);
        let wanted = dependencies.iter().map(|(_, it)| it.settings.max_connections);
        if possible < wanted.fold(0, usize::saturating_add) && possible != self.ports.lock().max_connections {
            tracing::warn!(
                descriptors,
                accepted_connections = possible,
                "the limit of open files is too low for --max-connections; raise it (ulimit -n, LimitNOFILE)"
            );
        }
        possible
    }
}

impl fmt::Debug for Reloader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reloader").finish_non_exhaustive()
    }
}

/// Reads files, so it blocks.
fn with_tls(dependencies: Vec<Settings>) -> Result<Vec<(Settings, Option<Tls>)>, StartError> {
    let mut roots = SystemRoots::default();
    let load = |settings| Tls::load(&settings, &mut roots).map(|tls| (settings, tls));
    dependencies.into_iter().map(load).collect()
}

impl Free {
    /// `before`: the address that its user has had. With the port 0, it keeps that one.
    fn take(&mut self, wanted: SocketAddr, before: Option<SocketAddr>) -> Result<Arc<Listener>, StartError> {
        let kept = before.filter(|before| wanted.port() == 0 && before.ip() == wanted.ip());
        match self
            .0
            .iter()
            .position(|free| free.address == kept.unwrap_or(wanted))
        {
            Some(at) => Ok(self.0.swap_remove(at)),
            None => Listener::bind(wanted).map(Arc::new),
        }
    }

    fn into_inherited(mut self) -> Vec<Arc<Listener>> {
        self.0.retain(|listener| listener.is_inherited);
        for listener in &self.0 {
            let address = listener.address;
            tracing::warn!(%address, "no setting has the address of this socket of the service manager, so its connections are closed");
        }
        self.0
    }
}

impl Routes<'_> {
    fn get(&mut self, circuit: &CircuitName, timeout: Duration) -> Route {
        let mut same = self
            .known
            .iter()
            .filter(|route| route.guard.circuit.name() == circuit);
        if let Some(route) = same.clone().find(|route| route.timeout == timeout) {
            return route.clone();
        }
        let metrics = same.next().map(|route| route.metrics.clone()).unwrap_or_default();
        let guard = Arc::new(Guard::new(
            self.client.named(circuit.clone()),
            timeout,
            metrics.clone(),
        ));
        self.new.push(guard.clone());
        let route = Route {
            guard,
            timeout,
            stream_timeout: None,
            metrics,
        };
        self.known.push(route.clone());
        route
    }
}
