//! Stores the progress of the work that a [webhook](super) cannot do at the moment when a circuit
//! changes.
//!
//! The progress is replicated, so that a new leader can continue the work. Stored names call a scan
//! a *release*, as in [`Step::Release`](super::Step::Release). `machine/webhooks` has the logic.
//!
//! Outages exist from feature level 9 on, and also handle the minimum duration. At level 8,
//! [`Held`] handles it.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Change;
use crate::event::incident::OngoingIncident;
use crate::types::ids::CircuitId;
use crate::types::time::ClusterTime;

/// The shortest time between two scans for a webhook, in milliseconds. Each scan reads all
/// circuits.
pub(crate) const SCAN_INTERVAL_MS: u64 = 500;
/// A sweep also covers the circuits that are registered within this time after its start, in
/// milliseconds. A restored backup lacks the newest circuits, which can have open alerts too. Their
/// clients need some time to register them again.
const SWEEP_MS: u64 = 3_600_000;

/// A series of incidents of one circuit, which one webhook sends as a single incident. The circuit
/// stores it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Outage {
    /// The id of the webhook that this outage is for.
    pub(crate) webhook: u64,
    /// The first incident of the series. The receiver sees its id and its start as those of the
    /// whole outage.
    pub(crate) first: Arc<OngoingIncident>,
    /// The time from which the minimum duration counts. That is usually the start of the first
    /// incident. But PagerDuty gets no page while an operator has set a mode. So for PagerDuty,
    /// this can be the time at which the mode has ended.
    pub(crate) began_at: ClusterTime,
    /// Whether the start has gone into the backlog.
    pub(crate) is_sent: bool,
    /// The end of the last incident, while the circuit has no new one. The receiver gets this
    /// change as the end of the outage, unless another incident begins soon.
    pub(crate) end: Option<Arc<Change>>,
}

/// When the outages of a webhook need the next scan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Schedule {
    /// The earliest time at which the start or the end of an outage is due to be sent. A change of
    /// a circuit can bring this time forward. `None`: none is due.
    pub(crate) due_at: Option<ClusterTime>,
    /// When the last scan began.
    pub(crate) released_at: ClusterTime,
    /// A scan of many circuits takes several log entries. While it lasts, this is the first circuit
    /// of its next entry.
    #[serde(with = "crate::feature_level::since_10")]
    pub(crate) continues_at: Option<CircuitId>,
}

impl Schedule {
    /// When the leader must begin or continue a scan. `None`: nothing waits.
    pub(crate) fn scan_at(&self) -> Option<ClusterTime> {
        if self.continues_at.is_some() {
            return Some(self.released_at);
        }
        Some(self.due_at?.max(self.released_at.plus_ms(SCAN_INTERVAL_MS)))
    }
}

/// Says which incidents are held back because they have not reached the minimum duration. It needs
/// no list of them: all incidents that began after `released_until` are held back.
///
/// This matters only at feature level 8. From level 9 on, a webhook with a minimum duration has an
/// [`Outage`] for each such incident instead.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Held {
    /// A scan has found that all incidents that began up to this time are old enough.
    pub(crate) released_until: Option<ClusterTime>,
    /// No incident that is held back began before this time. `None`: none is held back.
    pub(crate) oldest: Option<ClusterTime>,
}

/// The progress of resolving PagerDuty's alerts after ends of incidents were lost.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Sweep {
    /// The first circuit that the sweep has not examined.
    pub(crate) next: CircuitId,
    /// The sweep ends at the first circuit that was registered after this time.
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
