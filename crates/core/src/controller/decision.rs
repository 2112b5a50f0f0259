//! The decisions of the controller, which the leader proposes as
//! [`Command::Decide`](crate::Command::Decide).
//!
//! The state machine computes what a user can predict from a policy. The controller, which is the
//! crate `brama-controller`, makes the judgements about a fleet. A decision carries values and no
//! formula, so the controller can change without a feature level.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::memory::Memory;
use crate::event::incident::{Ending, LimitEffect, SuspendedFleet, Trigger};
use crate::event::{DecidingRule, RuleKind};
use crate::feature_level::FeatureLevel;
use crate::layers::deployment::ReleaseChoice;
use crate::report::NoAnswers;
use crate::status::division::Division;
use crate::status::shedding::{ALL_CALLS, RunningLimit, Shedding, SheddingCause};
use crate::types::ids::{CircuitId, Name};
use crate::types::time::ClusterTime;

/// The most clients that a circuit suspends, and that a [`ProbeOrder`] names.
pub const MAX_CLIENTS: usize = 4096;

/// One decision. It has no effect if the circuit has another generation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Decision {
    /// The circuit.
    pub circuit: CircuitId,
    /// The generation that the controller has judged.
    pub generation: u64,
    /// What happens.
    pub action: Action,
}

impl Decision {
    /// Whether the client with this session rejects its calls afterwards.
    pub fn stops(&self, session: u128) -> bool {
        match &self.action {
            Action::Suspend { client, .. } => *client == session,
            Action::Open { .. } => true,
            Action::Shed { shed, .. } => shed.is_stopped,
            _ => false,
        }
    }
}

/// What a [`Decision`] does. A client is known by its session, and durations are milliseconds.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Action {
    /// Suspends a client of a closed circuit, or begins its next pause.
    Suspend {
        /// The client.
        client: u128,
        /// The time until its next probe.
        pause_ms: u64,
        /// The rule that its own calls have met.
        rule: DecidingRule,
        /// The reason of its last failure.
        reason: Option<Arc<str>>,
        /// Whether all clients of its service fail.
        #[serde(with = "crate::feature_level::since_15_or_left_out")]
        with_service: bool,
    },
    /// Ends the suspension of a client.
    Resume {
        /// The client.
        client: u128,
    },
    /// Ends a wait, and keeps the circuit closed. If the rule looks at the window, that begins
    /// again.
    Dismiss {
        /// The rule that was judged. The wait for another one continues.
        rule: RuleKind,
    },
    /// Opens a closed circuit.
    Open {
        /// `None`: the rule of the wait. If a success has ended the wait, nothing happens.
        rule: Option<DecidingRule>,
        /// The open period, unless a layer of the policy sets one. `None`: that of the policy.
        /// From feature level 12 on, it always applies to a rule of the kind `retry_after`.
        period_ms: Option<u64>,
    },
    /// Says who probes in the next half-open state, or in the current one.
    ///
    /// From feature level 10 on, it also applies during a stop: the clients that it names are
    /// exempt from the share of the probe traffic.
    OrderProbes(ProbeOrder),
    /// Sets what a closed, adaptive circuit admits.
    Shed {
        /// What it admits. The circuit stores it [bounded](Shed::bounded).
        shed: Shed,
        /// The shedding ends after this time, unless another decision renews it. At most
        /// [`MAX_LEASE_MS`](crate::limits::MAX_LEASE_MS) apply.
        lease_ms: u64,
    },
    /// Ends the shedding. Its incident ends too, unless that of an outage has had no success yet.
    EndShedding,
    /// Lets the policy of the code follow the processes that run. It needs no controller.
    FollowRelease(ReleaseChoice),
    /// Begins an incident because most clients stay suspended, unless the circuit has one.
    BeginSuspensionIncident(SuspendedFleet),
    /// Ends such an incident.
    EndSuspensionIncident,
    /// Stores in the incident what its limits have done so far.
    Measure(LimitEffect),
    /// Begins the incident of a closed circuit that sheds nothing, unless the circuit has one.
    BeginIncident {
        /// Suspensions, client errors or unanswered calls.
        trigger: Trigger,
        /// See [`Incident::service`](crate::event::incident::Incident).
        service: Option<Name>,
        /// The status of the client errors, if they are [successes](crate::report::ClientErrors).
        #[serde(with = "crate::feature_level::since_14")]
        status: Option<u16>,
    },
    /// Ends an incident of [`Action::BeginIncident`]. `None`: the calls have recovered.
    EndIncident(Option<Ending>),
    /// Ends the wait of an outage for a success, because a routine answer shows the recovery.
    ConfirmRecovery,
    /// Replaces what the controller has stored of the circuit. It changes nothing else.
    Remember(Memory),
    /// Ends the incident of a rate limit as [`Ending::Silence`], because nobody has called after
    /// the `Retry-After`. A half-open circuit closes.
    EndThrottling,
    /// Lets the status say that the fleet gets no answers, or with `None` no longer.
    NoteUnanswered(Option<NoAnswers>),
}

