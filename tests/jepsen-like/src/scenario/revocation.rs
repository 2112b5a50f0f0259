//! Tests G15: tokens are rotated while a node is cut off, and clients keep writing through that
//! node. In a one-way partition it gets no log, but still forwards writes to the leader.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use crate::hosts::Hosts;
use crate::links::Shape;
use crate::tokens::TokenWorkload;
use crate::toolkit::*;

const NODES: u64 = 3;
/// A partition lasts until the node has got this many writes with revoked tokens.
const LATE_ATTEMPTS: usize = 4;

/// Revoke tokens during one-way and full partitions: no later write takes effect
#[derive(Args, Debug)]
pub struct Arguments {
    #[arg(long, default_value_t = 5)]
    times: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Partition {
    /// Nobody can connect to a follower, but it can connect to the others.
    OneWay,
    Follower,
    Leader,
}

pub(super) async fn run(Arguments { times }: Arguments) -> Result<Findings> {
    let mut setup = Setup::plain(1);
    setup.nodes.hosts = Some(Arc::new(Hosts::make(NODES)?));
    (setup.nodes.proxies, setup.nodes.secure) = (true, true);
    let cluster = setup.start().await?;
    let workload = TokenWorkload::new(cluster.processes.connect()?, cluster.clock);
    let stop = CancellationToken::new();
    let mut findings = Findings::default();
    let partitions = async {
        let _stop = stop.drop_guard_ref();
        for _ in 0..times {
            for partition in [Partition::OneWay, Partition::Follower, Partition::Leader] {
                wait_for_writes(&cluster, &workload).await?;
                cut_off(&cluster, &workload, partition, &mut findings).await?;
            }
        }
        wait_for_writes(&cluster, &workload).await
    };
    tokio::join!(partitions, workload.run(&stop)).0?;
    let events = cluster.ledger.events();
    findings.merge(workload.history().check(events.values().map(|seen| &*seen.event)));
    cluster.finish(findings).await
}

/// Waits until all nodes are up to date and accept writes.
async fn wait_for_writes(cluster: &TestCluster, workload: &TokenWorkload) -> Result<()> {
    cluster.wait_until_ready().await?;
    let since = cluster.clock.now();
    let all_accept = async || {
        let history = workload.history();
        (0..cluster.connections.len()).all(|node| history.has_accepted(node, since))
    };
    wait("writes through all nodes", all_accept).await
}

async fn cut_off(
    cluster: &TestCluster,
    workload: &TokenWorkload,
    partition: Partition,
    findings: &mut Findings,
) -> Result<()> {
    let leader = cluster.leader().await?;
    let node = (leader + usize::from(partition != Partition::Leader)) % cluster.connections.len();
    let id = cluster.node(node).spec.id;
    let links = cluster.processes.links().context("the cluster has no proxies")?;
    let set = |shape| {
        for other in (1..=NODES).filter(|other| *other != id) {
            links.get((other, id))?.set(shape);
            if partition != Partition::OneWay {
                links.get((id, other))?.set(shape);
            }
        }
        anyhow::Ok(())
    };
    // What a frozen link holds back arrives later, after the revocations.
    set(Shape::Frozen)?;
    let since = cluster.clock.now();
    let has_tried = async || workload.history().late_attempts(node, since) >= LATE_ATTEMPTS;
    if let Err(error) = wait("writes with revoked tokens", has_tried).await {
        findings.inconclusive(format!("{partition:?}: {error:#}"));
    }
    set(Shape::Clean)
}
