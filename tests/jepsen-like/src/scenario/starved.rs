//! Each node gets 5 % of a CPU, or less until the kernel throttles it. Few leaders are lost, light
//! writes continue, and memory does not grow.

use std::fs;
use std::path::{Path, PathBuf};

use crate::toolkit::*;

/// Two writes per second.
const WRITE_INTERVAL: Duration = Duration::from_millis(500);
/// The allowed number of elections per minute.
const MAX_ELECTIONS_PER_MINUTE: f64 = 3.0;
/// The allowed growth of memory from the first to the last third of the run.
const MAX_GROWTH_MIB: f64 = 16.0;
/// The share of writes that must be acknowledged.
const MIN_ACKNOWLEDGED: f64 = 0.5;
const PERIOD_US: u64 = 100_000;
/// After this number of seconds, a node that was not throttled gets half of its quota.
const REDUCE_INTERVAL: u64 = 3;
/// The smallest quota that the kernel accepts.
const MIN_QUOTA_US: u64 = 1000;

/// Checks whether this machine can limit the CPU time of nodes.
///
/// # Errors
/// If it cannot, with the reason.
pub(super) fn can_starve() -> Result<()> {
    ControlGroup::make(&format!("brama-faults-{}", std::process::id()), 50).map(drop)
}

/// Give every node a small share of a CPU (needs root, for control groups)
#[derive(Args, Debug)]
pub struct Arguments {
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Share of one CPU for each node; it is reduced until the node has to wait
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=100))]
    percent: u64,
}

pub(super) async fn run(Arguments { seconds, percent }: Arguments) -> Result<Findings> {
    let mut findings = Findings::default();
    // The groups are dropped last: a group with processes cannot be removed.
    let mut groups = Vec::new();
    // At the end of its first minute, the history opens a store of 20 MiB, which is no leak.
    let setup = Setup::plain(1).set("history", "keep", "off");
    let cluster = setup.writer_every(WRITE_INTERVAL).start().await?;
    let term = async || anyhow::Ok(cluster.status(cluster.leader().await?).await?.term);
    sleep(Duration::from_secs(3)).await;
    let (before, sent_before, from) = (term().await?, cluster.history.ops().len(), cluster.clock.now());

    for node in cluster.processes.nodes() {
        let pid = node.pid().context("a node is not running")?;
        let group = ControlGroup::make(&format!("brama-faults-{pid}"), percent)?;
        group.add(pid)?;
        groups.push(group);
    }
    let mut memory = vec![Vec::new(); cluster.connections.len()];
    let mut quotas = vec![PERIOD_US * percent / 100; groups.len()];
    for second in 0..seconds {
        progress::step(format!(
            "{percent} % of a CPU for each node, {second} of {seconds} s"
        ));
        sleep(Duration::from_secs(1)).await;
        for (memory, node) in memory.iter_mut().zip(cluster.processes.nodes()) {
            memory.push(memory_mib(pid(node)?));
        }
        if second % REDUCE_INTERVAL == REDUCE_INTERVAL - 1 {
            for (group, quota) in groups.iter().zip(&mut quotas) {
                if group.throttled()? == 0 && *quota > MIN_QUOTA_US {
                    *quota = (*quota / 2).max(MIN_QUOTA_US);
                    group.limit(Some(*quota))?;
                }
            }
        }
    }
    let sent = cluster.history.ops().len() - sent_before;
    let writes = cluster.writer.count_since(from);
    let throttled: Vec<_> = groups
        .iter()
        .map(ControlGroup::throttled)
        .collect::<Result<_>>()?;
    for group in &groups {
        group.limit(None)?;
    }
    cluster.wait_until_ready().await?;
    let elections = term().await? - before;
    let gap = cluster.write_gap(from).await?;

    if throttled.contains(&0) {
        findings.inconclusive(format!(
            "a node was never throttled: the numbers of throttled periods are {throttled:?}"
        ));
    }
    findings.figure(
        "throttled periods of the nodes",
        format!("{throttled:?}, with {quotas:?} us of {PERIOD_US} at the end"),
    );
    let allowed = (MAX_ELECTIONS_PER_MINUTE * seconds as f64 / 60.0).ceil() as u64;
    findings.figure("elections", format!("{elections} ({allowed} allowed)"));
    findings.require_speed(elections <= allowed, "bound", || {
        format!("{elections} elections ({allowed} allowed)")
    });
    findings.figure(
        "writes",
        format!(
            "{writes} of {sent} acknowledged, longest without one {}",
            show_ms(gap)
        ),
    );
    findings.require_speed(writes as f64 >= sent as f64 * MIN_ACKNOWLEDGED, "bound", || {
        format!("only {writes} of {sent} writes were acknowledged")
    });
    for (id, memory) in (1..).zip(&memory) {
        let of = format!("node {id}");
        findings.merge(check_growth("G10", &of, thirds(memory), MAX_GROWTH_MIB));
    }
    findings.checked("bound", "the cluster recovered, and memory did not grow");
    cluster.finish(findings).await
}

