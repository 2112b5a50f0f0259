//! Brama in simulated time, with the code of the product for all decisions.
//!
//! ```text
//!  process ◄── network ──► server ◄──► log
//!  Gate                    FleetLogic  Machine
//!  ReportSchedule          Group
//!                          Controller
//! ```
//!
//! The first row has the models, which stand for tasks, connections and Raft. Below each are the
//! parts of the product that it runs.

mod aftermath;
mod journal;
mod log;
mod network;
mod nonsense;
mod process;
mod server;

use std::ops::Range;

use brama_core::FeatureLevel;
use brama_core::policy::{Expiry, Policy};
use brama_proto::v1;
use rand::RngExt;

pub use self::journal::{Decisions, Journal, Note};
use self::log::{Entry, Log};
use self::network::{Request as SyncRequest, Response};
pub use self::nonsense::Nonsense;
use self::process::Process;
use self::server::Server;
use crate::scenario::Scenario;
use crate::simulation::{self, Clock, Ending, Guard, Load, Request};
use crate::world::World;

const NODES: usize = 3;
/// The seconds after which a client without a node decides alone.
const UNREACHABLE_AFTER: f64 = 3.0;
/// The most seconds that a client needs to find a node after a stall.
const RECONNECT_TIME: f64 = 2.0;

/// The cluster and the processes of a run.
#[derive(Clone, Debug)]
pub struct Setup {
    /// The feature level of the cluster.
    pub level: FeatureLevel,
    /// Set if the nodes are busy: the mean seconds of a log entry. The proposals of that time share
    /// the next one.
    pub entry_time: Option<f64>,
    /// The policy of the circuit.
    pub policy: Policy,
    /// When each process takes requests, in seconds. It ends when its last call has ended.
    pub lives: Vec<Range<f64>>,
    /// When the node of the leader is killed, in seconds. It stays down.
    pub leader_dies_at: Option<f64>,
    /// Whether the clients state no times and obey only a share.
    pub is_share_only: bool,
    /// When a random node is down, in seconds. It returns with an empty controller. The time must
    /// outlast an election, and end before the leader is killed.
    pub restart: Option<Range<f64>>,
    /// When the whole cluster takes no writes. It excludes the other faults of the cluster.
    pub stall: Option<Stall>,
    /// What is wrong in the reports of the first process.
    pub nonsense: Option<Nonsense>,
    /// Whether the run keeps its log, to restart all nodes from it during its incidents.
    pub restarts_in_incidents: bool,
    /// The service of each process. Further processes state none.
    pub services: Vec<String>,
    /// So many of the first processes report a stream only at its end, like clients of 0.14.
    pub old_clients: usize,
}

/// A time in which no node answers.
#[derive(Clone, Debug)]
pub struct Stall {
    /// In seconds.
    pub time: Range<f64>,
    /// Whether the nodes return with empty controllers.
    pub is_restart: bool,
}

impl Setup {
    /// A cluster of the newest level without faults, and processes that never end.
    pub fn new(policy: Policy, processes: usize) -> Self {
        Self {
            level: FeatureLevel::NEWEST,
            entry_time: None,
            policy,
            lives: vec![0.0..f64::INFINITY; processes],
            leader_dies_at: None,
            is_share_only: false,
            restart: None,
            stall: None,
            nonsense: None,
            restarts_in_incidents: false,
            services: Vec::new(),
            old_clients: 0,
        }
    }
}

/// Runs a scenario on a cluster of this feature level. The policy gets the expiry of the scenario.
pub fn run(scenario: &Scenario, seed: u64, level: FeatureLevel, policy: &Policy) -> (World, Decisions) {
    let expiry = Expiry::Ms((scenario.parameters.expiry * 1000.0) as u64);
    run_exactly(scenario, seed, level, policy.clone().expiry(expiry))
}

/// As [`run`], but the policy stays as it is. Without an expiry, a fleet has short open periods.
pub fn run_exactly(
    scenario: &Scenario,
    seed: u64,
    level: FeatureLevel,
    policy: Policy,
) -> (World, Decisions) {
    let setup = Setup {
        level,
        entry_time: scenario.parameters.entry_time,
        is_share_only: scenario.parameters.share_only,
        ..Setup::new(policy, scenario.parameters.replicas)
    };
    let mut world = World::new(scenario.clone(), seed);
    let journal = simulate(&mut world, seed, &setup);
    (world, journal.decisions)
}

