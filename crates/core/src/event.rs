//! Events: what happened to the circuits. They are the same on every node.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub mod cursor;
mod details;
pub mod event_log;
pub mod incident;
mod legacy;
mod names;
pub(crate) mod recent_changes;
pub mod relevance;

pub use self::details::{DecidingRule, EventDetails, ModeChange, RuleKind, ShadowStates};
pub use self::names::EventSelector;

use crate::status::condition::{Condition, Signs};
use crate::status::mode::Mode;
use crate::status::state::StateName;
use crate::types::ids::{CircuitName, PermitId};
use crate::types::named_enum::named_enum;
use crate::types::shared_metadata::SharedMetadata;
use crate::types::time::ClusterTime;

/// An event of a circuit, or of the cluster's configuration.
#[derive(Clone, Debug, PartialEq)]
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
    /// What only some events say.
    pub details: Option<Box<EventDetails>>,
    /// The older kind under which a cluster below feature level 15 has recorded the event. Only
    /// nodes set it.
    pub legacy_kind: Option<EventKind>,
    /// Repeats `kind` if that [was added](EventKind::is_added) after the first release. The client
    /// sets it for programs that were written for 0.14.0. Use `kind` in new code.
    pub subkind: Option<EventKind>,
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
            details: None,
            legacy_kind: None,
            subkind: None,
        }
    }
}

named_enum! {
    /// What happened. The position of a kind is stored, and determines its number in the protocol,
    /// so new kinds are added at the end.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
    #[non_exhaustive]
    pub enum EventKind {
        /// A circuit was registered.
        Registration = "registration",
        /// A circuit was unregistered on request.
        ConnectionUnregistered = "connection_unregistered",
        /// A circuit was removed because it was idle.
        ConnectionRemoved = "connection_removed",
        /// A policy was changed, or the metadata of a registered circuit.
        Configured = "configured",
        /// A report item had successes.
        Success = "success",
        /// A report item had failures.
        Failure = "failure",
        /// A circuit opened, or the open period of an open circuit was restarted on request.
        CircuitOpened = "circuit_opened",
        /// A circuit half-opened.
        CircuitHalfOpened = "circuit_half_opened",
        /// A circuit closed.
        CircuitClosed = "circuit_closed",
        /// A circuit was reset.
        CircuitReset = "circuit_reset",
        /// A call got a permit for a probe.
        ProbeGranted = "probe_granted",
        /// A permit expired before its probe was reported.
        ProbeExpired = "probe_expired",
        /// The feature level of the cluster was raised to `count`.
        ClusterUpgraded = "cluster_upgraded",
        /// After a change of its policy or a longer `retry_after`, the open circuit half-opens at
        /// `expires_at` (`None`: never).
        ExpiryChanged = "expiry_changed",
        /// A rule is met for single clients: other clients succeed, or the failures come from fewer
        /// reporters than `min_reporters`. The clients with these sessions stop calling until
        /// `expires_at`.
        ReporterSuspect = "reporter_suspect",
        /// A report item had neither successes nor failures, but slow, ignored or rejected calls,
        /// results of slow calls, or calls for the rates. `count`: 0.
        CallsReported = "calls_reported",
        /// The mode of the circuit was set or has ended: see [`EventDetails::mode`].
        /// `new_state` is the state that clients obey from now on. The generation stays.
        ModeChanged = "mode_changed",
        /// A profile was created, changed or removed: see [`EventDetails::profile`]. The policy of
        /// every circuit may have changed. The event has no circuit.
        ProfileChanged = "profile_changed",
        /// The circuit has a mode, and the state underneath changed to open: see
        /// [`EventDetails::shadow`]. Clients do not obey it.
        ShadowOpened = "shadow_opened",
        /// The circuit has a mode, and the state underneath changed to half-open.
        ShadowHalfOpened = "shadow_half_opened",
        /// The circuit has a mode, and the state underneath changed to closed.
        ShadowClosed = "shadow_closed",
        /// The circuit has a mode, and was reset underneath.
        ShadowReset = "shadow_reset",
        /// The circuit has a mode. Without it, the event would be `ReporterSuspect`.
        ShadowReporterSuspect = "shadow_reporter_suspect",
        /// A token was created: see [`EventDetails::token`]. The event has no circuit.
        TokenCreated = "token_created",
        /// A token was revoked.
        TokenRevoked = "token_revoked",
        /// An administrator changes members or leadership of the cluster. The reason says how.
        ClusterChanged = "cluster_changed",
        /// An adaptive circuit has begun to admit only a share of the calls: see
        /// [`EventDetails::shedding`]. With a mode, [`EventDetails::shadow`] is set, and clients do
        /// not obey it.
        SheddingStarted = "shedding_started",
        /// It has stopped the fleet again, or has found another cause. Other changes of the share
        /// have no event.
        SheddingChanged = "shedding_changed",
        /// It has admitted all calls for some seconds, or nobody has called it. From feature level
        /// 10 on, an outage also needs a success. A transition ends the shedding without this
        /// event.
        SheddingEnded = "shedding_ended",
        /// A file's entry has changed for a circuit that is not registered: see
        /// [`EventDetails::layer_change`]. The event has no states.
        EntryChanged = "entry_changed",
        /// The [condition](Event::condition) has changed, and no other event says so. For example,
        /// a ramp has begun or ended.
        ConditionUpdated = "condition_updated",
        /// Most clients stay suspended: see [`EventDetails::incident`].
        SuspensionStarted = "suspension_started",
        /// That incident has ended.
        SuspensionEnded = "suspension_ended",
        /// A circuit gets only client errors: see [`EventDetails::incident`].
        WrongRequestsStarted = "wrong_requests_started",
        /// The incident of client errors has ended.
        WrongRequestsEnded = "wrong_requests_ended",
        /// The kept settings of a removed circuit are gone, by `Unregister` or because their table
        /// is full. The event has no states.
        SettingsForgotten = "settings_forgotten",
        /// `Configure` has changed the kept settings of a removed circuit.
        SettingsChanged = "settings_changed",
        /// No call has got an answer for a minute: see [`EventDetails::incident`].
        UnansweredStarted = "unanswered_started",
        /// The incident of unanswered calls has ended.
        UnansweredEnded = "unanswered_ended",
    }
}

