//! Records the events of a real state machine for simulated days, on several nodes.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod audit;
mod cluster;
mod days;
mod speed;
mod traffic;
mod trial;
mod twins;
