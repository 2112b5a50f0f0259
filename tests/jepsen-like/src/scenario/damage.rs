//! Tests G8: every file of a node's data directory is damaged in many ways. The node reports what
//! is wrong, or loses nothing.
//!
//! A node of a running cluster is stopped, and its directory is saved. Each damage is applied to a
//! copy. First, the node starts without access to other nodes, so that they cannot restore what it
//! lost. It either exits with code 1 and a message that names the file and the solution, or it has
//! the same log and vote as before. Then it starts in the cluster, and must reach the same state.

use brama_harness::ports::Port;
use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};

use comfy_table::Table;
use comfy_table::presets::ASCII_MARKDOWN;

use super::Seed;
use crate::cluster::{Cluster, status};
use crate::rpc::Nodes;
use crate::toolkit::*;

const CIRCUITS: usize = 10;
const CLIENTS: u32 = 4;
/// The position of the node whose files are damaged.
const DAMAGED_NODE: usize = 2;
/// A node that has written nothing for this time has updated its durable mark.
const IDLE_TIME: Duration = Duration::from_millis(200);
/// Each error message contains one of these solutions.
const SOLUTIONS: [&str; 4] = [
    "under a new node id",
    "correct the",
    "start the newer version",
    "if this machine's wall clock is right",
];

#[derive(Clone, Copy, Debug)]
enum Damage {
    Flipped(u64, &'static str),
    CutTo(u64, &'static str),
    Zeroed,
    Removed,
    OfAnotherNode,
    OfAnotherCluster,
}

/// The result of a start with a damaged file.
#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    /// The node lost nothing, and caught up.
    Starts,
    /// The node exited with this message.
    Refuses(String),
}

/// Damage every file of a node: the node reports it, or nothing is lost
#[derive(Args, Debug)]
pub struct Arguments {
    /// Damage fewer places, and only after kill -9
    #[arg(long)]
    short: bool,
    #[command(flatten)]
    seed: Seed,
}

pub(super) async fn run(Arguments { short, seed }: Arguments) -> Result<Findings> {
    let seed = seed.seed;
    let mut findings = Findings::default();
    let mut rng = StdRng::seed_from_u64(seed);
    // A cluster with the same name. Only its files are used.
    let other_cluster = start(seed ^ 7).await?;
    other_cluster.kill(&ALL).await?;
    let cluster = start(seed).await?;
    cluster.lead(0).await?;
    cluster.wait_until_ready().await?;

    let mut table = Table::new();
    table
        .load_style(ASCII_MARKDOWN)
        .set_header(["stopped by", "file", "damage", "outcome"]);
    let stops = &["kill -9", "SIGTERM"][..if short { 1 } else { 2 }];
    let (mut cases, mut refused) = (0, 0);
    for stop in stops {
        let mut stopped = StoppedNode::prepare(&cluster, stop, &other_cluster).await?;
        for file in files(&stopped.pristine)? {
            let Some(now) = stopped.find_similar(&file)? else {
                continue;
            };
            for damage in damages(&stopped.pristine.join(now), short, &mut rng)? {
                // A newer snapshot may have replaced the file, or the log may have dropped it.
                let Some(file) = stopped.find_similar(&file)? else {
                    break;
                };
                let case = format!("{} {damage}, after {stop}", file.display());
                cases += 1;
                let output = match stopped.start_with(&cluster, &file, damage).await {
                    Ok(Outcome::Starts) => "starts, and nothing is lost".to_owned(),
                    Ok(Outcome::Refuses(message)) => {
                        refused += 1;
                        format!("refuses: {}", shortened(&message))
                    }
                    Err(error) => {
                        findings.broken("G8", format!("{case}: {error:#}"));
                        "BROKEN".to_owned()
                    }
                };
                table.add_row([(*stop).to_owned(), kind(&file), damage.to_string(), output]);
            }
        }
        stopped.restore(&cluster).await?;
    }
    println!("{table}");
    findings.figure(
        "damaged directories",
        format!("{cases}, of which {refused} were refused"),
    );
    findings.checked(
        "G8",
        "no damage lost a vote or an acknowledged entry, and no node panicked",
    );
    cluster.finish(other_cluster.close(findings)?).await
}

/// Starts a cluster, and sends reports until each node has taken a snapshot and purged its log.
async fn start(seed: u64) -> Result<TestCluster> {
    // Files of the history can be lost: `history_repair` tests that other nodes restore them.
    let setup = Setup::random(CIRCUITS, seed).set("history", "keep", "off");
    let cluster = setup.short_log(60, 20).without_monitor().start().await?;
    let clients = cluster.start_clients(CLIENTS, Mix::Reports)?;
    cluster.wait_for_purge().await?;
    clients.stop().await;
    for node in cluster.processes.nodes() {
        one_snapshot(&node.data_dir()).await?;
    }
    Ok(cluster)
}

/// A stopped node, and files that can replace its own.
struct StoppedNode {
    pristine: PathBuf,
    another_node: PathBuf,
    another_cluster: PathBuf,
    /// The state of the undamaged directory.
    expected: v1::ClusterStatusResponse,
    stop: String,
}

impl StoppedNode {
    async fn prepare(cluster: &TestCluster, stop: &str, other_cluster: &TestCluster) -> Result<Self> {
        let node = cluster.node(DAMAGED_NODE);
        one_snapshot(&node.data_dir()).await?;
        halt(cluster, stop).await?;
        // The node will have to catch up with these entries.
        for _ in 0..5 {
            cluster.calls.write(0, &[0], "S").await?;
        }
        let folder = cluster
            .processes
            .folder()
            .join(format!("pristine-{}", stop.replace(' ', "")));
        copy(&node.data_dir(), &folder)?;
        let mut stopped = Self {
            pristine: folder,
            another_node: cluster.node(0).data_dir(),
            another_cluster: other_cluster.node(DAMAGED_NODE).data_dir(),
            expected: v1::ClusterStatusResponse::default(),
            stop: stop.to_owned(),
        };
        stopped.record_expected(cluster).await?;
        ensure!(stopped.expected.purged_index > 0, "the log was not purged");
        Ok(stopped)
    }

