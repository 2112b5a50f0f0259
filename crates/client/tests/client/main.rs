//! The client with real and fake clusters.
//!
//! The files are one program: linking a program for each of them takes minutes.
//!
//! A busy machine must not change a result. So a test of the fake cluster pauses the clock if it
//! can, and other tests use the settings of `support::patient`.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod abandoned;
mod adaptive;
mod allocations;
mod blocking;
mod bodies;
mod calls;
mod deployments;
mod edges;
mod error_source;
mod error_texts;
mod facts;
mod failover;
mod fake;
mod fallbacks;
mod fleet;
mod guide;
mod hooks;
mod layer;
mod local;
mod macros;
mod modes;
mod new_clients;
mod opossum;
mod own_delay;
mod parallel;
mod peer_bugs;
mod rates;
mod ready;
mod reasons;
mod recovery;
mod responses;
mod rules;
mod short_periods;
mod streams;
mod support;
mod telemetry;
mod timeouts;
mod tls;
mod unregistered;
