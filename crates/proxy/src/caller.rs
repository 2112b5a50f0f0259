//! Serves the connection of one caller.
//!
//! hyper reads and writes through the [`socket`], and calls the [`exchange`] for each request. The
//! two [`bodies`] pass on what arrives. All of them note their progress in one [`state`], from
//! which the [`connection`] derives its next deadline and who is to blame for an end.

mod state;

pub(crate) mod bodies;
mod socket;

mod exchange;

pub(crate) mod connection;
pub(crate) mod linger;

use arc_swap::ArcSwap;

use crate::caller::bodies::Upload;
use crate::dependency::Dependency;

/// What the connections of all callers of a dependency share.
pub(crate) type Shared = Dependency<Upload>;
/// A reload replaces it, and each request uses the newest.
pub(crate) type Current = ArcSwap<Shared>;
