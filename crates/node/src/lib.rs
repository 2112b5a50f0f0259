//! The Brama server: API, event streams, timers, configuration and metrics around the replicated
//! state.
//!
//! [`lifecycle::Node`] starts and stops the parts, and `brama_raft::Replica` replicates the state.
//! The modules are declared below from the lowest layer to the highest, and each imports only those
//! before it.

// What all parts use.
mod background;
mod errors;
pub mod system_clock;

pub mod config;

// The client port: certificates and tokens, and the rights of callers.
pub mod security;

mod access;

// What happened in the last weeks, and copies of the whole state.
mod history;

pub mod backup;

// What follows each applied entry: subscriptions, and the figures about clients and health.
mod events;
mod monitor;

// The work that no request asks for.
pub mod tasks;

mod metrics;

// The requests of gRPC and HTTP.
pub mod api;

// Starts and stops all of this.
pub mod lifecycle;

pub use brama_raft::fault_build;
pub use lifecycle::Node;

/// The services' descriptors, for reflection and for the metrics of each method.
const DESCRIPTORS: [&[u8]; 2] = [brama_proto::DESCRIPTORS, tonic_health::pb::FILE_DESCRIPTOR_SET];
