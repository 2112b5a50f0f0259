//! The state machine: the replicated state, and how commands change it.
//!
//! Nothing here depends on anything but the state and the entry, as the [crate] requires:
//! an entry contains its time, ids come with the command, and all maps are ordered.
//!
//! # Path of a command
//!
//! 1. [`Machine::precheck`] refuses invalid commands before they are written to the log.
//! 2. [`Machine::apply`] checks the command again. A refused command changes only the cluster time
//!    and the hash.
//! 3. The functions of [`crate::circuit`] change circuits and return transitions.
//! 4. Each transition becomes an event.
//! 5. The command, its answer, its events and the changed circuits are added to the rolling hash.
//!
//! # Timers
//!
//! Timers are data. [`Machine::due`] returns the due timers. The leader proposes them as a
//! [`Command::Fire`](crate::Command::Fire). Applying it has an effect only on timers that are still
//! due.

mod access;
mod apply;
pub mod apply_counters;
mod bulk;
mod circuit_view;
mod circuits;
mod cleanup;
mod closed_incidents;
mod conditions;
mod configure;
mod decisions;
mod digest;
mod event_recorder;
mod eviction;
mod expire_timers;
mod expiry_changes;
mod health;
mod layers;
mod limits;
mod memory;
mod modes;
mod offline_probes;
mod policy_resolver;
mod precheck;
mod prefetch;
mod query;
mod register;
mod report;
mod report_events;
mod shared_reports;
mod stalls;
mod suspensions;
mod webhooks;

use std::sync::Arc;

use self::apply_counters::ApplyCounters;
pub use self::decisions::ControlledCircuit;
use self::digest::Digest;
use self::event_recorder::EventRecorder;
pub use self::eviction::CircuitUse;
pub use self::health::CircuitHealth;
use self::policy_resolver::PolicyResolver;
use self::shared_reports::SharedReports;
pub use self::suspensions::{SuspendedClient, Suspension};
use crate::circuit::Circuit;
pub use crate::circuit::fleet::suspended::Suspended;
use crate::controller::observation::Observations;
use crate::event::Event;
use crate::feature_level::FeatureLevel;
use crate::format::snapshot::Frozen;
use crate::selector::Selector;
use crate::tables::circuit_table::{CircuitTable, Circuits};
use crate::tables::cluster_state::ClusterState;
pub use crate::tables::kept_table::KeptSettings;
use crate::tables::policy_interner::PolicyInterner;
use crate::types::ids::{CircuitId, CircuitName, ClusterId};
use crate::types::time::ClusterTime;

/// The replicated state of a cluster, and what a node derives from it.
#[derive(Debug)]
pub struct Machine {
    state: ClusterState,
    circuits: CircuitTable,
    /// Derived.
    policies: PolicyInterner,
    /// Derived. `None` after a change of what circuits inherit, until a policy is needed.
    resolver: Option<PolicyResolver>,
    /// Circuits that the current entry changed, except by reports. Empty between entries.
    changed: Vec<CircuitId>,
    /// Empty between entries.
    shared_reports: SharedReports,
    /// The input of the hash of the current entry. Empty between entries.
    digest: Digest,
    /// The random number of the current entry, see [`Batch::random`](crate::Batch::random).
    random: u64,
    /// Deadlines whose timers the last entry fired.
    expired_deadlines: Vec<ClusterTime>,
    counters: ApplyCounters,
    observations: Observations,
}

impl Machine {
    /// A machine that has applied nothing.
    pub fn new() -> Self {
        Self::thaw(Frozen {
            state: ClusterState::default(),
            circuits: Circuits::default(),
        })
    }

    /// The current state, for a snapshot or a long listing. O(1). Later commands do not change it.
    pub fn freeze(&self) -> Frozen {
        Frozen {
            state: self.state.clone(),
            circuits: (*self.circuits).clone(),
        }
    }

    /// Continues from a frozen state. O(n).
    pub fn thaw(frozen: Frozen) -> Self {
        let mut machine = Self::with_circuits(frozen.state, CircuitTable::new(frozen.circuits));
        machine.count_limited_scopes();
        machine
    }

