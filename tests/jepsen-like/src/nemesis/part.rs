//! The parts of faults. Each part can begin and end. A new kind needs a variant here with its
//! resources and its effect on the cluster, code to install and remove it, and a [`super::Fault`]
//! that uses it.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, ensure};
use brama_harness::process_stats;
use brama_harness::processes::Node;
use brama_proto::v1;
use tokio::time::Instant;

use super::FaultContext;
use super::clock::ClockFault;
use super::cluster_state::{Availability, Resource};
use crate::hosts::End;
use crate::links::{Cut, CutKind, Link, Shape};
use crate::lossy::{Failing, JOURNAL, Lost, Mode};
use crate::rpc::{answer, timed};
use crate::speed::patience;

/// The time limit for a started node to serve clients.
const SERVE: Duration = Duration::from_secs(60);
/// The time limit for a node to transfer its leadership, close its streams and end.
const STOP: Duration = Duration::from_secs(15);
/// How long a rolling restart waits for a restarted node to follow a leader, as an operator would.
/// After that it continues.
const FOLLOW: Duration = Duration::from_secs(3);
/// An active node syncs at least once within this time.
const SYNCS: Duration = Duration::from_secs(2);
const TRANSFER: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// One part of a fault.
#[derive(Clone, Debug, PartialEq)]
pub enum Part {
    /// Kills nodes with SIGKILL, at the same time.
    Kill(Vec<u64>),
    /// Pauses nodes with SIGSTOP, at the same time.
    Pause(Vec<u64>),
    /// Drops packets.
    Cuts {
        /// The affected directions.
        cuts: Vec<Cut>,
        /// How many packets are dropped.
        kind: CutKind,
    },
    /// Changes the behaviour of links.
    Links {
        /// The affected links.
        links: Vec<Link>,
        /// The new behaviour.
        shape: Shape,
    },
    /// Makes wall clocks wrong.
    Clocks {
        /// The affected nodes.
        nodes: Vec<u64>,
        /// The fault of the clocks.
        clock_fault: ClockFault,
    },
    /// Transfers the leadership.
    Transfer {
        /// The new leader.
        to: u64,
    },
    /// Cuts the power of nodes, at the same time.
    NoPower {
        /// The affected nodes.
        nodes: Vec<u64>,
        /// What happens to data that was not synced.
        mode: Mode,
    },
    /// Makes the next sync of a node fail. The node then ends by itself.
    SyncFails {
        /// The affected node.
        node: u64,
    },
    /// Makes each sync slower.
    SlowSyncs {
        /// The affected node.
        node: u64,
        /// All other nodes.
        others: Vec<u64>,
        /// How long each sync takes.
        takes: Duration,
    },
    /// Restarts nodes, one after the other.
    Restart {
        /// The nodes, in this order.
        order: Vec<u64>,
    },
}

impl Part {
    /// The resources that no other fault may use at the same time.
    pub(super) fn resources(&self) -> BTreeSet<Resource> {
        match self {
            Self::Kill(nodes) | Self::Pause(nodes) | Self::Restart { order: nodes } => {
                nodes.iter().map(|id| Resource::Process(*id)).collect()
            }
            Self::Cuts { cuts, .. } => cuts.iter().map(|cut| Resource::Cut(*cut)).collect(),
            Self::Links { links, .. } => links.iter().map(|link| Resource::Link(*link)).collect(),
            Self::Clocks { nodes, .. } => nodes.iter().map(|id| Resource::Clock(*id)).collect(),
            Self::Transfer { .. } => [Resource::Leadership].into(),
            Self::NoPower { nodes, .. } => nodes
                .iter()
                .flat_map(|id| [Resource::Process(*id), Resource::Disk(*id)])
                .collect(),
            Self::SyncFails { node } => [Resource::Process(*node), Resource::Disk(*node)].into(),
            Self::SlowSyncs { node, .. } => [Resource::Disk(*node)].into(),
        }
    }

