//! Measures what subscribers add to a node: memory, and CPU time while no event concerns them.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, bail};
use brama_harness::findings::Findings;
use brama_harness::process_stats;
use brama_harness::rpc::reason;
use brama_proto::v1;
use brama_proto::v1::events_client::EventsClient;
use brama_proto::v1::subscribe_response::Message;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tonic::transport::Channel;

use super::test_cluster::{TestCluster, name};
use super::{Sizes, shown};
use crate::connect;
use crate::load;
use crate::operations;

/// The maximum memory of all subscribers. The HTTP/2 library gives each connection buffers of
/// 28 KiB, of which most become resident.
const ALL: f64 = 280.0 * 1024.0 * 1024.0;
/// The number of streams on a connection, where streams share connections.
const SHARED: u64 = 1000;
/// The rate of reports that concern no subscriber.
const RATE: f64 = 1000.0;
const HOW_LONG: Duration = Duration::from_secs(8);
const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) async fn measure(sizes: &Sizes, data: &Path) -> anyhow::Result<Findings> {
    let mut findings = Findings::default();
    let test_cluster = TestCluster::start(data, Vec::new()).await?;
    let subscribers = sizes.subscribers;
    test_cluster.register(0..subscribers).await?;
    test_cluster.register_for_load().await?;
    test_cluster.fill(0..subscribers).await?;
    eprintln!("  registered {subscribers} circuits");
    let position = test_cluster.follower().await?;
    let pid = test_cluster.cluster.nodes()[position]
        .pid()
        .context("the follower does not run")?;
    let (idle, loaded) = cost(&test_cluster, pid).await;
    add_cost(&mut findings, "without subscribers", idle, &loaded);
    for (how, of_connection) in [("on few connections", SHARED), ("each on its own connection", 1)] {
        let before = resident(&test_cluster, pid).await;
        eprintln!("  connecting {subscribers} subscribers {how} ...");
        let connected = Subscribers::subscribe(&test_cluster, position, subscribers, of_connection).await?;
        if subscribers == 10_000 {
            findings.merge(one_more(&test_cluster, position).await?);
        }
        // Includes several rounds of progress messages.
        tokio::time::sleep(Duration::from_secs(7)).await;
        let after = resident(&test_cluster, pid).await;
        let cost_bytes = after as f64 - before as f64;
        findings.figure(
            format!("{subscribers} subscribers {how}"),
            format!(
                "{} in total, {} each",
                shown(cost_bytes),
                shown(cost_bytes / subscribers as f64)
            ),
        );
        findings.require(cost_bytes <= ALL, "size", || {
            format!(
                "{subscribers} subscribers {how} use {}, the limit is {}",
                shown(cost_bytes),
                shown(ALL)
            )
        });
        let (idle, loaded) = cost(&test_cluster, pid).await;
        add_cost(&mut findings, &format!("with {subscribers} {how}"), idle, &loaded);
        let took = connected.notify_all(&test_cluster).await?;
        findings.checked(
            "G7",
            format!(
                "{subscribers} subscribers {how} each received an event of their circuit, within {took:.1?}"
            ),
        );
        connected.leave(&test_cluster, position).await?;
    }
    Ok(findings)
}

struct Cost {
    busy: f64,
    figures: crate::figures::Figures,
}

/// The share of a processor that this node uses while idle, and during the load.
async fn cost(test_cluster: &TestCluster, pid: u32) -> (f64, Cost) {
    let began = Instant::now();
    let before = process_stats::cpu_time(&[pid]);
    tokio::time::sleep(HOW_LONG / 2).await;
    let idle = (process_stats::cpu_time(&[pid]) - before).as_secs_f64() / began.elapsed().as_secs_f64();
    let operation = operations::Failure {
        connections: test_cluster.connections(),
        circuits: 1,
    };
    let began = Instant::now();
    let before = process_stats::cpu_time(&[pid]);
    let figures = load::open(operation, RATE, HOW_LONG, &test_cluster.pids()).await;
    let busy = (process_stats::cpu_time(&[pid]) - before).as_secs_f64() / began.elapsed().as_secs_f64();
    (idle, Cost { busy, figures })
}

fn add_cost(findings: &mut Findings, what: &str, idle: f64, loaded: &Cost) {
    findings.figure(
        format!("CPU of the node {what}, idle"),
        format!("{:.0} %", idle * 100.0),
    );
    findings.figure(
        format!("... during {RATE} reports/s on another circuit"),
        format!(
            "{:.0} %; reports p50 {:.1} ms, p99 {:.1} ms",
            loaded.busy * 100.0,
            loaded.figures.p50_ms,
            loaded.figures.p99_ms
        ),
    );
}