    /// Records the state of the undamaged directory.
    async fn record_expected(&mut self, cluster: &TestCluster) -> Result<()> {
        let node = cluster.node(DAMAGED_NODE);
        copy(&self.pristine, &node.data_dir())?;
        self.expected = match start_alone(&cluster.processes, node).await? {
            Ok(status) => status,
            Err(message) => bail!("the undamaged directory is refused: {message}"),
        };
        Ok(())
    }

    /// The file, or its successor of the same kind.
    fn find_similar(&self, file: &Path) -> Result<Option<PathBuf>> {
        if self.pristine.join(file).exists() {
            return Ok(Some(file.to_owned()));
        }
        Ok(files(&self.pristine)?
            .into_iter()
            .rfind(|other| kind(other) == kind(file)))
    }

    /// Starts the node with one damaged file.
    ///
    /// # Errors
    /// If the node violates a guarantee.
    async fn start_with(&mut self, cluster: &TestCluster, file: &Path, damage: Damage) -> Result<Outcome> {
        let node = cluster.node(DAMAGED_NODE);
        let data = node.data_dir();
        copy(&self.pristine, &data)?;
        let damaged = data.join(file);
        match damage {
            Damage::OfAnotherNode => copy_similar(&self.another_node, file, &damaged)?,
            Damage::OfAnotherCluster => copy_similar(&self.another_cluster, file, &damaged)?,
            damage => damage.apply(&damaged)?,
        }
        let _ = fs::remove_file(node.log_path());
        let outcome = start_alone(&cluster.processes, node).await?;
        let output = String::from_utf8_lossy(&fs::read(node.log_path())?).into_owned();
        ensure!(!output.contains("panicked at"), "the node panicked:\n{output}");
        let status = match outcome {
            Ok(status) => status,
            Err(message) => {
                let names = message.contains(&*damaged.to_string_lossy())
                    || damaged
                        .parent()
                        .is_some_and(|folder| message.contains(&*folder.to_string_lossy()));
                ensure!(names, "the message does not name the file: {message}");
                ensure!(
                    SOLUTIONS.iter().any(|solution| message.contains(solution)),
                    "the message names no solution: {message}"
                );
                return Ok(Outcome::Refuses(message));
            }
        };
        let has = |of: &v1::ClusterStatusResponse| {
            (
                (of.voted_term, of.vote_won, of.voted_for),
                of.last_log_index,
                of.purged_index,
                of.snapshot_index,
            )
        };
        let (found, expected) = (has(&status), has(&self.expected));
        ensure!(
            found.0 >= expected.0 && found.1 >= expected.1 && found.2 >= expected.2 && found.3 >= expected.3,
            "the node starts with (vote, newest entry, purged, snapshot) {found:?}, not {expected:?}"
        );
        node.start()?;
        caught_up(&cluster.connections).await.context("in the cluster")?;
        one_snapshot(&data).await?;
        halt(cluster, &self.stop).await?;
        // The node has acknowledged more entries in the cluster. From now on, these files are
        // damaged.
        copy(&data, &self.pristine)?;
        self.record_expected(cluster).await?;
        Ok(Outcome::Starts)
    }

