//! Nodes in the process of the test, each behind a proxy that can break its connections, and
//! clients for them.

#![allow(unreachable_pub, reason = "the modules of a test are its own")]

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use brama_client::{CallOutcome, Client, ClientBuilder, Policy, Reasons};
use brama_harness::in_process::{self, Options};
pub use brama_harness::link::Link;
use brama_harness::spec::ElectionTimeout;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

pub use brama_harness::{TIMEOUT, within};

/// Longer than any test.
pub const LONG: Duration = Duration::from_secs(600);

/// A test holds this while it installs clients: `cargo test` runs all tests in one process.
pub static INSTALLED_CLIENT: parking_lot::Mutex<()> = parking_lot::Mutex::new(());

/// Settings with which a client on a busy machine neither gives up nor decides alone. It sends
/// the texts of errors, by which tests tell failures apart.
pub fn patient() -> ClientBuilder {
    let settings = Client::builder().timeout(TIMEOUT).acquire_timeout(TIMEOUT);
    settings.unreachable_after(LONG).reasons(Reasons::Text)
}

/// Lets a test with a paused clock use sockets whose other end is in its runtime or in the kernel.
/// Without this, the clock jumps to the next timeout whenever all tasks wait for a socket.
pub fn advance_in_small_steps() {
    tokio::spawn(async {
        loop {
            std::thread::sleep(Duration::from_millis(1));
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
}

/// Runs the nodes in another runtime than `test`. So `test` can pause the clock of its clients
/// while they are cut off.
pub fn with_own_clock(start: impl Future<Output = Cluster>, test: impl AsyncFnOnce(&Cluster)) {
    let of_nodes = tokio::runtime::Runtime::new().unwrap();
    let cluster = of_nodes.block_on(start);
    let mut of_test = tokio::runtime::Builder::new_current_thread();
    of_test.enable_all().build().unwrap().block_on(test(&cluster));
    of_nodes.block_on(cluster.stop());
}

/// Nodes, each with a proxy.
pub struct Cluster {
    inner: in_process::Cluster,
    nodes: usize,
}

impl Cluster {
    /// One node.
    pub async fn start() -> Self {
        Self::start_with(1, ElectionTimeout::Long).await
    }

    /// Three nodes whose leader stays.
    pub async fn of_three() -> Self {
        Self::start_with(3, ElectionTimeout::Long).await
    }

    /// Three nodes, for a test that stops some. The leader can change at any time.
    pub async fn with_elections() -> Self {
        Self::start_with(3, ElectionTimeout::Short).await
    }

    async fn start_with(nodes: usize, election_timeout: ElectionTimeout) -> Self {
        let options = Options {
            nodes: nodes as u64,
            election_timeout,
            links: true,
            ..Default::default()
        };
        let inner = in_process::Cluster::start(options).await;
        Self { inner, nodes }
    }

    /// A client that starts with node `i` and can use the others.
    pub fn client(&self, i: usize) -> Client {
        self.settings(i).connect_lazy().unwrap()
    }

    /// The settings of [`Cluster::client`].
    pub fn settings(&self, i: usize) -> ClientBuilder {
        let nodes = (i..self.nodes).chain(0..i);
        let endpoints = nodes.map(|node| self.inner.address(node).to_string());
        patient().endpoints(endpoints).begin_with_first()
    }

    /// A client whose connections do not go through the proxies.
    pub fn direct_client(&self) -> Client {
        let endpoints = (0..self.nodes).map(|i| self.inner.config(i).node.client_listen.to_string());
        patient().endpoints(endpoints).connect_lazy().unwrap()
    }

    /// The index of the leader.
    pub async fn leader(&self) -> usize {
        self.inner.leader().await
    }

    /// The port for other nodes.
    pub fn peer_address(&self, i: usize) -> SocketAddr {
        self.inner.config(i).node.peer_listen
    }

    /// The response of node `i` to a GET request.
    pub async fn page(&self, i: usize, path: &str) -> String {
        let mut stream = TcpStream::connect(self.inner.config(i).node.client_listen)
            .await
            .unwrap();
        let request = format!("GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut page = String::new();
        stream.read_to_string(&mut page).await.unwrap();
        page
    }

    /// The number of `Watch` streams of `Fleet` that node `i` has ended.
    pub async fn ended_watches(&self, i: usize) -> u64 {
        let page = self.page(i, "/metrics").await;
        assert!(page.contains("brama_grpc_requests_total"), "{page}");
        let counts = page.lines().filter(|line| {
            line.starts_with("brama_grpc_requests_total")
                && line.contains("Fleet")
                && line.contains("\"Watch\"")
        });
        counts
            .map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap())
            .sum()
    }

    pub fn link(&self, i: usize) -> &Link {
        self.inner.link(i)
    }

    pub async fn down(&mut self, i: usize) {
        self.inner.stop_node(i).await;
    }

    pub async fn up(&mut self, i: usize) {
        self.inner.start_node(i).await;
    }

    pub async fn stop(self) {
        self.inner.stop().await;
    }
}

/// The outcomes that the hook of a client has seen.
#[derive(Clone, Default)]
pub struct Outcomes(Arc<Mutex<Vec<CallOutcome>>>);

impl Outcomes {
    /// Adds the hook.
    pub fn of(&self, settings: ClientBuilder) -> ClientBuilder {
        let seen = self.0.clone();
        settings.on_call(move |_, outcome, _| seen.lock().unwrap().push(outcome))
    }

    /// Those since the last call.
    pub fn take(&self) -> Vec<CallOutcome> {
        std::mem::take(&mut self.0.lock().unwrap())
    }
}

/// A policy that opens a circuit at the first failure, for this time. Its permits do not expire
/// during a test.
pub fn fragile(expiry: Duration) -> Policy {
    Policy {
        max_attempts: Some(1),
        expiry: Some(brama_client::Expiry::Ms(expiry.as_millis() as u64)),
        probe_timeout_ms: Some(LONG.as_millis() as u64),
        ..Policy::default()
    }
}
