//! A state machine that fires its timers, and nodes that record its events.

use std::path::Path;
use std::time::{Duration, Instant};

use brama_core::command::{Bootstrap, ClusterId, IfExists, PermitId, Register, ReportBatch, ReportItem};
use brama_core::limits::Limits;
use brama_core::policy::Policy;
use brama_core::report::Outcome;
use brama_core::status::state::StateName;
use brama_core::{Batch, CircuitName, ClusterTime, Command, FeatureLevel, Machine, Summary};
use brama_history::trial::{Answer, CurrentCircuit, Trial};
use brama_history::{CircuitRecords, History, Recorder, StoredHistory, Timeline, minute_of};

pub(crate) const CLUSTER: ClusterId = ClusterId(7);
/// 2026-12-17, 23:50.
pub(crate) const START: ClusterTime = ClusterTime::from_micros(1_797_551_400_000_000);
pub(crate) const KEEP: Duration = Duration::from_secs(14 * 24 * 3600);
const TERM: u64 = 1;

pub(crate) struct Cluster {
    pub(crate) machine: Machine,
    pub(crate) now: ClusterTime,
    pub(crate) timer_delay_ms: u64,
    permits: u128,
}

pub(crate) fn name(identifier: &str) -> CircuitName {
    CircuitName::new(None, identifier).expect("a name")
}

impl Cluster {
    pub(crate) fn new(max_events: u64) -> Self {
        Self::at_level(max_events, FeatureLevel::NEWEST)
    }

    pub(crate) fn at_level(max_events: u64, feature_level: FeatureLevel) -> Self {
        let mut cluster = Self {
            timer_delay_ms: 3,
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
            feature_level,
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
            policy: policy.clone(),
            if_exists: IfExists::Keep,
            ..Register::new(name(circuit))
        })));
    }

    /// Lets time pass, and fires each timer a moment after its deadline.
    pub(crate) fn pass(&mut self, ms: u64) {
        let end = self.now.plus_ms(ms);
        while let Some(next) = self
            .machine
            .next_due()
            .filter(|next| next.plus_ms(self.timer_delay_ms) <= end)
        {
            self.now = self.now.max(next.plus_ms(self.timer_delay_ms));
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
                    session: None,
                });
                (&outcomes[..1.min(outcomes.len())], Some(permit))
            }
        };
        if outcomes.is_empty() {
            return;
        }
        self.apply(Command::Report(ReportBatch {
            items: vec![ReportItem {
                generation: Some(status.generation),
                permit,
                ..ReportItem::new(name, Summary::of_all(outcomes.iter().copied()))
            }],
            ..ReportBatch::default()
        }));
    }

    /// Lets a node record what it has not seen yet.
    pub(crate) fn record(&self, node: &History) {
        node.record_audited(&self.machine.audited_after(node.audit_position(), usize::MAX))
            .expect("written");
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

    /// Everything about a circuit since the start, without files. The event log must have all
    /// events.
    pub(crate) fn timeline_in_memory(&self, circuit: &str) -> Timeline {
        let name = name(circuit);
        let mut recorder = Recorder::after(0);
        let events = self.machine.events_after(0, usize::MAX).expect("all events");
        let events = events.iter().filter(|event| event.name.as_ref() == Some(&name));
        let mut minutes: Vec<_> = events.filter_map(|event| recorder.add(event)).collect();
        minutes.extend(recorder.checkpoint());
        let mut stored = StoredHistory::default();
        for record in minutes {
            let minute = record.header.minute;
            stored.circuit.extend(record.circuits.into_iter().map(|circuit| {
                CircuitRecords {
                    key: circuit.key,
                    cells: vec![(minute, circuit.cell)],
                    events: circuit
                        .events
                        .into_iter()
                        .map(|(revision, event)| (minute, revision, event))
                        .collect(),
                }
            }));
        }
        Timeline::new(&stored, &name, (START, self.now), 0)
    }

    /// Tries a policy on all the time since the start.
    pub(crate) fn try_policy(&self, circuit: &str, policy: &Policy, timeline: &Timeline) -> Answer {
        let trial = Trial {
            current: &CurrentCircuit::of(&self.machine, &name(circuit)),
            policy,
            from: START,
            to: self.now,
            deadline: Instant::now() + Duration::from_secs(600),
        };
        trial.run(timeline).expect("a valid policy")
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
