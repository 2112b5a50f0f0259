//! Events: what happened to the circuits. They are the same on every node.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

mod details;

pub use self::details::{DecidingRule, EventDetails, ModeChange, RuleKind, ShadowStates};

use crate::ids::{CircuitName, PermitId};
use crate::shared_metadata::SharedMetadata;
use crate::state::StateName;
use crate::time::ClusterTime;

/// An event of a circuit, or of the cluster's configuration.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Event {
    /// The position in the event log. Begins with 1, and increases by 1 with every event.
    pub revision: u64,
    /// The cluster time of the log entry that caused the event.
    pub time: ClusterTime,
    /// The circuit. `None`: an event of the cluster's configuration.
    pub name: Option<CircuitName>,
    /// What happened.
    pub kind: EventKind,
    /// The state before the event. Equal to `new_state` if the event did not change the state.
    /// `None` without a circuit, and for a registration.
    pub previous_state: Option<StateName>,
    /// The state after the event. `None` without a circuit, and for a removal.
    pub new_state: Option<StateName>,
    /// The consecutive failures of the circuit after the event.
    pub failure_count: u32,
    /// Why the event happened.
    pub cause: Cause,
    /// The reason from the report or the manual command. `ModeChanged` without one: why the circuit
    /// is not closed.
    pub reason: Option<Arc<str>>,
    /// The metadata of the circuit, with those of the report over them.
    pub metadata: SharedMetadata,
    /// The generation of the circuit after the event. 0 without a circuit.
    pub generation: u64,
    /// `Success` and `Failure`: the number of outcomes in the report item. `ClusterUpgraded`: the
    /// new feature level. Otherwise 0.
    pub count: u64,
    /// `CircuitOpened` and `ExpiryChanged`: when the circuit half-opens (`None`: never).
    /// `ModeChanged` to open: when the mode ends, or when the circuit half-opens without one.
    /// `ProbeGranted`: when the permit expires. `ReporterSuspect`: until when the suspects stop
    /// calling (`None`: until a manual command).
    pub expires_at: Option<ClusterTime>,
    /// The permit of the probe, if the event belongs to one.
    pub permit: Option<PermitId>,
    /// How often the circuit opened since it was last closed, including this event.
    pub openings_in_a_row: u32,
    /// Set if the event is of a kind that was added after the first release. Then [`Event::kind`]
    /// is the kind that programs see which do not know the new one.
    #[serde(with = "crate::feature_level::since_2")]
    pub subkind: Option<EventSubkind>,
    /// What only some events say.
    #[serde(with = "crate::feature_level::since_3")]
    pub details: Option<Box<EventDetails>>,
}

/// For `..Event::default()`.
impl Default for Event {
    fn default() -> Self {
        Self {
            revision: 0,
            time: ClusterTime::ZERO,
            name: None,
            kind: EventKind::Configured,
            previous_state: None,
            new_state: None,
            failure_count: 0,
            cause: Cause::Request,
            reason: None,
            metadata: SharedMetadata::default(),
            generation: 0,
            count: 0,
            expires_at: None,
            permit: None,
            openings_in_a_row: 0,
            subkind: None,
            details: None,
        }
    }
}

/// Kinds of events that were added after the first release.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum EventSubkind {
    /// The feature level of the cluster was raised to `count`. Kind: `Configured`.
    ClusterUpgraded,
    /// After a change of its policy or a longer `retry_after`, the open circuit half-opens at
    /// `expires_at` (`None`: never). Kind: `Configured`.
    ExpiryChanged,
    /// A rule would open the circuit, but its failures come from fewer reporters than
    /// `min_reporters`. The clients with these sessions stop calling until `expires_at`, which is
    /// the length of a first open period later. Kind: `Configured`.
    ReporterSuspect,
    /// A report item had neither successes nor failures, but slow, ignored or rejected calls,
    /// results of slow calls, or calls for the rates. `count`: 0. Kind: `Success`.
    CallsReported,
    /// The mode of the circuit was set or has ended: see [`EventDetails::mode`]. Kind: that of a
    /// transition to `new_state`, also if this was the state before. The generation stays.
    ModeChanged,
    /// A profile was created, changed or removed: see [`EventDetails::profile`]. The policy of
    /// every circuit may have changed. Kind: `Configured`, without a circuit.
    ProfileChanged,
    /// The circuit has a mode, and the state underneath changed to open: see
    /// [`EventDetails::shadow`]. Clients do not obey it. Kind: `Configured`, like the following
    /// ones.
    ShadowOpened,
    /// The same for half-open.
    ShadowHalfOpened,
    /// The same for closed.
    ShadowClosed,
    /// The circuit has a mode, and was reset underneath.
    ShadowReset,
    /// The circuit has a mode. Without it, the event would be `ReporterSuspect`.
    ShadowReporterSuspect,
    /// A token was created: see [`EventDetails::token`]. Kind: `Configured`, without a circuit,
    /// like the following ones.
    TokenCreated,
    /// A token was revoked.
    TokenRevoked,
    /// An administrator changes members or leadership of the cluster. The reason says how.
    ClusterChanged,
}

