//! The state of a circuit in an answer.

use brama_proto::v1;
use serde::{Deserialize, Serialize};

use crate::controls::Mode;
use crate::rules::Rules;
use crate::time::of_timestamp;

/// The state of a circuit in an answer.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ShownCircuit {
    /// The node that answered.
    pub node: u64,
    /// For a read: the newest revision in the state of the answering node. For a write: the newest
    /// revision after the write, or a later one.
    pub at: u64,
    /// The revision of the circuit's last event.
    pub revision: u64,
    /// As in `brama.v1.State`.
    pub state: i32,
    /// The generation of the circuit.
    pub generation: u64,
    /// Consecutive failures.
    pub failure_count: u32,
    /// Openings since the circuit was last closed.
    pub openings_in_a_row: u32,
    /// Counts since it was registered.
    pub totals: Totals,
    /// The reason of the last manual operation. Reports of the workload have none.
    pub last_reason: Option<String>,
    /// Valid permits.
    pub probes_in_flight: u32,
    /// Successful probes so far.
    pub probe_successes: u32,
    /// How long the current opening lasts, in microseconds of cluster time; `None` if the circuit
    /// is not open, or open until a manual operation.
    pub opening_us: Option<u64>,
    /// The effective policy; `None` if the answer has none.
    pub rules: Option<Rules>,
    /// The mode; `None` if it is normal.
    #[serde(default)]
    pub mode: Option<ShownMode>,
    /// The profile of the circuit.
    #[serde(default)]
    pub profile: Option<ShownProfile>,
}

/// The mode of a circuit in an answer.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ShownMode {
    /// The mode.
    pub mode: Mode,
    /// How long it lasts, in microseconds; `None` until another command.
    pub lasts_us: Option<u64>,
    /// Why it was set.
    pub reason: Option<String>,
    /// The state underneath, as in `brama.v1.State`.
    pub state: i32,
    /// How long the opening underneath lasts, in microseconds.
    pub opening_us: Option<u64>,
}

/// The profile of a circuit in an answer.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ShownProfile {
    /// The name of the profile.
    pub name: String,
    /// The options that are set on the circuit itself.
    pub own: OptionSet,
    /// The options that come from the profile, and from each of its bases.
    pub inherited: Vec<(String, OptionSet)>,
}

/// Some of the options that exist at every feature level. The profiles of the workload set no
/// others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct OptionSet(u16);

/// Counts since a circuit was registered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Totals {
    /// Calls that succeeded.
    pub successes: u64,
    /// Calls that failed.
    pub failures: u64,
    /// Calls whose outcome is ignored.
    #[serde(default)]
    pub ignored: u64,
    /// Slow calls.
    #[serde(default)]
    pub slow: u64,
}

/// The answer to one item of a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ItemAnswer {
    /// As in `brama.v1.ItemResult`.
    pub result: i32,
    /// As in `brama.v1.State`, after the item was applied.
    pub state: i32,
    /// The generation after the item was applied.
    pub generation: u64,
    /// Consecutive failures after the item was applied.
    pub failure_count: u32,
}

impl Totals {
    /// The sum of both.
    #[must_use]
    pub fn plus(&self, other: &Self) -> Self {
        Self {
            successes: self.successes + other.successes,
            failures: self.failures + other.failures,
            ignored: self.ignored + other.ignored,
            slow: self.slow + other.slow,
        }
    }
}

impl OptionSet {
    const NAMES: [&str; 9] = [
        "max_attempts",
        "expiry",
        "expiry_strategy",
        "initial_expiry",
        "max_expiry",
        "backoff_factor",
        "half_open_max_probes",
        "half_open_successes",
        "probe_timeout",
    ];