    /// The nodes that do not serve clients during the fault.
    pub(super) fn takes_down(&self) -> &[u64] {
        match self {
            Self::Kill(nodes) | Self::Pause(nodes) | Self::NoPower { nodes, .. } => nodes,
            Self::SyncFails { node } => std::slice::from_ref(node),
            // Takes down one node at a time, which the restart reports itself.
            Self::Restart { .. } => &[],
            Self::Cuts { .. }
            | Self::Links { .. }
            | Self::Clocks { .. }
            | Self::Transfer { .. }
            | Self::SlowSyncs { .. } => &[],
        }
    }

    /// The remaining quality of the affected links.
    pub(super) fn affected_links(&self) -> Vec<(End, End, Availability)> {
        match self {
            Self::Cuts { cuts, kind } => {
                let availability = match kind {
                    CutKind::Silent => Availability::None,
                    CutKind::Loss(_) => Availability::Hampered,
                };
                cuts.iter().map(|cut| (cut.from, cut.to, availability)).collect()
            }
            Self::Links { links, shape } => {
                let availability = Availability::over(*shape);
                let ends = links
                    .iter()
                    .map(|(from, to)| (End::Node(*from), End::Node(*to), availability));
                ends.collect()
            }
            // A node with slow syncs answers as late as a node behind slow links.
            Self::SlowSyncs { node, others, .. } => {
                let (node, hampered) = (End::Node(*node), Availability::Hampered);
                let both = |other: &u64| {
                    let other = End::Node(*other);
                    [(node, other, hampered), (other, node, hampered)]
                };
                others.iter().flat_map(both).collect()
            }
            Self::Kill(_)
            | Self::Pause(_)
            | Self::Clocks { .. }
            | Self::Transfer { .. }
            | Self::NoPower { .. }
            | Self::SyncFails { .. }
            | Self::Restart { .. } => Vec::new(),
        }
    }

    /// The ids of all affected nodes.
    pub(super) fn nodes(&self) -> BTreeSet<u64> {
        let of_end = |end: End| match end {
            End::Node(id) => Some(id),
            End::Clients => None,
        };
        match self {
            Self::Kill(nodes)
            | Self::Pause(nodes)
            | Self::Clocks { nodes, .. }
            | Self::NoPower { nodes, .. }
            | Self::Restart { order: nodes } => nodes.iter().copied().collect(),
            Self::SyncFails { node } | Self::SlowSyncs { node, .. } => [*node].into(),
            Self::Cuts { cuts, .. } => {
                let ends = cuts.iter().flat_map(|cut| [cut.from, cut.to]);
                ends.filter_map(of_end).collect()
            }
            Self::Links { links, .. } => links.iter().flat_map(|(from, to)| [*from, *to]).collect(),
            Self::Transfer { to } => [*to].into(),
        }
    }

    /// Begins this part. Returns how its effect was verified, if that is possible now.
    ///
    /// # Errors
    /// If it cannot begin, or has no effect although it should.
    pub(super) async fn install(&self, context: &FaultContext) -> anyhow::Result<Option<String>> {
        match self {
            Self::Kill(nodes) => {
                for id in nodes {
                    context.node(*id)?.send_kill()?;
                }
                for id in nodes {
                    context.node(*id)?.kill().await?;
                }
                Ok(Some(format!("processes of nodes {nodes:?} reaped")))
            }
            Self::Pause(nodes) => {
                for id in nodes {
                    context.node(*id)?.pause()?;
                }
                for id in nodes {
                    prove_stopped(context.node(*id)?).await?;
                }
                Ok(Some(format!("processes of nodes {nodes:?} in state T")))
            }
            Self::Cuts { cuts, kind } => {
                let (hosts, probes) = context.network()?;
                Cut::install(hosts, cuts, *kind)?;
                let proof = match kind {
                    CutKind::Silent => probes.prove_silence(cuts).await?,
                    CutKind::Loss(_) => probes.prove_loss(cuts).await?,
                };
                Ok(Some(proof))
            }
            Self::Links { links, shape } => {
                for link in links {
                    context.proxy(*link)?.set(*shape);
                }
                Ok(None)
            }
            Self::Clocks { nodes, clock_fault } => {
                for id in nodes {
                    context.fake_clock(*id)?.set_fault(*clock_fault)?;
                }
                let proofs = nodes
                    .iter()
                    .map(|id| prove_clock_fault(context, *id, *clock_fault));
                let proofs: Vec<_> = futures::future::try_join_all(proofs).await?;
                let proofs: Vec<_> = proofs.into_iter().flatten().collect();
                Ok((!proofs.is_empty()).then(|| proofs.join(", ")))
            }
            Self::Transfer { to } => transfer(context, *to).await,
            Self::NoPower { nodes, mode } => no_power(context, nodes, *mode).await.map(Some),
            Self::SyncFails { node } => sync_fails(context, *node).await,
            Self::SlowSyncs { node, takes, .. } => {
                let disk = context.disk(*node)?;
                let slowed = disk.counts().slowed;
                disk.slow_fsync(*takes);
                let seen = until_so(SYNCS, || disk.counts().slowed > slowed).await;
                Ok(seen.then(|| format!("a sync of node {node} took {takes:?}")))
            }
            Self::Restart { order } => {
                for id in order {
                    restart(context, *id).await?;
                }
                Ok(Some(format!("nodes {order:?} exited with 0 and restarted")))
            }
        }
    }

