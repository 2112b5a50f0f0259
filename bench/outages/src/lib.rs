//! Sends the same seeded load through several guards to a simulated dependency, and compares them.
//!
//! The guards of each process run in simulated time. Brama runs in two ways: the program of this
//! crate uses real nodes and clients, and [`fleet`] runs their logic in simulated time.
//!
//! A load is one of the 19 outages of [`scenario`], or one of the generated [`cases`]. All times
//! are seconds.

pub mod callers;
pub mod cases;
pub mod fleet;
pub mod local;
pub mod ordinary;
pub mod scenario;
pub mod score;
pub mod servers;
pub mod services;
pub mod simulation;
pub mod streams;
pub mod world;