    /// The set of the options with these names.
    pub fn of<'a>(names: impl IntoIterator<Item = &'a str>) -> Self {
        let bit = |name: &str| {
            let position = Self::NAMES.iter().position(|known| *known == name);
            position.map_or(0, |position| 1 << position)
        };
        Self(names.into_iter().fold(0, |set, name| set | bit(name)))
    }

    /// The options of this set that are not in the other one.
    #[must_use]
    pub fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    /// The options of both sets.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Whether there are none.
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }
}

impl ShownMode {
    /// This mode of a circuit that is closed underneath, until another command.
    pub fn new(mode: Mode) -> Self {
        Self {
            mode,
            lasts_us: None,
            reason: None,
            state: v1::State::Closed.into(),
            opening_us: None,
        }
    }

    /// Reads the mode of a circuit; `None` if it is normal.
    fn of(mode: &v1::ModeStatus) -> Option<Self> {
        Some(Self {
            mode: Mode::of(mode.mode).filter(|mode| *mode != Mode::Normal)?,
            lasts_us: between(&mode.set_at, &mode.ends_at),
            reason: mode.reason.clone(),
            state: mode.underlying_state,
            opening_us: between(&mode.underlying_opened_at, &mode.underlying_expires_at),
        })
    }
}

impl ShownProfile {
    fn of(policy: &v1::EffectivePolicy) -> Option<Self> {
        let of_profiles = policy
            .inherited
            .iter()
            .filter(|inherited| inherited.source() == v1::PolicySource::Profile);
        Some(Self {
            name: policy.profile.clone()?,
            own: OptionSet::of(policy.own.iter().map(String::as_str)),
            inherited: of_profiles
                .map(|inherited| {
                    let options = OptionSet::of(inherited.options.iter().map(String::as_str));
                    (inherited.profile.clone().unwrap_or_default(), options)
                })
                .collect(),
        })
    }
}

impl ShownCircuit {
    /// The state by the policy of the circuit, as in `brama.v1.State`. Clients obey it unless the
    /// circuit has a mode.
    pub fn state_underneath(&self) -> i32 {
        self.mode.as_ref().map_or(self.state, |mode| mode.state)
    }

    /// Reads a circuit from an answer with this header.
    pub fn of(header: Option<&v1::ResponseHeader>, circuit: Option<&v1::Circuit>) -> Self {
        let circuit = circuit.cloned().unwrap_or_default();
        let totals = circuit.totals.unwrap_or_default();
        let mode = circuit.mode.as_ref().and_then(ShownMode::of);
        Self {
            node: header.map_or(0, |header| header.node_id),
            at: header.map_or(0, |header| header.revision),
            revision: circuit.revision,
            state: circuit.state,
            generation: circuit.generation,
            failure_count: circuit.failure_count,
            openings_in_a_row: circuit.openings_in_a_row,
            totals: Totals {
                successes: totals.successes,
                failures: totals.failures,
                ignored: totals.ignored,
                slow: circuit.slow_calls,
            },
            last_reason: circuit.last_reason,
            probes_in_flight: circuit.probes_in_flight,
            probe_successes: circuit.probe_successes,
            opening_us: between(&circuit.opened_at, &circuit.expires_at),
            rules: circuit.policy.as_ref().map(Rules::shown),
            mode,
            profile: circuit.policy.as_ref().and_then(ShownProfile::of),
        }
    }
}

/// The time between two timestamps, in microseconds.
fn between(from: &Option<prost_types::Timestamp>, until: &Option<prost_types::Timestamp>) -> Option<u64> {
    let (from, until) = (from.as_ref()?, until.as_ref()?);
    Some(of_timestamp(until).saturating_sub(of_timestamp(from)))
}

impl ItemAnswer {
    /// Reads the answer to an item.
    pub fn of(item: &v1::ReportItemResponse) -> Self {
        Self {
            result: item.result,
            state: item.state,
            generation: item.generation,
            failure_count: item.failure_count,
        }
    }

    /// Whether the circuit was not registered.
    pub fn is_not_found(&self) -> bool {
        self.result == i32::from(v1::ItemResult::NotFound)
    }
}
