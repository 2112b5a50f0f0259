//! Interrupted first starts. A node starts with an empty disk, and the power is cut just before or
//! after each of its syncs. Or the process is killed there, starts again, and then loses power.
//! Each time, the node must be able to start.

use brama_harness::ports::Port;
use brama_harness::processes::find_binary;
use brama_harness::spec::{NodeSpec, Origin};
use tempfile::TempDir;

use crate::cluster::status;
use crate::lossy::{LossyDisk, LossyMount, Mode, Moment, Trigger};
use crate::rpc::Nodes;
use crate::toolkit::*;

const DISK_MIB: u64 = 64;
/// A first start has fewer syncs.
const MAX_SYNCS: u32 = 60;

/// The fault at a sync.
#[derive(Clone, Copy, Debug)]
enum Interruption {
    Cut(Moment, Option<u64>),
    /// Kills the process, and cuts the power when it leads after its restart.
    Kill(Moment),
}

/// Interrupts first starts at every `stride`-th sync.
///
/// # Errors
/// If the test could not run.
pub(in crate::scenario) async fn cut_short(stride: u32, seed: u64, findings: &mut Findings) -> Result<()> {
    let mut rng = StdRng::seed_from_u64(seed);
    let (mut starts, mut last_sync) = (0, 0);
    for kind in 0..6 {
        let mut sync = 1 + rng.random_range(0..stride);
        loop {
            let torn = Some(rng.random());
            let interruption = match kind {
                0 => Interruption::Cut(Moment::BeforeSync, None),
                1 => Interruption::Cut(Moment::AfterSync, None),
                2 => Interruption::Cut(Moment::BeforeSync, torn),
                3 => Interruption::Cut(Moment::AfterSync, torn),
                4 => Interruption::Kill(Moment::BeforeSync),
                _ => Interruption::Kill(Moment::AfterSync),
            };
            let single = SingleNode::new()?;
            match single.play(interruption, sync).await {
                // The start has no more syncs.
                Ok(false) => break,
                Ok(true) => starts += 1,
                Err(error) => {
                    findings.broken(
                        "G8",
                        format!("a first start with {interruption:?} at sync {sync}: {error:#}"),
                    );
                    return Ok(());
                }
            }
            last_sync = last_sync.max(sync);
            sync += stride;
            if sync > MAX_SYNCS {
                bail!("a first start has more than {MAX_SYNCS} syncs");
            }
        }
    }
    findings.figure(
        "interrupted first starts",
        format!("{starts}, before and after up to {last_sync} syncs"),
    );
    findings.checked("G8", "a node can start after an interrupted first start");
    if starts == 0 {
        findings.inconclusive("no first start was interrupted");
    }
    Ok(())
}

/// A cluster of one node on a lossy disk. The node is dropped before its disk.
struct SingleNode {
    node: Node,
    mount: LossyMount,
    nodes: Nodes,
    _ports: [Port; 2],
    _folder: TempDir,
}

impl SingleNode {
    fn new() -> Result<Self> {
        let folder = tempfile::Builder::new().prefix("brama-faults-").tempdir()?;
        let (spec, ports) = NodeSpec::on_loopback(1, folder.path())?;
        let settings = "cluster.name = 'alone'\nlog.format = 'json'".parse()?;
        spec.write_config(&Origin::members([&spec]), &settings)?;
        let node = Node::new(find_binary()?, spec);
        Ok(Self {
            mount: LossyMount::new(&node.data_dir(), DISK_MIB)?,
            nodes: Nodes::new([node.spec.client])?,
            node,
            _ports: ports,
            _folder: folder,
        })
    }

    /// Returns false if the node led before it reached this sync.
    async fn play(&self, interruption: Interruption, sync: u32) -> Result<bool> {
        let disk = self.mount.disk();
        let (moment, mode) = match interruption {
            Interruption::Cut(moment, torn) => (moment, Some(torn.map_or(Mode::Clear, Mode::Torn))),
            Interruption::Kill(moment) => (moment, None),
        };
        disk.cut_at(Trigger {
            moment,
            sync,
            mode,
            others: Vec::new(),
        });
        self.node.start()?;
        if !self.is_interrupted(disk).await? {
            return Ok(false);
        }
        self.stop().await?;
        self.start().await.context("after the interrupted start")?;
        if matches!(interruption, Interruption::Kill(_)) {
            disk.cut();
            self.stop().await?;
            self.start()
                .await
                .context("after a kill, a restart and a power cut")?;
        }
        Ok(true)
    }

    async fn is_interrupted(&self, disk: &LossyDisk) -> Result<bool> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            if disk.holds() || !disk.is_on() {
                return Ok(true);
            }
            if self.leads().await {
                // Later syncs do not belong to the start.
                return Ok(!disk.disarm());
            }
            self.check(deadline)?;
            sleep(Duration::from_millis(5)).await;
        }
    }

    /// Ends the process, and restores the power.
    async fn stop(&self) -> Result<()> {
        self.node.send_kill()?;
        self.mount.disk().release();
        self.node.kill().await?;
        self.mount.disk().power_up();
        Ok(())
    }

    async fn start(&self) -> Result<()> {
        self.node.start()?;
        let deadline = Instant::now() + TIMEOUT;
        while !self.leads().await {
            self.check(deadline)?;
            sleep(Duration::from_millis(5)).await;
        }
        Ok(())
    }

    async fn leads(&self) -> bool {
        let status = status(&self.nodes, 0).await;
        status.is_some_and(|status| status.role() == v1::Role::Leader && status.has_quorum)
    }

    fn check(&self, deadline: Instant) -> Result<()> {
        if let Some(status) = self.node.exit_status()? {
            bail!("the node exited: {status}\n{}", self.node.log_tail(8));
        }
        if Instant::now() > deadline {
            bail!(
                "the node does not lead after {TIMEOUT:?}\n{}",
                self.node.log_tail(8)
            );
        }
        Ok(())
    }
}
