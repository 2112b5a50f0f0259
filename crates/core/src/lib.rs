//! The circuit breaker as a pure, deterministic state machine.
//!
//! It takes commands, each with the cluster time at which it is applied. It returns
//! replies and events. Every node of a cluster applies the same commands and must get the same
//! state, the same events and the same hash. So this crate reads no clock, does no I/O, uses no
//! random numbers, and never iterates in an order that can differ between nodes.
//!
//! Start with [`machine`] and [`circuit`], which has the state diagram. The modules are declared
//! below from the lowest layer to the highest, and each imports only those before it.

// Values and switches that all parts use.
pub mod feature_level;
pub mod limits;
pub mod types;

pub mod mutants;

// What a circuit shows, and what callers report.
pub mod report;
pub mod status;

// Which circuits are meant.
pub mod selector;

// Who may do what, and the options of a policy.
pub mod access;
pub mod policy;

// Where the values of those options come from.
pub mod layers;

// What has happened.
pub mod event;

// What the controller and the receivers of webhooks get.
pub mod controller;
pub mod webhook;

// What callers ask for, and what they get back.
pub mod command;

// The rules of one circuit, and the checks of commands.
pub mod circuit;
mod validation;

// The whole state.
mod tables;

// The encodings of the state.
pub mod format;

// Applies commands to the state.
pub mod machine;

pub use command::reply::{Refusal, Reply};
pub use command::{Batch, Command};
pub use feature_level::FeatureLevel;
pub use machine::Machine;
pub use report::Summary;
pub use types::ids::{CircuitName, Name};
pub use types::metadata::Metadata;
pub use types::shared_metadata::SharedMetadata;
pub use types::time::ClusterTime;
pub use validation::check_reason;
