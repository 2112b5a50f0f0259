//! Communication between nodes.
//!
//! [`raft_network`] sends openraft's requests, and [`peer_service`] responds to those of other
//! nodes. [`forwarder`] sends the requests of a follower to the leader, where
//! [`forwarded_requests`] executes them. [`peers`] holds the connections, and [`credentials`]
//! identifies the nodes. [`history_service`] lets nodes copy history from each other.

mod append_timeout;
pub(crate) mod convert;
pub(crate) mod credentials;
pub(crate) mod forwarded_requests;
pub(crate) mod forwarder;
pub(crate) mod history_service;
pub(crate) mod peer_log;
pub(crate) mod peer_service;
pub(crate) mod peer_verification;
pub(crate) mod peers;
pub(crate) mod raft_network;
pub(crate) mod rejection;
mod revocable;
