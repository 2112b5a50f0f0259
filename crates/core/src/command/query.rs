//! Types of queries and their results.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use crate::event::event_log::Compacted;
pub use crate::report::{NoAnswers, Totals};

use crate::access::Rights;
use crate::event::incident::Incident;
use crate::policy::EffectivePolicy;
use crate::report::ClientErrors;
use crate::report::meaning::Finding;
use crate::selector::Selector;
use crate::status::condition::Condition;
use crate::status::mode::{Mode, ModeStatus};
use crate::status::shedding::{RunningLimit, Shedding};
use crate::status::state::StateName;
use crate::types::ids::{CircuitName, Name};
use crate::types::shared_metadata::SharedMetadata;
use crate::types::time::ClusterTime;

/// The status of a circuit. The default is closed, with an empty name, no calls and the built-in
/// policy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct CircuitStatus {
    /// The name of the circuit.
    pub name: CircuitName,
    /// The state that clients obey. With a mode, `mode` has the state underneath. The fields about
    /// probes, failures, the window and openings are always about the state underneath.
    pub state: StateName,
    /// Increases by 1 with each transition.
    pub generation: u64,
    /// Consecutive failures.
    pub failure_count: u32,
    /// The effective policy. It lists the options that are set on the circuit itself.
    pub policy: EffectivePolicy,
    /// When the circuit opened. Also set while it is half-open.
    pub opened_at: Option<ClusterTime>,
    /// When the circuit half-opens. `None`: it is not open, or never half-opens.
    pub expires_at: Option<ClusterTime>,
    /// How often the circuit opened since it was last closed.
    pub openings_in_a_row: u32,
    /// The time of the last report with a success, including late reports.
    pub last_success_at: Option<ClusterTime>,
    /// The time of the last report with a failure, including late reports.
    pub last_failure_at: Option<ClusterTime>,
    /// The last reason from a report or a manual command.
    pub last_reason: Option<Arc<str>>,
    /// Counts of calls since the circuit was registered.
    pub totals: Totals,
    /// When the circuit was registered.
    pub registered_at: ClusterTime,
    /// When the state last changed. With a mode: when the mode was set.
    pub changed_at: ClusterTime,
    /// The metadata of the circuit.
    pub metadata: SharedMetadata,
    /// The revision of the circuit's last event.
    pub revision: u64,
    /// Half-open: the number of permits in use.
    pub probes_in_flight: u32,
    /// Half-open: the number of successful probes.
    pub probe_successes: u32,
    /// Half-open: the number of failed probes.
    #[serde(with = "crate::feature_level::since_3")]
    pub probe_failures: u32,
    /// Half-open: when the state ends without a result of the probes. See `half_open_timeout`.
    #[serde(with = "crate::feature_level::since_3")]
    pub half_open_until: Option<ClusterTime>,
    /// Closed: until when clients admit only a share of the calls, which rises since `changed_at`.
    #[serde(with = "crate::feature_level::since_3")]
    pub ramp_ends_at: Option<ClusterTime>,
    /// Closed: the calls in the window. `None` if the policy has no rule that needs them, or no
    /// call was reported since the circuit closed.
    #[serde(with = "crate::feature_level::since_3")]
    pub window: Option<WindowFigures>,
    /// Closed, with `min_reporters`: the number of reporters of the failures in the current run and
    /// in the window. More than 16 count as 16.
    #[serde(with = "crate::feature_level::since_3")]
    pub reporters: u32,
    /// The failures of the last report that had classes, by class.
    #[serde(with = "crate::feature_level::since_3")]
    pub last_classes: Vec<(Name, u64)>,
    /// The number of slow calls since the circuit was registered.
    #[serde(with = "crate::feature_level::since_3")]
    pub slow_calls: u64,
    /// The mode of the circuit, and the state underneath. `None`: [`Mode::Normal`].
    #[serde(with = "crate::feature_level::since_4")]
    pub mode: Option<Box<ModeStatus>>,
    /// The slow calls that then failed. They are part of `slow_calls`, not of `totals`.
    #[serde(with = "crate::feature_level::since_7")]
    pub slow_failures: u64,
    /// Set while the state by the policy is not closed, and while the circuit sheds calls.
    #[serde(with = "crate::feature_level::since_7")]
    pub incident: Option<Box<Incident>>,
    /// What an adaptive circuit admits. With a mode: what it would admit.
    #[serde(with = "crate::feature_level::since_8")]
    pub shedding: Option<Shedding>,
    /// The limit of running calls that belongs to the shedding.
    #[serde(with = "crate::feature_level::since_9")]
    pub limit: Option<RunningLimit>,
    /// The meaning and the code of the last failure, if it had facts or the circuit is adaptive.
    #[serde(with = "crate::feature_level::since_11")]
    pub last_finding: Option<Finding>,
    /// The failures that were client errors, slow or not.
    #[serde(with = "crate::feature_level::since_12")]
    pub wrong_requests: u64,
    /// The successes that were responses with a 4xx, for the first 16 statuses.
    #[serde(with = "crate::feature_level::since_14")]
    pub client_errors: ClientErrors,
    /// Set while calls begin, and none is answered for much longer than usual.
    #[serde(with = "crate::feature_level::since_15")]
    pub unanswered: Option<NoAnswers>,
    /// The services whose clients all fail and are suspended, while another service succeeds.
    #[serde(with = "crate::feature_level::since_15")]
    pub failing_services: Vec<Name>,
    /// How the circuit is doing. A status from a node has it. One from a state machine does not,
    /// because the condition also depends on the recent calls.
    #[serde(skip)]
    pub condition: Option<Condition>,
}

