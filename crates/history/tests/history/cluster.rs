//! A state machine that fires its timers, and nodes that record its events.

use std::path::Path;
use std::time::Duration;

use brama_core::command::{
    Bootstrap, Caller, ClusterId, IfExists, PermitId, Register, ReportBatch, ReportItem,
};
use brama_core::limits::Limits;
use brama_core::policy::Policy;
use brama_core::report::Outcome;
use brama_core::state::StateName;
use brama_core::{Batch, CircuitName, ClusterTime, Command, FeatureLevel, Machine, Metadata, Summary};
use brama_history::{CircuitRecords, History, StoredHistory, Timeline, minute_of};

pub(crate) const CLUSTER: ClusterId = ClusterId(7);
/// 2026-12-17, 23:50.
pub(crate) const START: ClusterTime = ClusterTime::from_micros(1_797_551_400_000_000);
pub(crate) const KEEP: Duration = Duration::from_secs(14 * 24 * 3600);
const TERM: u64 = 1;

pub(crate) struct Cluster {
    pub(crate) machine: Machine,
    pub(crate) now: ClusterTime,
    permits: u128,
}

pub(crate) fn name(identifier: &str) -> CircuitName {
    CircuitName::new(None, identifier).expect("a name")
}

impl Cluster {
    pub(crate) fn new(max_events: u64) -> Self {
        let mut cluster = Self {
            machine: Machine::new(),
            now: START,
            permits: 0,
        };
        cluster.apply(Command::Bootstrap(Box::new(Bootstrap {
            cluster_id: CLUSTER,
            limits: Limits {
                max_events,
                ..Limits::default()
            },
            feature_level: FeatureLevel::NEWEST,
            ..Bootstrap::default()
        })));
        cluster
    }

    pub(crate) fn apply(&mut self, command: Command) {
        let batch = Batch {
            time: self.now,
            random: 0,
            commands: vec![command],
        };
        for answer in self.machine.apply(TERM, &batch) {
            answer.expect("accepted");
        }
    }

    pub(crate) fn register(&mut self, circuit: &str, policy: &Policy) {
        self.apply(Command::Register(Box::new(Register {
            name: name(circuit),
            policy: policy.clone(),
            metadata: Metadata::new(),
            if_exists: IfExists::Keep,
            knows_added_options: true,
            caller: Caller::default(),
            is_restricted: false,
        })));
    }

    /// Lets time pass, and fires each timer a moment after its deadline.
    pub(crate) fn pass(&mut self, ms: u64) {
        let end = self.now.plus_ms(ms);
        while let Some(next) = self.machine.next_due().filter(|next| next.plus_ms(3) <= end) {
            self.now = self.now.max(next.plus_ms(3));
            let due = self.machine.due(self.now, 100);
            self.apply(Command::Fire { term: TERM, due });
        }
        self.now = end;
    }

    /// Reports outcomes as clients do: none while the circuit is open, and with a permit while it
    /// is half-open.
    pub(crate) fn report(&mut self, circuit: &str, outcomes: &[Outcome]) {
        let name = name(circuit);
        let status = self.machine.status(&name).expect("registered");
        let (outcomes, permit) = match status.state {
            StateName::Closed => (outcomes, None),
            StateName::Open => return,
            StateName::HalfOpen => {
                self.permits += 1;
                let permit = PermitId(self.permits);
                self.apply(Command::Acquire {
                    name: name.clone(),
                    permit,
                });
                (&outcomes[..1.min(outcomes.len())], Some(permit))
            }
        };
        if outcomes.is_empty() {
            return;
        }
        self.apply(Command::Report(ReportBatch {
            session: None,
            items: vec![ReportItem {
                name,
                generation: Some(status.generation),
                permit,
                summary: Summary::of_all(outcomes.iter().copied()),
                reason: None,
                metadata: Metadata::new(),
                details: None,
            }],
        }));
    }

    /// Lets a node record what it has not seen yet.
    pub(crate) fn record(&self, node: &History) {
        loop {
            match self.machine.events_after(node.position(), 100) {
                Ok(events) if events.is_empty() => break,
                Ok(events) => node.record(events.iter().map(|event| &**event)).expect("written"),
                Err(compacted) => node.skip_to(compacted.oldest - 1),
            }
        }
        node.advance(self.machine.time()).expect("written");
    }

    /// Everything about a circuit since the start.
    pub(crate) fn timeline(&self, node: &History, circuit: &str) -> Timeline {
        let stored = self.read(node, circuit);
        Timeline::new(
            &stored,
            &name(circuit),
            (START, self.now),
            self.machine.revision(),
        )
    }

    fn read(&self, node: &History, circuit: &str) -> StoredHistory {
        node.read(&name(circuit), minute_of(START), minute_of(self.now))
            .expect("read")
    }
}

pub(crate) fn open(folder: &Path) -> History {
    History::open(folder, CLUSTER).expect("a history")
}

/// Copies from `source` what `target` lacks. Returns the number of minutes.
pub(crate) fn copy(source: &History, target: &History, now: ClusterTime) -> u64 {
    let mut copied = 0;
    for (day, hour) in target.missing(&source.minutes(), now, KEEP) {
        let headers = source.headers(day, hour).expect("headers");
        let mut records: Vec<CircuitRecords> = Vec::new();
        source
            .read_hour(day, hour, &mut |found| records.push(found))
            .expect("records");
        let mut copying = target.copy(day, headers).expect("a copy");
        for found in records {
            copying.add(found).expect("added");
        }
        copied += target.finish_copy(copying).expect("finished");
    }
    copied
}