    /// Restores the undamaged directory, and starts the node.
    async fn restore(&self, cluster: &TestCluster) -> Result<()> {
        let node = cluster.node(DAMAGED_NODE);
        copy(&self.pristine, &node.data_dir())?;
        node.start()?;
        cluster.wait_until_ready().await
    }
}

async fn halt(cluster: &TestCluster, stop: &str) -> Result<()> {
    let node = cluster.node(DAMAGED_NODE);
    if stop == "SIGTERM" {
        node.terminate()?;
        node.ended(TIMEOUT).await?.context("the node does not stop")?;
        return Ok(());
    }
    // Between a flush and the following mark, a damaged newest group of the journal looks like one
    // that was cut short. It is not acknowledged at that time, so wait until the node writes
    // nothing.
    let mut newest = (Instant::now(), None);
    let deadline = Instant::now() + TIMEOUT;
    while newest.0.elapsed() < IDLE_TIME && Instant::now() < deadline {
        let status = status(&cluster.connections, DAMAGED_NODE).await;
        let index = status.map(|status| (status.last_log_index, status.voted_term));
        if index.is_none() || index != newest.1 {
            newest = (Instant::now(), index);
        }
        sleep(Duration::from_millis(10)).await;
    }
    node.kill().await
}

/// Starts the node without access to other nodes, and stops it again. Returns its status, or the
/// message with which it exited.
async fn start_alone(cluster: &Cluster, node: &Node) -> Result<Result<v1::ClusterStatusResponse, String>> {
    let config = fs::read_to_string(node.config_path())?;
    let listens = |address: &dyn fmt::Display| format!("peer_listen = \"{address}\"");
    let hidden = Port::reserve()?;
    let text = config.replace(&listens(&node.spec.peer), &listens(&hidden.address()));
    ensure!(text != config, "the configuration has no peer_listen");
    fs::write(node.config_path(), text)?;
    node.start()?;
    let outcome = wait_for_outcome(cluster, node).await;
    node.kill().await?;
    fs::write(node.config_path(), config)?;
    outcome
}

async fn wait_for_outcome(
    cluster: &Cluster,
    node: &Node,
) -> Result<Result<v1::ClusterStatusResponse, String>> {
    let nodes = cluster.connect()?;
    let deadline = Instant::now() + TIMEOUT;
    let mut polls = 0;
    loop {
        if let Some(ended) = node.exit_status()? {
            let output = node.log_tail(usize::MAX);
            ensure!(ended.code() == Some(1), "the node exited with {ended}:\n{output}");
            let message = output.lines().find_map(|line| line.strip_prefix("error: "));
            return Ok(Err(message
                .context("the node exited without a message")?
                .to_owned()));
        }
        if let Some(status) = status(&nodes, DAMAGED_NODE).await {
            // The status contains the log only shortly after the start. The node cannot receive
            // entries meanwhile.
            if status.last_log_index > 0 || polls == 100 {
                return Ok(Ok(status));
            }
            polls += 1;
        }
        ensure!(
            Instant::now() < deadline,
            "the node neither starts nor exits:\n{}",
            node.log_tail(10)
        );
        sleep(Duration::from_millis(20)).await;
    }
}

/// Waits until the node has applied as many entries as another node, and compares the states.
async fn caught_up(nodes: &Nodes) -> Result<()> {
    let compare = async || {
        let (damaged, other) = (status(nodes, DAMAGED_NODE).await?, status(nodes, 0).await?);
        let has_all = damaged.applied_index == other.applied_index && damaged.has_quorum;
        has_all.then_some(damaged.state_hash == other.state_hash)
    };
    let is_equal = wait_for("the node catches up", compare).await?;
    ensure!(is_equal, "the node has a different state");
    Ok(())
}

/// Waits until the newest snapshot has replaced the previous one, which could otherwise stand in
/// for it.
async fn one_snapshot(data: &Path) -> Result<()> {
    let has_one = async || files(&data.join("snapshots")).is_ok_and(|all| all.len() == 1);
    wait("the node has exactly one snapshot", has_one).await
}

fn damages(path: &Path, short: bool, rng: &mut StdRng) -> Result<Vec<Damage>> {
    let content = fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    let length = content.len() as u64;
    let mut all = vec![Damage::Removed, Damage::OfAnotherNode, Damage::OfAnotherCluster];
    if length == 0 {
        return Ok(all);
    }
    let used = content
        .iter()
        .rposition(|byte| *byte != 0)
        .map_or(1, |last| last as u64 + 1);
    all.push(Damage::Flipped(0, "first byte"));
    all.push(Damage::Flipped(used / 2, "middle of what is used"));
    all.push(Damage::Flipped(used - 1, "last byte that is used"));
    if used < length {
        all.push(Damage::Flipped(length - 1, "a byte that is not used"));
    }
    all.push(Damage::CutTo(0, "nothing"));
    all.push(Damage::CutTo(used / 2, "half of what is used"));
    if !short {
        all.extend((0..4).map(|_| Damage::Flipped(rng.random_range(0..used), "anywhere")));
        all.push(Damage::CutTo(length - 1, "all but one byte"));
        all.push(Damage::Zeroed);
    }
    Ok(all)
}

impl Damage {
    fn apply(self, path: &Path) -> Result<()> {
        let mut content = fs::read(path)?;
        match self {
            Self::Flipped(at, _) => {
                // A node that ran meanwhile may have a shorter file.
                let byte = content.iter_mut().take(usize::try_from(at)? + 1).next_back();
                *byte.context("the file is empty")? ^= 0x10;
            }
            Self::CutTo(length, _) => content.truncate(usize::try_from(length)?),
            Self::Zeroed => content.fill(0),
            Self::Removed => return Ok(fs::remove_file(path)?),
            Self::OfAnotherNode | Self::OfAnotherCluster => {}
        }
        Ok(fs::write(path, content)?)
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flipped(_, place) => write!(f, "a bit flipped: {place}"),
            Self::CutTo(_, left) => write!(f, "cut to {left}"),
            Self::Zeroed => f.write_str("all zeros"),
            Self::Removed => f.write_str("removed"),
            Self::OfAnotherNode => f.write_str("another node's"),
            Self::OfAnotherCluster => f.write_str("another cluster's"),
        }
    }
}

