//! One run, completely determined by its seed.
//!
//! 1. Starts a cluster with random settings.
//! 2. Clients work while faults begin and end.
//! 3. In half of the runs one node stays away, and the others must continue without it (G12).
//! 4. All faults end. Writes must resume in time (G12), an opening and a mode must end in time
//!    (G5), and all nodes must reach the same state (G1).
//! 5. The history of the clients is compared with the events of the cluster.

mod failover;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use brama_core::circuit::StateName;
use brama_core::command::query::CircuitStatus;
use brama_core::command::{Bootstrap, ReportBatch, ReportItem, SetMode};
use brama_core::event::{Cause, Event, EventKind};
use brama_core::limits::Limits;
use brama_core::policy::{Expiry, Policy};
use brama_core::report::Outcome;
use brama_core::status::mode::Mode;
use brama_core::{Command, FeatureLevel, Summary};
use brama_raft::{Options, Origin, Replica, Timing};
use brama_simulation::{Broken, Manual, Ms, Settings, judge};
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::clients::{COUNTED_CIRCUITS, Clients, DECIDED_CIRCUITS, INHERITING_CIRCUIT, name};
use crate::controls::NewProfile;
use crate::faults::{Faults, machine};
use crate::machine::{Clocks, Disk, End, Machine, NodeChannels, address};
use crate::network::Network;
use crate::sim::SimState;

/// The options of a run beside its seed.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SeedOptions {
    /// Whether disks confirm data that they have not written.
    pub(crate) lying_disks: bool,
    /// Whether the faults are those of [`failover`], with fast links and disks. An odd seed has
    /// five nodes then.
    pub(crate) failover: bool,
}