/// A control group. Its processes get a limited share of a CPU.
#[derive(Debug)]
struct ControlGroup {
    folder: PathBuf,
    is_v2: bool,
}

impl ControlGroup {
    fn make(name: &str, percent: u64) -> Result<Self> {
        let (root, is_v2) = if Path::new("/sys/fs/cgroup/cgroup.controllers").exists() {
            (Path::new("/sys/fs/cgroup"), true)
        } else {
            (Path::new("/sys/fs/cgroup/cpu"), false)
        };
        if is_v2 {
            // This fails if the controller is enabled already.
            let _ = fs::write(root.join("cgroup.subtree_control"), "+cpu");
        }
        let folder = root.join(name);
        fs::create_dir_all(&folder).with_context(|| {
            format!(
                "cannot create the control group {}: this needs root and access to cgroups",
                folder.display()
            )
        })?;
        let group = Self { folder, is_v2 };
        group.limit(Some(PERIOD_US * percent / 100))?;
        Ok(group)
    }

    fn limit(&self, quota_us: Option<u64>) -> Result<()> {
        let write = |file: &str, text: String| {
            fs::write(self.folder.join(file), text)
                .with_context(|| format!("cannot write {file} of {}", self.folder.display()))
        };
        if self.is_v2 {
            let quota = quota_us.map_or("max".to_owned(), |quota| quota.to_string());
            write("cpu.max", format!("{quota} {PERIOD_US}"))
        } else {
            write("cpu.cfs_period_us", PERIOD_US.to_string())?;
            write(
                "cpu.cfs_quota_us",
                quota_us.map_or("-1".to_owned(), |quota| quota.to_string()),
            )
        }
    }

    fn add(&self, pid: u32) -> Result<()> {
        fs::write(self.folder.join("cgroup.procs"), pid.to_string())
            .context("cannot move a process into its control group")?;
        let inside = fs::read_to_string(self.folder.join("cgroup.procs"))?;
        if !inside.lines().any(|line| line == pid.to_string()) {
            bail!("process {pid} is not in its control group");
        }
        Ok(())
    }

    /// The number of periods in which the group was throttled.
    fn throttled(&self) -> Result<u64> {
        let text = fs::read_to_string(self.folder.join("cpu.stat"))?;
        let count = text.lines().find_map(|line| line.strip_prefix("nr_throttled "));
        Ok(count.context("cpu.stat has no nr_throttled")?.trim().parse()?)
    }
}

impl Drop for ControlGroup {
    fn drop(&mut self) {
        // Move the remaining processes to the parent group.
        if let (Ok(inside), Some(root)) = (
            fs::read_to_string(self.folder.join("cgroup.procs")),
            self.folder.parent(),
        ) {
            for pid in inside.lines() {
                let _ = fs::write(root.join("cgroup.procs"), pid);
            }
        }
        let _ = fs::remove_dir(&self.folder);
    }
}
