//! Records the events of a real state machine for simulated days, on several nodes.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod audit;
mod audit_pages;
mod cluster;
mod days;
mod figures;
#[allow(unreachable_pub, reason = "it is public in the harness")]
#[path = "../../../../tests/harness/src/size.rs"]
mod size;
mod traffic;
mod trial;
mod twins;