/// All files in a folder, with relative paths.
fn files(folder: &Path) -> Result<Vec<PathBuf>> {
    let mut all = Vec::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(next) = folders.pop() {
        for entry in fs::read_dir(&next).with_context(|| format!("cannot list {}", next.display()))? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                folders.push(entry.path());
            } else {
                all.push(entry.path().strip_prefix(folder)?.to_owned());
            }
        }
    }
    all.sort();
    Ok(all)
}

/// Replaces `to` by a copy of `from`.
pub(super) fn copy(from: &Path, to: &Path) -> Result<()> {
    if to.exists() {
        fs::remove_dir_all(to)?;
    }
    for folder in ["", "log", "snapshots"] {
        fs::create_dir_all(to.join(folder))?;
    }
    for file in files(from)? {
        if let Some(folder) = file.parent() {
            fs::create_dir_all(to.join(folder))?;
        }
        fs::copy(from.join(&file), to.join(&file))
            .with_context(|| format!("cannot copy {}", file.display()))?;
    }
    Ok(())
}

/// Copies the file of the same kind from another directory.
fn copy_similar(from: &Path, file: &Path, to: &Path) -> Result<()> {
    let same = from.join(file);
    let other = if same.exists() {
        same
    } else {
        let all = files(from)?;
        let alike = all.iter().rfind(|other| kind(other) == kind(file));
        from.join(alike.with_context(|| format!("no file is like {}", file.display()))?)
    };
    fs::copy(other, to)?;
    Ok(())
}

/// A short name for the table, because names of snapshots are long.
fn kind(file: &Path) -> String {
    let text = file.display().to_string();
    if text.ends_with(".snapshot") {
        return "snapshots/....snapshot".into();
    }
    text
}

/// The message without the path and the solution.
fn shortened(message: &str) -> String {
    let end = SOLUTIONS
        .iter()
        .filter_map(|solution| message.find(solution))
        .min()
        .unwrap_or(message.len());
    let text = &message[..end];
    let text = text.rsplit_once(": ").map_or(text, |(what, _)| what);
    let words = text.split(' ').map(|word| match word.rfind("/data") {
        Some(at) if at + 5 == word.len() => "the directory".to_owned(),
        Some(at) => word[at + 5..].trim_start_matches('/').to_owned(),
        None => word.to_owned(),
    });
    words.collect::<Vec<_>>().join(" ").replace('|', "/")
}
