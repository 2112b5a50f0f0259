//! Incidents: the time from the first opening of a circuit until it closes or is removed.
//! The shedding of an adaptive circuit is an incident, too, and so are lasting suspensions and a
//! minute with only client errors or without any answer.
//!
//! An incident follows the state that a circuit has by its policy, also underneath a mode.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::event::{DecidingRule, Event, EventKind, RuleKind};
use crate::feature_level::FeatureLevel;
use crate::status::shedding::Shedding;
use crate::types::ids::Name;
use crate::types::named_enum::named_enum;
use crate::types::time::ClusterTime;

/// A failure this many milliseconds before an incident can still have caused it.
pub(crate) const BEFORE_INCIDENT_MS: u64 = 30_000;

/// An incident, as statuses and events have it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Incident {
    /// The revision of the event that began it.
    pub id: u64,
    /// The time of that event.
    pub started_at: ClusterTime,
    /// `None`: it lasts.
    pub ended_at: Option<ClusterTime>,
    /// What opened the circuit.
    pub trigger: Trigger,
    /// The reason of the failure or of the command that opened the circuit.
    pub reason: Option<Arc<str>>,
    /// The failed calls that opened the circuit, and those that were reported since.
    pub failures: u64,
    /// The rejected calls that were reported since the start.
    pub rejected: u64,
    /// The known error code of the failure that began it.
    #[serde(with = "crate::feature_level::since_11")]
    pub code: Option<Name>,
    /// Set if it has ended without a recovery.
    #[serde(with = "crate::feature_level::since_11")]
    pub ended_as: Option<Ending>,
    /// What the fleet got before and under its limits. `None`: none was measured.
    #[serde(with = "crate::feature_level::since_11")]
    pub limit_effect: Option<Box<LimitEffect>>,
    /// The service whose calls suspensions reject, or that gets only client errors. `None`: the
    /// incident is that of the whole fleet.
    #[serde(with = "crate::feature_level::since_12")]
    pub service: Option<Name>,
}

named_enum! {
    /// How an incident has ended without a recovery.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[non_exhaustive]
    pub enum Ending {
        /// The cluster has removed the idle circuit.
        Unused = "unused",
        /// An opening, a shedding or a mode has taken its place.
        Replaced = "replaced",
        /// Somebody has unregistered the circuit.
        Removed = "removed",
        /// The clients that it has hit no longer call, or have left.
        Silence = "silence",
    }
}

impl Ending {
    /// How an incident ends with this event.
    pub(crate) fn of(event: &Event, level: FeatureLevel) -> Option<Self> {
        match event.kind {
            EventKind::ConnectionRemoved => level.removes_unused_circuits().then_some(Self::Unused),
            EventKind::ConnectionUnregistered => level.has_incidents_while_closed().then_some(Self::Removed),
            _ => None,
        }
    }
}

/// What the limits of an incident have done for the fleet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitEffect {
    /// The last seconds before the first limit. `None`: they were not measured.
    pub before: Option<Goodput>,
    /// The time under the limits.
    pub under: Goodput,
}

/// The successful calls of a fleet, as its clients have reported them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Goodput {
    /// Their number.
    pub successes: u64,
    /// The length of the measurement, in milliseconds.
    pub measured_ms: u64,
    /// Their mean time in microseconds. `None`: there was none, or the clients state no times.
    pub latency_us: Option<u64>,
}

/// The clients of a circuit when a suspension became an incident.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SuspendedFleet {
    /// Those that were suspended.
    pub suspended: u32,
    /// All that made calls.
    pub calling: u32,
}

/// What began an incident.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Trigger {
    /// A rule of the policy.
    Rule(DecidingRule),
    /// A manual command.
    Manual,
    /// The circuit opened below feature level 7. The incident begins with its next opening.
    #[default]
    Unknown,
    /// The circuit has begun to shed calls like this. From feature level 14 on, a later outage
    /// replaces another cause.
    Shedding(Shedding),
    /// Suspensions reject most calls of the fleet, or of [`Incident::service`].
    Suspension(SuspendedFleet),
    /// The fleet, or [`Incident::service`], had successes and gets only client errors. All calls
    /// still pass.
    WrongRequests {
        /// Their number since the last success.
        count: u64,
    },
    /// A circuit that had successes gets no answers, while calls are rejected or pile up.
    Unanswered {
        /// The calls that were cancelled or still ran.
        count: u64,
    },
}

impl Trigger {
    /// The name of the rule, `manual`, `unknown`, `adaptive`, `suspension`, `wrong_requests` or
    /// `unanswered`.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Rule(rule) => rule.kind.name(),
            Self::Manual => "manual",
            Self::Unknown => "unknown",
            Self::Shedding(_) => "adaptive",
            Self::Suspension(_) => "suspension",
            Self::WrongRequests { .. } => "wrong_requests",
            Self::Unanswered { .. } => "unanswered",
        }
    }

    /// The rule, if one opened the circuit.
    pub fn rule(&self) -> Option<&DecidingRule> {
        match self {
            Self::Rule(rule) => Some(rule),
            _ => None,
        }
    }

    /// The number of failed calls that the rule has counted.
    pub(crate) fn failures(&self) -> u64 {
        if let Self::WrongRequests { count } = self {
            return *count;
        }
        self.rule().map_or(0, |rule| match rule.kind {
            RuleKind::ClassAttempts | RuleKind::MaxAttempts | RuleKind::FailureCount => rule.figure as u64,
            RuleKind::FailureRate => (rule.figure * rule.calls as f64).round() as u64,
            RuleKind::RetryAfter => 1,
            RuleKind::SlowCallRate => 0,
        })
    }
}

impl Incident {
    /// See [`Event::cost_bytes`](crate::event::Event::cost_bytes).
    pub(crate) fn cost_bytes(&self) -> usize {
        let class = self.trigger.rule().and_then(|rule| rule.class.as_ref());
        let effect = self.limit_effect.as_ref().map_or(0, |_| 64);
        96 + effect
            + class.map_or(0, |class| class.len())
            + self.service.as_ref().map_or(0, Name::len)
            + self.reason.as_ref().map_or(0, |reason| reason.len())
    }
}

/// An incident that lasts. Its counts follow from the totals of its circuit, so reports do not
/// change it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct OngoingIncident {
    pub(crate) at_start: Incident,
    /// The totals of the circuit at the start.
    pub(crate) failures_before: u64,
    pub(crate) rejected_before: u64,
    /// The ids of the webhooks that have got its start, and no longer select its circuit.
    #[serde(with = "crate::feature_level::since_8")]
    pub(crate) webhooks: Vec<u64>,
}