    /// Repeats what the part needs regularly while it lasts.
    pub(super) async fn keep(&self, context: &FaultContext) -> anyhow::Result<()> {
        if let Self::Clocks { nodes, clock_fault } = self {
            let faults = nodes.iter().map(|id| async {
                let clock = context.fake_clock(*id)?;
                clock.keep_fault_active(*clock_fault).await
            });
            futures::future::try_join_all(faults).await?;
        }
        std::future::pending().await
    }

    /// Ends this part.
    ///
    /// # Errors
    /// If it cannot end.
    pub(super) async fn remove(&self, context: &FaultContext) -> anyhow::Result<()> {
        match self {
            Self::SyncFails { node } => {
                context.node(*node)?.start()?;
                wait_until_it_serves(context, *node).await?;
            }
            Self::SlowSyncs { node, .. } => context.disk(*node)?.heal(),
            Self::Kill(nodes) | Self::NoPower { nodes, .. } => {
                for id in nodes {
                    context.node(*id)?.start()?;
                }
                let served = nodes.iter().map(|id| wait_until_it_serves(context, *id));
                futures::future::try_join_all(served).await?;
            }
            Self::Pause(nodes) => {
                for id in nodes {
                    context.node(*id)?.resume()?;
                }
            }
            Self::Cuts { cuts, .. } => {
                let (hosts, probes) = context.network()?;
                Cut::remove(hosts, cuts)?;
                probes.prove_healed(cuts).await?;
            }
            Self::Links { links, .. } => {
                for link in links {
                    context.proxy(*link)?.set(Shape::Clean);
                }
            }
            Self::Clocks { nodes, .. } => {
                for id in nodes {
                    context.fake_clock(*id)?.clear_fault()?;
                }
            }
            Self::Transfer { .. } | Self::Restart { .. } => {}
        }
        Ok(())
    }
}

/// Returns `None` if the node is down for another reason. Its clock is wrong when it restarts.
async fn prove_clock_fault(
    context: &FaultContext,
    id: u64,
    clock_fault: ClockFault,
) -> anyhow::Result<Option<String>> {
    let node = context.node(id)?;
    let Some(process) = node.pid() else {
        return Ok(None);
    };
    let clock = context.fake_clock(id)?;
    match clock.prove(process, clock_fault).await {
        Err(_) if node.pid() != Some(process) => Ok(None),
        proven => proven.map(Some),
    }
}

async fn prove_stopped(node: &Node) -> anyhow::Result<()> {
    let process = node.pid().context("a paused node has a process")?;
    // The signal reaches the threads of the process one after the other.
    let is_paused = until_so(patience(STOP), || process_stats::is_paused(process)).await;
    ensure!(is_paused, "node {} runs after SIGSTOP", node.spec.id);
    Ok(())
}

