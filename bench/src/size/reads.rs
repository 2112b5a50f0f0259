//! Checks that large reads do not delay a steady load of reports.

use std::time::Duration;

use anyhow::{Context, bail};
use brama_harness::findings::Findings;
use brama_harness::metrics;
use brama_proto::v1;
use brama_proto::v1::circuits_client::CircuitsClient;
use brama_proto::v1::consistency::Level;
use brama_proto::v1::events_client::EventsClient;
use tokio::time::Instant;

use super::Sizes;
use super::test_cluster::{TestCluster, item};
use crate::connection::Connection;
use crate::figures::Figures;
use crate::load::{self, Operation};

/// Reports per second.
const RATE: f64 = 200.0;
const HOW_LONG: Duration = Duration::from_secs(6);

/// A report for one of many circuits.
#[derive(Clone)]
pub(super) struct ReportOne {
    pub(super) connections: Vec<Connection>,
    pub(super) circuits: u64,
}

impl Operation for ReportOne {
    async fn run(&self, worker: usize, _: u64) -> Result<(), String> {
        let connection = &self.connections[worker % self.connections.len()];
        let request = v1::ReportRequest {
            session: None,
            items: vec![item(worker as u64 * 7919 % self.circuits)],
        };
        connection
            .call::<v1::ReportResponse>("/brama.v1.Circuits/Report", &request)
            .await
            .map(drop)
    }
}

pub(super) async fn measure(test_cluster: &TestCluster, sizes: &Sizes) -> anyhow::Result<Findings> {
    let mut findings = Findings::default();
    let load = || {
        let operation = ReportOne {
            connections: test_cluster.connections(),
            circuits: sizes.circuits,
        };
        load::open(operation, RATE, HOW_LONG, &[])
    };
    add_latency(&mut findings, "without reads", &load().await);

    let (figures, took) = tokio::join!(load(), again(|n| list(test_cluster, n, sizes.circuits)));
    add_latency(&mut findings, "during List of all circuits", &figures);
    let listed = took?;
    let (figures, took) = tokio::join!(load(), again(|n| watch(test_cluster, n, sizes.circuits)));
    add_latency(&mut findings, "during Watch of all circuits", &figures);
    let watched = took?;
    findings.figure("List of all circuits", format!("{listed:?}"));
    findings.figure("Watch of all circuits", format!("{watched:?}"));
    if scrape(test_cluster, 0).await.is_some() {
        let scrapes = again(async |n| {
            scrape(test_cluster, n)
                .await
                .map(|_| ())
                .context("a scrape failed")
        });
        let (figures, took) = tokio::join!(load(), scrapes);
        add_latency(&mut findings, "during scrapes of /metrics", &figures);
        findings.figure("a scrape of /metrics", format!("{:?}", took?));
    }
    Ok(findings)
}

fn add_latency(findings: &mut Findings, what: &str, figures: &Figures) {
    let text = format!("p50 {:.1} ms, p99 {:.1} ms", figures.p50_ms, figures.p99_ms);
    findings.figure(format!("{RATE} reports/s, {what}"), text);
}

/// Repeats a read while the load runs. Returns the longest duration.
async fn again(what: impl AsyncFn(usize) -> anyhow::Result<()>) -> anyhow::Result<Duration> {
    let end = Instant::now() + HOW_LONG;
    let mut longest = Duration::ZERO;
    for n in 0.. {
        let began = Instant::now();
        what(n).await?;
        longest = longest.max(began.elapsed());
        if Instant::now() > end {
            break;
        }
    }
    Ok(longest)
}

async fn list(test_cluster: &TestCluster, n: usize, circuits: u64) -> anyhow::Result<()> {
    let mut client = CircuitsClient::new(test_cluster.channels[n % test_cluster.channels.len()].clone());
    let mut page_token = String::new();
    let mut found = 0;
    loop {
        let request = v1::ListRequest {
            page_size: 1000,
            page_token,
            consistency: Some(v1::Consistency {
                level: Some(Level::Local(true)),
            }),
            ..Default::default()
        };
        let page = client.list(request).await?.into_inner();
        found += page.circuits.len() as u64;
        page_token = page.next_page_token;
        if page_token.is_empty() {
            break;
        }
    }
    if found != circuits {
        bail!("List returned {found} of {circuits} circuits");
    }
    Ok(())
}

async fn watch(test_cluster: &TestCluster, n: usize, circuits: u64) -> anyhow::Result<()> {
    let mut client = EventsClient::new(test_cluster.channels[n % test_cluster.channels.len()].clone());
    let request = v1::WatchRequest {
        snapshot_only: true,
        ..Default::default()
    };
    let mut messages = client.watch(request).await?.into_inner();
    let mut found = 0;
    while let Some(message) = messages.message().await? {
        if let Some(v1::watch_response::Message::Snapshot(page)) = message.message {
            found += page.circuits.len() as u64;
        }
    }
    if found != circuits {
        bail!("Watch returned {found} of {circuits} circuits");
    }
    Ok(())
}

/// Returns `None` if the node does not serve metrics.
async fn scrape(test_cluster: &TestCluster, n: usize) -> Option<Duration> {
    let began = Instant::now();
    let page = metrics::scrape(test_cluster.cluster.addresses()[n % 3]).await;
    page.ok().map(|_| began.elapsed())
}
