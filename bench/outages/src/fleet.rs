//! Brama in simulated time: the real state machine and the real views, between models of the
//! [clients](client) and of the [nodes](node). The models follow docs/reference/protocol.md.
//!
//! The policy gets the expiry of the scenario.

mod client;
mod node;

use brama_core::command::{Bootstrap, Caller, IfExists, PermitId, Register, ReportBatch};
use brama_core::event::{EventKind, EventSubkind};
use brama_core::limits::MAX_FIRE;
use brama_core::machine::CircuitHealth;
use brama_core::policy::{Expiry, Policy};
use brama_core::reply::{Admission, Answer, Reply};
use brama_core::{Batch, CircuitName, ClusterTime, Command, FeatureLevel, Machine, Metadata};
use brama_proto::v1;
use brama_proto::view::{self, RAISE_SHARE_AFTER_MS};
use rand::Rng;

use self::client::{Client, Ticket};
use self::node::Node;
use crate::scenario::Scenario;
use crate::simulation::{self, Clock, Guard};
use crate::world::{Ending, Request, World};

const NODES: usize = 3;
const TERM: u64 = 1;
/// The mean time until a request is applied, and until an answer or a view has arrived.
const LATENCY: f64 = 0.004;
/// The time between two updates of the shares.
const TICK: f64 = 0.25;

/// What the cluster has decided in a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Decisions {
    /// How often the closed circuit has opened.
    pub openings: u32,
    /// How often the circuit has half-opened.
    pub half_openings: u32,
    /// The permits that it has granted.
    pub probes: u32,
    /// The pauses of stopped clients.
    pub pauses: u32,
    /// How often an adaptive circuit has begun to shed calls.
    pub sheddings: u32,
    /// All events of shedding.
    pub shedding_events: u32,
    /// The changes of the admitted share.
    pub shares: u32,
    /// The batches that clients have reported.
    pub reports: u32,
}

/// Runs a scenario on a cluster of this feature level.
pub fn run(scenario: &Scenario, seed: u64, level: FeatureLevel, policy: &Policy) -> (World, Decisions) {
    let (world, fleet) = simulation::run(scenario, seed, |clock| Fleet::start(level, policy, clock));
    (world, fleet.decisions)
}

enum Event {
    /// The time of a regular report of a client, unless that has changed.
    Regular(usize),
    /// A batch arrives at the node of its client.
    Report(usize, ReportBatch, bool),
    /// The reports that a node holds are due.
    Release(usize),
    /// The answer to a report arrives at a client.
    Reported(usize),
    /// A call of a client and a generation passes `slow_call_duration`.
    Slow(usize, u64),
    Acquire(Request),
    Acquired(Request, Option<Admission>),
    /// The views of a node arrive at its clients.
    Push(usize),
    Timer,
    CheckWait,
    Tick,
}

struct Fleet {
    machine: Machine,
    name: CircuitName,
    nodes: Vec<Node>,
    clients: Vec<Client>,
    /// The revision up to which the nodes have read the events.
    revision: u64,
    /// The deadline for which a [`Event::Timer`] is scheduled.
    timer_at: Option<ClusterTime>,
    /// The admitted share that the clients were told last.
    share: f64,
    decisions: Decisions,
}

impl Fleet {
    fn start(level: FeatureLevel, policy: &Policy, clock: &mut Clock<Self>) -> Self {
        let parameters = clock.world.scenario.parameters.clone();
        let name = CircuitName::new(None, "dependency").expect("a valid name");
        let mut fleet = Self {
            machine: Machine::new(),
            nodes: (0..NODES)
                .map(|node| {
                    Node::new(
                        (node..parameters.replicas).step_by(NODES).len(),
                        policy.adaptive == Some(true),
                    )
                })
                .collect(),
            clients: Vec::new(),
            revision: 0,
            timer_at: None,
            share: 1.0,
            decisions: Decisions::default(),
            name: name.clone(),
        };
        let bootstrap = Bootstrap {
            feature_level: level,
            ..Bootstrap::default()
        };
        let register = Register {
            name,
            policy: Policy {
                expiry: Some(Expiry::Ms((parameters.expiry * 1000.0) as u64)),
                ..policy.clone()
            },
            metadata: Metadata::new(),
            if_exists: IfExists::Refuse,
            knows_added_options: true,
            caller: Caller::default(),
            is_restricted: false,
        };
        fleet.apply(
            vec![
                Command::Bootstrap(bootstrap.into()),
                Command::Register(register.into()),
            ],
            clock,
        );
        let views: Vec<_> = (0..NODES).map(|node| fleet.view(node, clock.now)).collect();
        for index in 0..parameters.replicas {
            let node = index % NODES;
            let client = Client::new(index, &fleet.name, fleet.nodes[node].pace(), &views[node], clock);
            fleet.clients.push(client);
        }
        clock.after(TICK, Event::Tick);
        fleet
    }

