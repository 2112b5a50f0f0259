//! Connects through a forward proxy with `CONNECT`.
//!
//! The sidecar and the webhooks share this code. Each has its own setting for the proxy's URL, and
//! opens the TCP connection itself. No message or `Debug` output shows any part of the credentials.

mod connect;
mod exception;
mod forward_proxy;

pub use crate::connect::TunnelError;
pub use crate::exception::{Exception, InvalidException};
pub use crate::forward_proxy::{ForwardProxy, UrlError};