/// What happened. Programs match on all kinds, so new kinds are added as an [`EventSubkind`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum EventKind {
    /// A circuit was registered.
    Registration,
    /// A circuit was unregistered on request.
    ConnectionUnregistered,
    /// A circuit was removed because it was idle.
    ConnectionRemoved,
    /// A policy was changed, or the metadata of a registered circuit.
    Configured,
    /// A report item had successes.
    Success,
    /// A report item had failures.
    Failure,
    /// A circuit opened, or the open period of an open circuit was restarted on request.
    CircuitOpened,
    /// A circuit half-opened.
    CircuitHalfOpened,
    /// A circuit closed.
    CircuitClosed,
    /// A circuit was reset.
    CircuitReset,
    /// A call got a permit for a probe.
    ProbeGranted,
    /// A permit expired before its probe was reported.
    ProbeExpired,
}

/// Why an event happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// A request of a client: register, report, acquire or configure.
    Request,
    /// A rule of the policy opened the circuit: see [`EventDetails::rule`]. Without it, the circuit
    /// reached `max_attempts` consecutive failures.
    Threshold,
    /// A deadline has passed.
    Expiry,
    /// The outcome of a probe.
    Probe,
    /// A manual command: `open_circuit`, `close_circuit`, `reset_circuit`, `set_mode` or
    /// `unregister`.
    Manual,
    /// The circuit was idle for longer than `inactive_threshold`.
    Cleanup,
}

impl EventKind {
    /// All kinds, ordered by number.
    pub const ALL: [Self; 12] = [
        Self::Registration,
        Self::ConnectionUnregistered,
        Self::ConnectionRemoved,
        Self::Configured,
        Self::Success,
        Self::Failure,
        Self::CircuitOpened,
        Self::CircuitHalfOpened,
        Self::CircuitClosed,
        Self::CircuitReset,
        Self::ProbeGranted,
        Self::ProbeExpired,
    ];

    /// The name in filters, on the command line and in the documentation.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Registration => "registration",
            Self::ConnectionUnregistered => "connection_unregistered",
            Self::ConnectionRemoved => "connection_removed",
            Self::Configured => "configured",
            Self::Success => "success",
            Self::Failure => "failure",
            Self::CircuitOpened => "circuit_opened",
            Self::CircuitHalfOpened => "circuit_half_opened",
            Self::CircuitClosed => "circuit_closed",
            Self::CircuitReset => "circuit_reset",
            Self::ProbeGranted => "probe_granted",
            Self::ProbeExpired => "probe_expired",
        }
    }
}

impl Cause {
    /// All causes, ordered by number.
    pub const ALL: [Self; 6] = [
        Self::Request,
        Self::Threshold,
        Self::Expiry,
        Self::Probe,
        Self::Manual,
        Self::Cleanup,
    ];

    /// The name in filters, on the command line and in the documentation.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Request => "request",
            Self::Threshold => "threshold",
            Self::Expiry => "expiry",
            Self::Probe => "probe",
            Self::Manual => "manual",
            Self::Cleanup => "cleanup",
        }
    }
}

impl EventSubkind {
    /// All subkinds, ordered by number.
    pub const ALL: [Self; 14] = [
        Self::ClusterUpgraded,
        Self::ExpiryChanged,
        Self::ReporterSuspect,
        Self::CallsReported,
        Self::ModeChanged,
        Self::ProfileChanged,
        Self::ShadowOpened,
        Self::ShadowHalfOpened,
        Self::ShadowClosed,
        Self::ShadowReset,
        Self::ShadowReporterSuspect,
        Self::TokenCreated,
        Self::TokenRevoked,
        Self::ClusterChanged,
    ];

