//! Accepts connections on the port for nodes, within a number of file descriptors.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Poll;

use futures::StreamExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tonic::transport::server::TcpIncoming;

use super::{BoxFuture, Incoming, PeerStream};

/// The most descriptors that the port for nodes uses. Nodes need only a few connections.
pub const MAX_PORT_DESCRIPTORS: usize = 768;

/// Ends when a connection has shown that it can be a node's. `None`: it is closed.
type Handshake = BoxFuture<Option<io::Result<PeerStream>>>;

/// A third of the descriptors is for handshakes. A further one replaces the oldest, so silent
/// connections keep no node out. `handshake` gets the permits for the other descriptors.
pub(super) async fn listen(
    address: SocketAddr,
    descriptors: usize,
    handshake: impl Fn(io::Result<TcpStream>, Arc<Semaphore>) -> Handshake + Send + 'static,
) -> io::Result<Incoming> {
    let max_pending = descriptors / 3;
    let permits = Arc::new(Semaphore::new(descriptors - max_pending));
    // tonic's own setting does not apply to these connections.
    let accepted = TcpIncoming::from(TcpListener::bind(address).await?).with_nodelay(Some(true));
    let begun = accepted
        .map(move |stream| handshake(stream, permits.clone()))
        .boxed();
    let incoming = futures::stream::unfold(
        (begun, VecDeque::new()),
        move |(mut begun, mut pending)| async move {
            loop {
                tokio::select! {
                    biased;
                    ended = first_ended(&mut pending) => if let Some(stream) = ended {
                        return Some((stream, (begun, pending)));
                    },
                    next = begun.next() => {
                        if pending.len() >= max_pending {
                            pending.pop_front();
                        }
                        pending.push_back(next?);
                        // Lets the runtime read it before further connections can replace it.
                        tokio::task::yield_now().await;
                    }
                }
            }
        },
    );
    Ok(Box::pin(incoming))
}

/// Removes the first handshake that ends, and returns its result.
async fn first_ended(pending: &mut VecDeque<Handshake>) -> Option<io::Result<PeerStream>> {
    poll_fn(|context| {
        for position in 0..pending.len() {
            if let Poll::Ready(ended) = pending[position].as_mut().poll(context) {
                pending.remove(position);
                return Poll::Ready(ended);
            }
        }
        Poll::Pending
    })
    .await
}
