//! The stored state of the work that a [webhook](super) does later, and not at the event of a
//! circuit.
//!
//! A webhook tells a *receiver* when an *incident* begins and ends, which is a time in which a
//! circuit is open or otherwise impaired. Three things must wait, and a new leader must be able to
//! continue them:
//!
//! - **The minimum duration.** With a minimum of 60 s, an incident that begins at 10:00:00 is sent
//!   at 10:01:00, if it still lasts. At feature level 8, [`Held`] remembers that such incidents
//!   wait. At later levels, their outages do.
//! - **Outages.** A pager must ring once for a circuit that opens and closes ten times. So it gets
//!   these incidents as one [`Outage`], which ends when the circuit has had no incident for a
//!   while, by default 30 s. The [`Schedule`] says when an outage next starts or ends.
//! - **The repair after lost changes.** A [`Sweep`] resolves the alerts that PagerDuty may still
//!   have open.
//!
//! No event marks the end of a minimum duration or of an outage. So the leader proposes a *scan*,
//! which reads the circuits and adds what is due to the webhook's backlog. Stored names call a scan
//! a *release*, as in [`Step::Release`](super::Step::Release). `machine/webhooks` has the logic.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Change;
use crate::event::incident::OngoingIncident;
use crate::types::ids::CircuitId;
use crate::types::time::ClusterTime;

/// The shortest time between two scans for a webhook, in milliseconds. Each scan reads all
/// circuits.
pub(crate) const SCAN_INTERVAL_MS: u64 = 500;
/// How long a sweep waits for further circuits, in milliseconds. A restored backup lacks the newest
/// circuits. They can have alerts too, and their clients register them again.
const SWEEP_MS: u64 = 3_600_000;

/// A series of incidents of one circuit, which one webhook sends as a single incident. The circuit
/// stores it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Outage {
    /// [`Webhook::id`](super::Webhook::id).
    pub(crate) webhook: u64,
    /// The first incident, whose id and start the outage has for the receiver.
    pub(crate) first: Arc<OngoingIncident>,
    /// The minimum duration counts from this time. PagerDuty gets no page while an operator has set
    /// a mode, so for it this can be the end of the mode.
    pub(crate) began_at: ClusterTime,
    /// Whether the start has gone into the backlog.
    pub(crate) is_sent: bool,
    /// Set while the circuit has no incident: the end that the receiver gets unless another
    /// incident begins soon.
    pub(crate) end: Option<Arc<Change>>,
}

/// When the outages of a webhook need the next scan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Schedule {
    /// No outage starts or ends earlier, unless its circuit changes.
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

/// Says which incidents wait for the minimum duration, by two times instead of a list. Only a
/// webhook that gets no outages uses it, which from feature level 9 on is one without a minimum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Held {
    /// The incidents that began until this time wait no longer: a scan has found them old enough.
    pub(crate) released_until: Option<ClusterTime>,
    /// No incident that waits began earlier. `None`: none waits.
    pub(crate) oldest: Option<ClusterTime>,
}

/// The progress of resolving PagerDuty's alerts after ends of incidents were lost.
///
/// Other receivers get a [`Notice`](super::Notice), which tells them to forget all open incidents.
/// PagerDuty's API has no such message. So the leader goes through the webhook's circuits, and
/// resolves the alert of each one that has no incident.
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
