//! Logs why connections are refused. Anybody can connect, so the rate is limited.

use std::io;
use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use rustls::Error;

use crate::error::{explain, tls_cause};

/// The shortest time between two lines about one port.
const INTERVAL: Duration = Duration::from_secs(1);

/// For whom a port is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Port {
    Clients,
    Nodes,
}

/// When the last line about each port was logged.
#[derive(Default)]
pub(crate) struct RefusalLog(Mutex<[Option<Instant>; 2]>);

impl RefusalLog {
    /// A connection uses no TLS. Clients are told so, and need no line.
    pub(crate) fn plain(&self, port: Port, from: SocketAddr) {
        if port == Port::Nodes && self.is_due(port) {
            tracing::warn!(%from, "refused a node that does not use TLS: it needs a certificate and [security]");
        }
    }

    /// A handshake has failed.
    pub(crate) fn handshake(&self, port: Port, from: SocketAddr, error: &io::Error) {
        let Some(cause) = tls_cause(error) else { return };
        let what = match (cause, port) {
            (Error::InvalidCertificate(_), Port::Clients) => "refused the certificate of a client",
            (Error::InvalidCertificate(_), Port::Nodes) => "refused the certificate of a node",
            (Error::AlertReceived(_), Port::Nodes) => "another node refuses the certificate of this node",
            _ => return,
        };
        if self.is_due(port) {
            tracing::warn!(%from, "{what}: {}", explain(cause));
        }
    }

    fn is_due(&self, port: Port) -> bool {
        let last = &mut self.0.lock().unwrap_or_else(PoisonError::into_inner)[port as usize];
        let is_due = last.is_none_or(|at| at.elapsed() >= INTERVAL);
        if is_due {
            *last = Some(Instant::now());
        }
        is_due
    }
}
