//! A sidecar that guards the HTTP requests of any program with an adaptive circuit.
//!
//! A [`Proxy`] has a listener, an upstream and a circuit for each dependency. It is a program of
//! the Rust client, and decides nothing itself: it asks for a permit, forwards the request, and
//! reports what the upstream did. docs/guide/proxy.md describes it for users.
//!
//! ```text
//!  caller ──► screen ──► hyper ──► exchange ──► hyper ──► upstream
//!                                     │
//!                                   guard ──► the client ──► the cluster
//! ```
//!
//! "Path of a proxied request" in ARCHITECTURE.md follows a request through the modules. Each
//! connection has one task, and that of a caller also one timer, so no request needs either.

// From the lowest layer to the highest. A module imports only those before it.
mod limits;
mod problem;

mod message;

mod metrics;
mod settings;

mod error_log;

mod guard;
mod upstream;

mod dependency;
mod fallback;
mod file;

mod caller;

mod admin;
mod listener;
mod ports;
mod reload;
mod server;

#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;

pub use crate::file::FileError;
pub use crate::message::origin::{Origin, OriginError};
pub use crate::reload::{Environment, Reloader};
pub use crate::server::Proxy;
pub use crate::settings::{Config, Fallback, RouteSettings, Settings, StartError};
pub use crate::upstream::forward_proxy::ProxyVariables;
