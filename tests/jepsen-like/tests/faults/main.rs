//! The fault suite: its scenarios, its lossy disk, and the release that it upgrades from.
//!
//! The files are one program: linking a program for each of them takes minutes.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod lossy;
mod scenarios;
