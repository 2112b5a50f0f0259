//! The faults of a [`Plan`], with what the nodes must do during each.

use futures::future::{join_all, try_join_all};

use super::*;
use crate::disk::{Disk, DiskFault};
use crate::lossy::{Failing, JOURNAL, LossyDisk};

/// Reads that wait for a paused node, and how often each is repeated after the pause.
const READERS: usize = 16;
const READS: usize = 8;
/// A follower starts an election if it receives nothing for this time.
const ELECTION_MAX: Duration = Duration::from_secs(1);
/// A node is back within this time after the fault of its disk.
const MAX_RECOVERY: Micros = 10_000_000;
/// The log messages at the start and the end of a fault of the disk.
const FULL: [&str; 2] = [
    "the disk is full: this node accepts only what fits into its journal",
    "the disk has free space again, and the log continues",
];
const HUNG: [&str; 2] = ["the disk is not responding", "the disk is responding again"];
/// The log messages after a failed sync.
const SYNC_FAILED: [&str; 2] = [
    "the log cannot be written any more",
    "free space or replace the disk, then restart this node",
];

/// What happens to nodes. A duration says how long.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Fault {
    /// SIGKILL. A single node stays down until the others have a leader.
    Kill,
    /// SIGTERM. The node must exit in time.
    Terminate { within: Duration },
    /// SIGSTOP, until the others have a leader.
    Pause,
    /// SIGSTOP. Reads wait in the sockets of the node, which must return no stale data.
    PauseWithReads(Duration),
    /// The leader is asked to hand over.
    Transfer,
    /// Each sync of a lossy disk takes two seconds.
    SlowSyncs(Duration),
    /// Each write to a lossy disk takes 0.1 s.
    SlowWrites(Duration),
    /// One sync of the journal fails. After the restart, all nodes lose power.
    FailedSync(Failing),
    /// The disk is full. The time counts from when the node notices it.
    FullDisk(Duration),
    /// The same, and the node is killed before the disk has space again.
    KillWithFullDisk(Duration),
    /// The disk completes no writes.
    HungDisk(Duration),
}

