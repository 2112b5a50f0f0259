//! What an operator chooses for a proxy, and why it cannot start.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use brama_client::CircuitName;
use brama_tls::TlsError;
use http::uri::Authority;
use http::{HeaderName, HeaderValue};

use crate::message::origin::Origin;

/// The settings of a [`Proxy`](crate::Proxy).
#[derive(Clone, Debug)]
pub struct Config {
    /// Each has a listener of its own.
    pub dependencies: Vec<Settings>,
    /// The address for the health check and the metrics. `None`: there are none.
    pub admin_listen: Option<SocketAddr>,
    /// How long running requests may go on when the proxy stops.
    pub drain_timeout: Duration,
}

/// The settings of one dependency.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The circuit. It is registered as adaptive, unless it exists.
    pub circuit: CircuitName,
    /// The address for callers. With port 0, the system chooses one.
    pub listen: SocketAddr,
    /// Whether `listen` may be another address than loopback.
    pub allows_remote: bool,
    /// Whether web pages may send requests.
    pub allows_web_pages: bool,
    /// Further names that callers may send as `Host`, in lower case and without a port.
    pub allowed_hosts: Vec<String>,
    /// Where all requests go.
    pub upstream: Origin,
    /// A PEM file with the CAs of the upstream, or with its own certificate. `None`: the CAs of the
    /// system.
    pub upstream_ca: Option<PathBuf>,
    /// The PEM files with the certificate that the proxy presents, and with its key.
    pub client_certificate: Option<(PathBuf, PathBuf)>,
    /// Whether connections to the upstream ignore `HTTPS_PROXY`.
    pub is_direct: bool,
    /// Whether a redirect to the upstream leads through the proxy.
    pub rewrites_redirects: bool,
    /// The longest silence of the upstream in a call, unless a route has its own.
    pub timeout: Duration,
    /// The longest wait for the first or the next piece of a response's body. `None`: only
    /// `timeout` and `idle_timeout` apply.
    pub stream_timeout: Option<Duration>,
    /// The longest pause in a body, and the longest life of an unused connection of a caller.
    pub idle_timeout: Duration,
    /// The most connections of callers. The proxy needs two file descriptors for each.
    pub max_connections: usize,
    /// The most running calls, of all routes together. `None`: any number.
    pub max_calls: Option<usize>,
    /// The longest prefix that fits a path wins.
    pub routes: Vec<RouteSettings>,
    /// Each request to the upstream has these headers, in place of the caller's of the same names.
    pub headers: Vec<(HeaderName, HeaderValue)>,
    /// Where the requests go that a circuit of this dependency rejects.
    pub fallback: Option<Fallback>,
}

/// Another dependency of the same proxy, and what it may see if its upstream is another host.
#[derive(Clone, Debug)]
pub struct Fallback {
    /// The [`Settings::circuit`] of that dependency.
    pub dependency: CircuitName,
    /// The caller's headers that it gets besides those that describe the content.
    pub allowed_headers: Vec<HeaderName>,
    /// Whether it gets requests with a query. Otherwise these stay rejected.
    pub allows_query: bool,
}

/// The paths of a dependency that have their own circuit and timeout.
#[derive(Clone, Debug)]
pub struct RouteSettings {
    /// The first segments of the paths, after the upstream's base path.
    pub prefix: String,
    /// As [`Settings::circuit`].
    pub circuit: CircuitName,
    /// As [`Settings::timeout`].
    pub timeout: Duration,
    /// As [`Settings::stream_timeout`].
    pub stream_timeout: Option<Duration>,
}