/// Sends a load through Brama.
pub fn simulate(load: &mut dyn Load, seed: u64, setup: &Setup) -> Journal {
    simulation::run(load, seed, |clock| Fleet::start(setup, clock))
        .log
        .into_journal(seed)
}

/// Each number is that of a node or of a process, as the name of the event says.
enum Event {
    /// A request arrives at a node.
    Request(usize, Box<SyncRequest>),
    /// A process opens a stream at a node.
    Watch {
        node: usize,
        process: usize,
    },
    /// A process that has ended closes its stream at a node.
    Leave {
        node: usize,
        process: usize,
    },
    /// The stream of a process may have a heartbeat.
    Heartbeat {
        node: usize,
        process: usize,
    },
    /// The delayed reports or answers of a node may be due.
    Release(usize),
    Tick(usize),
    FastTick(usize),

    Commit(Entry),
    /// A timer of the state machine may be due.
    Timer,
    /// The controllers of the followers judge what is due.
    Follow,
    KillLeader,
    Kill(usize),
    Restart(usize),
    Stall(Stall),
    /// The processes have had no node for [`UNREACHABLE_AFTER`].
    Offline,
    Resume,

    /// A process begins.
    Start(usize),
    /// A deadline of a process may have come.
    Wake(usize),
    /// A response arrives at a process.
    Response(usize, Box<Response>),
    /// A message of its stream arrives at a process.
    Message(usize, Box<v1::SyncResponse>),
    /// A process learns that its node is dead.
    Broken(usize),
}

struct Fleet {
    log: Log,
    /// `None`: the node is dead.
    servers: Vec<Option<Server>>,
    processes: Vec<Process>,
}

impl Fleet {
    fn start(setup: &Setup, clock: &mut Clock<Self>) -> Self {
        let log = Log::new(setup, clock);
        let start_server = |node| Some(Server::new(node, log.state(), clock));
        let servers = (0..NODES).map(start_server).collect();
        let mut fleet = Self {
            log,
            servers,
            processes: Vec::new(),
        };
        for (index, life) in setup.lives.iter().enumerate() {
            let mut process = Process::new(index, life.end, clock);
            process.is_share_only = setup.is_share_only;
            process.sees_items = index >= setup.old_clients;
            process.nonsense = setup.nonsense.filter(|_| index == 0);
            process.service = setup.services.get(index).cloned();
            fleet.log.journal.add_session(process.session(), index);
            fleet.processes.push(process);
            clock.after(life.start, Event::Start(index));
        }
        if let Some(at) = setup.leader_dies_at {
            clock.after(at, Event::KillLeader);
        }
        if let Some(down) = &setup.restart {
            let node = clock.dice.random_range(0..NODES);
            clock.after(down.start, Event::Kill(node));
            clock.after(down.end, Event::Restart(node));
        }
        if let Some(stall) = &setup.stall {
            clock.after(stall.time.start, Event::Stall(stall.clone()));
        }
        fleet
    }

    /// Gives an event to a node, unless that is dead.
    fn serve(
        &mut self,
        node: usize,
        clock: &mut Clock<Self>,
        work: impl FnOnce(&mut Server, &mut Clock<Self>),
    ) {
        if let Some(server) = &mut self.servers[node] {
            work(server, clock);
            server.finish(&mut self.log, clock);
        }
    }

    fn commit(&mut self, entry: Entry, clock: &mut Clock<Self>) {
        let (proposer, answers) = self.log.apply(entry, clock);
        for node in 0..NODES {
            self.serve(node, clock, |server, clock| server.on_applied(clock));
        }
        if let Some(node) = proposer {
            self.serve(node, clock, |server, clock| server.on_answers(answers, clock));
        }
    }

    fn kill(&mut self, node: usize, clock: &mut Clock<Self>) {
        self.servers[node] = None;
        self.log.remove(node, clock);
        for (index, process) in self.processes.iter().enumerate() {
            if process.node() == Some(node) {
                network::send(Event::Broken(index), clock);
            }
        }
    }

