//! Runs scripts, and checks general rules with each command.

use std::collections::BTreeMap;
use std::error::Error;

use brama_core::circuit::StateName;
use brama_core::circuit::circuit_counts::CircuitCounts;
use brama_core::command::query::{CircuitStatus, ListQuery};
use brama_core::command::{Bootstrap, Due};
use brama_core::format::snapshot::Frozen;
use brama_core::limits::MAX_FIRE;
use brama_core::status::condition::Condition;
use brama_core::status::mode::Mode;
use brama_core::{Batch, CircuitName, ClusterTime, Command, FeatureLevel, Machine};
use goldenscript::{Context, Runner};

use crate::golden::arguments::{Arguments, Result};
use crate::golden::{commands, show};
use crate::support::{START, TERM};

/// A state machine with its clock, and a replica.
///
/// For each command, it checks that
/// - a refused command changes nothing visible and creates no event,
/// - `apply` returns the same refusal as `precheck`,
/// - a replica that is restored from a snapshot before each command has the same answers and
///   hashes,
/// - the counts of circuits by state are correct,
/// - the conditions before the command, with those of its events, give the conditions after it.
pub(crate) struct Script {
    pub(crate) machine: Machine,
    replica: Machine,
    has_begun: bool,
    /// Milliseconds since [`START`].
    pub(crate) ms: u64,
    /// The random number of the next log entries.
    pub(crate) random: u64,
    /// The timers that were due at the command `remember`, for a leader that proposes them late.
    pub(crate) remembered: Vec<Due>,
    /// The last sequence number of each deciding client.
    pub(crate) sequences: BTreeMap<u128, u64>,
    /// The entries for the next `apply`.
    pub(crate) entries: Vec<brama_core::layers::entries::Entry>,
}

impl Runner for Script {
    type Command = goldenscript::Command;

    fn run(
        &mut self,
        command: &goldenscript::Command,
        _: &Context,
    ) -> std::result::Result<String, Box<dyn Error>> {
        let sets_level = matches!(command.name.as_str(), "bootstrap" | "raise_feature_level");
        if !std::mem::replace(&mut self.has_begun, true) && !sets_level {
            self.apply(Command::Bootstrap(Box::new(Bootstrap {
                feature_level: FeatureLevel::NEWEST,
                ..Bootstrap::default()
            })))?;
        }
        let mut arguments = Arguments(command.consume_args());
        let output = commands::run(self, &command.name, &mut arguments)?;
        arguments.end()?;
        Ok(output)
    }
}

impl Script {
    pub(crate) fn new() -> Self {
        Self {
            machine: Machine::new(),
            replica: Machine::new(),
            has_begun: false,
            ms: 0,
            random: 0,
            remembered: Vec::new(),
            sequences: BTreeMap::new(),
            entries: Vec::new(),
        }
    }

    pub(crate) fn now(&self) -> ClusterTime {
        START.plus_ms(self.ms)
    }

    /// Applies a command. Returns its answer and its events as text.
    pub(crate) fn apply(&mut self, command: Command) -> Result<String> {
        let before = self.visible();
        let seen = self.machine.revision();
        let conditions = self.conditions();
        let early = self.machine.precheck_at(&command, self.now());
        let batch = Batch {
            time: self.now(),
            commands: vec![command],
            random: self.random,
        };
        let answer = self.machine.apply(TERM, &batch).remove(0);
        if let Err(refusal) = &early {
            assert_eq!(
                answer.as_ref(),
                Err(refusal),
                "precheck refused a command that apply accepts"
            );
        }
        if answer.is_err() {
            assert!(self.visible() == before, "a refused command changed something");
        }
        self.replicate(&batch, &answer);
        self.check_counts();
        self.check_conditions(conditions, seen);
        let mut lines = Vec::new();
        let reply = show::reply(&answer?);
        if !reply.is_empty() {
            lines.push(reply);
        }
        // A very small log can drop events of the command at once.
        let from = seen.max(self.machine.oldest_revision() - 1);
        lines.extend(
            self.machine
                .events_after(from, usize::MAX)?
                .iter()
                .map(|event| show::event(event)),
        );
        Ok(lines.join("\n"))
    }

