//! The environment of a node that must stay the only one of its cluster.

use std::io;
use std::net::SocketAddr;

use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tonic::transport::{Channel, Endpoint};

use super::{BoxFuture, Environment, Incoming};

/// As [`System`](super::System), but it opens no port for nodes, and reaches no other node. Without
/// certificates, any process that reaches that port can join the cluster, and gets its state.
#[derive(Clone, Copy, Debug)]
pub struct Isolated;

impl Environment for Isolated {
    fn listen(&self, _: SocketAddr) -> BoxFuture<io::Result<Incoming>> {
        let nobody: Incoming = Box::pin(futures::stream::pending());
        Box::pin(std::future::ready(Ok(nobody)))
    }

    fn connect(&self, endpoint: Endpoint) -> Channel {
        let refuse = |_| {
            let error = io::Error::other("this node has no contact with other nodes");
            std::future::ready(Err::<TokioIo<TcpStream>, _>(error))
        };
        endpoint.connect_with_connector_lazy(tower::service_fn(refuse))
    }
}