/// The result of a run.
pub(crate) struct RunResult {
    pub(crate) hash: u64,
    pub(crate) summary: String,
    /// The kinds of events in the run, with their numbers.
    pub(crate) seen: Vec<(&'static str, u64)>,
    pub(crate) broken: Vec<Broken>,
    pub(crate) end: Vec<String>,
}

const ELECTION_MAX_MS: Ms = 1000;
/// The maximum time without writes (G12).
const RESUMES_WITHIN_MS: Ms = 4 * ELECTION_MAX_MS;
/// How late an opening or a mode may end on a healthy cluster: 20 ms, plus the higher delays of
/// simulated disks and links.
const LATE_MS: Ms = 80;
/// How long the last opening and the last mode last.
const PERIOD_MS: Ms = 300;

/// Runs a seed.
pub(crate) fn run(seed: u64, seed_options: SeedOptions, folder: &Path, sim: Arc<SimState>) -> RunResult {
    let mut simulation = Simulation::new(seed, seed_options, folder, sim);
    simulation.run_phases(seed_options);
    simulation.outcome()
}

struct Simulation {
    sim: Arc<SimState>,
    network: Network,
    machines: Vec<Machine>,
    /// Whether each machine has had no contact with a quorum since its last start: see
    /// [`Simulation::look`].
    fresh: Vec<bool>,
    was_all_fresh: bool,
    clients: Clients,
    runtime: Runtime,
    began: Instant,
    working: Vec<JoinHandle<()>>,
    settings: Settings,
    faults: Option<Faults>,
    usual_flush_ms: u64,
    chaos_ms: Ms,
    knobs: String,
}

impl Simulation {
    fn new(seed: u64, seed_options: SeedOptions, folder: &Path, sim: Arc<SimState>) -> Self {
        let (has_five, usual, usual_flush_ms) = if seed_options.failover {
            (seed % 2 == 1, (0, 2), 3)
        } else {
            let usual = *sim.pick(&[(0, 2), (1, 5), (1, 20)]);
            (sim.chance(25), usual, *sim.pick(&[1, 3, 12]))
        };
        let members: u64 = if has_five { 5 } else { 3 };
        let network = Network::new(sim.clone(), usual);
        let node_channels = NodeChannels::default();
        let snapshot_every = *sim.pick(&[5, 20, 60, 200, 2000]);
        let keep_entries = *sim.pick(&[0, 3, 30, 300]);
        let limits = Limits {
            max_events: *sim.pick(&[60, 300, 3000]),
            ..Limits::default()
        };
        let compare_ms = sim.draw(500..=4000);
        let settings = Settings {
            max_probes: usize::try_from(sim.draw(1..=2)).unwrap(),
            probe_timeout_ms: sim.draw(100..=1200),
            expiry_ms: sim.draw(30..=900),
            inheriting: INHERITING_CIRCUIT,
        };
        let policy = Policy {
            max_attempts: Some(u32::try_from(sim.draw(1..=4)).unwrap()),
            expiry: Some(Expiry::Ms(settings.expiry_ms)),
            half_open_max_probes: Some(u32::try_from(settings.max_probes).unwrap()),
            half_open_successes: Some(u32::try_from(sim.draw(1..=3)).unwrap()),
            probe_timeout_ms: Some(settings.probe_timeout_ms),
            ..Policy::default()
        };
        let chaos_ms = sim.draw(4000..=14_000);
        let knobs = format!(
            "seed {seed}: {members} nodes, links {usual:?} ms, flush up to {usual_flush_ms} ms, snapshot every {snapshot_every}, keeps {keep_entries}, \
             {} events, {settings:?}, faults for {chaos_ms} ms",
            limits.max_events
        );
        sim.log(&knobs);
        let first = Bootstrap {
            first_token: None,
            defaults: Policy {
                expiry: Some(Expiry::Ms(settings.expiry_ms)),
                ..Policy::default()
            },
            limits,
            ..Bootstrap::default()
        };
        let listed: Vec<_> = (1..=members).map(|id| (id, address(id).to_string())).collect();
        let machines = (1..=members).map(|id| {
            let (first, listed) = (first.clone(), listed.clone());
            let options = move |time: Arc<Clocks>, environment, data_dir| Options {
                node_id: id,
                cluster_name: "simulated".into(),
                data_dir,
                peer_listen: address(id),
                peer_address: address(id).to_string(),
                client_address: address(id).to_string(),
                origin: Origin::Bootstrap {
                    members: listed,
                    first: Box::new(first),
                },
                timing: Timing {
                    election_min: Duration::from_millis(500),
                    election_max: Duration::from_millis(ELECTION_MAX_MS),
                    heartbeat: Duration::from_millis(100),
                },
                time,
                environment,
                snapshot_every,
                keep_entries,
                compare_interval: Duration::from_millis(compare_ms),
                found_backups: None,
                min_free_bytes: 0,
                newest_feature_level: FeatureLevel::NEWEST,
            };
            let disk = Disk {
                slowest_ms: usual_flush_ms.into(),
                lies: seed_options.lying_disks,
            };
            let data = folder.join(format!("node-{id}"));
            Machine::new(
                id,
                sim.clone(),
                network.clone(),
                node_channels.clone(),
                disk,
                options,
                data,
            )
        });
        let machines: Vec<_> = machines.collect();
        let clients = Clients {
            sim: sim.clone(),
            node_channels,
            members,
            policy,
            probe_timeout_ms: settings.probe_timeout_ms,
            stopping: Arc::new(AtomicBool::new(false)),
        };
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_time().start_paused(true).build().unwrap();
        let began = {
            let _inside = runtime.enter();
            Instant::now()
        };
        Self {
            fresh: vec![true; machines.len()],
            was_all_fresh: false,
            sim,
            network,
            machines,
            clients,
            runtime,
            began,
            working: Vec::new(),
            settings,
            faults: None,
            usual_flush_ms,
            chaos_ms,
            knobs,
        }
    }

