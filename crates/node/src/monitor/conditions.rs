//! The conditions of circuits, with what their recent calls add to the replicated state.
//!
//! The recent calls are the current totals less those at their [`Start`]. So a condition includes
//! the newest report, and a reader needs no lock of the [traffic](super::traffic).
//!
//! Calls do not become old while the cluster takes no reports. Otherwise each circuit would turn
//! healthy 30 seconds after the loss of the majority.

use std::collections::HashMap;

use brama_core::command::query::CircuitStatus;
use brama_core::machine::CircuitHealth;
use brama_core::status::condition::Condition;
use brama_core::{CircuitName, ClusterTime, Machine};
use brama_proto::v1;
use brama_raft::Replica;

use super::traffic::{CHUNK, Counts, Phase, RECENT_MS, Start, StartsVersion, Traffic, minus, totals_of};

/// From this share of failed or slow calls on, a circuit is failing.
const FAILING_SHARE: f64 = 0.01;

/// What the last sample of the traffic says. It does not change.
#[derive(Debug, Default)]
pub(crate) struct Conditions {
    starts: HashMap<CircuitName, Start>,
    version: StartsVersion,
}

/// The numbers of circuits in the conditions that the state machine does not count.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Troubled {
    failing: u64,
    /// Those that only a ramp limits.
    ramps: u64,
}

impl Troubled {
    /// The number of circuits in each condition.
    pub(crate) fn counts(self, machine: &Machine) -> [(Condition, u64); 5] {
        let counts = machine.circuit_counts();
        let forced = counts.forced_open + counts.forced_closed + counts.metrics_only;
        let others = machine
            .circuit_count()
            .saturating_sub(counts.down + counts.limited + forced);
        let ramps = self.ramps.min(others);
        let failing = self.failing.min(others - ramps);
        [
            (Condition::Down, counts.down),
            (Condition::Limited, counts.limited + ramps),
            (Condition::Failing, failing),
            (Condition::Forced, forced),
            (Condition::Healthy, others - ramps - failing),
        ]
    }
}

impl Conditions {
    /// Their successor, or `None` if no start has changed. Blocks for some milliseconds.
    pub(super) fn renewed(&self, traffic: &Traffic, now: ClusterTime) -> Option<Self> {
        let now = traffic.known_until(now);
        let version = traffic.starts_version(now);
        (version != self.version).then(|| Self {
            starts: (traffic.starts(now).map(|(name, start)| (name.clone(), start))).collect(),
            version,
        })
    }

    /// Counts among the circuits with recent calls. Blocks for some milliseconds.
    pub(crate) fn troubled(&self, replica: &Replica) -> Troubled {
        let (now, mut names) = (replica.now(), self.starts.keys().peekable());
        let mut troubled = Troubled::default();
        while names.peek().is_some() {
            replica.read(|machine| {
                for circuit in names.by_ref().take(CHUNK).filter_map(|name| machine.health(name)) {
                    let condition = self.of(circuit, now);
                    troubled.failing += u64::from(condition == Condition::Failing);
                    troubled.ramps +=
                        u64::from(condition == Condition::Limited && circuit.shedding().is_none());
                }
            });
        }
        troubled
    }

    /// Whether more circuits have calls than the node follows.
    pub(crate) fn is_incomplete(&self) -> bool {
        self.version.is_incomplete
    }

    /// When the last incident or mode of a circuit ended, if that is recent.
    pub(crate) fn recovered_at(&self, name: &CircuitName) -> Option<ClusterTime> {
        self.starts.get(name)?.recovered_at
    }

    /// The condition of a circuit.
    pub(crate) fn of(&self, circuit: CircuitHealth<'_>, now: ClusterTime) -> Condition {
        let now = self.version.blindness.known_until(now);
        let recent = self.recent_calls(circuit, now);
        let recent_ms = RECENT_MS + self.version.blindness.stalled_ms;
        let is_recent = |at: ClusterTime| at > circuit.changed_at() && at.ms_until(now) < recent_ms;
        // The counts can lack a failure that came before the first sample, or early in a phase.
        // Without room for the circuit, that failure can be one among any number of calls.
        let is_uncounted = !self.is_incomplete()
            && !self.starts.contains_key(circuit.name())
            && circuit.totals().successes > 0;
        let has_failure =
            (circuit.failure_count() > 0 || is_uncounted) && circuit.last_failure_at().is_some_and(is_recent);
        let [calls, failures, slow, ..] = recent;
        let bad = failures.saturating_add(slow).max(has_failure.into());
        circuit.condition(now, bad > 0 && bad as f64 >= FAILING_SHARE * calls as f64)
    }

    /// The share of its recent calls that clients have admitted during a shedding or a ramp.
    pub(crate) fn admitted_share(&self, circuit: CircuitHealth<'_>, now: ClusterTime) -> Option<f64> {
        let now = self.version.blindness.known_until(now);
        let [calls, _, _, rejected, ..] = self.recent_calls(circuit, now);
        let rejects = match circuit.condition(now, false) {
            Condition::Down => circuit.shedding().is_some(),
            other => other == Condition::Limited,
        };
        let all = calls.saturating_add(rejected);
        (rejects && all > 0).then(|| calls as f64 / all as f64)
    }

    /// The message of a status. It gets the condition by this machine, unless that is behind.
    pub(crate) fn describe(
        &self,
        status: &CircuitStatus,
        machine: &Machine,
        now: ClusterTime,
    ) -> v1::Circuit {
        let mut message = v1::Circuit::from(status);
        let is_same = |circuit: &CircuitHealth<'_>| {
            (circuit.generation(), circuit.mode()) == (status.generation, status.mode())
        };
        if let Some(circuit) = machine.health(&status.name).filter(is_same) {
            let condition = self.of(circuit, now);
            message.set_condition(condition.into());
            message.set_replicated_condition(condition.replicated().into());
            message.condition_incomplete = self.is_incomplete()
                && !self.starts.contains_key(&status.name)
                && circuit.condition(now, false) == Condition::Healthy;
            message.admitted_share = self.admitted_share(circuit, now);
            message.division =
                (status.limit.and(circuit.division())).map(|division| division.as_ref().into());
        }
        message
    }

    /// All counts are 0 if the last sample lacks the circuit or its current phase.
    fn recent_calls(&self, circuit: CircuitHealth<'_>, now: ClusterTime) -> Counts {
        let is_current = |start: &&Start| {
            start.registered_at == circuit.registered_at() && start.phase == Phase::of(circuit, now)
        };
        let start = self.starts.get(circuit.name()).filter(is_current);
        start.map_or_else(Counts::default, |start| minus(totals_of(circuit), start.totals))
    }
}
