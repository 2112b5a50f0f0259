//! A TCP proxy in front of a node, which can break its connections.

use std::net::{SocketAddr, TcpListener};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// A TCP proxy to one node. It can break connections, lose requests or a response, or stop
/// forwarding. Dropping it ends all connections.
#[derive(Debug)]
pub struct Link {
    address: SocketAddr,
    /// The number of cuts. Each cut ends the connections that exist.
    cuts: watch::Sender<u64>,
    lose: Arc<Losses>,
    /// While true, nothing is forwarded and connections stay open, as if SIGSTOP had stopped the
    /// node.
    frozen: watch::Sender<bool>,
    /// While true, connections are closed at once.
    down: watch::Sender<bool>,
    _task: JoinSet<()>,
}

/// What a link loses. Each loss breaks its connection.
#[derive(Debug, Default)]
struct Losses {
    /// 1 until the next response is lost.
    response: AtomicU64,
    /// Requests that contain this text are lost.
    text: OnceLock<&'static str>,
    /// The number of lost requests.
    requests: AtomicU64,
}

impl Link {
    /// Starts a proxy to the node at this address.
    ///
    /// # Panics
    /// If the system has no free port, or outside of a tokio runtime.
    pub fn to(node: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        listener.set_nonblocking(true).expect("a socket");
        let address = listener.local_addr().expect("an address");
        let listener = tokio::net::TcpListener::from_std(listener).expect("a runtime");
        let cuts = watch::Sender::new(0);
        let lose = Arc::new(Losses::default());
        let mut task = JoinSet::new();
        let (frozen, down) = (watch::Sender::new(false), watch::Sender::new(false));
        let (is_frozen, is_down) = (frozen.clone(), down.clone());
        task.spawn(serve(
            listener,
            node,
            cuts.clone(),
            lose.clone(),
            is_frozen,
            is_down,
        ));
        Self {
            address,
            cuts,
            lose,
            frozen,
            down,
            _task: task,
        }
    }

    /// The address for clients.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Breaks all connections, also new ones.
    pub fn down(&self) {
        self.down.send_replace(true);
        self.cut();
    }

    /// New connections work again.
    pub fn up(&self) {
        self.down.send_replace(false);
    }

    /// Breaks all connections. New ones are accepted.
    pub fn cut(&self) {
        self.cuts.send_modify(|cuts| *cuts += 1);
    }

    /// Stops forwarding. Connections stay open.
    pub fn freeze(&self) {
        self.frozen.send_replace(true);
    }

    /// Forwards again, also what has waited.
    pub fn thaw(&self) {
        self.frozen.send_replace(false);
    }

    /// Breaks the connection of the next response before the response arrives.
    pub fn lose_a_response(&self) {
        self.lose.response.store(1, Ordering::SeqCst);
    }

    /// Whether the response of [`Link::lose_a_response`] was lost.
    pub fn has_lost_a_response(&self) -> bool {
        self.lose.response.load(Ordering::SeqCst) == 0
    }

    /// Breaks the connection of each request that contains this text, before the node has the
    /// request. Needs connections without encryption.
    ///
    /// # Panics
    /// If the link has such a text already.
    pub fn lose_requests_with(&self, text: &'static str) {
        self.lose.text.set(text).expect("only one text");
    }

    /// The number of requests that [`Link::lose_requests_with`] has lost.
    pub fn lost_requests(&self) -> u64 {
        self.lose.requests.load(Ordering::SeqCst)
    }
}

async fn serve(
    listener: tokio::net::TcpListener,
    node: SocketAddr,
    cuts: watch::Sender<u64>,
    lose: Arc<Losses>,
    frozen: watch::Sender<bool>,
    down: watch::Sender<bool>,
) {
    let mut connections = JoinSet::new();
    while let Ok((near, _)) = listener.accept().await {
        // In this order, a connection cannot miss a concurrent `down`.
        let mut cut = cuts.subscribe();
        if *down.borrow() {
            continue;
        }
        let lose = lose.clone();
        let frozen = frozen.subscribe();
        connections.spawn(async move {
            let Ok(far) = TcpStream::connect(node).await else {
                return;
            };
            // Nagle's algorithm would delay small messages by 40 ms.
            let _ = (near.set_nodelay(true), far.set_nodelay(true));
            tokio::select! {
                _ = cut.changed() => {}
                () = forward(near, far, &lose, frozen) => {}
            }
        });
    }
}

async fn forward(near: TcpStream, far: TcpStream, lose: &Losses, frozen: watch::Receiver<bool>) {
    let thawed = async |frozen: &watch::Receiver<bool>| {
        let _ = frozen.clone().wait_for(|frozen| !frozen).await;
    };
    let (mut near_read, mut near_write) = near.into_split();
    let (mut far_read, mut far_write) = far.into_split();
    let back = async {
        let mut buffer = vec![0; 64 * 1024];
        while let Ok(n @ 1..) = far_read.read(&mut buffer).await {
            // Shorter data is HTTP/2 control frames, not a response.
            if n > 30
                && lose
                    .response
                    .compare_exchange(1, 0, Ordering::SeqCst, Ordering::SeqCst)
                    .is_ok()
            {
                return;
            }
            thawed(&frozen).await;
            if near_write.write_all(&buffer[..n]).await.is_err() {
                return;
            }
        }
    };
    let forth = async {
        let mut buffer = vec![0; 64 * 1024];
        while let Ok(n @ 1..) = near_read.read(&mut buffer).await {
            if let Some(text) = lose.text.get()
                && buffer[..n]
                    .windows(text.len())
                    .any(|part| part == text.as_bytes())
            {
                lose.requests.fetch_add(1, Ordering::SeqCst);
                return;
            }
            thawed(&frozen).await;
            if far_write.write_all(&buffer[..n]).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        () = forth => {}
        () = back => {}
    }
}
