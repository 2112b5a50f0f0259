//! Replicas in one process, each with its own data directory, port and clocks.
//!
//! They are not a cluster of `tests/harness`, because that starts whole nodes: a test of this crate
//! sets options that a node chooses itself, such as clocks and feature levels. And with that crate
//! as a dependency, each change here would compile `brama-node` before a test runs. Only the files
//! for ports, sizes and limits of time are shared.

#![allow(unreachable_pub, reason = "the shared files are public in the harness")]

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use brama_core::command::{IfExists, Register};
use brama_core::policy::Policy;
use brama_core::{CircuitName, Command, FeatureLevel};
use brama_raft::environment::System;
use brama_raft::{AdminError, Options, Origin, ProposeError, Replica, StartError, TimeSource, Timing};
use tempfile::TempDir;
use tokio::time::Instant;

#[path = "../../../../tests/harness/src/ports.rs"]
mod ports;
#[path = "../../../../tests/harness/src/size.rs"]
mod size;
#[path = "../../../../tests/harness/src/speed.rs"]
mod speed;

pub use ports::Port;
pub use size::size;
pub use speed::assert_within;

/// The longest wait of a test. It is shorter than [`ElectionTimeout::Long`].
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// How long followers wait for their leader. The values are those of the harness.
#[derive(Clone, Copy)]
pub enum ElectionTimeout {
    /// A busy machine causes no election. A new cluster has a leader at once all the same, and a
    /// leader that stops hands over.
    Long,
    /// For a test that loses the quorum, or stops a leader under load. It must not assume that a
    /// leader stays.
    Short,
}

impl ElectionTimeout {
    fn timing(self) -> Timing {
        let (min_ms, max_ms) = match self {
            Self::Long => (45_000, 60_000),
            Self::Short => (1500, 2000),
        };
        Timing {
            election_min: Duration::from_millis(min_ms),
            election_max: Duration::from_millis(max_ms),
            heartbeat: Duration::from_millis(100),
        }
    }
}

/// The clocks of the machine. The wall clock can be set wrong.
pub struct Clocks {
    began: std::time::Instant,
    wall_is_off_ms: AtomicI64,
}

impl Clocks {
    pub fn new() -> Arc<Self> {
        Arc::new(Self {
            began: std::time::Instant::now(),
            wall_is_off_ms: AtomicI64::new(0),
        })
    }

    pub fn jump(&self, by_ms: i64) {
        self.wall_is_off_ms.fetch_add(by_ms, Ordering::Relaxed);
    }
}

impl TimeSource for Clocks {
    fn monotonic(&self) -> Duration {
        self.began.elapsed()
    }

    fn wall(&self) -> Duration {
        let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        let off = self.wall_is_off_ms.load(Ordering::Relaxed);
        Duration::from_millis((wall.as_millis() as i64 + off).max(0) as u64)
    }
}

/// A cluster under test.
pub struct Cluster {
    pub folder: TempDir,
    pub clocks: Vec<Arc<Clocks>>,
    pub replicas: Vec<Option<Replica>>,
    ports: Vec<Port>,
    pub snapshot_every: u64,
    pub keep_entries: u64,
    pub compare_interval: Duration,
    /// For the members that start from now on.
    pub election_timeout: ElectionTimeout,
    /// For each member.
    pub min_free_bytes: Vec<u64>,
    /// The newest feature level that each member claims to support.
    pub feature_levels: Vec<FeatureLevel>,
}

impl Cluster {
    /// Starts three members, and waits for a leader.
    pub async fn start() -> Self {
        Self::start_with(3, 10_000, 1000).await
    }

    /// Like [`Cluster::start`], with short election timeouts.
    pub async fn start_with_elections() -> Self {
        let mut cluster = Self::prepare(3);
        cluster.election_timeout = ElectionTimeout::Short;
        cluster.up_all().await;
        cluster
    }

    pub async fn start_with(members: usize, snapshot_every: u64, keep_entries: u64) -> Self {
        Self::start_comparing(members, snapshot_every, keep_entries, Duration::from_secs(10)).await
    }

    pub async fn start_comparing(
        members: usize,
        snapshot_every: u64,
        keep_entries: u64,
        compare_interval: Duration,
    ) -> Self {
        let mut cluster = Self::prepare(members);
        cluster.snapshot_every = snapshot_every;
        cluster.keep_entries = keep_entries;
        cluster.compare_interval = compare_interval;
        cluster.up_all().await;
        cluster
    }

