//! The machine of a node with certificates.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tonic::transport::{Channel, Endpoint};

use brama_tls::{Accepted, NodeTls};

use super::{
    BoxFuture, Environment, Incoming, MAX_PORT_DESCRIPTORS, PREFACE_TIMEOUT, PeerStream, accept_http2,
    dns_cache, peer_port,
};

/// As [`System`](super::System), but nodes prove with certificates who they are, and their
/// connections are encrypted.
#[derive(Clone)]
pub struct SecureSystem {
    tls: NodeTls,
    descriptors: usize,
}

impl SecureSystem {
    /// Uses the certificate of this node.
    pub fn new(tls: NodeTls) -> Self {
        Self {
            tls,
            descriptors: MAX_PORT_DESCRIPTORS,
        }
    }

    /// Gives the port for nodes this number of file descriptors.
    #[must_use]
    pub fn limited_to(self, descriptors: usize) -> Self {
        Self { descriptors, ..self }
    }
}

impl Environment for SecureSystem {
    fn listen(&self, address: SocketAddr) -> BoxFuture<io::Result<Incoming>> {
        let tls = self.tls.clone();
        Box::pin(peer_port::listen(
            address,
            self.descriptors,
            move |stream, permits| Box::pin(accept(stream, tls.clone(), permits)),
        ))
    }

    fn connect(&self, endpoint: Endpoint) -> Channel {
        let connector = self.tls.connector(dns_cache::connector(&endpoint), None);
        endpoint.connect_with_connector_lazy(connector)
    }

    fn authenticates_nodes(&self) -> bool {
        true
    }

    fn connect_to(&self, node: u64, endpoint: Endpoint) -> Channel {
        let connector = self.tls.connector(dns_cache::connector(&endpoint), Some(node));
        endpoint.connect_with_connector_lazy(connector)
    }
}

/// Accepts a connection after its handshake, if the limit allows it. The service checks to whom the
/// certificate belongs, so that the other node gets an error that says what is wrong.
async fn accept(
    stream: io::Result<TcpStream>,
    tls: NodeTls,
    permits: Arc<Semaphore>,
) -> Option<io::Result<PeerStream>> {
    let stream = match stream {
        Ok(stream) => stream,
        Err(error) => return Some(Err(error)),
    };
    let from = stream.peer_addr().ok();
    let accepted = match tokio::time::timeout(PREFACE_TIMEOUT, tls.accept_node(stream)).await {
        Ok(Ok(accepted)) => accepted,
        Ok(Err(error)) => {
            tracing::debug!(?from, %error, "refused a connection on the port for nodes");
            return None;
        }
        Err(_) => return None,
    };
    let Accepted { stream, identity } = accepted;
    match (stream, identity) {
        (brama_tls::Plain(stream), _) => accept_http2(Ok(stream), permits).await,
        (stream, Some(identity)) => Some(Ok(PeerStream {
            certificate: Some(identity.into()),
            _permit: Some(permits.try_acquire_owned().ok()?),
            ..PeerStream::new(stream)
        })),
        (_, None) => {
            tracing::warn!(
                ?from,
                "refused a certificate on the port for nodes that belongs to no node"
            );
            None
        }
    }
}
