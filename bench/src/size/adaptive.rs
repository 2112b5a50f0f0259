//! Measures the memory of a node whose circuits are all adaptive, and in use by deciding clients.

use std::path::Path;

use anyhow::Context;
use brama_harness::findings::Findings;
use brama_harness::process_stats;
use brama_proto::v1;
use brama_proto::v1::circuits_client::CircuitsClient;
use brama_proto::v1::fleet_client::FleetClient;

use super::test_cluster::{BATCH, TestCluster, item, session};
use super::{Sizes, shown};

/// The maximum memory of a node, in bytes.
const NODE: u64 = 768 * 1024 * 1024;
/// The clients, and the reports of all of them for each circuit. They would need several times the
/// limit of the controller.
const CLIENTS: u64 = 4;
const ROUNDS: u64 = 16;

pub(super) async fn measure(sizes: &Sizes, data: &Path) -> anyhow::Result<Findings> {
    let test_cluster = TestCluster::start(data, Vec::new()).await?;
    let configure = v1::ConfigureRequest {
        policy: Some(v1::Policy {
            adaptive: Some(true),
            ..Default::default()
        }),
        ..Default::default()
    };
    let mut circuits = CircuitsClient::new(test_cluster.channels[0].clone());
    circuits.configure(configure).await.context("configuring")?;
    test_cluster.register(0..sizes.circuits).await?;
    let clients = (0..CLIENTS).map(|client| report(&test_cluster, client, sizes.circuits));
    futures::future::try_join_all(clients).await?;
    test_cluster.settle().await?;

    let mut findings = Findings::default();
    let what = format!("a node with {} adaptive circuits in use", sizes.circuits);
    let resident = test_cluster.resident().await.into_iter().max().unwrap_or(0);
    findings.figure(what.clone(), shown(resident as f64));
    let peak = process_stats::peak_bytes(&test_cluster.pids());
    let peak = peak.into_iter().max().unwrap_or(0);
    findings.figure("its peak", shown(peak as f64));
    findings.require((1..=NODE).contains(&peak), "size", || {
        format!(
            "{what} used {}, the limit is {}",
            shown(peak as f64),
            shown(NODE as f64)
        )
    });
    findings.checked("size", format!("{what} in at most {}", shown(peak as f64)));
    Ok(findings)
}

/// Lets one client report a sampled success for each circuit, in its part of the rounds.
async fn report(test_cluster: &TestCluster, client: u64, circuits: u64) -> anyhow::Result<()> {
    let mut node = FleetClient::new(test_cluster.channels[client as usize].clone());
    let success = v1::Summary {
        successes: 1,
        leading_successes: 1,
        ..Default::default()
    };
    let sampled = |n| v1::ReportItem {
        name: item(n).name,
        summary: Some(success),
        consecutive: Some(success),
        load: Some(v1::Load {
            running: 1,
            success_us: 20_000,
            timeout_ms: 1000,
            share: 1.0,
        }),
        ..Default::default()
    };
    let batches = (0..ROUNDS / CLIENTS).flat_map(|_| (0..circuits).step_by(BATCH as usize));
    for (sequence, first) in (1..).zip(batches) {
        let request = v1::SyncRequest {
            client: Some(v1::ClientInfo {
                instance: client.to_string(),
                ..Default::default()
            }),
            session: Some(session(client, sequence)),
            items: (first..circuits.min(first + BATCH)).map(sampled).collect(),
            timeout_ms: 30_000,
            ..Default::default()
        };
        node.sync(request).await.context("reporting")?;
    }
    Ok(())
}
