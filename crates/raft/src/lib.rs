//! Consensus and storage of a node: openraft with its own log store, and cluster time.
//!
//! This is the only crate that uses openraft. The node works with a [`Replica`]: it proposes
//! commands on any node, waits until reads are linearizable, and reads the local copy of the state.
//!
//! The modules are declared below from the lowest layer to the highest, and each imports only those
//! before it.

// Values that all parts use, and cluster time.
mod cluster_clock;
pub mod failpoints;
mod stats;
pub mod types;

// What a node says about itself.
mod status;

// The data directory: log, snapshots, identity.
mod storage;

// The threads and connections of a machine, which the simulation replaces.
pub mod environment;
pub mod errors;

// What a replica is started with.
mod options;

// The connections to other nodes.
mod network;

// What all its parts share.
mod context;

// Elections, the leader's work, and linearizable reads.
mod consensus;

// Creating and joining a cluster, and changes of the members.
mod membership;

// Detects nodes with a wrong state or a lost log.
mod consistency;

// Sends and serves the requests between nodes.
mod rpc;

// Starts the parts, and is their interface.
mod replica;

#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;

pub use brama_core::access::TokenId;
pub use cluster_clock::TimeSource;
pub use consensus::lag::Lag;
pub use consensus::progress::Stall;
pub use errors::{AdminError, ProposeError, ReadError, StartError};
pub use failpoints::fault_build;
pub use membership::old_members::{running_members, serving_majority};
pub use options::{Options, Origin, Timing};
pub use replica::Replica;
pub use rpc::history_service::{HistoryHandler, HistoryStream};
pub use stats::{NodeStats, SnapshotStats};
pub use status::{Agreement, Applied, ClusterStatus, Compared, DiskState, Leadership, MemberStatus, Role};
pub use storage::data_dir::StoppedNode;
pub use storage::data_dir::{
    DataDirError, NewDataDir, OldMember, RestorePlan, discard, has_cluster, is_data_dir,
};
pub use storage::log_store::errors::LogError;
pub use storage::state_store::SnapshotFileError;