    fn run_phases(&mut self, seed_options: SeedOptions) {
        // 1.
        for machine in &mut self.machines {
            machine.start();
        }
        if !self.until(15_000, |one| one.leader().is_some()) {
            return self.fails("G12", "no leader within 15 s after the first start");
        }
        let others = [INHERITING_CIRCUIT, OWN_CIRCUIT];
        for circuit in COUNTED_CIRCUITS.into_iter().chain(DECIDED_CIRCUITS).chain(others) {
            let clients = self.clients.clone();
            self.spawn(async move { clients.register(circuit).await });
        }
        let clients = self.clients.clone();
        let first = NewProfile::With { expiry_ms: None };
        self.spawn(async move { clients.change_profile(first).await });
        if !self.until(10_000, |one| one.working.is_empty()) {
            return self.fails("G12", "cannot register circuits on a new cluster");
        }

        // 2.
        let clients = self.clients.clone();
        self.spawn(clients.deciders());
        for client in 0..2 {
            let clients = self.clients.clone();
            self.spawn(clients.reporter(client));
            let clients = self.clients.clone();
            self.spawn(clients.prober(client));
            let clients = self.clients.clone();
            self.spawn(clients.reader());
        }
        let clients = self.clients.clone();
        self.spawn(clients.operator(0));
        let clients = self.clients.clone();
        self.spawn(clients.controller());
        if !seed_options.failover {
            self.faults = Some(Faults::new(
                &self.sim,
                self.machines.len() as u64,
                self.usual_flush_ms,
            ));
            let end = self.sim.now() + self.chaos_ms;
            self.until(self.chaos_ms + 1, |one| one.sim.now() >= end);
        } else if let Err(what) = self.run_failovers() {
            return self.fails("failover", &what);
        }

        // 3.
        self.heal();
        if self.sim.chance(50) {
            let away = self.sim.draw(1..=self.machines.len() as u64);
            self.without(away);
        }

        // 4.
        self.heal();
        if !self.resumes("after all faults have ended") {
            return;
        }
        self.periods_end_in_time();
        self.clients.stopping.store(true, Relaxed);
        if !self.until(20_000, |one| one.working.is_empty()) {
            return self.fails("G12", "clients receive no answers on a healthy cluster");
        }
        self.converge();

        // 5.
        let last = self.machines.len() as u64;
        let clients = self.clients.clone();
        self.spawn(async move {
            for node in 1..=last {
                if !clients.read(node).await {
                    let what = format!("node {node} does not answer a read on a healthy cluster");
                    clients.sim.record_broken(Broken::new("G2", what));
                }
            }
        });
        self.until(10_000, |one| one.working.is_empty());
    }

    fn fails(&self, guarantee: &'static str, what: &str) {
        self.sim.record_broken(Broken::new(guarantee, what));
    }

    fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.working.push(self.runtime.spawn(task));
    }

    /// Lets time pass until the condition holds. Returns false if it does not hold within this
    /// time, or if a guarantee is broken.
    fn until(&mut self, within: Ms, mut so: impl FnMut(&Self) -> bool) -> bool {
        for _ in 0..within {
            if so(self) {
                return true;
            }
            if !self.sim.broken.lock().is_empty() {
                return false;
            }
            self.tick();
        }
        so(self)
    }

    /// Advances the simulation by one millisecond.
    fn tick(&mut self) {
        let sim = self.sim.clone();
        sim.tick();
        if let Some(faults) = &mut self.faults {
            faults.tick(&sim, &self.network, &mut self.machines);
        }
        self.network.deliver();
        // The order of the machines varies, so that none is always first.
        let first = usize::try_from(sim.draw(0..=self.machines.len() as u64 - 1)).unwrap();
        let count = self.machines.len();
        for n in 0..count {
            self.machines[(first + n) % count].tick();
        }
        let now = self.began + Duration::from_millis(sim.now());
        self.runtime
            .block_on(async { tokio::time::sleep_until(now).await });
        self.working.retain(|task| !task.is_finished());
        self.look();
    }