impl CircuitStatus {
    /// What decides about the calls through the circuit.
    pub fn mode(&self) -> Mode {
        self.mode.as_ref().map_or(Mode::Normal, |status| status.mode)
    }

    /// The shedding that makes clients reject calls now.
    pub fn obeyed_shedding(&self) -> Option<Shedding> {
        self.shedding
            .filter(|shedding| self.mode.is_none() && shedding.rejects_calls())
    }

    /// The state that the circuit has by its policy. With a mode, clients do not obey it.
    pub fn underlying_state(&self) -> StateName {
        let of_mode = self.mode.as_ref().map(|status| status.underlying.state);
        of_mode.unwrap_or(self.state)
    }
}

/// The calls in the window of a circuit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WindowFigures {
    /// The calls of which clients have reported the rates.
    pub calls: u64,
    /// The failed ones among them.
    pub failures: u64,
    /// The slow ones among them. A call can be both slow and failed.
    pub slow: u64,
    /// What `failure_count_threshold` counts: all failures that were reported, also those that are
    /// not yet part of the rates.
    pub reported_failures: u64,
}

impl WindowFigures {
    pub(crate) fn has_failures(&self) -> bool {
        self.reported_failures > 0 || self.failures > 0 || self.slow > 0
    }
}

/// Selects the circuits of a list.
#[derive(Clone, Debug, Default)]
pub struct ListQuery {
    /// Only circuits of this scope. Empty: only circuits without a scope. `None`: all circuits.
    pub scope: Option<String>,
    /// Only circuits in these states. Empty: in any state.
    pub states: Vec<StateName>,
    /// Only circuits whose identifier starts with this text.
    pub identifier_prefix: String,
    /// Only circuits that match.
    pub selector: Selector,
    /// Only circuits whose scope these rights include. `None`: all circuits.
    pub rights: Option<Rights>,
    /// Only circuits whose name comes after this one.
    pub after: Option<CircuitName>,
    /// The maximum number of circuits.
    pub limit: usize,
}

/// Whether a call would be allowed.
#[derive(Clone, Debug, PartialEq)]
pub struct Availability {
    /// Whether a call would be allowed.
    pub available: bool,
    /// The state of the circuit.
    pub state: StateName,
    /// The generation of the circuit.
    pub generation: u64,
    /// Milliseconds after which the answer can change. `None`: a call is allowed, or only a manual
    /// command ends the open period.
    pub retry_after_ms: Option<u64>,
    /// Why the circuit is not closed.
    pub reason: Option<Arc<str>>,
    /// When the circuit opened.
    pub opened_at: Option<ClusterTime>,
}
