//! The options of a replica.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use openraft::SnapshotPolicy;

use brama_core::FeatureLevel;
use brama_core::command::Bootstrap;

use crate::cluster_clock::TimeSource;
use crate::environment::{Environment, ThreadsOf};
use crate::errors::StartError;
use crate::storage::threads::Threads;

/// The options of a replica.
#[derive(Clone)]
pub struct Options {
    /// This node's id. Must not be 0, or the id of a removed node.
    pub node_id: u64,
    /// The name of the cluster. Nodes with another name are rejected.
    pub cluster_name: String,
    /// The data directory. Created if it does not exist.
    pub data_dir: PathBuf,
    /// Address on which this node listens for other nodes.
    pub peer_listen: std::net::SocketAddr,
    /// Address for other nodes, `host:port`.
    pub peer_address: String,
    /// Address for clients, `host:port`.
    pub client_address: String,
    /// How a node with a new data directory becomes part of a cluster.
    pub origin: Origin,
    /// Set if the node has no data, and has found backups of its cluster: what it has found, and
    /// what an operator can do. The nodes that it knows create no empty cluster then.
    pub found_backups: Option<String>,
    /// Election and heartbeat times.
    pub timing: Timing,
    /// The clocks of this machine.
    pub time: Arc<dyn TimeSource>,
    /// The threads and the network of this machine. [`System`](crate::environment::System) on a
    /// real machine.
    pub environment: Arc<dyn Environment>,
    /// Number of log entries after which a snapshot is taken.
    pub snapshot_every: u64,
    /// Number of entries before a snapshot that are kept, for followers that are a little behind.
    pub keep_entries: u64,
    /// Interval between two comparisons of this node's state with those of the other members. With
    /// different intervals, nodes have fewer hashes in common.
    pub compare_interval: Duration,
    /// If the disk of the data directory has less free space, the node hands leadership to a
    /// healthier one.
    pub min_free_bytes: u64,
    /// The newest feature level that this node supports: [`FeatureLevel::NEWEST`]. Tests use a
    /// lower one to simulate an older version.
    pub newest_feature_level: FeatureLevel,
}

/// How a node with a new data directory becomes part of a cluster.
#[derive(Clone, Debug)]
pub enum Origin {
    /// The node is one of these members of a new cluster. The one with the lowest id creates it,
    /// once all of them respond.
    Bootstrap {
        /// Id and peer address of all members, including this node.
        members: Vec<(u64, String)>,
        /// The first command of the cluster. Its `cluster_id` is replaced by a random one.
        first: Box<Bootstrap>,
    },
    /// The node asks one of these nodes to add it as a learner.
    Join {
        /// Peer addresses of running nodes.
        seeds: Vec<String>,
    },
}

impl Origin {
    /// The peer addresses in it.
    pub fn addresses(&self) -> Vec<String> {
        match self {
            Self::Bootstrap { members, .. } => members.iter().map(|(_, address)| address.clone()).collect(),
            Self::Join { seeds } => seeds.clone(),
        }
    }
}

/// Intervals of the Raft protocol.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// Shortest election timeout: how long a follower waits for its leader before it starts an
    /// election. At least three quarters of `election_max` are used.
    pub election_min: Duration,
    /// Longest election timeout. At least five times `heartbeat`.
    pub election_max: Duration,
    /// Interval between heartbeats.
    pub heartbeat: Duration,
}

impl Timing {
    /// How long a majority's response lets the leader lead.
    pub(crate) fn lease(&self) -> Duration {
        self.election_max / 2
    }

    /// Checks that consensus can work with these intervals.
    ///
    /// # Errors
    /// What is wrong with them, for people.
    pub fn check(&self) -> Result<(), String> {
        let times = Times::of(self);
        if times.after_lease >= times.lease {
            return Err(format!(
                "is {:?}, and must be at least 2 ms more than the shortest election timeout, {:?}",
                self.election_max, self.election_min
            ));
        }
        if times.heartbeat >= times.after_lease {
            return Err(format!(
                "is {:?}, too short for a heartbeat every {:?}",
                self.election_max, self.heartbeat
            ));
        }
        Ok(())
    }
}

/// The values for openraft, in milliseconds: see [`raft_config`].
struct Times {
    after_lease: u64,
    lease: u64,
    heartbeat: u64,
}

impl Times {
    fn of(timing: &Timing) -> Self {
        let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let lease = ms(timing.election_max) / 2;
        Self {
            after_lease: ms(timing.election_min).saturating_sub(lease).max(lease / 2),
            lease,
            heartbeat: ms(timing.heartbeat),
        }
    }
}

/// The configuration of openraft.
///
/// An openraft follower first waits until its leader's lease has expired, which takes openraft's
/// longest election timeout, and then for its own election timeout. So both are half as long as in
/// [`Timing`]. Their sum is the time without a leader after which a follower starts an election. It
/// is between three quarters of `election_max` (or `election_min`, if that is longer) and
/// `election_max`.
pub(crate) fn raft_config(options: &Options) -> Result<openraft::Config, StartError> {
    let times = Times::of(&options.timing);
    let config = openraft::Config {
        cluster_name: options.cluster_name.clone(),
        election_timeout_min: times.after_lease,
        election_timeout_max: times.lease,
        heartbeat_interval: times.heartbeat,
        enable_pre_vote: Some(true),
        // Otherwise a leader whose messages arrive, but not the responses, could block a majority
        // (openraft#2080).
        quorum_loss_probe_interval: Some(4 * times.lease),
        // The state is in memory. A restarted leader could return an older state than it
        // acknowledged.
        enable_leader_restore: Some(false),
        // A node that lost acknowledged entries, because an old copy of its directory was restored,
        // receives them again. Otherwise each leader would treat that as its own error, and stop.
        allow_log_reversion: Some(true),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(options.snapshot_every),
        max_in_snapshot_log_to_keep: options.keep_entries,
        // In milliseconds.
        install_snapshot_timeout: 120_000,
        // Entries can be large.
        max_payload_entries: 64,
        ..Default::default()
    };
    config
        .validate()
        .map_err(|error| StartError::Options(error.to_string()))
}

impl Options {
    /// The threads of its environment.
    pub(crate) fn threads(&self) -> Arc<dyn Threads> {
        Arc::new(ThreadsOf(self.environment.clone()))
    }
}
