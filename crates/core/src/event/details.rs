//! What an event says beyond the fields that all events have.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::incident::Incident;
use crate::access::TokenInfo;
use crate::layers::LayerChange;
use crate::policy::PolicyChange;
use crate::report::{ReportDetails, Summary};
use crate::status::condition::Condition;
use crate::status::mode::Mode;
use crate::status::shedding::Shedding;
use crate::status::state::StateName;
use crate::types::caller::{Caller, ClientName};
use crate::types::ids::Name;
use crate::types::named_enum::named_enum;
use crate::types::time::ClusterTime;

/// The details of an event. Most events have none.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct EventDetails {
    /// `CircuitOpened` and `ReporterSuspect`: the rule that is met. `None` if another reason opened
    /// the circuit: a probe, a deadline or a manual command.
    pub rule: Option<Box<DecidingRule>>,
    /// `Success`, `Failure` and `CallsReported`: all outcomes of the report item, if the kind and
    /// the count of the event do not say them already.
    ///
    /// An item with successes and failures has two events, with consecutive revisions. Only the
    /// first of them has the summary.
    pub summary: Option<Summary>,
    /// What else the report item said. In the same event as `summary`.
    pub report: Option<Box<ReportDetails>>,
    /// `Success`, `Failure` and `CallsReported`: the outcomes did not count, because the calls were
    /// admitted in another generation or failed after their permit had expired. Not set while the
    /// circuit is open, because no outcome counts then.
    pub late: bool,
    /// With `rule`: the number of reporters of the failures that it counts. 0 unless
    /// `min_reporters` is more than 1.
    pub reporters: u32,
    /// `ReporterSuspect`: the sessions of these reporters.
    pub suspects: Vec<u128>,
    /// `CircuitClosed`: until when clients admit only a share of the calls. It rises from the time
    /// of the event on.
    pub ramp_ends_at: Option<ClusterTime>,
    /// Manual commands and changes of policies: who sent the request.
    pub caller: Caller,
    /// `ModeChanged`: the new mode.
    #[serde(with = "crate::feature_level::since_4")]
    pub mode: Option<ModeChange>,
    /// `ShadowOpened` and the other events of a state underneath a mode: that state. The states of
    /// the event itself are what clients obey. All other fields are those that the event would have
    /// without the mode.
    #[serde(with = "crate::feature_level::since_4")]
    pub shadow: Option<ShadowStates>,
    /// `ProfileChanged`: the name of the profile.
    #[serde(with = "crate::feature_level::since_4")]
    pub profile: Option<Name>,
    /// `TokenCreated` and `TokenRevoked`: the token, with its rights.
    #[serde(with = "crate::feature_level::since_5")]
    pub token: Option<Box<TokenInfo>>,
    /// `Configured` and `ProfileChanged`: the old and new values of the changed options.
    #[serde(with = "crate::feature_level::since_7")]
    pub policy_change: Option<Box<PolicyChange>>,
    /// `Configured`: a registration has updated the circuit, not `Configure`.
    #[serde(with = "crate::feature_level::since_7")]
    pub by_registration: bool,
    /// The incident that begins or ends with the event.
    #[serde(with = "crate::feature_level::since_7")]
    pub incident: Option<Box<Incident>>,
    /// `SheddingStarted`, `SheddingChanged` and `SheddingEnded`: the shedding after the event.
    #[serde(with = "crate::feature_level::since_8")]
    pub shedding: Option<Box<Shedding>>,
    /// `Configured`, `ProfileChanged` and `EntryChanged`: what a file or the code has changed. For
    /// a change by hand, it is set if `policy_change` lacks one of the options.
    #[serde(with = "crate::feature_level::since_8")]
    pub layer_change: Option<Box<LayerChange>>,
    /// `ReporterSuspect`: those of `suspects` that have stated their service and host.
    #[serde(with = "crate::feature_level::since_9")]
    pub suspect_clients: Vec<(u128, Arc<ClientName>)>,
    /// With `by_registration`: the event is in the audit, because a layer has changed.
    #[serde(with = "crate::feature_level::since_9")]
    pub audited: bool,
    /// `SheddingStarted`, `SheddingChanged` and `ModeChanged` of a circuit with a shedding, and
    /// `ConditionUpdated`: its condition afterwards. Read it with
    /// [`Event::condition`](super::Event::condition).
    #[serde(with = "crate::feature_level::since_10")]
    pub condition: Option<Condition>,
}

