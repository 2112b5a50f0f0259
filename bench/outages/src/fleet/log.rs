//! The model of Raft: one state machine, which all nodes see change at the same time.
//! Each node has a controller of its own, as in `brama_node::tasks::controller`.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use brama_controller::{Controller, Explained};
use brama_core::command::reply::Reply;
use brama_core::command::{Bootstrap, Register};
use brama_core::controller::decision::Decision;
use brama_core::limits::MAX_FIRE;
use brama_core::{Batch, ClusterTime, Command, Machine};
use brama_sync::LocalState;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::aftermath::{self, Logged};
use super::network::{self, Alarm, CIRCUIT};
use super::{Event, Fleet, Journal, NODES, Setup};
use crate::simulation::Clock;

/// The mean time from a proposal until all nodes have applied it, unless they are busy.
const COMMIT_TIME: f64 = 0.003;
/// The default election timeouts of a node.
const ELECTION_TIME: std::ops::Range<f64> = 0.5..1.0;
/// The time after which a follower judges what is due, and drops its decisions.
const FOLLOW_TIME: f64 = 0.1;
/// The restarts of all nodes that are tried for each run with an incident.
const RESTARTS: usize = 2;

/// The state machine and the cluster time. Cheap to clone.
#[derive(Clone)]
pub(super) struct State(Rc<(RefCell<Machine>, Cell<ClusterTime>)>);

impl LocalState for State {
    fn read<T>(&self, read: impl FnOnce(&Machine) -> T) -> T {
        read(&self.0.0.borrow())
    }

    fn now(&self) -> ClusterTime {
        self.0.1.get()
    }

    fn nodes(&self) -> usize {
        NODES
    }
}

pub(super) struct Entry {
    /// The node that waits for the replies. `None`: the entry fires timers.
    proposer: Option<usize>,
    commands: Vec<Command>,
}

pub(super) struct Log {
    pub(super) journal: Journal,
    state: State,
    /// By node. `None`: the node is down.
    controllers: [Option<Controller>; NODES],
    /// The leader, or the winner of the election that runs.
    leader: usize,
    term: u64,
    /// See [`Setup::entry_time`].
    entry_time: Option<f64>,
    /// When busy nodes begin to write their last entry, in nanoseconds.
    written_at: u64,
    /// When the last election ends, and when the last entry is applied, in nanoseconds.
    elected_at: u64,
    applied_at: u64,
    /// Set during a stall: its start.
    stalled_at: Option<ClusterTime>,
    timer: Alarm,
    /// Whether an entry that fires timers is on its way.
    is_firing: bool,
    /// All entries. `None`: the run needs none.
    entries: Option<Vec<Logged>>,
    /// For each entry after which the circuit had an incident: its time in seconds, and the length
    /// of the log.
    during_incidents: Vec<(f64, usize)>,
}

impl Log {
    /// A cluster that has the circuit.
    pub(super) fn new(setup: &Setup, clock: &mut Clock<Fleet>) -> Self {
        let state = (
            RefCell::new(Machine::new()),
            Cell::new(network::cluster_time(clock)),
        );
        let mut log = Self {
            journal: Journal::default(),
            state: State(Rc::new(state)),
            controllers: [(); NODES].map(|()| Some(Controller::default())),
            leader: 0,
            term: 1,
            entry_time: setup.entry_time,
            written_at: 0,
            elected_at: 0,
            applied_at: 0,
            stalled_at: None,
            timer: Alarm::default(),
            is_firing: false,
            entries: setup.restarts_in_incidents.then(Vec::new),
            during_incidents: Vec::new(),
        };
        clock.after(FOLLOW_TIME, Event::Follow);
        let bootstrap = Bootstrap {
            feature_level: setup.level,
            ..Bootstrap::default()
        };
        let register = Register {
            policy: setup.policy.clone(),
            ..Register::new(CIRCUIT.clone())
        };
        let commands = vec![
            Command::Bootstrap(bootstrap.into()),
            Command::Register(register.into()),
        ];
        log.apply(
            Entry {
                proposer: None,
                commands,
            },
            clock,
        );
        log
    }

    pub(super) fn state(&self) -> State {
        self.state.clone()
    }

