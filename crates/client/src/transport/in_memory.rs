//! Connections to the fake cluster without a socket.
//!
//! A paused tokio clock advances whenever all tasks wait, also for a socket. So over a socket, each
//! request would pass its timeout.

use std::io;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use futures::{FutureExt, Stream, StreamExt};
use http::Uri;
use hyper_util::rt::TokioIo;
use tokio::io::DuplexStream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

const BUFFER_BYTES: usize = 1024 * 1024;
/// Connections that the cluster has not accepted yet.
const BACKLOG: usize = 64;

/// Connects to one fake cluster.
#[derive(Clone, Debug)]
pub(crate) struct InMemory {
    address: String,
    connections: mpsc::Sender<DuplexStream>,
}

impl InMemory {
    /// Also returns the connections for the server. `address`: that of its socket.
    pub(crate) fn listen(address: String) -> (Self, impl Stream<Item = io::Result<DuplexStream>>) {
        let (connections, incoming) = mpsc::channel(BACKLOG);
        (
            Self { address, connections },
            ReceiverStream::new(incoming).map(Ok),
        )
    }

    pub(crate) fn serves(&self, uri: &Uri) -> bool {
        uri.authority()
            .is_some_and(|authority| *authority == self.address)
    }
}

impl tower_service::Service<Uri> for InMemory {
    type Response = TokioIo<DuplexStream>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let connections = self.connections.clone();
        let connect = async move {
            let (client, server) = tokio::io::duplex(BUFFER_BYTES);
            let sent = connections.send(server).await;
            sent.map_err(|_| io::ErrorKind::ConnectionRefused)?;
            Ok(TokioIo::new(client))
        };
        connect.boxed()
    }
}
