//! Opens the connection to a receiver, directly or through a proxy, and with TLS if the URL needs
//! it.
//!
//! Without a proxy, it checks the addresses of the host, and connects to exactly those. So a second
//! lookup of the name cannot lead it to a forbidden address.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use brama_tunnel::ForwardProxy;
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;

use super::post::Problem;
use super::target::{Target, are_allowed};
use crate::config::WebhooksConfig;

/// The time for one address, so that the next one has some left.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Behind a proxy, public names may get no answer. Each request waits this long for one.
const PROXIED_LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// The CAs are read again after this time, like the node's other certificates.
const MAX_ROOTS_AGE: Duration = Duration::from_secs(10);

pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

pub(super) struct Connector {
    config: WebhooksConfig,
    /// With the trusted CAs, and when they were read.
    tls: Mutex<Option<(Arc<ClientConfig>, Instant)>>,
}

impl Connector {
    pub(super) fn new(config: WebhooksConfig) -> Self {
        Self {
            config,
            tls: Mutex::new(None),
        }
    }

    pub(super) fn forget_roots(&self) {
        *self.tls.lock() = None;
    }

    pub(super) async fn connect(&self, target: &Target) -> Result<Box<dyn Stream>, Problem> {
        let proxy = self
            .config
            .proxy_for(&target.host, target.port)
            .filter(|_| target.is_encrypted);
        let resolved = resolve(&target.host, target.port);
        let addresses = match proxy {
            Some(_) => timeout(PROXIED_LOOKUP_TIMEOUT, resolved)
                .await
                .unwrap_or_default(),
            None => resolved.await,
        };
        if !are_allowed(&addresses) {
            return Err(Problem::Forbidden);
        }
        let stream = match proxy {
            Some(proxy) => tunnel(proxy, target).await?,
            None if addresses.is_empty() => return Err(Problem::Unresolved),
            None => connect(addresses).await.map_err(Problem::Connect)?,
        };
        if !target.is_encrypted {
            return Ok(Box::new(stream));
        }
        let name = ServerName::try_from(target.host.clone()).map_err(|_| Problem::Url)?;
        match TlsConnector::from(self.tls().await?).connect(name, stream).await {
            Ok(stream) => Ok(Box::new(stream)),
            Err(error) => Err(match error.get_ref().and_then(|cause| cause.downcast_ref()) {
                Some(rustls::Error::InvalidCertificate(_)) => Problem::Certificate,
                _ => Problem::Handshake,
            }),
        }
    }

    async fn tls(&self) -> Result<Arc<ClientConfig>, Problem> {
        let known = self.tls.lock().clone();
        if let Some((config, _)) = known.filter(|(_, read_at)| read_at.elapsed() < MAX_ROOTS_AGE) {
            return Ok(config);
        }
        let config = tokio::task::spawn_blocking(tls_config).await;
        let config = config.ok().flatten().ok_or(Problem::NoRoots)?;
        *self.tls.lock() = Some((config.clone(), Instant::now()));
        Ok(config)
    }
}

/// Empty: the name cannot be resolved.
async fn resolve(host: &str, port: u16) -> Vec<SocketAddr> {
    let resolved = lookup_host((host, port)).await;
    resolved.map(Iterator::collect).unwrap_or_default()
}

async fn connect(addresses: Vec<SocketAddr>) -> Result<TcpStream, ErrorKind> {
    let mut problem = ErrorKind::NotFound;
    for address in addresses {
        problem = match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
            // A request follows the end of the TLS handshake at once.
            Ok(Ok(stream)) => {
                return stream
                    .set_nodelay(true)
                    .map(|()| stream)
                    .map_err(|error| error.kind());
            }
            Ok(Err(error)) => error.kind(),
            Err(_) => ErrorKind::TimedOut,
        };
    }
    Err(problem)
}

/// Asks a proxy for a connection. It gets the name of the host, because proxies allow by name.
async fn tunnel(proxy: &ForwardProxy, target: &Target) -> Result<TcpStream, Problem> {
    let addresses = resolve(proxy.host(), proxy.port()).await;
    if addresses.is_empty() {
        return Err(Problem::ProxyUnresolved);
    }
    let mut stream = connect(addresses).await.map_err(Problem::ProxyConnect)?;
    let opened = proxy.tunnel(&mut stream, &target.host, target.port).await;
    opened.map(|()| stream).map_err(Problem::Tunnel)
}

/// Trusts the CAs of the system. Reads files. `None`: it has none.
#[expect(deprecated, reason = "the alternative to ring needs CMake on some systems")]
fn tls_config() -> Option<Arc<ClientConfig>> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if roots.is_empty() {
        return None;
    }
    let builder = ClientConfig::builder_with_provider(rustls::crypto::ring::default_provider().into());
    let builder = builder.with_safe_default_protocol_versions().ok()?;
    Some(builder.with_root_certificates(roots).with_no_client_auth().into())
}
