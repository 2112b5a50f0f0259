//! The tests of the Rust client of 0.9.0, against the current client.
//! ../exceptions/rust.txt lists those that are left out.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod blame;
mod deployments;
mod fake;
mod macros;
mod peer_bugs;
mod reasons;
mod recovery;
#[allow(dead_code, unused_imports, reason = "these tests start no nodes")]
#[path = "../../../../crates/client/tests/client/support/mod.rs"]
mod support;
mod timeouts;
