//! A cluster with many circuits and sessions, with realistic names, metadata and reports.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail};
use brama_faults::cluster::{Cluster, ClusterOptions, Setting};
use brama_harness::process_stats;
use brama_harness::rpc::Nodes;
use brama_proto::v1;
use brama_proto::v1::circuits_client::CircuitsClient;
use futures::{StreamExt, TryStreamExt};
use tokio::time::Instant;
use tonic::transport::Channel;

use crate::connect;
use crate::connection::Connection;
use crate::operations;

/// The number of circuits in a batch of reports.
pub(super) const BATCH: u64 = 500;
/// The number of calls in flight while data is created.
const IN_FLIGHT: usize = 256;
const TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_AFTER: Duration = Duration::from_millis(250);
/// The maximum number of events in a node's event log. Fewer fit if they are large.
const EVENTS: u64 = 100_000;
/// The size of a node's cache for the Raft log.
const LOG_CACHE_BYTES: u64 = 32 * 1024 * 1024;

/// A running cluster.
pub(super) struct TestCluster {
    pub(super) cluster: Cluster,
    pub(super) nodes: Nodes,
    pub(super) channels: Vec<Channel>,
}

impl TestCluster {
    /// # Errors
    /// If the cluster is not ready in time.
    pub(super) async fn start(data: &Path, mut settings: Vec<Setting>) -> anyhow::Result<Self> {
        // Restores a production setting that the fault suite changes.
        settings.push(("events", "progress_interval", "3s".into()));
        let options = ClusterOptions {
            settings,
            ..Default::default()
        };
        let cluster = Cluster::start_in(data, options).await?;
        Ok(Self {
            nodes: cluster.connect()?,
            channels: connect::spread(&cluster.addresses(), 6)?,
            cluster,
        })
    }

    /// The memory of each node in bytes, after a pause.
    pub(super) async fn resident(&self) -> Vec<u64> {
        // Some memory is freed with a delay, e.g. copies for a snapshot and pages of the allocator.
        tokio::time::sleep(Duration::from_secs(3)).await;
        process_stats::resident_bytes(&self.pids())
    }

    pub(super) fn pids(&self) -> Vec<u32> {
        let running = self.cluster.nodes().iter().filter_map(|node| node.pid());
        running.collect()
    }

    /// Connections for a load of reports.
    pub(super) fn connections(&self) -> Vec<Connection> {
        connect::connections(&self.cluster.addresses(), 6)
    }

    fn client(&self, n: u64) -> CircuitsClient<Channel> {
        CircuitsClient::new(self.channels[n as usize % self.channels.len()].clone())
    }

    /// Registers circuits with these numbers.
    ///
    /// # Errors
    /// If a registration is refused.
    pub(super) async fn register(&self, numbers: std::ops::Range<u64>) -> anyhow::Result<()> {
        futures::stream::iter(numbers)
            .map(|n| {
                let mut client = self.client(n);
                async move { client.register(registration(n)).await.map(|_| ()) }
            })
            .buffer_unordered(IN_FLIGHT)
            .try_collect::<()>()
            .await
            .context("registering")
    }

    /// Registers the circuit for loads with single reports. Replaces another circuit if the limit
    /// is reached.
    ///
    /// # Errors
    /// If the registration is refused.
    pub(super) async fn register_for_load(&self) -> anyhow::Result<()> {
        let mut client = self.client(0);
        let request = v1::RegisterRequest {
            name: Some(operations::circuit(0)),
            if_exists: v1::IfExists::Keep.into(),
            ..registration(0)
        };
        if client.register(request.clone()).await.is_err() {
            let request = v1::UnregisterRequest {
                name: Some(name(1)),
                reason: None,
                ..Default::default()
            };
            client.unregister(request).await?;
        }
        client.register(request).await?;
        Ok(())
    }

    /// Reports for circuits with these numbers, in batches: two successes and a failure with a
    /// reason for each.
    ///
    /// # Errors
    /// If a batch is refused.
    pub(super) async fn report(&self, numbers: std::ops::Range<u64>) -> anyhow::Result<()> {
        let batches: Vec<_> = numbers.clone().step_by(BATCH as usize).collect();
        futures::stream::iter(batches)
            .map(|first| {
                let mut client = self.client(first);
                let items = (first..numbers.end.min(first + BATCH)).map(item).collect();
                let request = v1::ReportRequest { session: None, items };
                async move { client.report(request).await.map(|_| ()) }
            })
            .buffer_unordered(4)
            .try_collect::<()>()
            .await
            .context("reporting")
    }

