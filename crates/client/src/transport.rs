//! Requests to the nodes of the cluster: connections, TLS, the choice of a node, and retries. This
//! layer knows no circuits.

mod address;
pub(crate) mod attempt_error;
pub(crate) mod connection;
pub(crate) mod fleet;
pub(crate) mod identify;
#[cfg(feature = "testing")]
pub(crate) mod in_memory;
mod nodes;
pub(crate) mod pool;
pub(crate) mod retry;
pub(crate) mod tls;