impl Fault {
    /// The guarantee that is broken if the cluster does not get over this fault of so many nodes.
    pub(super) fn guarantee(self, nodes: usize) -> &'static str {
        if nodes > 1 || matches!(self, Self::FailedSync(_)) {
            "G8"
        } else {
            "G12"
        }
    }

    pub(super) async fn inject(
        self,
        cluster: &TestCluster,
        nodes: &[usize],
        rng: &mut StdRng,
        findings: &mut Findings,
    ) -> Result<()> {
        let node = nodes[0];
        match self {
            Self::Kill => cluster.kill(nodes).await?,
            Self::Terminate { within } => cluster.terminate(node, micros(within), findings).await,
            Self::Pause => cluster.pause(node).await?,
            Self::PauseWithReads(time) => pause_with_reads(cluster, node, time, findings).await?,
            Self::Transfer => wait("a transfer", async || cluster.transfer(node, None).await.is_ok()).await?,
            Self::SlowSyncs(time) => {
                let slow = |disk: &LossyDisk| disk.slow_fsync(Duration::from_secs(2));
                slow_disk(cluster, node, slow, time, findings).await?;
            }
            Self::SlowWrites(time) => {
                let slow = |disk: &LossyDisk| disk.slow_writes(Duration::from_millis(100));
                slow_disk(cluster, node, slow, time, findings).await?;
            }
            Self::FailedSync(how) => {
                fail_sync(cluster, nodes, rng.random_range(1..=8), how, findings).await?
            }
            Self::FullDisk(time) => drop(block_disks(cluster, nodes, Disk::fill, FULL[0], time).await?),
            Self::HungDisk(time) => drop(block_disks(cluster, nodes, Disk::freeze, HUNG[0], time).await?),
            Self::KillWithFullDisk(time) => {
                let _full = block_disks(cluster, nodes, Disk::fill, FULL[0], time).await?;
                cluster.kill(nodes).await?;
            }
        }
        if nodes.len() == 1 {
            cluster.leader().await?;
        }
        Ok(())
    }

    /// Brings the nodes back, with all acknowledged writes.
    pub(super) async fn recover(
        self,
        cluster: &TestCluster,
        nodes: &[usize],
        findings: &mut Findings,
    ) -> Result<()> {
        let from = cluster.clock.now();
        cluster.revive(nodes).await?;
        let messages = match self {
            Self::FailedSync(_) => {
                // The node has read data from its cache that may not be on its disk.
                cluster.wait_for_write().await?;
                sleep(Duration::from_millis(300)).await;
                for disk in cluster.processes.lossy_disks() {
                    disk.cut();
                }
                cluster.processes.power_up(&ALL).await?;
                return cluster.revive(&ALL).await;
            }
            Self::FullDisk(_) => Some(FULL),
            Self::HungDisk(_) => Some(HUNG),
            Self::KillWithFullDisk(_) => None,
            _ => return Ok(()),
        };
        if let Some([begins, ends]) = messages {
            let has_noticed = |node: &usize| {
                let log = cluster.node(*node).log_tail(usize::MAX);
                // A process that was killed has not logged the end of its fault.
                log.rfind(ends).max(log.rfind(r#""message":"started""#)) >= log.rfind(begins)
            };
            wait(ends, async || nodes.iter().all(has_noticed)).await?;
        }
        cluster.wait_for_write().await?;
        let what = format!("back after {self:?}");
        findings.limit("G12", &what, cluster.clock.now() - from, MAX_RECOVERY);
        cluster.lead(nodes[0]).await
    }
}

async fn pause_with_reads(
    cluster: &TestCluster,
    node: usize,
    time: Duration,
    findings: &mut Findings,
) -> Result<()> {
    // Connect now, so that the reads reach the sockets of the paused node.
    cluster.calls.read(node, 0).await?;
    cluster.pause(node).await?;
    sleep(time).await;
    // A shorter pause ends at any point of the election.
    if time > ELECTION_MAX {
        cluster.calls.write(cluster.leader().await?, &[0], "S").await?;
    }
    let floor = cluster.history.floor();
    let reader = async |_| {
        let mut oldest = u64::MAX;
        for _ in 0..READS {
            oldest = oldest.min(cluster.calls.read(node, 0).await?.at);
        }
        anyhow::Ok(oldest)
    };
    let resume = async {
        sleep(Duration::from_millis(200)).await;
        cluster.node(node).resume()
    };
    let (shown, ()) = tokio::try_join!(try_join_all((0..READERS).map(reader)), resume)?;
    findings.require(shown.iter().all(|at| *at >= floor), "G2", || {
        format!("after a pause, reads showed revisions {shown:?}, but {floor} was acknowledged before")
    });
    findings.checked("G2", format!("no stale read after a pause of {time:?}"));
    Ok(())
}

async fn slow_disk(
    cluster: &TestCluster,
    node: usize,
    slow: fn(&LossyDisk),
    time: Duration,
    findings: &mut Findings,
) -> Result<()> {
    let disk = &cluster.processes.lossy_disks()[node];
    let (slowed, until) = (disk.counts().slowed, Instant::now() + time);
    let mut leaders = vec![cluster.leader().await?];
    slow(disk);
    wait("the disk is slow", async || disk.counts().slowed > slowed).await?;
    while Instant::now() < until {
        leaders.push(cluster.leader().await?);
        sleep(2 * POLL_INTERVAL).await;
    }
    cluster.wait_for_write().await?;
    disk.heal();
    leaders.dedup();
    // A node with a slow disk is no candidate, so it is not elected again.
    findings.require_speed(leaders.len() <= 3, "G12", || {
        format!("the leader changed too often beside a slow disk: {leaders:?}")
    });
    Ok(())
}

async fn fail_sync(
    cluster: &TestCluster,
    nodes: &[usize],
    nth: u32,
    how: Failing,
    findings: &mut Findings,
) -> Result<()> {
    let disks = cluster.processes.lossy_disks();
    for node in nodes {
        disks[*node].fail_fsync(JOURNAL, nth, how);
    }
    for node in nodes {
        cluster.expect_exit(*node, &SYNC_FAILED, findings).await?;
    }
    if nodes.len() > 1 {
        let ended = cluster.clock.now();
        sleep(Duration::from_millis(1500)).await;
        ensure!(
            cluster.writer.count_since(ended) == 0,
            "one node of three acknowledged a write alone"
        );
    }
    Ok(())
}

/// Returns while the faults still last. The nodes must log `message`, and keep running.
async fn block_disks(
    cluster: &TestCluster,
    nodes: &[usize],
    begin: fn(&Disk) -> Result<DiskFault>,
    message: &str,
    time: Duration,
) -> Result<Vec<DiskFault>> {
    let counts = || ALL.map(|node| logged(cluster.node(node), message));
    let before = counts();
    let faults = nodes.iter().map(|node| begin(cluster.processes.disk(*node)));
    let faults = tokio::task::block_in_place(|| faults.collect::<Result<_>>())?;
    // Writes fit into the existing files of the journal at first. They stop when two disks are
    // full, so a third node may not notice.
    let have_noticed = async || {
        join_all((0..12).map(|n| cluster.calls.fill_log_once(n % 3))).await;
        let now = counts();
        nodes.iter().filter(|node| now[**node] > before[**node]).count() >= nodes.len().min(2)
    };
    wait(message, have_noticed).await?;
    sleep(time).await;
    if let [node] = nodes {
        let has_moved = async || cluster.leader().await.is_ok_and(|leader| leader != *node);
        wait("another node leads", has_moved).await?;
        cluster.wait_for_write().await?;
    }
    cluster.processes.nodes().iter().try_for_each(Node::check)?;
    Ok(faults)
}
