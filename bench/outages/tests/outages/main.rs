//! Outages against the logic of the clients and of the nodes, in simulated time.
//!
//! The files are one program: linking a program for each of them takes minutes.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

// The tests of the simulator itself.
mod fidelity;
mod judge;
mod program;

// The controller's tests that need the simulator. They are built here, because as a
// dev-dependency, the simulator would slow down the build of all other tests of the controller.
#[path = "../../../../crates/controller/tests/simulated"]
mod controller {
    mod adaptive;
    mod built_in;
    mod callers;
    mod generated;
    mod ordinary;
    mod servers;
    mod services;
    mod special_cases;
    mod streams;
    mod wrong_stops;
}

/// The seeds move the end of the fault, so that no guard wins by the timing of one probe.
fn seeds() -> u64 {
    brama_harness::size::size(1, 3)
}