    pub(super) fn set_time(&self, clock: &Clock<Fleet>) {
        self.state.0.1.set(network::cluster_time(clock));
    }

    pub(super) fn has_leader(&self, clock: &Clock<Fleet>) -> bool {
        clock.nanos() >= self.elected_at
    }

    pub(super) fn leader(&self) -> usize {
        self.leader
    }

    /// Ends the run.
    pub(super) fn into_journal(self, seed: u64) -> Journal {
        let id = self.state.read(|machine| machine.circuit_id(&CIRCUIT));
        let limits = |controller: &&Controller| id.is_some_and(|id| controller.limits_calls(id));
        let mut journal = self.journal;
        journal.limiting_nodes = self.controllers.iter().flatten().filter(limits).count();
        if let Some(entries) = self.entries.filter(|_| !self.during_incidents.is_empty()) {
            let dice = &mut SmallRng::seed_from_u64(seed);
            for _ in 0..RESTARTS {
                let (at, length) = self.during_incidents[dice.random_range(0..self.during_incidents.len())];
                (journal.restarts).push((at, aftermath::broken_rule(&entries[..length], dice)));
            }
        }
        journal
    }

    /// A node starts again. Its controller knows nothing of the reports so far.
    pub(super) fn add(&mut self, node: usize) {
        let mut controller = Controller::default();
        self.state.read(|machine| controller.skip(machine));
        self.controllers[node] = Some(controller);
    }

    /// A node stops. If it has led, the next term begins, and new entries wait for its leader.
    pub(super) fn remove(&mut self, node: usize, clock: &mut Clock<Fleet>) {
        self.controllers[node] = None;
        if node != self.leader {
            return;
        }
        while self.controllers[self.leader].is_none() {
            self.leader = clock.dice.random_range(0..NODES);
        }
        self.term += 1;
        self.elected_at = clock.nanos() + (1e9 * clock.dice.random_range(ELECTION_TIME)) as u64;
        self.await_timers(clock);
    }

    /// No entry is applied for this time. Those that were on their way are lost.
    pub(super) fn stall(&mut self, seconds: f64, is_restart: bool, clock: &Clock<Fleet>) {
        self.stalled_at = Some(self.state.now());
        self.elected_at = clock.nanos() + (1e9 * seconds) as u64;
        (self.term, self.is_firing) = (self.term + 1, false);
        if is_restart {
            (0..NODES).for_each(|node| self.add(node));
        }
    }

    /// Applies the first entry after a stall. The model has no entries that only carry the time, so
    /// it states the start of the stall itself.
    pub(super) fn resume(&mut self, clock: &mut Clock<Fleet>) {
        let is_recorded = self
            .state
            .read(|machine| machine.resumption(self.state.now(), true).is_some());
        let since = self.stalled_at.take().filter(|_| is_recorded);
        let entry = Entry {
            proposer: None,
            commands: Vec::from_iter(since.map(|since| Command::Resume { since })),
        };
        self.apply(entry, clock);
    }

    pub(super) fn is_stalled(&self) -> bool {
        self.stalled_at.is_some()
    }

    /// Entries are applied in the order in which they are proposed.
    pub(super) fn propose(
        &mut self,
        proposer: Option<usize>,
        commands: Vec<Command>,
        clock: &mut Clock<Fleet>,
    ) {
        let election = self.elected_at.saturating_sub(clock.nanos());
        match self.entry_time {
            None => {
                self.applied_at = self
                    .applied_at
                    .max(network::after_about(COMMIT_TIME, clock) + election);
            }
            // The proposal joins those that wait, so no controller sees the state between them.
            Some(_) if clock.nanos() + election < self.written_at => {}
            Some(seconds) => {
                self.written_at = self.applied_at.max(clock.nanos() + election);
                self.applied_at = self.written_at + (network::after_about(seconds, clock) - clock.nanos());
            }
        }
        clock.at_nanos(self.applied_at, Event::Commit(Entry { proposer, commands }));
    }

