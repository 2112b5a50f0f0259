//! Requests to the nodes of the cluster: connections, retries, and conversions of messages.

mod address;
pub(crate) mod attempt_error;
pub(crate) mod channel;
pub(crate) mod connect;
pub(crate) mod fleet;
pub(crate) mod from_proto;
pub(crate) mod identify;
mod nodes;
pub(crate) mod pool;
pub(crate) mod retry;
pub(crate) mod to_proto;
