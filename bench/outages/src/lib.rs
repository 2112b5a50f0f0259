//! Sends the same seeded load through several guards to a simulated dependency, and compares them.
//!
//! The guards of each process run in simulated time. Brama runs in two ways: the program of this
//! crate uses real nodes and clients, and [`fleet`] runs the real state machine in simulated time,
//! for tests. All times are seconds.

pub mod fleet;
pub mod local;
pub mod scenario;
pub mod score;
pub mod simulation;
pub mod world;