    /// Checks the current state of each node.
    fn look(&mut self) {
        let sim = self.sim.clone();
        let mut nodes = sim.nodes.lock();
        let mut broken = Vec::new();
        for (machine, fresh) in self.machines.iter().zip(&mut self.fresh) {
            let id = machine.id;
            let Some(replica) = machine.replica() else {
                *fresh = true;
                continue;
            };
            if replica.has_quorum() {
                *fresh = false;
            }
            let (index, hash) = replica.state_hash();
            if index > 0 {
                broken.extend(nodes.hash(id, index, hash).err());
            }
            if let Some(term) = replica.leadership().borrow().term {
                if term > nodes.newest_term() {
                    sim.log(format!("node {id} leads in term {term}"));
                }
                broken.extend(nodes.leader(id, term).err());
            }
            // Reads the events like two subscribers: one stays at this node, the other moves from
            // node to node.
            if replica.is_recovered() {
                let roams = sim.now() / 50 % self.machines.len() as u64 + 1 == id;
                for reader in [Some(id), roams.then_some(0)].into_iter().flatten() {
                    match replica.read(|machine| nodes.read(reader, sim.now(), machine)) {
                        Ok(new) => new.iter().for_each(|event| sim.log(line(event))),
                        Err(error) => broken.push(error),
                    }
                }
            }
        }
        drop(nodes);
        broken.into_iter().for_each(|broken| sim.record_broken(broken));
        // If a majority has had no contact with a quorum since its start, cluster time is restored
        // from wall clocks.
        let all_fresh = self.fresh.iter().filter(|fresh| **fresh).count() * 2 > self.fresh.len();
        if all_fresh && !self.was_all_fresh {
            sim.history.lock().all_down.push(sim.now());
        }
        self.was_all_fresh = all_fresh;
    }

    fn leader(&self) -> Option<(&Machine, Replica)> {
        self.machines.iter().find_map(|machine| {
            let replica = machine.replica()?;
            let leads = replica.leadership().borrow().term.is_some();
            leads.then_some((machine, replica))
        })
    }

    fn heal(&mut self) {
        if let Some(mut faults) = self.faults.take() {
            faults.heal(&self.sim, &self.network, &mut self.machines);
            self.knobs += &format!(", {} faults", faults.count);
        }
        self.machines.iter_mut().for_each(Machine::heal);
    }

    /// Checks that the other nodes continue while one is away.
    fn without(&mut self, away: u64) {
        let others: Vec<_> = (1..=self.machines.len() as u64)
            .filter(|other| *other != away)
            .collect();
        let links = others.iter().flat_map(|other| [(away, *other), (*other, away)]);
        let links: Vec<_> = links.collect();
        match self.sim.draw(0..=3) {
            0 => machine(&mut self.machines, away).end(End::Killed),
            1 => machine(&mut self.machines, away).end(End::PowerCut),
            2 => links.iter().for_each(|link| self.network.cut(*link)),
            // The connection is cut in one direction only.
            _ => {
                let half = usize::try_from(self.sim.draw(0..=1)).unwrap();
                links
                    .iter()
                    .skip(half)
                    .step_by(2)
                    .for_each(|link| self.network.cut(*link));
            }
        }
        self.sim.log(format!("node {away} is away, and stays so"));
        self.resumes(&format!("while node {away} is away"));
        for link in links {
            self.network.heal(link);
        }
    }

