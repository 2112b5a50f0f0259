//! Outages against the logic of the clients and of the nodes, in simulated time.
//!
//! The files are one program: linking a program for each of them takes minutes.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod adaptive;
mod built_in;
mod callers;
mod fidelity;
mod generated;
mod judge;
mod ordinary;
mod program;
mod servers;
mod services;
mod special_cases;
mod wrong_stops;

/// The seeds move the end of the fault, so that no guard wins by the timing of one probe.
fn seeds() -> u64 {
    brama_harness::size::size(1, 3)
}
