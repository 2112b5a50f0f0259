//! The connections to the upstream.

pub(crate) mod connector;
mod dialer;
mod encrypted;
pub(crate) mod forward_proxy;
pub(crate) mod link;
pub(crate) mod pool;
pub(crate) mod socket;
pub(crate) mod tls;
mod verifier;
