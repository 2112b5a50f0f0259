//! Replicas in one process, each with its own data directory, port and clocks.
//!
//! They are not a cluster of `tests/harness`, because that starts whole nodes: a test of this crate
//! sets options that a node chooses itself, such as clocks and feature levels. And with that crate
//! as a dependency, each change here would compile `brama-node` before a test runs. Only the file
//! that chooses ports is shared.

#![allow(
    clippy::unwrap_used,
    unreachable_pub,
    reason = "a test may panic, and not every test uses all of this"
)]

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use brama_core::command::{IfExists, Register};
use brama_core::policy::Policy;
use brama_core::{CircuitName, Command, FeatureLevel, Metadata};
use brama_raft::environment::System;
use brama_raft::{Options, Origin, Replica, StartError, TimeSource, Timing};
use tempfile::TempDir;
use tokio::time::Instant;

#[path = "../../../../../tests/harness/src/ports.rs"]
mod ports;

pub use ports::Port;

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

    #[allow(dead_code, reason = "not every test file jumps")]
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
    /// For each member.
    pub min_free_bytes: Vec<u64>,
    /// The newest feature level that each member claims to support.
    pub feature_levels: Vec<FeatureLevel>,
}

#[allow(dead_code, reason = "each test file uses some of it")]
impl Cluster {
    /// Starts three members, and waits for a leader.
    pub async fn start() -> Self {
        Self::start_with(3, 10_000, 1000).await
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
            timing: Timing {
                election_min: Duration::from_millis(500),
                election_max: Duration::from_millis(1000),
                heartbeat: Duration::from_millis(100),
            },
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
            replica.stop(Instant::now() + Duration::from_secs(5)).await;
        }
    }

    pub fn replica(&self, i: usize) -> &Replica {
        self.replicas[i].as_ref().expect("the replica is up")
    }

    /// Waits until a replica leads, and returns its index.
    pub async fn leader(&self) -> usize {
        let deadline = Instant::now() + Duration::from_secs(15);
        loop {
            for (i, replica) in self.replicas.iter().enumerate() {
                if replica
                    .as_ref()
                    .is_some_and(|replica| replica.leadership().borrow().term.is_some())
                {
                    return i;
                }
            }
            assert!(Instant::now() < deadline, "no leader within 15 s");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Waits until all running replicas have applied the same entries. Returns the index, and the
    /// hashes of their states.
    pub async fn settle(&self) -> (u64, Vec<u64>) {
        let deadline = Instant::now() + Duration::from_secs(15);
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

    pub async fn stop(mut self) {
        for i in 0..self.replicas.len() {
            self.down(i).await;
        }
    }
}

#[allow(dead_code, reason = "each test file uses some of it")]
pub fn free_port() -> Port {
    Port::reserve().unwrap()
}

#[allow(dead_code, reason = "each test file uses some of it")]
pub fn soon() -> Instant {
    Instant::now() + Duration::from_secs(10)
}

#[allow(dead_code, reason = "each test file uses some of it")]
pub fn name(identifier: &str) -> CircuitName {
    CircuitName::new(None, identifier).unwrap()
}

#[allow(dead_code, reason = "each test file uses some of it")]
pub fn register(identifier: &str, policy: Policy) -> Command {
    Command::Register(Box::new(Register {
        name: name(identifier),
        policy,
        metadata: Metadata::new(),
        if_exists: IfExists::Keep,
        knows_added_options: true,
        caller: Default::default(),
        is_restricted: false,
    }))
}
