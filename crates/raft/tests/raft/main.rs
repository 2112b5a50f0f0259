//! Members of a cluster.
//!
//! The files are one program: linking a program for each of them takes minutes.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod addresses;
mod cluster;
mod common;
mod consistency;
mod disk;
mod restored;
mod stalls;
mod upgrade;
