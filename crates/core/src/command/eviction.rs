//! The list of circuits that may be evicted when the table of circuits is full.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use crate::types::ids::{CircuitId, Name};
use crate::types::time::ClusterTime;

/// See [`Command::SetEvictionCandidates`](crate::Command::SetEvictionCandidates).
///
/// The leader chooses the circuits in advance, so that a registration need not wait for it. A list
/// of candidates removes nothing by itself, and an outdated one does no harm.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EvictionCandidates {
    /// The time of the state that the leader has read. A circuit that is used later stays.
    pub chosen_at: ClusterTime,
    /// At most [`MAX_EVICTION_CANDIDATES`](crate::limits::MAX_EVICTION_CANDIDATES). The first one
    /// goes first.
    pub circuits: VecDeque<CircuitId>,
    /// The services that fill the table. An empty name stands for callers that state none.
    pub crowding: Vec<Name>,
    /// The number of candidates at the end of the list that these services cannot take.
    pub reserved: u32,
}