impl Action {
    /// The lowest feature level that has this action.
    pub(crate) fn needs(&self) -> FeatureLevel {
        match self {
            Self::BeginSuspensionIncident(_) | Self::EndSuspensionIncident | Self::Measure(_) => {
                FeatureLevel::ELEVENTH
            }
            Self::NoteUnanswered(_)
            | Self::BeginIncident {
                trigger: Trigger::Unanswered { .. },
                ..
            } => FeatureLevel::FIFTEENTH,
            Self::BeginIncident { status: Some(_), .. } => FeatureLevel::FOURTEENTH,
            Self::BeginIncident { .. } | Self::EndIncident(_) | Self::ConfirmRecovery => {
                FeatureLevel::TWELFTH
            }
            Self::Remember(_) | Self::EndThrottling => FeatureLevel::THIRTEENTH,
            Self::Shed { shed, .. } if shed.division.is_some() => FeatureLevel::FOURTEENTH,
            Self::Shed { shed, .. }
                if shed.shedding.cause == SheddingCause::Throttling
                    || shed.retry_at.is_some()
                    || shed.needs_success =>
            {
                FeatureLevel::TWELFTH
            }
            _ => FeatureLevel::NINTH,
        }
    }
}

/// What an adaptive circuit admits.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Shed {
    /// The share and its cause. A shedding that lasts keeps its start.
    pub shedding: Shedding,
    /// Only with a share below 1.
    pub limit: Option<RunningLimit>,
    /// The calls a second for which both are meant. Another controller continues from it.
    pub rate: f64,
    /// Whether only probe traffic passes. When that begins, the generation rises and all
    /// suspensions end, so that the calls in flight are late.
    pub is_stopped: bool,
    /// Under a limit: the calls a second that pass in a busy client. 0: that is not known.
    #[serde(with = "crate::feature_level::since_11_or_left_out")]
    pub client_rate: f64,
    /// Set if all calls pass because a limit did not help.
    #[serde(with = "crate::feature_level::since_11_or_left_out")]
    pub wait: Option<LimitWait>,
    /// If all calls are throttled: when the dependency accepts calls again, by its own word. It
    /// sets the advice of rejections, and delays no call.
    #[serde(with = "crate::feature_level::since_12")]
    pub retry_at: Option<ClusterTime>,
    /// For a stop: whether the circuit had regular successes. A client error then ends the stop,
    /// but only a success ends its incident.
    #[serde(with = "crate::feature_level::since_12")]
    pub needs_success: bool,
    /// Only with a `limit`, and never for a stop.
    #[serde(with = "crate::feature_level::since_14")]
    pub division: Option<Arc<Division>>,
}

/// How long the controller tries no further limit. Only the controllers of other nodes read it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitWait {
    /// The controller's number for the sign of load that has begun the limit.
    pub sign: u8,
    /// The length of the wait, in seconds.
    pub seconds: u16,
    /// The wait ends early below this many successes in 1,000 seconds, and below `share_ppm`.
    pub successes: u32,
    /// The share of successes among the calls, in millionths.
    pub share_ppm: u32,
}

impl Shed {
    /// The nearest decision that clients can obey. A limit that makes no sense is left out, so
    /// that the share applies. So is such a division.
    ///
    /// A command has the decisions for many circuits. So one bad number must not have it refused.
    #[must_use]
    pub fn bounded(mut self) -> Self {
        self.shedding.share_ppm = self.shedding.share_ppm.clamp(1, ALL_CALLS);
        let limit = self.limit.filter(|_| self.shedding.rejects_calls());
        self.limit = limit.and_then(RunningLimit::bounded);
        let can_divide = self.limit.is_some() && !self.is_stopped;
        self.division
            .take_if(|division| !can_divide || !division.is_valid());
        for rate in [&mut self.rate, &mut self.client_rate] {
            if !(0.0..f64::INFINITY).contains(rate) {
                *rate = 0.0;
            }
        }
        self
    }
}

/// When each client can get a permit. Callers of the plain API always can.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ProbeOrder {
    /// For at most [`MAX_CLIENTS`] clients: the milliseconds from the start of the half-open state.
    pub delays_ms: BTreeMap<u128, u64>,
    /// The delay of all other clients.
    pub default_delay_ms: u64,
    /// How many failed probes of delayed clients do not count. Such a client then waits for an
    /// open period.
    pub spare_probes: u32,
    /// The open period after a failed probe, if the controller has chosen the last one.
    pub next_period_ms: Option<u64>,
}

impl ProbeOrder {
    /// The delay of a client, in milliseconds.
    pub fn delay_ms(&self, client: u128) -> u64 {
        self.delays_ms
            .get(&client)
            .copied()
            .unwrap_or(self.default_delay_ms)
    }
}

/// A rule is met, and the closed circuit waits for a decision.
#[derive(Clone, Debug, PartialEq)]
pub struct Waiting {
    /// The rule. One of the window comes before a run of failures, because no success undoes it.
    pub rule: DecidingRule,
    /// When a rule was first met.
    pub began_at: ClusterTime,
    /// When the circuit opens without a decision.
    pub ends_at: ClusterTime,
}
