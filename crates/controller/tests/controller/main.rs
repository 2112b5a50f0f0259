//! The controller with a real state machine. `bench/outages` adds real clients and a network.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod adaptive;
mod client_errors;
mod closed;
mod eviction;
mod fleet;
mod incident_detection;
mod incidents;
mod memory;
mod outage;
mod pages;
mod returns;
mod search;
mod single_client;
#[allow(unreachable_pub, reason = "it is public in the harness")]
#[path = "../../../../tests/harness/src/size.rs"]
mod size;
mod stalls;
mod throttling;
mod unanswered;
