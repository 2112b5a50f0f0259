//! What an operator chooses for a proxy, and why it cannot start.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use brama_client::CircuitName;

use crate::message::origin::Origin;

/// The settings of a [`Proxy`](crate::Proxy).
#[derive(Clone, Debug)]
pub struct Settings {
    /// The circuit. It is registered as adaptive, unless it exists.
    pub circuit: CircuitName,
    /// The address for callers. With port 0, the system chooses one.
    pub listen: SocketAddr,
    /// Whether `listen` may be another address than loopback.
    pub allows_remote: bool,
    /// The address for the health check and the metrics. `None`: there are none.
    pub admin_listen: Option<SocketAddr>,
    /// Where all requests go.
    pub upstream: Origin,
    /// A PEM file with the CAs of the upstream. `None`: those of the system.
    pub upstream_ca: Option<PathBuf>,
    /// The longest time from the end of a request to the head of its response.
    pub timeout: Duration,
    /// The longest pause in a body, and the longest life of an unused connection of a caller.
    pub idle_timeout: Duration,
    /// The most connections of callers. The proxy needs two file descriptors for each.
    pub max_connections: usize,
}

/// Why a proxy cannot start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The address for callers is not loopback, and that is not allowed.
    #[error("{0} is not a loopback address, and a proxy is meant for the programs of one host")]
    NotLoopback(SocketAddr),
    /// The timeout or the idle timeout is out of range.
    #[error("a timeout must be from 1 ms to 24 hours, not {0:?}")]
    Timeout(Duration),
    /// A CA is given for an upstream without TLS.
    #[error("a CA needs an upstream that begins with https://")]
    CaWithoutTls,
    /// The file of CAs cannot be read, or has no usable certificate.
    #[error("cannot use the CAs in {}", path.display())]
    CaFile {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The system has no CAs.
    #[error("the system has no CA certificates; install them, or give the upstream's CA in a file")]
    NoSystemCas,
    /// The upstream's host cannot be the name in a certificate, or TLS cannot be set up.
    #[error("cannot use TLS with this upstream")]
    Tls(#[source] Box<dyn std::error::Error + Send + Sync>),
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
}

impl Settings {
    pub(crate) fn check(&self) -> Result<(), StartError> {
        if !self.allows_remote && !self.listen.ip().to_canonical().is_loopback() {
            return Err(StartError::NotLoopback(self.listen));
        }
        if self.upstream_ca.is_some() && !self.upstream.is_tls {
            return Err(StartError::CaWithoutTls);
        }
        let valid = Duration::from_millis(1)..=Duration::from_secs(24 * 3600);
        match [self.timeout, self.idle_timeout]
            .into_iter()
            .find(|time| !valid.contains(time))
        {
            Some(time) => Err(StartError::Timeout(time)),
            None => Ok(()),
        }
    }
}
