//! The circuit breaker as a pure, deterministic state machine.
//!
//! Its input are commands, each with the cluster time at which it is applied. Its output are
//! replies and events. Every node of a cluster applies the same commands and must get the same
//! state, the same events and the same hash. So this crate reads no clock, does no I/O, uses no
//! random numbers, and never iterates in an order that can differ between nodes.
//!
//! Start with [`machine`] and [`circuit`], which has the state diagram.

pub mod access;
pub mod apply_counters;
pub mod bulk;
mod bulk_queue;
pub mod circuit;
pub mod circuit_counts;
mod circuit_map;
mod circuit_table;
mod classes;
mod cluster_state;
pub mod codec;
pub mod command;
mod controls;
pub mod cursor;
pub mod event;
pub mod event_log;
pub mod feature_level;
pub mod idempotency_key;
pub mod ids;
mod jitter;
pub mod limits;
pub mod machine;
pub mod metadata;
pub mod mode;
pub mod mutants;
pub mod name;
mod name_index;
#[cfg(test)]
mod pinned;
pub mod policy;
mod policy_interner;
mod policy_setters;
mod policy_source;
pub mod profile;
mod profiles;
pub mod query;
pub mod ramp;
mod recent_changes;
pub mod relevance;
mod renamed;
pub mod reply;
pub mod report;
mod reporters;
mod rule_set;
mod rule_state;
pub mod selector;
pub mod session;
mod session_table;
mod shared_metadata;
pub mod snapshot;
pub mod state;
pub mod time;
mod timers;
mod validation;
mod window;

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
