//! A sidecar that guards the HTTP requests of any program with an adaptive circuit.
//!
//! One [`Proxy`] has one listener, one upstream and one circuit. It is a program of the Rust
//! client, and decides nothing itself: it asks for a permit, forwards the request, and reports
//! what the upstream did. docs/service/proxy.md describes it for users.
//!
//! ```text
//!  caller ──► screen ──► hyper ──► exchange ──► hyper ──► upstream
//!                                     │
//!                                   guard ──► the client ──► the cluster
//! ```
//!
//! Each connection of a caller has one task and one timer, and so no request needs either. Each
//! connection to the upstream has one task.

// From the lowest layer to the highest. A module imports only those before it.
mod limits;
mod problem;

mod message;

mod metrics;
mod settings;

mod guard;
mod upstream;

mod caller;

mod admin;
mod server;

#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;

pub use crate::message::origin::{Origin, OriginError};
pub use crate::server::Proxy;
pub use crate::settings::{Settings, StartError};
