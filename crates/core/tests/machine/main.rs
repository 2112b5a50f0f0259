//! The state machine, through its public interface.
//!
//! The files are one program: linking a program for each of them takes minutes.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod apply_counters;
mod bulk;
mod elixir_defects;
mod equivalence;
mod exact;
mod expiry_changes;
mod fleet;
mod golden;
mod hashes;
mod incidents;
mod model;
mod peer_bugs;
mod profiles;
mod releases;
#[allow(unreachable_pub, reason = "it is public in the harness")]
#[path = "../../../../tests/harness/src/size.rs"]
mod size;
mod snapshot;
mod summary;
mod support;
