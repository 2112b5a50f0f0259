//! Sends Raft's requests to other nodes, and serves theirs.
//!
//! [`raft_network`] sends openraft's requests, and [`peer_service`] responds to those of other
//! nodes. [`forwarded_requests`] executes what followers forward to the leader. [`history_service`]
//! lets nodes copy history from each other.

mod append_timeout;
pub(crate) mod forwarded_requests;
mod heartbeat_stream;
pub(crate) mod history_service;
pub(crate) mod peer_service;
pub(crate) mod peer_verification;
pub(crate) mod raft_network;
mod revocable;
