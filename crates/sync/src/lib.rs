//! Tells the clients of one node what to do with their calls, and how often to report them.
//!
//! A client decides about each call from memory, so it must learn of an opening within
//! milliseconds, and the cluster must learn of failures just as fast. Yet a node cannot take a
//! request for each call. So the clients of a large fleet report only a few randomly chosen calls
//! at once, and the sums of the others every few seconds.
//!
//! docs/internals/protocol.md explains views, reports, samples, sessions and streams as a client
//! sees them, and docs/internals/load.md gives an overview. The modules explain these terms:
//!
//! | idea | module |
//! | --- | --- |
//! | the *feed* of a circuit, and how it *marks* and *wakes* streams | `feed` |
//! | *watching* and *syncing* clients, and the *backlog* of one that has moved | `clients` |
//! | the *pace* of reports and heartbeats | `pace` |
//! | *urgent* and *quiet* reports, and how long they wait | `group` |
//! | the *share* of the calls that are sampled, and a *flood* of samples | `sampling`, `shares` |
//! | the *spread* of one budget over more than three nodes | `spread` |
//! | *reduced* sampling, while nothing fails | `reduced_sampling` |
//! | a *strained* window of calls | `call_window` |
//!
//! A parameter `replica` is this node's copy of the replicated state, and not a process of a
//! service. A *tick* is the periodic work of the node, every 250 ms. A *fast tick* comes every
//! 20 ms.
//!
//! Nothing here is replicated. Start with [`FleetLogic`], which [`Fleet`] runs on a node, or with
//! "Path of a report" in ARCHITECTURE.md.

mod admitted;
mod call_rate;
mod call_window;
mod clients;
mod feed;
mod feeds;
mod group;
mod latency;
mod logic;
mod memory;
mod pace;
mod reduced_sampling;
mod sampling;
mod service;
mod shares;
mod spread;
mod stream;
mod view;
mod watcher;

use std::time::Duration;

pub use self::group::{BatchOptions, Group, Priority, Queued, Report};
pub use self::logic::{FleetLogic, LocalState};
pub use self::memory::{MemoryFull, Reservation};
pub use self::service::Fleet;
pub use self::stream::{Stream, StreamOptions};
pub use self::view::Wanted;

/// The fleet of a circuit is *small* if at most this many clients use the circuit on this node. In
/// a small fleet, every call counts for the run, and the node notifies each client of a failure. In
/// a larger fleet, only the samples count.
const SMALL_FLEET: usize = 8;
/// With up to this many streams of a circuit, sending a view to all of them is cheap. So the node
/// sends each new view at once, even if the change is not urgent.
const CHEAP_STREAMS: usize = 64;
/// From this many streams of a circuit on, a node reduces its messages in two ways. It changes the
/// share less often, so it sends fewer views. And it lets an adaptive circuit have reduced
/// sampling, so it gets fewer samples.
///
/// Fewer samples are safe with so many clients. Together they still send about 25 reports with sums
/// a second, which is one in 40 ms. So the node soon notices if calls become slower.
const SAVING_STREAMS: usize = 25;
/// How often the node must run [`FleetLogic::tick`], which updates the shares.
pub const TICK: Duration = Duration::from_millis(250);
/// How often the node must run [`FleetLogic::fast_tick`], which does the work that cannot wait for
/// the next [`TICK`].
pub const FAST_TICK: Duration = Duration::from_millis(20);