/// A change of a circuit's mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ModeChange {
    /// The mode before.
    pub previous: Mode,
    /// The new mode.
    pub mode: Mode,
    /// When the new mode ends. `None`: only a command ends it.
    pub ends_at: Option<ClusterTime>,
}

/// The state of a circuit underneath its mode, before and after an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShadowStates {
    /// The state before. Equal to `new_state` if the event did not change it.
    pub previous_state: StateName,
    /// The state after the event.
    pub new_state: StateName,
}

/// The rule that opened a circuit, with its figures.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DecidingRule {
    /// Which rule.
    pub kind: RuleKind,
    /// `ClassAttempts`: the class of the failures.
    pub class: Option<Name>,
    /// What the rule found: a number of failures, a rate from 0 to 1, or milliseconds.
    pub figure: f64,
    /// The value of the option at that time. `RetryAfter`: the longest allowed time.
    pub threshold: f64,
    /// The number of calls in the window. 0 for rules without a window.
    pub calls: u64,
}

named_enum! {
    /// The rules that open a closed circuit. If several are met, the first of them is named. Rules
    /// are checked in this order.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
    #[non_exhaustive]
    pub enum RuleKind {
        /// Consecutive failures of a class: [`ClassRule::MaxAttempts`](crate::policy::ClassRule).
        ClassAttempts = "class_max_attempts",
        /// Consecutive failures: `max_attempts`.
        MaxAttempts = "max_attempts",
        /// A failure with a time after which to try again: `honor_retry_after`.
        RetryAfter = "retry_after",
        /// Failures in the window: `failure_count_threshold`.
        FailureCount = "failure_count",
        /// The share of failures in the window: `failure_rate_threshold`.
        FailureRate = "failure_rate",
        /// The share of slow calls in the window: `slow_call_rate_threshold`.
        SlowCallRate = "slow_call_rate",
    }
}

// For the crates of Brama. These constructors are not a stable API.
#[doc(hidden)]
impl DecidingRule {
    pub fn new(kind: RuleKind, figure: f64, threshold: f64, calls: u64) -> Self {
        Self {
            kind,
            class: None,
            figure,
            threshold,
            calls,
        }
    }

    /// The rule `max_attempts`, of a class or of all failures.
    pub fn of_run(class: Option<&Name>, length: u64, max: u64) -> Self {
        let kind = class.map_or(RuleKind::MaxAttempts, |_| RuleKind::ClassAttempts);
        Self {
            class: class.cloned(),
            ..Self::new(kind, length as f64, max as f64, 0)
        }
    }

    pub fn of_retry_after(asked_ms: u64, longest_ms: u64) -> Self {
        Self::new(RuleKind::RetryAfter, asked_ms as f64, longest_ms as f64, 0)
    }
}

impl EventDetails {
    /// `None` if there is nothing to say.
    pub(crate) fn boxed(self) -> Option<Box<Self>> {
        (self != Self::default()).then(|| Box::new(self))
    }

    /// See [`Event::cost_bytes`](super::Event::cost_bytes).
    pub(super) fn cost_bytes(&self) -> usize {
        let text = |text: &Option<Arc<str>>| text.as_ref().map_or(0, |text| text.len());
        let rule = self
            .rule
            .as_ref()
            .map_or(0, |rule| 64 + rule.class.as_ref().map_or(0, |class| class.len()));
        let classes = self.report.as_ref().map_or(0, |report| {
            let of_results = report.results.iter().flat_map(|results| &results.classes);
            let names = report
                .classes
                .iter()
                .chain(of_results)
                .map(|(class, _)| class.len() + 32);
            96 + report.results.as_ref().map_or(0, |_| 160) + names.sum::<usize>()
        });
        let profile = self.profile.as_ref().map_or(0, |profile| profile.len());
        let caller = text(&self.caller.actor) + text(&self.caller.origin);
        let token = self.token.as_ref().map_or(0, |token| {
            let scopes = token.rights.scopes.iter().map(|scope| scope.bytes() + 32);
            64 + token.name.len() + scopes.sum::<usize>()
        });
        let change = self.policy_change.as_deref().map_or(0, PolicyChange::cost_bytes)
            + self.layer_change.as_deref().map_or(0, LayerChange::cost_bytes);
        let incident = self.incident.as_deref().map_or(0, Incident::cost_bytes);
        let names = self.suspect_clients.iter();
        let names = names.map(|(_, client)| 64 + client.service.len() + client.host.len());
        let suspects = self.suspects.len() * 16 + names.sum::<usize>();
        192 + incident + change + rule + classes + suspects + caller + profile + token
    }
}
