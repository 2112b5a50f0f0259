//! Shared by the tests: a state machine, and a clock that fires timers like a leader without
//! delays.

use brama_core::command::query::CircuitStatus;
use brama_core::command::reply::{Admission, Answer, BatchReply, ItemReply, Reply};
use brama_core::command::{Configure, Due, PermitId, Register, ReportBatch, ReportItem, SessionStamp};
use brama_core::event::{DecidingRule, RuleKind};
use brama_core::limits::MAX_FIRE;
use brama_core::policy::{GlobalOptions, Policy};
use brama_core::report::Outcome;
use brama_core::{Batch, CircuitName, ClusterTime, Command, FeatureLevel, Machine, Metadata, Summary};

/// The term of all log entries.
pub(crate) const TERM: u64 = 7;
/// The time at which every test starts. Not zero, like the time of a real cluster.
pub(crate) const START: ClusterTime = ClusterTime::from_micros(1_700_000_000_000_000);

/// A state machine and its clock.
#[derive(Default)]
pub(crate) struct Driver {
    pub(crate) machine: Machine,
    /// Milliseconds since [`START`].
    pub(crate) ms: u64,
    /// The random number of the next log entries.
    pub(crate) random: u64,
}

impl Driver {
    pub(crate) fn new() -> Self {
        Self::default()
    }

    /// At the newest feature level.
    pub(crate) fn newest() -> Self {
        let mut driver = Self::new();
        driver.ok(Command::RaiseFeatureLevel {
            level: FeatureLevel::NEWEST,
        });
        driver
    }

    pub(crate) fn now(&self) -> ClusterTime {
        START.plus_ms(self.ms)
    }

    /// Applies one command in its own log entry.
    pub(crate) fn apply(&mut self, command: Command) -> Answer {
        let batch = Batch {
            time: self.now(),
            commands: vec![command],
            random: self.random,
        };
        let mut answers = self.machine.apply(TERM, &batch);
        assert_eq!(answers.len(), 1, "one answer for each command");
        answers.remove(0)
    }

    /// Applies one command that must succeed.
    pub(crate) fn ok(&mut self, command: Command) -> Reply {
        self.apply(command).unwrap()
    }

    /// Advances the clock without firing timers.
    pub(crate) fn advance(&mut self, ms: u64) {
        self.ms += ms;
    }

    /// Fires timers until none is due. Returns them.
    pub(crate) fn fire_due(&mut self) -> Vec<Due> {
        let mut all = Vec::new();
        loop {
            let due = self.machine.due(self.now(), MAX_FIRE);
            if due.is_empty() {
                return all;
            }
            assert!(all.len() < 1_000_000, "fired timers stay due");
            all.extend(&due);
            self.ok(Command::Fire { term: TERM, due });
        }
    }

    /// Advances the clock, and fires each timer at its deadline.
    pub(crate) fn run(&mut self, ms: u64) {
        let end = self.now().plus_ms(ms);
        while let Some(next) = self.machine.next_due().filter(|next| *next <= end) {
            self.ms += self.now().ms_until(next);
            self.fire_due();
        }
        self.ms += self.now().ms_until(end);
    }

    pub(crate) fn status(&self, circuit: &str) -> CircuitStatus {
        self.machine.status(&name(circuit)).unwrap()
    }

    /// Reports outcomes without a generation.
    pub(crate) fn outcomes(&mut self, circuit: &str, outcomes: &str) -> ItemReply {
        self.report(item(circuit, outcomes))
    }

    pub(crate) fn report(&mut self, item: ReportItem) -> ItemReply {
        match self.ok(Command::Report(ReportBatch {
            items: vec![item],
            ..ReportBatch::default()
        })) {
            Reply::Reported(BatchReply { items, .. }) => items[0],
            other => panic!("a report was answered with {other:?}"),
        }
    }

    pub(crate) fn acquire(&mut self, circuit: &str, permit: u128) -> Admission {
        match self.ok(acquire(circuit, permit)) {
            Reply::Admission(admission) => admission,
            other => panic!("acquire was answered with {other:?}"),
        }
    }

    /// The names of all events in the log.
    pub(crate) fn event_names(&self) -> Vec<&'static str> {
        let events = self
            .machine
            .events_after(self.machine.oldest_revision() - 1, usize::MAX);
        events.unwrap().iter().map(|event| event.kind.name()).collect()
    }
}

/// Parses `identifier` or `scope/identifier`.
pub(crate) fn name(text: &str) -> CircuitName {
    match text.split_once('/') {
        Some((scope, identifier)) => CircuitName::new(Some(scope), identifier).unwrap(),
        None => CircuitName::new(None, text).unwrap(),
    }
}

/// Parses outcomes: `S` for success, `F` for failure, `I` for ignored.
pub(crate) fn outcomes(text: &str) -> Vec<Outcome> {
    let outcome = |letter| match letter {
        'S' => Outcome::Success,
        'F' => Outcome::Failure,
        'I' => Outcome::Ignored,
        other => panic!("unknown outcome {other}"),
    };
    text.chars().map(outcome).collect()
}

pub(crate) fn item(circuit: &str, text: &str) -> ReportItem {
    ReportItem {
        name: name(circuit),
        generation: None,
        permit: None,
        summary: Summary::of_all(outcomes(text)),
        reason: None,
        metadata: Metadata::new(),
        details: None,
    }
}

pub(crate) fn register(circuit: &str, policy: Policy) -> Command {
    Command::Register(Box::new(Register {
        policy,
        ..Register::new(name(circuit))
    }))
}

pub(crate) fn configure(circuit: Option<&str>, set: Policy) -> Command {
    Command::Configure(Box::new(Configure {
        name: circuit.map(name),
        set,
        ..Configure::default()
    }))
}

pub(crate) fn configure_global(global: GlobalOptions) -> Command {
    Command::Configure(Box::new(Configure {
        global,
        ..Configure::default()
    }))
}

pub(crate) fn acquire(circuit: &str, permit: u128) -> Command {
    Command::Acquire {
        name: name(circuit),
        permit: PermitId(permit),
        session: None,
    }
}

pub(crate) fn open(circuit: &str) -> Command {
    Command::Open {
        name: name(circuit),
        expiry: None,
        reason: None,
        caller: Default::default(),
    }
}

pub(crate) fn close(circuit: &str) -> Command {
    Command::Close {
        name: name(circuit),
        reason: None,
        caller: Default::default(),
    }
}

pub(crate) fn reset(circuit: &str) -> Command {
    Command::Reset {
        name: name(circuit),
        reason: None,
        caller: Default::default(),
    }
}

pub(crate) fn unregister(circuit: &str) -> Command {
    Command::Unregister {
        name: name(circuit),
        reason: None,
        caller: Default::default(),
    }
}

pub(crate) fn session_report(id: u128, sequence: u64, items: Vec<ReportItem>) -> Command {
    Command::Report(ReportBatch {
        session: Some(SessionStamp { id, sequence }),
        items,
        ..ReportBatch::default()
    })
}

/// The built-in rule, for a decision.
pub(crate) fn five_failures() -> DecidingRule {
    DecidingRule {
        kind: RuleKind::MaxAttempts,
        class: None,
        figure: 5.0,
        threshold: 5.0,
        calls: 0,
    }
}
