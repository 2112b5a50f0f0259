//! All limits of the circuit breaker.
//!
//! The constants are fixed. [`Limits`] are configured when a cluster is bootstrapped, and a command
//! changes them. They are replicated, because nodes with different limits would decide differently.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

/// Bytes in a scope or an identifier. The minimum is 1.
pub const MAX_NAME_BYTES: usize = 255;
/// Entries in the metadata of a circuit or of a report.
pub const MAX_METADATA_ENTRIES: usize = 32;
/// Bytes in a metadata key. The minimum is 1.
pub const MAX_METADATA_KEY_BYTES: usize = 64;
/// Bytes in a metadata value.
pub const MAX_METADATA_VALUE_BYTES: usize = 1024;
/// Bytes in a reason.
pub const MAX_REASON_BYTES: usize = 1024;
/// Bytes in a request of a client.
pub const MAX_REQUEST_BYTES: usize = 1024 * 1024;
/// Items in one batch of reports. It also limits the size of the reply that a session stores.
pub const MAX_REPORT_ITEMS: usize = 1000;
/// Outcomes of each kind in one summary.
pub const MAX_OUTCOMES: u64 = 1_000_000_000;
/// Outcomes in one report item that lists them instead of a summary, and runs in an order.
pub const MAX_LISTED_OUTCOMES: usize = 10_000;
/// The longest expiry, probe timeout and cleanup interval, in milliseconds: 30 days.
pub const MAX_EXPIRY_MS: u64 = 30 * 24 * 3600 * 1000;
/// The longest `inactive_threshold`, in milliseconds: 365 days.
pub const MAX_INACTIVE_THRESHOLD_MS: u64 = 365 * 24 * 3600 * 1000;
/// The shortest `cleanup_interval`, in milliseconds.
pub const MIN_CLEANUP_INTERVAL_MS: u64 = 10;
/// The largest `half_open_max_probes`. Permits are part of the replicated state.
pub const MAX_PROBES: u32 = 1000;
/// The largest `half_open_successes`.
pub const MAX_HALF_OPEN_SUCCESSES: u32 = 1_000_000;
/// The shortest and the longest time window, in milliseconds: 1 second to 1 hour.
pub const WINDOW_MS: RangeInclusive<u64> = 1000..=3_600_000;
/// The smallest and the largest window of calls.
pub const WINDOW_CALLS: RangeInclusive<u32> = 2..=100_000;
/// The largest `min_reporters`, and the reporters that a circuit remembers.
pub const MAX_REPORTERS: u32 = 16;
/// Classes in a policy, and in a report item.
pub const MAX_CLASSES: usize = 16;
/// Bytes in the name of a class. The minimum is 1.
pub const MAX_CLASS_BYTES: usize = 64;
/// The names in `background_services`. Each has at most [`MAX_CALLER_BYTES`].
pub const MAX_BACKGROUND_SERVICES: usize = 16;
/// Bytes in all these names together.
pub const MAX_BACKGROUND_BYTES: usize = 512;
/// Bytes in the actor and the origin of a request.
pub const MAX_CALLER_BYTES: usize = 255;
/// Bytes in a pattern of a selector.
pub const MAX_PATTERN_BYTES: usize = 255;
/// Wildcards in a pattern. The time to compare a text with a pattern depends on them.
pub const MAX_WILDCARDS: usize = 8;
/// Conditions for metadata in a selector.
pub const MAX_SELECTOR_METADATA: usize = 8;
/// Tokens in a cluster.
pub const MAX_TOKENS: usize = 1000;
/// The longest name of a token.
pub const MAX_TOKEN_NAME_BYTES: usize = 64;
/// Scopes of a token.
pub const MAX_TOKEN_SCOPES: usize = 16;
/// Profiles in a cluster.
pub const MAX_PROFILES: usize = 64;
/// Bindings of a profile.
pub const MAX_BINDINGS: usize = 8;
/// Bindings of all profiles together. After a change of bindings, the next use of each circuit
/// compares it with all of them.
pub const MAX_ALL_BINDINGS: usize = 128;
/// Profiles that a profile inherits from, directly and indirectly.
pub const MAX_BASES: usize = 8;
/// Entries of circuits in one `Apply`, and owners that it prunes besides its own.
pub const MAX_APPLIED: usize = 1000;
/// Bytes in a request of `Apply`. Its circuits fit, with the longest names and every option.
pub const MAX_APPLY_BYTES: usize = 4 * 1024 * 1024;
/// Entries of one owner, and entries that one `Apply` removes.
pub const MAX_OWNED: usize = 10_000;
/// Bytes of the settings that are kept of removed circuits, in one scope and in the cluster. Those
/// of a circuit take under 1 KiB, unless it has much metadata.
pub const MAX_KEPT_SCOPE_BYTES: usize = 8 * 1024 * 1024;
/// See [`MAX_KEPT_SCOPE_BYTES`].
pub const MAX_KEPT_BYTES: usize = 64 * 1024 * 1024;
/// The longest limited mode, in milliseconds: 365 days.
pub const MAX_MODE_MS: u64 = 365 * 24 * 3600 * 1000;
/// Modes of a circuit that wait for the end of the timed modes that replaced them.
pub const MAX_REPLACED_MODES: usize = 8;
/// Bulk commands that are not done.
pub const MAX_BULK_COMMANDS: usize = 16;
/// Bytes of the events that are not reports, and are kept after they have left the event log. That
/// is about 70,000 transitions.
pub const MAX_OLDER_CHANGE_BYTES: u64 = 16 * 1024 * 1024;
/// The idle time after which a session ends, in milliseconds: 10 minutes.
pub const SESSION_IDLE_MS: u64 = 10 * 60 * 1000;
/// Timers in one `Fire` command, and circuits that one timer may change. So no log entry delays the
/// following ones for long.
pub const MAX_FIRE: usize = 500;
/// The circuits of one [`EvictionCandidates`](crate::command::eviction::EvictionCandidates), and
/// its services.
pub const MAX_EVICTION_CANDIDATES: usize = 4000;
/// The longest time for which one decision lets a circuit shed calls, in milliseconds.
pub const MAX_LEASE_MS: u64 = 5 * 60 * 1000;
/// The longest call, and the longest time limit, that the option `adaptive` knows, in milliseconds.
pub const MAX_CALL_MS: u64 = 3600 * 1000;
/// The most running calls of one client that the option `adaptive` knows.
pub const MAX_RUNNING_CALLS: u32 = 1_000_000;
/// Circuits that a step of a bulk command changes. All subscribers are notified of them at once,
/// and reports wait for that.
pub const MAX_BULK_STEP: usize = 100;

