//! The circuits that a full table gives up for new ones.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use crate::types::ids::{CircuitId, Name};
use crate::types::time::ClusterTime;

/// See [`Command::Offer`](crate::Command::Offer).
///
/// The leader chooses the circuits in advance, so that a registration need not wait for it. An
/// offer removes nothing by itself, and an outdated one does no harm.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// The time of the state that the leader has read. A circuit that is used later stays.
    pub chosen_at: ClusterTime,
    /// At most [`MAX_OFFERED`](crate::limits::MAX_OFFERED). The first one goes first.
    pub circuits: VecDeque<CircuitId>,
    /// The services that fill the table. An empty name stands for callers that state none.
    pub crowding: Vec<Name>,
    /// These services get none of the last so many places.
    pub reserved: u32,
}
