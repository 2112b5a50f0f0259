//! The suspension of one client, as a circuit stores it.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::event::DecidingRule;
use crate::limits::MAX_EXPIRY_MS;
use crate::types::time::ClusterTime;

/// A client has left if the report of its probe is one pause and this long overdue, in
/// milliseconds.
const OVERDUE_MS: u64 = 30_000;

/// A suspended client. It rejects its calls, and sends one probe after each pause.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Suspended {
    /// The rule that its failures have met.
    pub rule: DecidingRule,
    /// The reason of its last failure.
    pub reason: Option<Arc<str>>,
    /// When its first pause began.
    pub since: ClusterTime,
    /// The length of the current pause, in milliseconds.
    pub pause_ms: u64,
    /// The end of the current pause. `None`: only a manual command ends it.
    pub probe_at: Option<ClusterTime>,
    /// The revision at which the current pause began. A client obeys each revision once.
    pub revision: u64,
}

impl Suspended {
    /// A suspension with a first pause of this length. `None`: until a manual command.
    pub(crate) fn new(rule: DecidingRule, pause_ms: Option<u64>, now: ClusterTime) -> Self {
        Self {
            rule,
            reason: None,
            since: now,
            pause_ms: pause_ms.unwrap_or(MAX_EXPIRY_MS),
            probe_at: pause_ms.map(|ms| now.plus_ms(ms)),
            revision: 0,
        }
    }

    /// Whether the current pause lasts.
    pub fn is_paused(&self, now: ClusterTime) -> bool {
        self.probe_at.is_none_or(|at| now < at)
    }

    /// Whether the current pause is not the first.
    pub(crate) fn is_renewed(&self) -> bool {
        self.probe_at > Some(self.since.plus_ms(self.pause_ms))
    }

    /// Whether the client is still there, as far as its reports show.
    pub fn lasts(&self, now: ClusterTime) -> bool {
        self.probe_at
            .is_none_or(|at| now < at.plus_ms(self.pause_ms.saturating_add(OVERDUE_MS)))
    }
}
