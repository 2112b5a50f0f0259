//! The suspension of one client, as a circuit stores it.
//!
//! For example, a client is suspended at 10.0 s with a pause of 1 s. Its probe at 11.0 s fails, and
//! it gets a pause of 2 s. Then `since` is still 10.0 s, `pause_ms` is 2,000, and `probe_at` is
//! about 11.0 + 2 = 13.0 s.
//!
//! A client does not tell the cluster when its process exits. So the circuit forgets a suspension
//! if no probe has come for a long time after the pause. [`super::controlled`] has the rules that
//! begin and end suspensions.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::event::DecidingRule;
use crate::limits::MAX_EXPIRY_MS;
use crate::types::time::ClusterTime;

/// A client counts as gone if it has sent no probe by `probe_at + pause_ms + OVERDUE_MS`. All are
/// in milliseconds.
const OVERDUE_MS: u64 = 30_000;

/// A suspended client. It rejects its calls, and sends one probe after each pause.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Suspended {
    /// The rule of the policy that the client's failures have met, such as five failures in a row.
    pub rule: DecidingRule,
    /// The reason of its last failure.
    pub reason: Option<Arc<str>>,
    /// When its first pause began.
    pub since: ClusterTime,
    /// The length of the current pause, in milliseconds.
    pub pause_ms: u64,
    /// The end of the current pause. `None`: only a command of an operator ends it.
    pub probe_at: Option<ClusterTime>,
    /// The cluster numbers the changes that it records. This is the number of the change that began
    /// the current pause. It identifies the pause, so a client that is told of it twice pauses only
    /// once.
    pub revision: u64,
    /// Whether all clients of its service fail, so that its host is not to blame.
    #[serde(with = "crate::feature_level::since_15")]
    pub with_service: bool,
}

impl Suspended {
    /// A suspension whose first pause takes `pause_ms`. With `None`, the pause lasts until an
    /// operator ends it.
    pub(crate) fn new(rule: DecidingRule, pause_ms: Option<u64>, now: ClusterTime) -> Self {
        Self {
            rule,
            reason: None,
            since: now,
            pause_ms: pause_ms.unwrap_or(MAX_EXPIRY_MS),
            probe_at: pause_ms.map(|ms| now.plus_ms(ms)),
            revision: 0,
            with_service: false,
        }
    }

    /// Whether the client must still reject all its calls at `now`.
    pub fn is_paused(&self, now: ClusterTime) -> bool {
        self.probe_at.is_none_or(|at| now < at)
    }

    /// Whether the current pause is not the first.
    pub(crate) fn is_renewed(&self) -> bool {
        self.probe_at > Some(self.since.plus_ms(self.pause_ms))
    }

    /// Whether the suspension must still be kept. It is not if the client's probe is so late that
    /// the client seems to be gone.
    pub fn lasts(&self, now: ClusterTime) -> bool {
        self.probe_at
            .is_none_or(|at| now < at.plus_ms(self.pause_ms.saturating_add(OVERDUE_MS)))
    }
}
