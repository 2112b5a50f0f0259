//! The connections to the upstream.

pub(crate) mod connector;
pub(crate) mod pool;
mod socket;
mod tls;