    fn view(&self, node: usize, now: f64) -> v1::CircuitView {
        view::of_machine(
            &self.machine,
            &self.name,
            cluster_time(now),
            self.nodes[node].sampling(),
        )
    }

    /// Applies a log entry, and schedules what follows from it.
    fn apply(&mut self, commands: Vec<Command>, clock: &mut Clock<Self>) -> Vec<Answer> {
        let batch = Batch {
            time: cluster_time(clock.now),
            random: clock.dice.random(),
            commands,
        };
        let was_waiting = self.machine.waits_since(&self.name);
        let answers = self.machine.apply(TERM, &batch);
        assert!(answers.iter().all(Result::is_ok), "{answers:?}");
        let (mut changes_view, mut has_failures) = (false, false);
        for event in self.machine.kept_events_after(self.revision) {
            let decisions = &mut self.decisions;
            match (event.kind, event.subkind) {
                _ if event.is_report() => has_failures |= event.failure_count > 0,
                (_, Some(EventSubkind::ReporterSuspect)) => decisions.pauses += 1,
                (EventKind::ProbeGranted, _) => decisions.probes += 1,
                (kind, subkind) => {
                    changes_view = true;
                    decisions.sheddings += u32::from(subkind == Some(EventSubkind::SheddingStarted));
                    decisions.shedding_events += u32::from(
                        event
                            .details
                            .as_ref()
                            .is_some_and(|details| details.shedding.is_some()),
                    );
                    decisions.half_openings += u32::from(kind == EventKind::CircuitHalfOpened);
                    decisions.openings +=
                        u32::from(kind == EventKind::CircuitOpened && event.openings_in_a_row == 1);
                }
            }
        }
        self.revision = self.machine.revision();
        let shedding = self.machine.health(&self.name).and_then(CircuitHealth::shedding);
        let share = shedding.map_or(1.0, |shedding| shedding.share());
        if std::mem::replace(&mut self.share, share) != share {
            self.decisions.shares += 1;
            self.nodes.iter_mut().for_each(|node| node.sheds = share < 1.0);
            changes_view = true;
        }
        for node in 0..NODES {
            if changes_view || (has_failures && self.nodes[node].sampling().is_none()) {
                self.push(node, clock);
            }
        }
        if self.machine.waits_since(&self.name) != was_waiting {
            clock.after(0.0, Event::CheckWait);
            clock.after(RAISE_SHARE_AFTER_MS as f64 / 1000.0, Event::CheckWait);
        }
        if let Some(due) = self
            .machine
            .next_due()
            .filter(|due| self.timer_at.is_none_or(|at| *due < at))
        {
            self.timer_at = Some(due);
            let delay = due.since(batch.time).as_secs_f64() + latency(clock);
            clock.after(delay, Event::Timer);
        }
        answers
    }

    fn push(&mut self, node: usize, clock: &mut Clock<Self>) {
        if !std::mem::replace(&mut self.nodes[node].is_pushing, true) {
            let delay = latency(clock);
            clock.after(delay, Event::Push(node));
        }
    }