    /// G12: checks that a write succeeds within the maximum time for an election.
    fn resumes(&mut self, when: &str) -> bool {
        let began = self.sim.now();
        let done = Arc::new(AtomicBool::new(false));
        for node in 1..=self.machines.len() as u64 {
            let (clients, done) = (self.clients.clone(), done.clone());
            self.spawn(async move {
                while !done.load(Relaxed) && clients.sim.now() < began + RESUMES_WITHIN_MS {
                    if let Some(Ok(_)) = clients.propose(node, own_report()).await {
                        done.store(true, Relaxed);
                    }
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            });
        }
        let resumed = self.until(RESUMES_WITHIN_MS, |_| done.load(Relaxed));
        let took = self.sim.now() - began;
        self.sim
            .log(format!("writes resume {when}: {resumed}, {took} ms"));
        self.knobs += &format!(", writes after {took} ms {when}");
        if !resumed && self.sim.broken.lock().is_empty() {
            self.fails(
                "G12",
                &format!("no write was acknowledged within {RESUMES_WITHIN_MS} ms {when}"),
            );
        }
        resumed
    }

    /// G5: checks that an opening and a mode end in time on a healthy cluster.
    fn periods_end_in_time(&mut self) {
        // First waits until restarted nodes have caught up, so that the leader stays the same.
        let settled = self.sim.now() + 2000;
        self.until(2001, |one| one.sim.now() >= settled);
        let invoked = self.sim.now();
        self.sim.history.lock().manual.push(Manual {
            reason: "opening".into(),
            kind: EventKind::CircuitOpened,
            circuit: OWN_CIRCUIT.into(),
            expiry_ms: Some(PERIOD_MS),
            invoked,
            done: None,
            refused: false,
        });
        let open = Command::Open {
            name: name(OWN_CIRCUIT),
            expiry: Some(Expiry::Ms(PERIOD_MS)),
            reason: Some(Arc::from("opening")),
            caller: Default::default(),
        };
        self.ends_in_time("opening", open, |circuit| circuit.state == StateName::HalfOpen);

        let invoked = self.sim.now();
        self.sim.history.lock().modes.push(brama_simulation::SetMode {
            reason: "mode".into(),
            circuit: OWN_CIRCUIT.into(),
            mode: Mode::ForcedOpen,
            duration_ms: Some(PERIOD_MS),
            invoked,
            done: None,
            refused: false,
        });
        let set_mode = Command::SetMode(Box::new(SetMode {
            name: name(OWN_CIRCUIT),
            mode: Mode::ForcedOpen,
            duration_ms: Some(PERIOD_MS),
            reason: Some(Arc::from("mode")),
            caller: Default::default(),
        }));
        self.ends_in_time("mode", set_mode, |circuit| circuit.mode.is_none());
    }

    /// Begins a period of [`PERIOD_MS`] with this command, and waits for its end.
    fn ends_in_time(&mut self, what: &str, begin: Command, has_ended: fn(&CircuitStatus) -> bool) {
        let (clients, begun) = (self.clients.clone(), Arc::new(AtomicBool::new(false)));
        let is_begun = begun.clone();
        let Some(leader) = self.leader().map(|(machine, _)| machine.id) else {
            return self.fails("G12", "no node leads on a healthy cluster");
        };
        let terms = self.sim.nodes.lock().newest_term();
        self.spawn(async move {
            let answer = clients.propose(leader, begin).await;
            is_begun.store(matches!(answer, Some(Ok(_))), Relaxed);
        });
        if !self.until(2000, |_| begun.load(Relaxed)) {
            if self.sim.nodes.lock().newest_term() == terms {
                self.fails("G12", &format!("cannot begin the {what} on a healthy cluster"));
            }
            return;
        }
        let began = self.sim.now();
        let ended = self.until(PERIOD_MS + LATE_MS, |one| {
            let circuit = one
                .leader()
                .and_then(|(_, replica)| replica.read(|machine| machine.status(&name(OWN_CIRCUIT))));
            circuit.is_some_and(|circuit| has_ended(&circuit))
        });
        let took = self.sim.now() - began;
        self.sim.log(format!(
            "the {what} of {PERIOD_MS} ms has ended {took} ms after the answer"
        ));
        if !ended && self.sim.nodes.lock().newest_term() == terms {
            let late = format!("the {what} of {PERIOD_MS} ms has not ended after {took} ms");
            self.fails("G5", &late);
        }
    }

    /// G1: checks that all nodes reach the same state.
    fn converge(&mut self) {
        let agree = |one: &Self| {
            let mut states = one
                .machines
                .iter()
                .map(|machine| machine.replica().map(|replica| replica.state_hash()));
            let first = states.next().flatten();
            first.is_some() && states.all(|state| state == first)
        };
        if !self.until(10_000, agree) {
            let states = self.machines.iter().map(|machine| {
                let state = machine
                    .replica()
                    .map(|replica| (replica.state_hash(), replica.status()));
                format!("\nnode {}: {state:?}", machine.id)
            });
            let states: String = states.collect();
            self.fails(
                "G1",
                &format!("the nodes do not reach the same state within 10 s:{states}"),
            );
        }
    }

    fn outcome(self) -> RunResult {
        let sim = &self.sim;
        let (history, nodes) = (sim.history.lock(), sim.nodes.lock());
        let mut broken = sim.broken.lock().clone();
        if broken.is_empty() {
            broken = judge(&history, &nodes, &self.settings);
        }
        let count = |is_one: &dyn Fn(&Event) -> bool| {
            let events = nodes.events().values();
            events.filter(|seen| is_one(&seen.event)).count() as u64
        };
        let of_kind = |kind, cause| count(&|event| event.kind == kind && event.cause == cause);
        let of_any_cause = |kind| count(&|event| event.kind == kind);
        let expired = nodes
            .events()
            .values()
            .filter(|seen| seen.event.kind == EventKind::ProbeExpired);
        let expired: BTreeSet<_> = expired.filter_map(|seen| seen.event.permit).collect();
        let is_overdue_success = |event: &Event| {
            event.kind == EventKind::Success
                && event.new_state == Some(StateName::HalfOpen)
                && event.permit.is_some_and(|permit| expired.contains(&permit))
                && !event.details.as_ref().is_some_and(|details| details.late)
        };
        // Without `min_reporters`, only a decision suspends a client of this circuit.
        let is_decided = |event: &Event| {
            event.kind == EventKind::ReporterSuspect && event.name == Some(name(DECIDED_CIRCUITS[0]))
        };
        let in_bulk = history.bulk.iter().filter_map(|command| command.done);
        let granted = history.probes.iter().filter(|probe| probe.granted.is_some());
        let seen = vec![
            ("acknowledged", history.positions.len() as u64),
            ("reads", history.reads.len() as u64),
            ("batches", history.batches.len() as u64),
            ("manual operations", history.manual.len() as u64),
            ("permits", granted.count() as u64),
            ("expired permits", of_kind(EventKind::ProbeExpired, Cause::Expiry)),
            ("overdue probes that counted", count(&is_overdue_success)),
            ("suspensions", of_any_cause(EventKind::ReporterSuspect)),
            ("suspensions by a controller", count(&is_decided)),
            ("sheddings", of_any_cause(EventKind::SheddingStarted)),
            (
                "openings ended",
                of_kind(EventKind::CircuitHalfOpened, Cause::Expiry),
            ),
            (
                "closed by probes",
                of_kind(EventKind::CircuitClosed, Cause::Probe),
            ),
            ("modes ended", of_kind(EventKind::ModeChanged, Cause::Expiry)),
            (
                "openings under a mode",
                of_kind(EventKind::ShadowOpened, Cause::Threshold),
            ),
            (
                "circuits changed in bulk",
                in_bulk.map(|status| status.changed).sum(),
            ),
            ("profile changes", history.profile.len() as u64),
            (
                "openings changed by the profile",
                of_kind(EventKind::ExpiryChanged, Cause::Request),
            ),
            ("terms", nodes.terms() as u64),
            ("compacted", nodes.compacted()),
            (
                "snapshots installed",
                self.machines.iter().map(Machine::installed).sum(),
            ),
            (
                "processes ended",
                self.machines.iter().map(|machine| machine.ended).sum(),
            ),
            ("times from wall clocks", history.all_down.len() as u64),
        ];
        let counts: Vec<_> = seen
            .iter()
            .map(|(what, count)| format!("{count} {what}"))
            .collect();
        let summary = format!("{}: {} ms, {}", self.knobs, sim.now(), counts.join(", "));
        RunResult {
            hash: sim.trace_hash(),
            summary,
            seen,
            broken,
            end: sim.trace_end(),
        }
    }
}

/// The circuit for operations of the simulation itself.
const OWN_CIRCUIT: &str = "pulse";

fn own_report() -> Command {
    Command::Report(ReportBatch {
        items: vec![ReportItem::new(name(OWN_CIRCUIT), Summary::of(Outcome::Success))],
        ..ReportBatch::default()
    })
}

fn line(event: &Event) -> String {
    let name = event.name.as_ref().map_or("-", |name| name.identifier.as_str());
    format!(
        "event {} {} {name} {:?} generation {} at {} {}",
        event.revision,
        event.type_name(),
        event.new_state,
        event.generation,
        event.time,
        event.reason.as_deref().unwrap_or("")
    )
}