async fn resident(test_cluster: &TestCluster, pid: u32) -> u64 {
    let all = test_cluster.resident().await;
    let position = test_cluster.pids().iter().position(|each| *each == pid);
    position
        .and_then(|position| all.get(position).copied())
        .unwrap_or(0)
}

/// The subscribers of one node, each with its own circuit.
struct Subscribers {
    streams: JoinSet<anyhow::Result<()>>,
    /// How many subscribers have received an event.
    received: Arc<AtomicU64>,
    leave: watch::Sender<bool>,
    number: u64,
}

impl Subscribers {
    async fn subscribe(
        test_cluster: &TestCluster,
        position: usize,
        number: u64,
        of_connection: u64,
    ) -> anyhow::Result<Self> {
        let address = test_cluster.cluster.addresses()[position];
        let received = Arc::new(AtomicU64::new(0));
        let ready = Arc::new(AtomicU64::new(0));
        let leave = watch::Sender::new(false);
        let mut streams = JoinSet::new();
        let mut channel = None;
        for n in 0..number {
            if n % of_connection == 0 {
                channel = Some(connect::lazy(address)?);
            }
            let channel = channel.clone().context("no connection")?;
            let (received, is_ready, mut left) = (received.clone(), ready.clone(), leave.subscribe());
            streams.spawn(async move {
                tokio::select! {
                    done = listen(channel, n, &is_ready, &received) => done,
                    _ = left.wait_for(|left| *left) => Ok(()),
                }
            });
            // The queue for connections that are not accepted yet is short.
            let deadline = Instant::now() + TIMEOUT;
            while n.saturating_sub(ready.load(Ordering::Relaxed)) > 100 {
                if Instant::now() > deadline {
                    bail!("only {} could subscribe", ready.load(Ordering::Relaxed));
                }
                if let Some(ended) = streams.try_join_next() {
                    ended??;
                    bail!("a subscription ended");
                }
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        }
        let deadline = Instant::now() + TIMEOUT;
        while ready.load(Ordering::Relaxed) < number {
            if Instant::now() > deadline {
                bail!(
                    "only {} of {number} could subscribe",
                    ready.load(Ordering::Relaxed)
                );
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        Ok(Self {
            streams,
            received,
            leave,
            number,
        })
    }

    /// Changes every circuit, and waits until each subscriber has received its event.
    async fn notify_all(&self, test_cluster: &TestCluster) -> anyhow::Result<Duration> {
        let began = Instant::now();
        test_cluster.report(0..self.number).await?;
        while self.received.load(Ordering::Relaxed) < self.number {
            if began.elapsed() > TIMEOUT {
                bail!(
                    "only {} of {} subscribers received an event",
                    self.received.load(Ordering::Relaxed),
                    self.number
                );
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        Ok(began.elapsed())
    }

    async fn leave(mut self, test_cluster: &TestCluster, position: usize) -> anyhow::Result<()> {
        self.leave.send_replace(true);
        while let Some(ended) = self.streams.join_next().await {
            ended??;
        }
        let deadline = Instant::now() + TIMEOUT;
        while test_cluster.status(position).await?.subscribers > 0 {
            if Instant::now() > deadline {
                bail!("subscribers that disconnected still count as connected");
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    }
}

async fn listen(channel: Channel, n: u64, ready: &AtomicU64, received: &AtomicU64) -> anyhow::Result<()> {
    let request = v1::SubscribeRequest {
        names: vec![name(n)],
        ..Default::default()
    };
    let mut messages = EventsClient::new(channel).subscribe(request).await?.into_inner();
    let mut first = true;
    let mut notified = false;
    while let Some(message) = messages.message().await? {
        if std::mem::take(&mut first) {
            ready.fetch_add(1, Ordering::Relaxed);
        }
        if matches!(message.message, Some(Message::Event(_))) && !std::mem::replace(&mut notified, true) {
            received.fetch_add(1, Ordering::Relaxed);
        }
    }
    bail!("a subscription ended")
}

async fn one_more(test_cluster: &TestCluster, position: usize) -> anyhow::Result<Findings> {
    let mut findings = Findings::default();
    let mut client = EventsClient::new(connect::lazy(test_cluster.cluster.addresses()[position])?);
    match client.subscribe(v1::SubscribeRequest::default()).await {
        Err(status) if reason(&status).as_deref() == Some("TOO_MANY_SUBSCRIBERS") => {
            findings.checked("limit", "one subscriber above the limit: TOO_MANY_SUBSCRIBERS");
        }
        other => findings.broken(
            "limit",
            format!(
                "one subscriber above the limit is not refused: {:?}",
                other.map(|_| ())
            ),
        ),
    }
    Ok(findings)
}