    /// Proposes the reports that a node holds.
    fn release(&mut self, node: usize, clock: &mut Clock<Self>) {
        let (clients, mut batches): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.nodes[node].held).into_iter().unzip();
        if !self.machine.feature_level().has_fleet_rules() {
            for batch in &mut batches {
                self.machine.extend_certain_runs(&mut batch.items);
            }
        }
        self.apply(batches.into_iter().map(Command::Report).collect(), clock);
        for client in clients {
            let delay = latency(clock);
            clock.after(delay, Event::Reported(client));
        }
    }

    /// The view in the answer to a report. `None`: the client has it.
    fn answered_view(&self, index: usize, now: f64) -> Option<v1::CircuitView> {
        let (client, time) = (&self.clients[index], cluster_time(now));
        let suspension = self.machine.suspension(&self.name, &[client.session], time);
        let generation = self.machine.available(&self.name, time)?.generation;
        if suspension.is_none() && generation == client.generation() && !client.has_suspension {
            return None;
        }
        let mut view = self.view(index % NODES, now);
        if let Some(suspension) = suspension {
            view::suspend(&mut view, &suspension, true, time);
        }
        Some(view)
    }

    /// `None`: the node has refused the permit by its own state.
    fn acquire(&mut self, client: usize, clock: &mut Clock<Self>) -> Option<Admission> {
        let (name, session) = (self.name.clone(), Some(self.clients[client].session));
        let availability = self
            .machine
            .available_to(&name, session, cluster_time(clock.now))?;
        if !availability.available {
            return None;
        }
        let permit = PermitId(clock.dice.random());
        match self
            .apply(
                vec![Command::Acquire {
                    name,
                    permit,
                    session,
                }],
                clock,
            )
            .pop()
        {
            Some(Ok(Reply::Admission(admission))) => Some(admission),
            other => panic!("{other:?}"),
        }
    }
}

impl Guard for Fleet {
    type Ticket = Ticket;
    type Event = Event;

    fn ask(&mut self, request: Request, clock: &mut Clock<Self>) {
        self.clients[request.replica].ask(request, clock);
    }

    fn end(&mut self, replica: usize, ticket: Ticket, ending: Ending, clock: &mut Clock<Self>) {
        self.clients[replica].end(ticket, ending == Ending::Success, clock);
    }

    fn handle(&mut self, event: Event, clock: &mut Clock<Self>) {
        let now = clock.now;
        match event {
            Event::Regular(client) => self.clients[client].on_regular(clock),
            Event::Report(client, batch, can_wait) => {
                let node = client % NODES;
                let picks = self.clients[client].picks();
                self.decisions.reports += 1;
                match self.nodes[node].hold(client, batch, can_wait, picks, now) {
                    Some(0.0) => self.release(node, clock),
                    Some(delay) => clock.after(delay, Event::Release(node)),
                    None => {}
                }
            }
            Event::Release(node) if self.nodes[node].held.is_empty() => {}
            Event::Release(node) => self.release(node, clock),
            Event::Reported(client) => {
                let view = self.answered_view(client, now);
                self.clients[client].on_reported(view.as_ref(), clock);
            }
            Event::Slow(client, generation) => self.clients[client].on_slow(generation),
            Event::Acquire(request) => {
                let (admission, delay) = (self.acquire(request.replica, clock), latency(clock));
                clock.after(delay, Event::Acquired(request, admission));
            }
            Event::Acquired(request, admission) => {
                self.clients[request.replica].on_acquired(request, admission, clock)
            }
            Event::Push(node) => {
                self.nodes[node].is_pushing = false;
                let view = self.view(node, now);
                for client in self.clients.iter_mut().skip(node).step_by(NODES) {
                    client.on_pushed(&view, clock);
                }
            }
            Event::Timer => {
                self.timer_at = None;
                let due = self.machine.due(cluster_time(now), MAX_FIRE);
                let fire = (!due.is_empty()).then_some(Command::Fire { term: TERM, due });
                self.apply(fire.into_iter().collect(), clock);
            }
            Event::CheckWait => {
                let since = self.machine.waits_since(&self.name);
                let raises =
                    since.is_some_and(|since| since.ms_until(cluster_time(now)) >= RAISE_SHARE_AFTER_MS);
                for node in 0..NODES {
                    if std::mem::replace(&mut self.nodes[node].is_share_raised, raises) != raises {
                        self.push(node, clock);
                    }
                }
            }
            Event::Tick => {
                for node in 0..NODES {
                    if self.nodes[node].update_share(now) {
                        self.push(node, clock);
                    }
                }
                clock.after(TICK, Event::Tick);
            }
        }
    }
}

fn cluster_time(now: f64) -> ClusterTime {
    ClusterTime::from_micros(1_700_000_000_000_000 + (now * 1e6) as u64)
}

fn latency(clock: &mut Clock<Fleet>) -> f64 {
    LATENCY * clock.dice.random_range(0.5..1.5)
}