    fn stall(&mut self, stall: &Stall, clock: &mut Clock<Self>) {
        let seconds = stall.time.end - stall.time.start;
        self.servers.fill_with(|| None);
        self.log.stall(seconds, stall.is_restart, clock);
        self.processes.iter_mut().for_each(Process::lose_node);
        if seconds > UNREACHABLE_AFTER {
            clock.after(UNREACHABLE_AFTER, Event::Offline);
        }
        clock.after(seconds, Event::Resume);
    }

    fn resume(&mut self, clock: &mut Clock<Self>) {
        self.log.resume(clock);
        self.servers = (0..NODES)
            .map(|node| Some(Server::new(node, self.log.state(), clock)))
            .collect();
        for (index, _) in self
            .processes
            .iter()
            .enumerate()
            .filter(|(_, process)| process.has_started())
        {
            let seconds = clock.dice.random_range(0.0..RECONNECT_TIME);
            clock.after(seconds, Event::Broken(index));
        }
    }

    /// Clients try the nodes in a random order. `None`: the cluster stalls.
    fn live_node(&self, clock: &mut Clock<Self>) -> Option<usize> {
        let live: Vec<_> = (0..NODES).filter(|node| self.servers[*node].is_some()).collect();
        (!live.is_empty()).then(|| live[clock.dice.random_range(0..live.len())])
    }
}

impl Guard for Fleet {
    type Ticket = brama_client::admission::Ticket;
    type Event = Event;

    fn ask(&mut self, request: Request, clock: &mut Clock<Self>) {
        self.processes[request.replica].ask(request, clock);
    }

    fn item(&mut self, replica: usize, call: Self::Ticket, clock: &mut Clock<Self>) -> Self::Ticket {
        self.processes[replica].item(call, clock)
    }

    fn end(&mut self, replica: usize, call: Self::Ticket, ending: Ending, clock: &mut Clock<Self>) {
        self.processes[replica].end(call, ending, clock);
    }

    fn handle(&mut self, event: Event, clock: &mut Clock<Self>) {
        self.log.set_time(clock);
        match event {
            Event::Request(node, request) => {
                self.log.journal.decisions.requests += 1;
                self.serve(node, clock, |s, clock| s.on_request(*request, clock))
            }
            Event::Watch { node, process } => self.serve(node, clock, |s, clock| s.watch(process, clock)),
            Event::Leave { node, process } => self.serve(node, clock, |s, _| s.leave(process)),
            Event::Heartbeat { node, process } => {
                self.serve(node, clock, |s, clock| s.on_heartbeat(process, clock))
            }
            Event::Release(node) => self.serve(node, clock, |_, _| {}),
            Event::Tick(node) => {
                let has_quorum = self.log.has_leader(clock);
                self.serve(node, clock, |s, clock| s.tick(has_quorum, clock));
            }
            Event::FastTick(node) => self.serve(node, clock, |s, _| s.fast_tick()),
            Event::Commit(_) if self.log.is_stalled() => {}
            Event::Commit(entry) => self.commit(entry, clock),
            Event::Timer => self.log.fire_timers(clock),
            Event::Follow => self.log.follow(clock),
            Event::KillLeader => self.kill(self.log.leader(), clock),
            Event::Kill(node) => self.kill(node, clock),
            Event::Restart(node) => {
                self.log.add(node);
                self.servers[node] = Some(Server::new(node, self.log.state(), clock));
            }
            Event::Stall(stall) => self.stall(&stall, clock),
            Event::Offline => self
                .processes
                .iter_mut()
                .for_each(|process| process.go_offline(clock)),
            Event::Resume => self.resume(clock),
            Event::Start(process) | Event::Broken(process) => match self.live_node(clock) {
                Some(node) => self.processes[process].connect(node, clock),
                None => self.processes[process].start_offline(clock),
            },
            Event::Wake(process) => self.processes[process].on_wake(clock),
            Event::Response(process, response) => self.processes[process].on_response(*response, clock),
            Event::Message(process, message) => self.processes[process].on_message(*message, clock),
        }
    }
}