    /// Returns the proposer of the entry, and a reply for each of its commands.
    pub(super) fn apply(&mut self, entry: Entry, clock: &mut Clock<Fleet>) -> (Option<usize>, Vec<Reply>) {
        let batch = Batch {
            time: self.state.now(),
            random: clock.dice.random(),
            commands: entry.commands,
        };
        let answers = self.state.0.0.borrow_mut().apply(self.term, &batch);
        let replies = answers.into_iter().collect::<Result<_, _>>();
        self.state.read(|machine| {
            self.journal.follow(machine, clock.now);
            self.controllers
                .iter_mut()
                .flatten()
                .for_each(|controller| controller.follow(machine));
        });
        if let Some(entries) = &mut self.entries {
            entries.push((self.term, batch));
            if (self.journal.incidents.last()).is_some_and(|last| last.end.is_infinite()) {
                self.during_incidents.push((clock.now, entries.len()));
            }
        }
        self.is_firing &= entry.proposer.is_some();
        self.await_timers(clock);
        (
            entry.proposer,
            replies.expect("the state machine refuses no command of a client"),
        )
    }

    /// The decisions that the controller of a node finds due.
    pub(super) fn decisions(&mut self, node: usize) -> Vec<Explained> {
        let decide = |machine: &Machine| {
            let (controller, id) = (self.controllers[node].as_mut()?, machine.circuit_id(&CIRCUIT)?);
            Some(controller.decide(machine, id, self.state.now()))
        };
        self.state.read(decide).unwrap_or_default()
    }

    /// Lets the followers judge what is due. Nobody applies their decisions.
    pub(super) fn follow(&mut self, clock: &mut Clock<Fleet>) {
        let leader = self.leader;
        for node in (0..NODES).filter(|node| *node != leader) {
            self.decisions(node);
        }
        if self.has_leader(clock) && !self.is_stalled() {
            self.remember();
        }
        clock.after(FOLLOW_TIME, Event::Follow);
    }

    /// Stores what the leader's controller has measured. No client sees that entry, so the model
    /// gives it no delay.
    fn remember(&mut self) {
        let (Some(controller), time) = (&mut self.controllers[self.leader], self.state.now()) else {
            return;
        };
        let updates = self.state.read(|machine| controller.review(machine, time));
        for Explained { decision, .. } in updates {
            let batch = Batch {
                time,
                random: 0,
                commands: vec![Command::Decide {
                    term: self.term,
                    decisions: vec![decision],
                }],
            };
            self.state.0.0.borrow_mut().apply(self.term, &batch);
            if let Some(entries) = &mut self.entries {
                entries.push((self.term, batch));
            }
        }
    }

    /// Proposes the decisions and the timers that are due, as `brama_node::tasks::timers` does.
    pub(super) fn fire_timers(&mut self, clock: &mut Clock<Fleet>) {
        if !self.has_leader(clock) {
            return self.timer.set(self.elected_at, Event::Timer, clock);
        } else if self.is_firing || self.is_stalled() {
            return;
        }
        let term = self.term;
        let decide = |part: &[Decision]| Command::Decide {
            term,
            decisions: part.to_vec(),
        };
        let explained = self.decisions(self.leader);
        let decisions: Vec<_> = explained
            .iter()
            .map(|explained| explained.decision.clone())
            .collect();
        explained
            .iter()
            .for_each(|explained| self.journal.explain(explained, clock.now));
        let mut commands: Vec<_> = decisions.chunks(MAX_FIRE).map(decide).collect();
        let due = self.state.read(|machine| machine.due(self.state.now(), MAX_FIRE));
        commands.extend((!due.is_empty()).then_some(Command::Fire { term, due }));
        if commands.is_empty() {
            self.await_timers(clock);
        } else {
            self.is_firing = true;
            self.propose(None, commands, clock);
        }
    }

    fn await_timers(&mut self, clock: &mut Clock<Fleet>) {
        let of_controller = self.controllers[self.leader]
            .as_ref()
            .and_then(Controller::next_due);
        let deadlines = [self.state.read(Machine::next_due), of_controller];
        if let Some(due) = deadlines.into_iter().flatten().min().filter(|_| !self.is_firing) {
            let nanos = network::nanos(network::instant(clock) + due.since(self.state.now()));
            self.timer.set(nanos, Event::Timer, clock);
        }
    }
}
