//! What a webhook and a circuit remember of the incidents that a receiver has not got yet.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Change;
use crate::event::incident::OngoingIncident;
use crate::types::ids::CircuitId;
use crate::types::time::ClusterTime;

/// The shortest time between two releases of a webhook: each reads all circuits.
pub(crate) const SCAN_INTERVAL_MS: u64 = 500;
/// Clients register the circuits of a lost time again. A sweep waits this long for them.
const SWEEP_MS: u64 = 3_600_000;

/// The outage of a circuit, as one webhook sees it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Outage {
    /// [`Webhook::id`](super::Webhook::id).
    pub(crate) webhook: u64,
    pub(crate) first: Arc<OngoingIncident>,
    /// The minimum duration counts from then. For PagerDuty, this can be the end of a mode.
    pub(crate) began_at: ClusterTime,
    /// Whether the start has gone into the backlog.
    pub(crate) is_sent: bool,
    /// Set while the circuit is without an incident: what the receiver gets if that lasts.
    pub(crate) end: Option<Arc<Change>>,
}

/// When the outages of a webhook need the next [`Step::Release`](super::Step::Release).
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Schedule {
    /// No outage starts or ends earlier, unless its circuit changes.
    pub(crate) due_at: Option<ClusterTime>,
    pub(crate) released_at: ClusterTime,
    /// Set while a release has not examined all circuits: the first one of its next step.
    #[serde(with = "crate::feature_level::since_10")]
    pub(crate) continues_at: Option<CircuitId>,
}

impl Schedule {
    pub(crate) fn scan_at(&self) -> Option<ClusterTime> {
        if self.continues_at.is_some() {
            return Some(self.released_at);
        }
        Some(self.due_at?.max(self.released_at.plus_ms(SCAN_INTERVAL_MS)))
    }
}

/// The incidents that wait for the minimum duration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Held {
    /// Incidents that began until then wait no longer.
    pub(crate) released_until: Option<ClusterTime>,
    /// No incident that waits began earlier. `None`: none waits.
    pub(crate) oldest: Option<ClusterTime>,
}

/// PagerDuty takes no notice. Instead, a sweep resolves the alert of each circuit that has no
/// incident.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Sweep {
    pub(crate) next: CircuitId,
    /// It ends with the first circuit that was registered later.
    pub(crate) until: ClusterTime,
}

impl Sweep {
    pub(crate) fn begin(now: ClusterTime) -> Self {
        Self {
            next: CircuitId(0),
            until: now.plus_ms(SWEEP_MS),
        }
    }
}