    /// The name in filters, on the command line and in the documentation.
    pub const fn name(self) -> &'static str {
        match self {
            Self::ClusterUpgraded => "cluster_upgraded",
            Self::ExpiryChanged => "expiry_changed",
            Self::ReporterSuspect => "reporter_suspect",
            Self::CallsReported => "calls_reported",
            Self::ModeChanged => "mode_changed",
            Self::ProfileChanged => "profile_changed",
            Self::ShadowOpened => "shadow_opened",
            Self::ShadowHalfOpened => "shadow_half_opened",
            Self::ShadowClosed => "shadow_closed",
            Self::ShadowReset => "shadow_reset",
            Self::ShadowReporterSuspect => "shadow_reporter_suspect",
            Self::TokenCreated => "token_created",
            Self::TokenRevoked => "token_revoked",
            Self::ClusterChanged => "cluster_changed",
        }
    }
}

/// A name by which subscribers select events: the name of a kind or a subkind, or one of four
/// others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventName {
    /// Events of a kind, including those of its subkinds.
    Kind(EventKind),
    /// Events of a subkind.
    Subkind(EventSubkind),
    /// `state_change`: the state of a circuit changed.
    StateChange,
    /// `expiry`: the open period ended, and the circuit became half-open.
    Expiry,
    /// `cleanup`: a circuit was removed because it was idle.
    Cleanup,
}

impl EventName {
    /// Finds a name. `None`: it does not exist.
    pub fn parse(name: &str) -> Option<Self> {
        match name {
            "state_change" => Some(Self::StateChange),
            "expiry" => Some(Self::Expiry),
            "cleanup" => Some(Self::Cleanup),
            "connection_registered" => Some(Self::Kind(EventKind::Registration)),
            _ => {
                let mut kinds = EventKind::ALL.into_iter();
                let mut subkinds = EventSubkind::ALL.into_iter();
                let kind = kinds.find(|kind| kind.name() == name).map(Self::Kind);
                kind.or_else(|| subkinds.find(|kind| kind.name() == name).map(Self::Subkind))
            }
        }
    }

    /// All names, for errors.
    pub fn names() -> impl Iterator<Item = &'static str> {
        let others = ["state_change", "expiry", "cleanup", "connection_registered"];
        let kinds = EventKind::ALL.into_iter().map(EventKind::name);
        let subkinds = EventSubkind::ALL.into_iter().map(EventSubkind::name);
        kinds.chain(subkinds).chain(others)
    }

    /// Whether this name selects `event`.
    pub fn selects(self, event: &Event) -> bool {
        match self {
            Self::Kind(kind) => event.kind == kind,
            Self::Subkind(subkind) => event.subkind == Some(subkind),
            Self::StateChange => event.changes_state(),
            Self::Expiry => event.kind == EventKind::CircuitHalfOpened && event.cause == Cause::Expiry,
            Self::Cleanup => event.kind == EventKind::ConnectionRemoved,
        }
    }
}

impl Event {
    /// The name of the subkind or kind, in filters, on the command line and in the documentation.
    pub fn type_name(&self) -> &'static str {
        self.subkind.map_or(self.kind.name(), EventSubkind::name)
    }

    /// Whether the event changed the state of a registered circuit.
    pub fn changes_state(&self) -> bool {
        matches!((self.previous_state, self.new_state), (Some(before), Some(after)) if before != after)
    }

    /// The size of the event, as `max_event_bytes` limits it: the bytes of its texts, and a
    /// constant for the rest. It is computed from replicated values only, so that all nodes drop
    /// the same events.
    pub fn cost_bytes(&self) -> u64 {
        let texts = self.name.as_ref().map_or(0, |name| {
            name.scope.as_ref().map_or(0, |s| s.len()) + name.identifier.len()
        }) + self.reason.as_ref().map_or(0, |reason| reason.len())
            + self.metadata.cost_bytes()
            + self.details.as_ref().map_or(0, |details| details.cost_bytes());
        160 + texts as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_listed_name_selects_events() {
        let names: Vec<_> = EventName::names().collect();
        assert_eq!(names.len(), EventKind::ALL.len() + EventSubkind::ALL.len() + 4);
        for name in names {
            assert!(EventName::parse(name).is_some(), "{name}");
        }
    }
}