/// Waits until a node has recovered and answers. The request comes from the node's own host, so
/// that network faults do not affect it.
async fn wait_until_it_serves(context: &FaultContext, id: u64) -> anyhow::Result<()> {
    let node = context.node(id)?;
    let began = Instant::now();
    let nodes = context.cluster.connect_locally(node)?;
    while crate::cluster::status(&nodes, 0).await.is_none() {
        ensure!(
            began.elapsed() < SERVE,
            "node {id} does not answer {SERVE:?} after its start\n{}",
            node.log_tail(15)
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    context.note_start(began.elapsed());
    Ok(())
}

/// Cuts the power of the disks first, then ends the processes.
async fn no_power(context: &FaultContext, nodes: &[u64], mode: Mode) -> anyhow::Result<String> {
    let mut positions = Vec::new();
    for id in nodes {
        positions.push(context.position(*id)?);
    }
    let all = context.cluster.lossy_disks();
    let disks: Vec<_> = positions
        .iter()
        .filter_map(|position| all.get(*position))
        .collect();
    ensure!(disks.len() == nodes.len(), "the nodes have no lossy disks");
    let mut lost = Lost::default();
    for disk in disks {
        lost.add(disk.cut_as(mode));
    }
    context.cluster.power_up(&positions).await?;
    Ok(format!(
        "nodes {nodes:?} lost power with {} unsynced pages; {} torn, {} kept",
        lost.pages, lost.torn, lost.kept
    ))
}

/// Returns `None` if the node did not sync in time.
async fn sync_fails(context: &FaultContext, id: u64) -> anyhow::Result<Option<String>> {
    let (disk, node) = (context.disk(id)?, context.node(id)?);
    let before = disk.counts().failed.len();
    node.expect_end()?;
    disk.fail_fsync(JOURNAL, 1, Failing::Unwritten);
    if !until_so(SYNCS, || disk.counts().failed.len() > before).await {
        disk.heal();
        if disk.counts().failed.len() == before {
            node.expect_nothing();
            return Ok(None);
        }
    }
    let status = node.end_expected(patience(STOP)).await?;
    ensure!(
        !status.success(),
        "a sync of node {id} failed, but its exit status reports success"
    );
    let files = disk.counts().failed;
    Ok(Some(format!(
        "the sync of {} on node {id} failed, and the node ended with {status}",
        files.last().map_or("nothing", String::as_str)
    )))
}

/// Waits until the condition holds. Returns false if it does not hold in time.
async fn until_so(within: Duration, is_so: impl Fn() -> bool) -> bool {
    let deadline = Instant::now() + within;
    while !is_so() {
        if Instant::now() > deadline {
            return false;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    true
}

/// Requests a leadership transfer. Returns a description if the target then leads.
async fn transfer(context: &FaultContext, to: u64) -> anyhow::Result<Option<String>> {
    let request = v1::TransferLeaderRequest { node_id: Some(to) };
    let through = context.position(to)?;
    let mut cluster = context.nodes.cluster(through);
    let call = cluster.transfer_leader(timed(request, TRANSFER));
    // Other faults can prevent the transfer. Then the result is `None`.
    let _ = answer(TRANSFER, call).await;
    let deadline = Instant::now() + TRANSFER;
    while Instant::now() < deadline {
        if context.cluster.leader(&context.nodes).await == Some(through) {
            return Ok(Some(format!("node {to} became leader")));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(None)
}

async fn restart(context: &FaultContext, id: u64) -> anyhow::Result<()> {
    let node = context.node(id)?;
    context.set_down(id, true);
    let status = node.stop(patience(STOP)).await?;
    ensure!(
        status.success(),
        "node {id} was asked to end, but its exit status is {status}\n{}",
        node.log_tail(15)
    );
    node.start()?;
    wait_until_it_serves(context, id).await?;
    context.set_down(id, false);
    let deadline = Instant::now() + FOLLOW;
    let position = context.position(id)?;
    while Instant::now() < deadline {
        let status = crate::cluster::status(&context.nodes, position).await;
        if status.is_some_and(|status| status.has_quorum && status.leader_id.is_some()) {
            break;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
