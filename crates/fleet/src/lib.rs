//! Tells the clients of one node what to do with their calls, and how often to report them.
//!
//! A client decides about each call from memory, so it must learn of an opening within
//! milliseconds. The cluster must learn of failures just as fast. Yet a node can have thousands of
//! clients, and cannot take a request for each call. With 500 clients that make 100 calls a second
//! each, that would be 50,000 requests a second. This crate asks those clients for about 30 sampled
//! calls a second, and for a summary of their other calls every 20 s.
//!
//! ```text
//!  Sync ──► report queue ──► Raft ──► events ──► feeds ──► views ──► Watch
//!    └────► rates of calls and requests ──► pace, shares ─────┘
//! ```
//!
//! # Terms
//!
//! | term | meaning | module |
//! | --- | --- | --- |
//! | report | outcomes of calls, which a client sends in a `Sync` request | `group` |
//! | view | what a client must do with one circuit: admit or reject, and when to report | `view` |
//! | stream | a `Watch` request that stays open, and gets each new view | `stream` |
//! | feed | one circuit with the streams that watch it | `feed`, `feeds` |
//! | pace | the intervals that a node asks of all its clients | `pace` |
//! | run | failures in a row. A long enough run opens a circuit | `sampling` |
//! | sample | a random call that is reported at once, and counts for the run | `sampling` |
//! | share | the probability with which a client samples a call | `shares` |
//! | calm | a circuit without recent failures, which needs few samples or none | `calm` |
//!
//! Nothing here is replicated: each node paces its own clients. Start with [`FleetLogic`]. The
//! messages are specified in docs/internals/protocol.md.

mod admitted;
mod call_rate;
mod call_window;
mod calm;
mod clients;
mod feed;
mod feeds;
mod group;
mod latency;
mod logic;
mod memory;
mod pace;
mod sampling;
mod shares;
mod stream;
mod view;
mod watcher;

use std::time::Duration;

pub use self::group::{BatchOptions, Group, Priority, Queued, Report};
pub use self::logic::{FleetLogic, LocalState};
pub use self::memory::{MemoryFull, Reservation};
pub use self::stream::{Stream, StreamOptions};
pub use self::view::Wanted;

/// A fleet is small if a node has at most this many of its clients. In a small fleet, every call
/// counts for consecutive failures, and the node notifies each client of a failure.
const SMALL_FLEET: usize = 8;
/// With up to this many streams of a circuit, sending a view to all of them is cheap. So even a
/// change that could wait goes to all at once.
const CHEAP_STREAMS: usize = 64;
/// From this many streams of a circuit on, a node saves samples and views. The regular reports of
/// so many clients reach the 25 a second that a node wants. So they still show a change within tens
/// of milliseconds.
const SAVING_STREAMS: usize = 25;
/// The time between two calls of [`FleetLogic::tick`], which updates the shares.
pub const TICK: Duration = Duration::from_millis(250);
/// The time between two calls of [`FleetLogic::fast_tick`], which does the work that cannot wait
/// for a tick.
pub const FAST_TICK: Duration = Duration::from_millis(20);
