//! A circuit in a state machine of its own.

use brama_core::command::{
    Batch, Bootstrap, Caller, ClusterId, Command, IfExists, Register, ReportBatch, ReportItem,
};
use brama_core::event::{Event, EventKind};
use brama_core::limits::{Limits, MAX_INACTIVE_THRESHOLD_MS};
use brama_core::policy::{Expiry, GlobalOptions, Policy};
use brama_core::report::{ReportDetails, Sample, Summary};
use brama_core::state::StateName;
use brama_core::{CircuitName, ClusterTime, FeatureLevel, Machine, Metadata, Refusal};

/// The machine has one leader.
const TERM: u64 = 1;
/// One command causes only a few events.
const MAX_EVENTS: usize = 64;
/// Timers that are due at the same time.
const MAX_DUE: usize = 8;

/// A circuit whose policy is tried.
pub(super) struct TriedCircuit {
    machine: Machine,
    name: CircuitName,
    policy: Policy,
    /// The newest event that was read.
    revision: u64,
    state: StateName,
    openings: Vec<Event>,
}

impl TriedCircuit {
    /// Registers the circuit.
    ///
    /// # Errors
    /// If the policy is invalid.
    pub(super) fn new(
        name: &CircuitName,
        policy: &Policy,
        level: FeatureLevel,
        at: ClusterTime,
    ) -> Result<Self, Refusal> {
        let bootstrap = Bootstrap {
            cluster_id: ClusterId(1),
            global_defaults: GlobalOptions {
                inactive_threshold_ms: Some(MAX_INACTIVE_THRESHOLD_MS),
                cleanup_interval_ms: None,
                configured_inactive_threshold_ms: None,
            },
            limits: Limits {
                max_events: MAX_EVENTS as u64,
                ..Limits::default()
            },
            feature_level: level,
            ..Bootstrap::default()
        };
        let mut tried = Self {
            machine: Machine::new(),
            name: name.clone(),
            policy: policy.clone(),
            revision: 0,
            state: StateName::Closed,
            openings: Vec::new(),
        };
        tried.try_apply(at, Command::Bootstrap(Box::new(bootstrap)))?;
        tried.register(at)?;
        Ok(tried)
    }

    fn register(&mut self, at: ClusterTime) -> Result<(), Refusal> {
        let register = Register {
            name: self.name.clone(),
            policy: self.policy.clone(),
            metadata: Metadata::new(),
            if_exists: IfExists::Keep,
            knows_added_options: true,
            caller: Caller::default(),
            is_restricted: false,
        };
        self.try_apply(at, Command::Register(Box::new(register)))
    }

    /// The circuit was removed, or registered again.
    pub(super) fn register_anew(&mut self, at: ClusterTime) {
        self.apply(at, |name| Command::Unregister {
            name,
            reason: None,
            caller: Caller::default(),
        });
        // The same registration was accepted before.
        let _ = self.register(at);
        self.state = StateName::Closed;
    }

    /// The state by the policy.
    pub(super) fn state(&self) -> StateName {
        self.state
    }

    /// The openings since the last call.
    pub(super) fn take_openings(&mut self) -> Vec<Event> {
        std::mem::take(&mut self.openings)
    }

    /// Lets time pass: open periods end.
    pub(super) fn advance(&mut self, to: ClusterTime) {
        while let Some(next) = self.machine.next_due().filter(|next| *next <= to) {
            let due = self.machine.due(next, MAX_DUE);
            let fire = Command::Fire { term: TERM, due };
            if self.try_apply(next, fire).is_err() || self.machine.next_due() == Some(next) {
                return;
            }
        }
    }

    /// Opens the circuit, as people do.
    pub(super) fn open(&mut self, at: ClusterTime, expiry: Expiry) {
        self.apply(at, |name| Command::Open {
            name,
            expiry: Some(expiry),
            reason: None,
            caller: Caller::default(),
        });
    }

    pub(super) fn apply(&mut self, at: ClusterTime, command: impl FnOnce(CircuitName) -> Command) {
        self.advance(at);
        // Commands that are refused change nothing.
        let _ = self.try_apply(at, command(self.name.clone()));
    }

    /// Reports calls for the rates, a second before their outcomes: rates decide nothing before all
    /// clients can have reported.
    pub(super) fn report_sample(&mut self, at: ClusterTime, sample: Sample) {
        let earlier = ClusterTime::from_micros(at.as_micros().saturating_sub(1_000_000));
        let details = ReportDetails {
            sample: Some(sample),
            ..ReportDetails::default()
        };
        self.report(earlier, Summary::default(), details);
    }

    pub(super) fn report(&mut self, at: ClusterTime, summary: Summary, details: ReportDetails) {
        self.apply(at, |name| {
            let item = ReportItem {
                name,
                generation: None,
                permit: None,
                summary,
                reason: None,
                metadata: Metadata::new(),
                details: (details != ReportDetails::default()).then(|| Box::new(details)),
            };
            Command::Report(ReportBatch {
                session: None,
                items: vec![item],
            })
        });
    }

    fn try_apply(&mut self, at: ClusterTime, command: Command) -> Result<(), Refusal> {
        let batch = Batch {
            time: at,
            random: 0,
            commands: vec![command],
        };
        let answers = self.machine.apply(TERM, &batch);
        // The log keeps more events than a command causes.
        let events = self
            .machine
            .events_after(self.revision, MAX_EVENTS)
            .unwrap_or_default();
        self.revision = self.machine.revision();
        for event in events {
            if let Some(state) = event.new_state {
                self.state = state;
            }
            if event.kind == EventKind::CircuitOpened {
                self.openings.push((*event).clone());
            }
        }
        answers.into_iter().try_for_each(|answer| answer.map(drop))
    }
}
