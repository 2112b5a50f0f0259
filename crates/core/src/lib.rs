//! The circuit breaker as a pure, deterministic state machine.
//!
//! It takes commands, each with the cluster time at which it is applied. It returns
//! replies and events. Every node of a cluster applies the same commands and must get the same
//! state, the same events and the same hash. So this crate reads no clock, does no I/O, uses no
//! random numbers, and never iterates in an order that can differ between nodes.
//!
//! Start with [`machine`] and [`circuit`], which has the state diagram.

pub mod access;
pub mod apply_counters;
pub mod bulk;
mod caller;
pub mod circuit;
pub mod circuit_counts;
pub mod codec;
pub mod command;
pub mod condition;
pub mod cursor;
pub mod decision;
pub mod deployment;
pub mod effects;
pub mod entries;
pub mod event;
pub mod event_log;
pub mod feature_level;
pub mod idempotency_key;
pub mod ids;
pub mod incident;
pub mod layers;
pub mod limits;
pub mod machine;
pub mod metadata;
pub mod mode;
pub mod mutants;
pub mod name;
mod named_enum;
pub mod observation;
#[cfg(test)]
mod pinned;
pub mod policy;
pub mod profile;
pub mod query;
pub mod ramp;
pub mod relevance;
mod renamed;
pub mod reply;
pub mod report;
pub mod restore;
mod rules;
pub mod selector;
pub mod session;
mod shared_metadata;
pub mod shedding;
pub mod snapshot;
pub mod state;
mod tables;
pub mod time;
mod validation;
pub mod webhook;

pub use command::{Batch, Command};
pub use feature_level::FeatureLevel;
pub use ids::{CircuitName, Name};
pub use machine::Machine;
pub use metadata::Metadata;
#[doc(hidden)]
pub use renamed::{census, tally};
pub use reply::{Refusal, Reply};
pub use report::Summary;
pub use shared_metadata::SharedMetadata;
pub use time::ClusterTime;
pub use validation::check_reason;
