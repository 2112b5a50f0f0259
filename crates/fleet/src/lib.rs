//! What a node decides for the clients that decide locally: see docs/internals/protocol.md.
//!
//! ```text
//!  Sync ──► report queue ──► Raft ──► events ──► feeds ──► views ──► Watch
//!    └────► rates of calls and requests ──► pace, shares ─────┘
//! ```
//!
//! Nothing here is replicated: each node paces its own clients. Start with [`FleetLogic`].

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
/// The most streams of a circuit for which a view costs so little that all get each one at once.
const CHEAP_STREAMS: usize = 64;
/// From this many streams on, their regular reports use up the budget of a node. Saving samples and
/// views is then worthwhile, and those reports still show a change within tens of milliseconds.
const SAVING_STREAMS: usize = 25;
/// The time between two updates of the shares.
pub const TICK: Duration = Duration::from_millis(250);
/// The time between two steps of the work that cannot wait for a tick.
pub const FAST_TICK: Duration = Duration::from_millis(20);