named_enum! {
    /// Why an event happened.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub enum Cause {
        /// A request of a client: register, report, acquire or configure.
        Request = "request",
        /// A rule of the policy opened the circuit: see [`EventDetails::rule`]. Without it, the
        /// circuit reached `max_attempts` consecutive failures.
        Threshold = "threshold",
        /// A deadline has passed.
        Expiry = "expiry",
        /// The outcome of a probe.
        Probe = "probe",
        /// A manual command: `open_circuit`, `close_circuit`, `reset_circuit`, `set_mode` or
        /// `unregister`.
        Manual = "manual",
        /// The circuit was idle for longer than `inactive_threshold`.
        Cleanup = "cleanup",
    }
}

impl EventKind {
    /// Whether events of this kind only count calls.
    pub fn is_report(self) -> bool {
        matches!(self, Self::Success | Self::Failure | Self::CallsReported)
    }
}

impl Event {
    /// The name of the kind, in filters, on the command line and in the documentation.
    pub fn type_name(&self) -> &'static str {
        self.kind.name()
    }

    /// The kind, as far as the effect on a circuit's callers goes: a change of the mode counts as
    /// the transition to its new state, and `CallsReported` as a `Success` with the count 0.
    pub fn counts_as(&self) -> EventKind {
        match (self.kind, self.new_state) {
            (EventKind::CallsReported, _) => EventKind::Success,
            (EventKind::ModeChanged, Some(StateName::Open)) => EventKind::CircuitOpened,
            (EventKind::ModeChanged, Some(StateName::HalfOpen)) => EventKind::CircuitHalfOpened,
            (EventKind::ModeChanged, _) => EventKind::CircuitClosed,
            (kind, _) => kind,
        }
    }

    /// Whether the policy of every circuit may be another one after this event.
    pub fn changes_all_policies(&self) -> bool {
        self.name.is_none() && matches!(self.kind, EventKind::Configured | EventKind::ProfileChanged)
    }

    /// Whether the event is about tokens or members. Callers with limited scopes do not see it.
    pub fn is_administrative(&self) -> bool {
        use EventKind::{ClusterChanged, TokenCreated, TokenRevoked};
        matches!(self.kind, TokenCreated | TokenRevoked | ClusterChanged)
    }

    /// Whether the event only counts calls.
    pub fn is_report(&self) -> bool {
        self.kind.is_report()
    }

    /// Whether the event changed the state of a registered circuit.
    pub fn changes_state(&self) -> bool {
        matches!((self.previous_state, self.new_state), (Some(before), Some(after)) if before != after)
    }

    /// The condition of the circuit after an event with which its fleet starts or stops
    /// rejecting calls, or with which a mode begins or ends. `None`: it is another event.
    ///
    /// No event follows the recent calls, so it is never [`Condition::Failing`]. Only
    /// [`EventKind::ConditionUpdated`] follows a ramp. The events between open and half-open
    /// have no condition.
    pub fn condition(&self) -> Option<Condition> {
        use EventKind::{ConditionUpdated, ModeChanged, SheddingChanged, SheddingEnded, SheddingStarted};
        let details = self.details.as_deref();
        let is_closed = |state: Option<StateName>| state.is_none_or(|state| state == StateName::Closed);
        let has_incident = details.is_some_and(|details| details.incident.is_some());
        let is_change = match self.kind {
            ModeChanged | ConditionUpdated => true,
            SheddingStarted | SheddingChanged | SheddingEnded => details?.shadow.is_none(),
            kind if kind.is_added() => false,
            _ => has_incident || is_closed(self.previous_state) != is_closed(self.new_state),
        };
        if !is_change {
            return None;
        }
        let shedding = details.and_then(|details| details.shedding.as_deref());
        let shedding = shedding.filter(|_| self.kind != SheddingEnded);
        let signs = Signs {
            mode: (details.and_then(|details| details.mode)).map_or(Mode::Normal, |change| change.mode),
            state: self.new_state.unwrap_or(StateName::Closed),
            is_stopped: shedding.is_some_and(|shedding| shedding.seems_stopped()),
            is_limited: shedding.is_some(),
            is_failing: false,
        };
        (details.and_then(|details| details.condition)).or(Some(Condition::of(signs)))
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