    fn replicate(&mut self, batch: &Batch, answer: &brama_core::command::reply::Answer) {
        let mut bytes = Vec::new();
        self.replica.freeze().write_to(&mut bytes).unwrap();
        self.replica = Machine::thaw(Frozen::read_from(&mut &bytes[..]).unwrap());
        assert_eq!(&self.replica.apply(TERM, batch).remove(0), answer);
        assert_eq!(self.replica.state_hash(), self.machine.state_hash());
        assert_eq!(self.replica.next_due(), self.machine.next_due());
        assert_eq!(
            self.replica.freeze().content_hash(),
            self.machine.freeze().content_hash()
        );
    }

    /// The replicated conditions, except for the healthy ones.
    fn conditions(&self) -> BTreeMap<CircuitName, Condition> {
        let now = self.machine.time();
        (self.machine.health_of_all())
            .map(|circuit| (circuit.name().clone(), circuit.condition(now, false).replicated()))
            .filter(|(_, condition)| *condition != Condition::Healthy)
            .collect()
    }

    fn check_conditions(&self, mut copy: BTreeMap<CircuitName, Condition>, revision: u64) {
        if self.machine.feature_level().records_all_conditions()
            && let Ok(events) = self.machine.events_after(revision, usize::MAX)
        {
            copy.extend(
                events
                    .iter()
                    .filter_map(|event| event.name.clone().zip(event.condition())),
            );
            copy.retain(|_, condition| *condition != Condition::Healthy);
            assert_eq!(copy, self.conditions());
        }
    }

    /// Compares the counts with the list of circuits, also for the replica and for a reader.
    fn check_counts(&self) {
        let everything = ListQuery {
            limit: usize::MAX,
            ..ListQuery::default()
        };
        let mut expected = CircuitCounts::default();
        for circuit in self.machine.list(&everything) {
            match circuit.state {
                StateName::Closed => expected.closed += 1,
                StateName::Open => expected.open += 1,
                StateName::HalfOpen => expected.half_open += 1,
            }
            let health = self.machine.health(&circuit.name).unwrap();
            expected.shedding += u64::from(health.admitted_share() < 1.0);
            let is_down = health.condition(ClusterTime::ZERO, false) == Condition::Down;
            assert!(is_down || circuit.mode.is_some() || circuit.state == StateName::Closed);
            expected.down += u64::from(is_down);
            expected.limited += u64::from(!is_down && circuit.mode.is_none() && health.shedding().is_some());
            expected.permits += u64::from(circuit.probes_in_flight);
            match circuit.mode() {
                Mode::ForcedOpen => expected.forced_open += 1,
                Mode::ForcedClosed => expected.forced_closed += 1,
                Mode::MetricsOnly => expected.metrics_only += 1,
                _ => {}
            }
        }
        assert_eq!(self.machine.circuit_counts(), expected);
        assert_eq!(self.replica.circuit_counts(), expected);
        assert_eq!(self.machine.freeze().reader().circuit_counts(), expected);
    }

    /// Fires timers until none is due, like a leader.
    pub(crate) fn tick(&mut self) -> Result<String> {
        let mut lines = Vec::new();
        for _ in 0..1000 {
            let due = self.machine.due(self.now(), MAX_FIRE);
            if due.is_empty() {
                return Ok(if lines.is_empty() {
                    "nothing".to_owned()
                } else {
                    lines.join("\n")
                });
            }
            let events = self.apply(Command::Fire { term: TERM, due })?;
            lines.extend(Some(events).filter(|events| !events.is_empty()));
        }
        Err("fired timers stay due".into())
    }

    /// Everything that a user can see.
    #[allow(clippy::type_complexity, reason = "only compared")]
    fn visible(&self) -> (Vec<CircuitStatus>, u64, u64, u64, Option<ClusterTime>, String) {
        let everything = ListQuery {
            limit: usize::MAX,
            ..ListQuery::default()
        };
        let machine = &self.machine;
        let configuration = format!(
            "{:?} {:?} {:?} {:?}",
            machine.profiles(),
            machine.global_config(),
            machine.defaults(),
            machine.limits()
        );
        (
            machine.list(&everything),
            machine.revision(),
            machine.oldest_revision(),
            machine.session_count(),
            machine.next_due(),
            configuration,
        )
    }
}
