//! Consensus and storage of a node: openraft with its own log store, and cluster time.
//!
//! This is the only crate that uses openraft. The node works with a [`Replica`]: it proposes
//! commands on any node, waits until reads are linearizable, and reads the local copy of the state.
//!
//! | module | content |
//! | --- | --- |
//! | `consensus` | elections, the leader's work, linearizable reads |
//! | `membership` | creating and joining a cluster, changes of the members |
//! | `time` | cluster time |
//! | `network` | communication between nodes |
//! | `storage` | the data directory: log, snapshots, identity |
//! | `consistency` | detects nodes with a wrong state or a lost log |
//! | [`environment`] | the threads and connections of a machine, which the simulation replaces |

mod consensus;
mod consistency;
mod context;
mod disk_monitor;
pub mod environment;
pub mod errors;
pub mod failpoints;
pub mod fault_build;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
pub mod histogram;
mod membership;
mod network;
mod options;
mod replica;
mod stats;
mod status;
mod storage;
mod supervision;
mod time;
pub mod types;

pub use brama_core::access::TokenId;
pub use consensus::lag::Lag;
pub use consensus::progress::Stall;
pub use errors::{AdminError, ProposeError, ReadError, StartError};
pub use membership::old_members::{running_members, serving_majority};
pub use network::history_service::{HistoryHandler, HistoryStream};
pub use options::{Options, Origin, Timing};
pub use replica::Replica;
pub use stats::{NodeStats, SnapshotStats};
/// Names of earlier versions.
#[doc(hidden)]
pub use stats::{NodeStats as Figures, SnapshotStats as SnapshotFigures};
pub use status::{Agreement, Applied, ClusterStatus, Compared, DiskState, Leadership, MemberStatus, Role};
pub use storage::data_dir::{
    DataDirError, NewDataDir, OldMember, RestorePlan, StoppedNode, discard, has_cluster, is_data_dir,
};
pub use storage::log_store::errors::LogError;
pub use storage::state_store::SnapshotFileError;
pub use time::cluster_clock::TimeSource;