    /// Sends one batch for five circuits from each of these sessions.
    ///
    /// # Errors
    /// If a batch is refused.
    pub(super) async fn open_sessions(
        &self,
        numbers: std::ops::Range<u64>,
        circuits: u64,
    ) -> anyhow::Result<()> {
        futures::stream::iter(numbers)
            .map(|n| {
                let mut client = self.client(n);
                let items = (0..5).map(|k| item((n * 31 + k * 7919) % circuits)).collect();
                let request = v1::ReportRequest {
                    session: Some(session(n, 1)),
                    items,
                };
                async move {
                    let deadline = Instant::now() + TIMEOUT;
                    loop {
                        match client.report(request.clone()).await {
                            // A busy node refuses some of so many reports.
                            Err(status)
                                if status.code() == tonic::Code::ResourceExhausted
                                    && Instant::now() < deadline =>
                            {
                                tokio::time::sleep(RETRY_AFTER).await;
                            }
                            result => return result.map(|_| ()),
                        }
                    }
                }
            })
            .buffer_unordered(IN_FLIGHT)
            .try_collect::<()>()
            .await
            .context("opening sessions")
    }

    /// Fills the limited buffers: the event log with reports for these circuits, and the cache of
    /// the Raft log with reports for unregistered circuits, which change nothing.
    ///
    /// # Errors
    /// If a report is refused.
    pub(super) async fn fill(&self, circuits: std::ops::Range<u64>) -> anyhow::Result<()> {
        let nobody = v1::ReportItem {
            name: Some(v1::CircuitName {
                scope: None,
                identifier: "x".repeat(255),
            }),
            ..item(0)
        };
        let request = v1::ReportRequest {
            session: None,
            items: vec![nobody; 1000],
        };
        for n in 0..LOG_CACHE_BYTES / 255_000 + 1 {
            self.client(n).report(request.clone()).await?;
        }
        // Each report contains successes and a failure, which become two events.
        for _ in 0..EVENTS / (2 * (circuits.end - circuits.start)).max(1) + 1 {
            self.report(circuits.clone()).await?;
        }
        self.settle().await
    }

    /// Waits until all running nodes have applied the same entries.
    ///
    /// # Errors
    /// If that takes too long.
    pub(super) async fn settle(&self) -> anyhow::Result<()> {
        self.cluster.wait_until_ready(TIMEOUT).await
    }

    /// The position of a follower.
    ///
    /// # Errors
    /// If there is no leader.
    pub(super) async fn follower(&self) -> anyhow::Result<usize> {
        let leader = self
            .cluster
            .wait_for_leader(&self.nodes, Duration::from_secs(20))
            .await?;
        Ok((leader + 1) % self.nodes.len())
    }

    /// The status of the node at `position`.
    ///
    /// # Errors
    /// If it does not answer in time.
    pub(super) async fn status(&self, position: usize) -> anyhow::Result<v1::ClusterStatusResponse> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            if let Some(status) = brama_faults::cluster::status(&self.nodes, position).await {
                return Ok(status);
            }
            if Instant::now() > deadline {
                bail!("the node at position {position} does not answer a status request");
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

/// A realistic name: the scope is a service and its region, the identifier is an upstream.
pub(super) fn name(n: u64) -> v1::CircuitName {
    const REGIONS: [&str; 5] = ["eu-west-1", "eu-north-1", "us-east-1", "us-west-2", "ap-south-1"];
    let region = REGIONS[n as usize % REGIONS.len()];
    v1::CircuitName {
        scope: Some(format!("checkout-{}.{region}", n % 40)),
        identifier: format!("card-authorisation-{}.http.{n:06}", n % 17),
    }
}

pub(super) fn registration(n: u64) -> v1::RegisterRequest {
    let metadata = [
        ("team", format!("payments-{}", n % 23)),
        ("tier", (n % 3).to_string()),
        (
            "upstream",
            format!("https://card-{}.internal.example.com:8443/v2", n % 17),
        ),
    ];
    v1::RegisterRequest {
        name: Some(name(n)),
        policy: Some(v1::Policy {
            // No circuit opens, whatever the load, so that openings do not affect the measurement.
            max_attempts: Some(1_000_000),
            ..Default::default()
        }),
        metadata: metadata.map(|(key, value)| (key.to_owned(), value)).into(),
        ..Default::default()
    }
}

pub(super) fn item(n: u64) -> v1::ReportItem {
    use v1::Outcome::{Failure, Success};
    v1::ReportItem {
        name: Some(name(n)),
        outcomes: [Success, Success, Failure].map(i32::from).into(),
        reason: Some("connect: connection refused".to_owned()),
        ..Default::default()
    }
}

pub(super) fn session(n: u64, sequence: u64) -> v1::Session {
    // Well distributed, but the same in each run.
    let id = u128::from(n + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
    v1::Session {
        id: id.to_be_bytes().to_vec(),
        sequence,
    }
}
