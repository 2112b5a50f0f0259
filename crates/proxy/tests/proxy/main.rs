//! The proxy between a caller and an upstream that the test plays byte by byte.
//!
//! Most tests stop the clock and move it themselves, so a busy machine changes no result.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod bodies;
mod circuit;
mod connections;
mod fallback;
mod file;
mod forwarding;
mod network;
mod refusals;
mod reload;
mod silence;
mod streams;
mod support;
mod timeouts;