    /// Creates members without starting them.
    pub fn prepare(members: usize) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let ports = (0..members).map(|_| free_port()).collect();
        let clocks = (0..members).map(|_| Clocks::new()).collect();
        Self {
            folder,
            clocks,
            replicas: vec![None; members],
            ports,
            snapshot_every: 10_000,
            keep_entries: 1000,
            compare_interval: Duration::from_secs(10),
            election_timeout: ElectionTimeout::Long,
            min_free_bytes: vec![0; members],
            feature_levels: vec![FeatureLevel::NEWEST; members],
        }
    }

    /// Starts all members, and waits for a leader.
    pub async fn up_all(&mut self) {
        for i in 0..self.replicas.len() {
            self.up(i).await.unwrap();
        }
        self.leader().await;
    }

    pub fn data_dir(&self, i: usize) -> PathBuf {
        self.folder.path().join(format!("node{}", i + 1))
    }

    pub fn options(&self, i: usize, origin: Origin) -> Options {
        Options {
            node_id: i as u64 + 1,
            cluster_name: "test".into(),
            data_dir: self.data_dir(i),
            peer_listen: self.ports[i].address(),
            peer_address: self.ports[i].address().to_string(),
            client_address: format!("127.0.0.1:{}", 7401 + i),
            origin,
            timing: self.election_timeout.timing(),
            time: self.clocks[i].clone(),
            environment: Arc::new(System),
            snapshot_every: self.snapshot_every,
            keep_entries: self.keep_entries,
            compare_interval: self.compare_interval,
            found_backups: None,
            min_free_bytes: self.min_free_bytes[i],
            newest_feature_level: self.feature_levels[i],
        }
    }

    pub fn origin(&self) -> Origin {
        let members = self
            .ports
            .iter()
            .enumerate()
            .map(|(i, port)| (i as u64 + 1, port.address().to_string()))
            .collect();
        Origin::Bootstrap {
            members,
            first: Box::default(),
        }
    }

    /// Starts a member with its data directory.
    pub async fn up(&mut self, i: usize) -> Result<(), StartError> {
        let replica = Replica::start(self.options(i, self.origin())).await?;
        self.replicas[i] = Some(replica);
        Ok(())
    }

    /// Starts a node that joins the cluster.
    pub async fn join(&mut self) -> usize {
        self.join_as(FeatureLevel::NEWEST).await
    }

    /// Starts a node that joins the cluster and claims to support this feature level.
    pub async fn join_as(&mut self, level: FeatureLevel) -> usize {
        let i = self.replicas.len();
        let seeds = self.ports.iter().map(|port| port.address().to_string()).collect();
        self.ports.push(free_port());
        self.clocks.push(Clocks::new());
        self.min_free_bytes.push(0);
        self.feature_levels.push(level);
        let replica = Replica::start(self.options(i, Origin::Join { seeds }))
            .await
            .unwrap();
        self.replicas.push(Some(replica));
        i
    }

    /// Starts a member with changed options.
    pub async fn up_with(&mut self, i: usize, change: impl FnOnce(&mut Options)) {
        let mut options = self.options(i, self.origin());
        change(&mut options);
        self.replicas[i] = Some(Replica::start(options).await.unwrap());
    }

    /// Gives a stopped member another address for nodes. Returns the address.
    pub fn relocate(&mut self, i: usize) -> String {
        self.ports[i] = free_port();
        self.ports[i].address().to_string()
    }

    /// Stops a member.
    pub async fn down(&mut self, i: usize) {
        if let Some(replica) = self.replicas[i].take() {
            replica.stop(soon()).await;
        }
    }

    /// Stops all members. They need an election to continue, so they get short timeouts.
    pub async fn down_all(&mut self) {
        for i in 0..self.replicas.len() {
            self.down(i).await;
        }
        self.election_timeout = ElectionTimeout::Short;
    }

    /// Proposes a command through a member. Repeats it if a change of the leader leaves its outcome
    /// unknown, so the test must not mind that it is applied twice.
    pub async fn commit(&self, i: usize, command: Command) {
        let deadline = soon();
        loop {
            match self.replica(i).propose(command.clone(), deadline).await {
                Ok(_) => return,
                Err(ProposeError::Unknown { .. }) if Instant::now() < deadline => {}
                Err(error) => panic!("node {}: {error}", i + 1),
            }
        }
    }

    /// Asks a member to make node `id` the leader. Returns the id of the new leader.
    pub async fn transfer_leader(&self, i: usize, id: u64) -> u64 {
        let transfer = || self.replica(i).transfer_leader(Some(id), soon());
        when_ready(transfer).await.unwrap()
    }

    /// Asks a member to promote node `id`.
    pub async fn promote(&self, i: usize, id: u64) {
        when_ready(|| self.replica(i).promote(id, soon())).await.unwrap();
    }

    /// Asks a member to remove node `id`.
    pub async fn remove(&self, i: usize, id: u64) {
        when_ready(|| self.replica(i).remove(id, soon())).await.unwrap();
    }

    /// Asks a member to add node `id` as a learner, or to change its addresses.
    pub async fn add_learner(&self, i: usize, id: u64, peer: &str, client: &str) -> Result<(), AdminError> {
        when_ready(|| {
            self.replica(i)
                .add_learner(id, peer.into(), client.into(), soon())
        })
        .await
    }

    pub fn replica(&self, i: usize) -> &Replica {
        self.replicas[i].as_ref().expect("the replica is up")
    }

    /// Waits until a replica leads, and returns its index.
    pub async fn leader(&self) -> usize {
        let deadline = soon();
        loop {
            for (i, replica) in self.replicas.iter().enumerate() {
                if replica
                    .as_ref()
                    .is_some_and(|replica| replica.leadership().borrow().term.is_some())
                {
                    return i;
                }
            }
            assert!(Instant::now() < deadline, "no leader within {TIMEOUT:?}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Waits until all running replicas have applied the same entries. Returns the index, and the
    /// hashes of their states.
    pub async fn settle(&self) -> (u64, Vec<u64>) {
        let deadline = soon();
        loop {
            let states: Vec<_> = self.replicas.iter().flatten().map(Replica::state_hash).collect();
            if states.iter().all(|(index, _)| *index == states[0].0) {
                return (states[0].0, states.into_iter().map(|(_, hash)| hash).collect());
            }
            assert!(
                Instant::now() < deadline,
                "the replicas do not reach the same index: {states:?}"
            );
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Ends a test. The deadline is short, because the leader finds no successor.
    pub async fn stop(self) {
        let deadline = Instant::now() + Duration::from_millis(600);
        let replicas = self.replicas.iter().flatten();
        futures::future::join_all(replicas.map(|replica| replica.stop(deadline))).await;
    }
}

/// Asks for a change until it is no longer refused because a node is slow. The leader gives the
/// other nodes a fixed time to respond, which is only 300 ms for some changes.
pub async fn when_ready<T, F>(change: impl Fn() -> F) -> Result<T, AdminError>
where
    F: Future<Output = Result<T, AdminError>>,
{
    const SLOW: [&str; 6] = [
        "no response within",
        "so it cannot lead now",
        "did not take over in time",
        "would have no majority",
        "entries behind",
        "has not been reached yet",
    ];
    let deadline = soon();
    loop {
        match change().await {
            Err(AdminError::Refused(text))
                if SLOW.iter().any(|slow| text.contains(slow)) && Instant::now() < deadline => {}
            result => return result,
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Waits until `condition` holds.
pub async fn until(what: &str, condition: impl Fn() -> bool) {
    let deadline = soon();
    while !condition() {
        assert!(Instant::now() < deadline, "not within {TIMEOUT:?}: {what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Waits until a node fails, and returns its message.
pub async fn fails(replica: &Replica) -> String {
    let failed = tokio::time::timeout(TIMEOUT, replica.failed()).await;
    failed.expect("the node should fail")
}

pub fn free_port() -> Port {
    Port::reserve().unwrap()
}

pub fn soon() -> Instant {
    Instant::now() + TIMEOUT
}

pub fn name(identifier: &str) -> CircuitName {
    CircuitName::new(None, identifier).unwrap()
}

pub fn register(identifier: &str, policy: Policy) -> Command {
    Command::Register(Box::new(Register {
        policy,
        if_exists: IfExists::Keep,
        ..Register::new(name(identifier))
    }))
}
