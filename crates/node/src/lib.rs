//! The Brama server: API, event streams, timers, configuration and metrics around the replicated
//! state.
//!
//! [`lifecycle::Node`] starts and stops the parts. `brama_raft::Replica` replicates the state,
//! `api` serves clients over gRPC and HTTP, `events` notifies subscribers, and [`timers`] ends open
//! periods and expires probes while this node is the leader. `history` keeps what happened for
//! weeks.

mod access;
pub mod api;
mod background;
pub mod backup;
pub mod config;
pub mod control;
mod deciding;
mod errors;
mod events;
mod health;
mod history;
pub mod lifecycle;
pub mod logging;
mod metrics;
mod monitor;
mod old_paths;
mod security;
mod server;
pub mod system_clock;
pub mod timers;
pub mod token;
mod webhooks;

pub use brama_raft::fault_build;
pub use lifecycle::Node;
#[doc(hidden)]
pub use old_paths::*;

/// The services' descriptors, for reflection and for the metrics of each method.
const DESCRIPTORS: [&[u8]; 2] = [brama_proto::DESCRIPTORS, tonic_health::pb::FILE_DESCRIPTOR_SET];