/// The limits of a cluster that can be configured. Replicated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    /// The maximum number of registered circuits.
    pub max_circuits: u64,
    /// The maximum number of sessions. The default allows over 500 new ones a second, since each
    /// lasts for [`SESSION_IDLE_MS`].
    pub max_sessions: u64,
    /// The maximum number of events in the event log.
    pub max_events: u64,
    /// The maximum size of the event log in bytes, as `Event::cost_bytes` computes it.
    pub max_event_bytes: u64,
}

/// New values for some [`Limits`]. `None`: the limit stays.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewLimits {
    /// See [`Limits::max_circuits`].
    pub max_circuits: Option<u64>,
    /// See [`Limits::max_sessions`].
    pub max_sessions: Option<u64>,
    /// See [`Limits::max_events`].
    pub max_events: Option<u64>,
    /// See [`Limits::max_event_bytes`].
    pub max_event_bytes: Option<u64>,
}

impl Limits {
    /// The name and the value of each limit.
    pub fn named(&self) -> [(&'static str, u64); 4] {
        [
            ("max_circuits", self.max_circuits),
            ("max_sessions", self.max_sessions),
            ("max_events", self.max_events),
            ("max_event_bytes", self.max_event_bytes),
        ]
    }

    /// These limits with the new values.
    #[must_use]
    pub fn with(self, new: NewLimits) -> Self {
        Self {
            max_circuits: new.max_circuits.unwrap_or(self.max_circuits),
            max_sessions: new.max_sessions.unwrap_or(self.max_sessions),
            max_events: new.max_events.unwrap_or(self.max_events),
            max_event_bytes: new.max_event_bytes.unwrap_or(self.max_event_bytes),
        }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            max_circuits: 100_000,
            max_sessions: 400_000,
            max_events: 100_000,
            max_event_bytes: 64 * 1024 * 1024,
        }
    }
}
