//! What a node decides for the clients that decide locally: see docs/internals/protocol.md.
//!
//! ```text
//!  Sync ──► report queue ──► Raft ──► events ──► feeds ──► views ──► Watch
//!    └────► rates of calls and requests ──► pace, shares ─────┘
//! ```
//!
//! Nothing here is replicated: each node paces its own clients. Start with [`FleetLogic`].

mod admitted;
mod call_window;
mod calm;
mod clients;
mod feed;
mod feeds;
mod group;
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
/// The time between two updates of the shares.
pub const TICK: Duration = Duration::from_millis(250);
/// The time between two steps of the work that cannot wait for a tick.
pub const FAST_TICK: Duration = Duration::from_millis(20);