    /// A machine that only reads a frozen state. O(1).
    pub(crate) fn read_only(frozen: Frozen) -> Self {
        Self::with_circuits(frozen.state, CircuitTable::read_only(frozen.circuits))
    }

    fn with_circuits(state: ClusterState, circuits: CircuitTable) -> Self {
        Self {
            digest: Digest::new(state.feature_level),
            state,
            circuits,
            policies: PolicyInterner::default(),
            resolver: None,
            changed: Vec::new(),
            shared_reports: SharedReports::new(),
            random: 0,
            expired_deadlines: Vec::new(),
            counters: ApplyCounters::default(),
            observations: Observations::default(),
        }
    }

    fn circuit(&self, name: &CircuitName) -> Option<&Arc<Circuit>> {
        self.circuits.get(self.circuits.id(name)?)
    }

    fn events(&mut self) -> EventRecorder<'_> {
        EventRecorder::new(&mut self.state, &mut self.counters, &mut self.digest)
    }

    /// Changes a circuit and records the events of the change. `None`: the circuit does not exist.
    fn change<T>(
        &mut self,
        id: CircuitId,
        change: impl FnOnce(&mut Circuit, &mut EventRecorder<'_>) -> T,
    ) -> Option<T> {
        let now = self.state.time;
        let mut events = EventRecorder::new(&mut self.state, &mut self.counters, &mut self.digest);
        let result = self.circuits.change(id, |circuit| {
            events.begin(circuit);
            let result = change(circuit, &mut events);
            events.finish(circuit, circuit.replicated_condition());
            self.observations.add(id, circuit, None, now);
            result
        })?;
        self.changed.push(id);
        Some(result)
    }

    /// Counters of what this machine has applied, and the machines that it replaced.
    pub fn apply_counters(&self) -> &ApplyCounters {
        &self.counters
    }

    /// At most `max` [audited](Event::is_audited) events after a revision, also those that reports
    /// have pushed out of the event log. Nodes can differ in how far back they have them.
    pub fn audited_after(&self, revision: u64, max: usize) -> Vec<Arc<Event>> {
        self.state.events.changes.after(revision, max)
    }

    /// Continues the counters of the machine that this one replaces.
    pub fn continue_apply_counters(&mut self, replaced: &Self) {
        self.counters = replaced.counters.clone();
        self.observations.continue_from(&replaced.observations);
    }

    /// The deadlines of open periods and probes that the last entry ended, in the order in which it
    /// fired them.
    pub fn expired_deadlines(&self) -> &[ClusterTime] {
        &self.expired_deadlines
    }

    /// The id of the cluster. `None` before its first command.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        let bootstrap = self.state.bootstrap.as_ref();
        bootstrap.map(|bootstrap| bootstrap.cluster_id)
    }

    /// The time of the last applied entry.
    pub fn time(&self) -> ClusterTime {
        self.state.time
    }

    /// The rolling hash of everything applied. Nodes that applied the same entries have the same
    /// hash.
    pub fn state_hash(&self) -> u64 {
        self.state.hash
    }

    /// Identifies how [`Machine::state_hash`] and [`Frozen::content_hash`] are computed. Nodes
    /// compare only hashes of the same scheme.
    ///
    /// Each feature level has its own scheme. A change that gives the same state another hash needs
    /// a new feature level.
    pub fn hash_scheme(&self) -> u32 {
        // Builds before the first release used 1.
        self.state.feature_level.number() + 1
    }

    /// The feature level of the cluster.
    pub fn feature_level(&self) -> FeatureLevel {
        self.state.feature_level
    }
}

impl Default for Machine {
    fn default() -> Self {
        Self::new()
    }
}

impl Frozen {
    /// This state for a query with this selector at `now`. An idle cluster writes no entry, so the
    /// time of its state would make idle times too short.
    #[must_use]
    pub fn for_selector(mut self, selector: &Selector, now: ClusterTime) -> Self {
        if selector.idle_ms > 0 {
            self.state.time = self.state.time.max(now);
        }
        self
    }

    /// A machine that only reads this state: it has no timers and applies no commands. O(1).
    pub fn reader(&self) -> Machine {
        Machine::read_only(self.clone())
    }
}
