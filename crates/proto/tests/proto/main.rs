//! The protocol, compared with earlier releases, the manual and the dashboard.
//!
//! The files are one program: linking a program for each of them takes minutes.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod compatible;
mod options;