/// Why a proxy cannot start, or cannot take new settings.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The address for callers is not loopback, and that is not allowed.
    #[error("{0} is not a loopback address, and a proxy is meant for the programs of one host")]
    NotLoopback(SocketAddr),
    /// A timeout is out of range.
    #[error("a timeout must be from 1 ms to 24 hours, not {0:?}")]
    Timeout(Duration),
    /// An allowed host is more than a name.
    #[error("{0:?} is not a host name such as payments.internal, without a scheme or a port")]
    AllowedHost(String),
    /// The prefix of a route is no path.
    #[error("{0:?} is not the start of a path such as /v1/reports, without a query or a wildcard")]
    Prefix(String),
    /// No dependency has the name of a fallback.
    #[error("the fallback {0} is not the name of a dependency")]
    UnknownFallback(CircuitName),
    /// The fallbacks lead back to a dependency. The text has the names in their order.
    #[error("the fallbacks form a cycle: {0}; remove one of them")]
    FallbackCycle(String),
    /// A CA is given for an upstream without TLS.
    #[error("a CA needs an upstream that begins with https://")]
    CaWithoutTls,
    /// A client certificate is given for an upstream without TLS.
    #[error("a client certificate needs an upstream that begins with https://")]
    CertificateWithoutTls,
    /// A file with CAs, a certificate or a key cannot be used.
    #[error(transparent)]
    File(#[from] TlsError),
    /// The system has no CAs.
    #[error("the system has no CA certificates; install them, or give the upstream's CA in a file")]
    NoSystemCas,
    /// The upstream's host cannot be the name in a certificate, or TLS cannot be set up.
    #[error("cannot use TLS with this upstream")]
    Tls(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The variable names no forward proxy that can be used.
    #[error("HTTPS_PROXY {0}")]
    ForwardProxy(brama_tunnel::UrlError),
    /// The name of the circuit is invalid.
    #[error("cannot use this circuit")]
    Circuit(#[source] Box<brama_client::Error>),
    /// An address is in use, or not that of this host.
    #[error("cannot listen on {address}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The error of the system.
        source: io::Error,
    },
    /// A socket of the service manager cannot be used.
    #[error("cannot use a socket of the service manager; it must be a ListenStream with an IP address")]
    Inherited(#[source] io::Error),
    /// The thread that reads the certificates has ended early.
    #[error("cannot read the certificates")]
    Interrupted(#[from] tokio::task::JoinError),
}

impl Config {
    /// The default of [`Config::drain_timeout`].
    pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(25);
}

impl Settings {
    /// A dependency whose other settings have their defaults.
    pub fn new(circuit: CircuitName, listen: SocketAddr, upstream: Origin, timeout: Duration) -> Self {
        Self {
            circuit,
            listen,
            allows_remote: false,
            allows_web_pages: false,
            allowed_hosts: Vec::new(),
            upstream,
            upstream_ca: None,
            client_certificate: None,
            is_direct: false,
            rewrites_redirects: true,
            timeout,
            stream_timeout: None,
            idle_timeout: Duration::from_secs(60),
            max_connections: 1024,
            max_calls: None,
            routes: Vec::new(),
            headers: Vec::new(),
            fallback: None,
        }
    }

    pub(crate) fn check(&self) -> Result<(), StartError> {
        if !self.allows_remote && !self.listen.ip().to_canonical().is_loopback() {
            return Err(StartError::NotLoopback(self.listen));
        }
        if self.upstream_ca.is_some() && !self.upstream.is_tls {
            return Err(StartError::CaWithoutTls);
        }
        if self.client_certificate.is_some() && !self.upstream.is_tls {
            return Err(StartError::CertificateWithoutTls);
        }
        let is_name = |host: &str| host.parse::<Authority>().is_ok_and(|it| it.host() == host);
        if let Some(host) = self
            .allowed_hosts
            .iter()
            .find(|host| !is_name(host) || host.contains('*'))
        {
            return Err(StartError::AllowedHost(host.clone()));
        }
        self.routes
            .iter()
            .try_for_each(|route| check_prefix(&route.prefix))?;
        self.timeouts()
            .chain([self.idle_timeout])
            .chain(self.stream_timeout)
            .chain(self.routes.iter().filter_map(|route| route.stream_timeout))
            .try_for_each(check_timeout)
    }

    /// Checks that its fallback is among `all`, and that the chain does not lead back to it.
    pub(crate) fn check_fallback(&self, all: &[Self]) -> Result<(), StartError> {
        let find = |to: &Fallback| all.iter().find(|other| other.circuit == to.dependency);
        if let Some(to) = self.fallback.as_ref().filter(|to| find(to).is_none()) {
            return Err(StartError::UnknownFallback(to.dependency.clone()));
        }
        let mut names = self.circuit.to_string();
        let chain = std::iter::successors(Some(self), |from| find(from.fallback.as_ref()?));
        for next in chain.skip(1).take(all.len()) {
            names += &format!(" -> {}", next.circuit);
            if next.circuit == self.circuit {
                return Err(StartError::FallbackCycle(names));
            }
        }
        Ok(())
    }

    /// Its own timeout, and those of its routes.
    pub(crate) fn timeouts(&self) -> impl Iterator<Item = Duration> {
        self.routes
            .iter()
            .map(|route| route.timeout)
            .chain([self.timeout])
    }
}

pub(crate) fn check_timeout(time: Duration) -> Result<(), StartError> {
    match (Duration::from_millis(1)..=Duration::from_secs(24 * 3600)).contains(&time) {
        true => Ok(()),
        false => Err(StartError::Timeout(time)),
    }
}

/// Paths are compared byte for byte, so a prefix with a space or a pattern would never fit.
pub(crate) fn check_prefix(prefix: &str) -> Result<(), StartError> {
    let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"?#*{}".contains(&byte);
    match prefix.starts_with('/') && prefix.bytes().all(is_plain) {
        true => Ok(()),
        false => Err(StartError::Prefix(prefix.to_owned())),
    }
}
