//! Three nodes in the process of the test, each behind a proxy that can break its connections, and
//! clients for them.

#![allow(
    dead_code,
    unreachable_pub,
    unused_imports,
    clippy::unwrap_used,
    reason = "a test may panic, its modules are its own, and each test file uses some of this"
)]

use std::sync::{Arc, Mutex};
use std::time::Duration;

use brama_client::{CallOutcome, Client, ClientBuilder, Policy};
use brama_harness::in_process::{self, Options};
pub use brama_harness::link::Link;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

pub use brama_harness::{TIMEOUT, within};

/// Three nodes, each with a proxy.
pub struct Cluster(in_process::Cluster);

impl Cluster {
    pub async fn start() -> Self {
        let options = Options {
            links: true,
            ..Default::default()
        };
        Self(in_process::Cluster::start(options).await)
    }

    /// A client that starts with node `i` and can use the others.
    pub fn client(&self, i: usize) -> Client {
        self.settings(i).connect_lazy().unwrap()
    }

    /// The settings of [`Cluster::client`].
    pub fn settings(&self, i: usize) -> ClientBuilder {
        let endpoints = (0..3).map(|n| self.0.address((i + n) % 3).to_string());
        let builder = Client::builder().endpoints(endpoints).begin_with_first();
        builder.timeout(TIMEOUT).acquire_timeout(Duration::from_secs(5))
    }

    /// A client whose connections do not go through the proxies.
    pub fn direct_client(&self) -> Client {
        let endpoints = (0..3).map(|i| self.0.config(i).node.client_listen.to_string());
        let builder = Client::builder().endpoints(endpoints).timeout(TIMEOUT);
        builder.connect_lazy().unwrap()
    }

    /// The index of the leader.
    pub async fn leader(&self) -> usize {
        self.0.leader().await
    }

    /// The port for other nodes.
    pub fn peer_address(&self, i: usize) -> String {
        self.0.config(i).node.peer_listen.to_string()
    }

    /// The number of `Watch` streams of `Fleet` that node `i` has ended.
    pub async fn ended_watches(&self, i: usize) -> u64 {
        let mut stream = TcpStream::connect(self.0.config(i).node.client_listen)
            .await
            .unwrap();
        let request = b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n";
        stream.write_all(request).await.unwrap();
        let mut page = String::new();
        stream.read_to_string(&mut page).await.unwrap();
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
        self.0.link(i)
    }

    pub async fn down(&mut self, i: usize) {
        self.0.stop_node(i).await;
    }

    pub async fn up(&mut self, i: usize) {
        self.0.start_node(i).await;
    }

    pub async fn stop(self) {
        self.0.stop().await;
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

/// A policy that opens a circuit at the first failure, for this time.
pub fn fragile(expiry: Duration) -> Policy {
    Policy {
        max_attempts: Some(1),
        expiry: Some(brama_client::Expiry::Ms(expiry.as_millis() as u64)),
        ..Policy::default()
    }
}
