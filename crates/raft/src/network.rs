//! The connections between nodes.
//!
//! [`peers`] holds the connections, [`credentials`] identifies the nodes, and [`handshake`] asks a
//! node who it is. [`convert`] translates openraft's messages.

pub(crate) mod convert;
pub(crate) mod credentials;
pub(crate) mod handshake;
pub(crate) mod peer_log;
pub(crate) mod peers;
pub(crate) mod rejection;
