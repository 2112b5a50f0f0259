//! One circuit, a leader without delays, and clients that report each call.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use brama_controller::{Controller, Reason};
use brama_core::circuit::StateName;
use brama_core::command::query::CircuitStatus;
use brama_core::command::reply::Reply;
use brama_core::command::{ClientName, PermitId, Register, ReportBatch, ReportItem, SessionStamp};
use brama_core::controller::decision::Action;
use brama_core::event::EventKind;
use brama_core::event::incident::Incident;
use brama_core::format::snapshot::Frozen;
use brama_core::limits::MAX_FIRE;
use brama_core::policy::Policy;
use brama_core::report::meaning::{Facts, Group};
use brama_core::report::{Outcome, ReportDetails};

use brama_core::{Batch, CircuitName, ClusterTime, Command, FeatureLevel, Machine, Summary};

const TERM: u64 = 1;
/// The time between two calls of a client.
const STEP_MS: u64 = 250;

pub(crate) struct Fleet {
    pub(crate) machine: Machine,
    pub(crate) controller: Controller,
    pub(crate) now: ClusterTime,
    /// Those that [`Fleet::run`] lets call.
    pub(crate) clients: Range<u128>,
    pub(crate) actions: Vec<Action>,
    /// The reason of each action.
    pub(crate) reasons: Vec<Reason>,
    /// How often a circuit was due.
    pub(crate) evaluations: usize,
    /// Whether the controller is that of a follower, whose decisions nobody applies.
    pub(crate) follows: bool,
    /// The client of each call with a permit.
    pub(crate) probes: Vec<u128>,
    /// The circuit that is called, and the reason of its failures.
    pub(crate) name: CircuitName,
    pub(crate) reason: Option<Arc<str>>,
    pub(crate) class: Option<&'static str>,
    /// The facts of the failures that have a class.
    pub(crate) facts: Option<Facts>,
    /// The 4xx that the successes of each client are.
    pub(crate) status_of: fn(u128) -> Option<u16>,
    /// The service that each client states.
    pub(crate) service_of: fn(u128) -> &'static str,
    /// The decisions that have updated the replicated memory. `actions` has all others.
    pub(crate) updates: usize,
    /// When the leader next reviews that memory.
    review_at: ClusterTime,
    /// Added to the number of a client, it gives its session. It rises when the sessions expire.
    session_offset: u128,
    sequences: BTreeMap<u128, u64>,
}

impl Fleet {
    /// A new circuit. The first client is 1.
    pub(crate) fn new(clients: u128, policy: Policy) -> Self {
        Self::at_level(FeatureLevel::NEWEST, clients, policy)
    }

    pub(crate) fn at_level(level: FeatureLevel, clients: u128, policy: Policy) -> Self {
        let mut fleet = Self {
            machine: Machine::new(),
            controller: Controller::default(),
            now: ClusterTime::from_micros(1_700_000_000_000_000),
            clients: 1..clients + 1,
            actions: Vec::new(),
            reasons: Vec::new(),
            evaluations: 0,
            follows: false,
            class: None,
            facts: None,
            probes: Vec::new(),
            name: CircuitName::new(None, "a").unwrap(),
            reason: None,
            status_of: |_| None,
            service_of: |_| "",
            updates: 0,
            review_at: ClusterTime::ZERO,
            session_offset: 0,
            sequences: BTreeMap::new(),
        };
        fleet.apply(Command::RaiseFeatureLevel { level });
        fleet.register("a", policy);
        fleet
    }

    /// Registers the circuit that is called from now on.
    pub(crate) fn register(&mut self, circuit: &str, policy: Policy) {
        self.name = CircuitName::new(None, circuit).unwrap();
        self.apply(Command::Register(Box::new(Register {
            policy,
            ..Register::new(self.name.clone())
        })));
    }

    /// All clients have succeeded for six seconds.
    pub(crate) fn established(clients: u128, policy: Policy) -> Self {
        let mut fleet = Self::new(clients, policy);
        fleet.run(6000, |_| true);
        fleet
    }

    pub(crate) fn apply(&mut self, command: Command) -> Reply {
        let batch = Batch {
            time: self.now,
            commands: vec![command],
            random: 0,
        };
        self.machine.apply(TERM, &batch).remove(0).unwrap()
    }

    /// Proposes what is due. In every test, this checks that the leader comes to rest.
    fn lead(&mut self) {
        self.review();
        for _ in 0..8 {
            let (circuits, due) = (
                self.controller.due(&self.machine, self.now),
                self.machine.due(self.now, MAX_FIRE),
            );
            if circuits.is_empty() && due.is_empty() {
                return;
            }
            self.evaluations += circuits.len();
            for circuit in circuits {
                let explained = self.controller.decide(&self.machine, circuit, self.now);
                if self.follows {
                    return;
                }
                self.reasons
                    .extend(explained.iter().map(|explained| explained.reason.clone()));
                let decisions: Vec<_> = explained
                    .into_iter()
                    .map(|explained| explained.decision)
                    .collect();
                for decisions in decisions.chunks(MAX_FIRE) {
                    self.actions
                        .extend(decisions.iter().map(|decision| decision.action.clone()));
                    self.apply(Command::Decide {
                        term: TERM,
                        decisions: decisions.to_vec(),
                    });
                }
            }
            self.apply(Command::Fire { term: TERM, due });
        }
        panic!("the leader is in a busy loop: {:?}", self.actions.last());
    }

    fn review(&mut self) {
        if self.follows || self.now < self.review_at {
            return;
        }
        self.review_at = self.now.plus_ms(1000);
        for explained in self.controller.review(&self.machine, self.now) {
            self.updates += 1;
            self.apply(Command::Decide {
                term: TERM,
                decisions: vec![explained.decision],
            });
        }
    }

    /// Lets so much time pass that all sessions expire. The cleanup can remove the circuit, and the
    /// clients then register it again.
    pub(crate) fn pause(&mut self, ms: u64, policy: Policy) {
        self.pass(ms);
        self.session_offset += 1 << 32;
        if self.machine.status(&self.name).is_none() {
            self.register(&self.name.identifier.clone(), policy);
        }
    }

    /// Lets time pass without calls.
    pub(crate) fn pass(&mut self, ms: u64) {
        let end = self.now.plus_ms(ms);
        while self.now < end {
            let due = self
                .machine
                .next_due()
                .into_iter()
                .chain(self.controller.next_due())
                .chain((!self.follows && self.controller.bytes() > 0).then_some(self.review_at));
            let earliest = self.now.plus_ms(if self.follows { 100 } else { 0 });
            self.now = due.fold(end, ClusterTime::min).max(earliest);
            self.lead();
        }
    }

    /// The cluster takes no writes for this time, and then records that.
    pub(crate) fn stall(&mut self, ms: u64) {
        self.now = self.now.plus_ms(ms);
        self.apply(self.machine.resumption(self.now, true).unwrap());
    }

    /// The controller loses all that it knows.
    pub(crate) fn restart(&mut self) {
        self.controller = Controller::default();
        self.controller.skip(&self.machine);
    }

    /// All nodes start again from a snapshot.
    pub(crate) fn restart_from_snapshot(&mut self) {
        let mut bytes = Vec::new();
        self.machine.freeze().write_to(&mut bytes).unwrap();
        self.machine = Machine::thaw(Frozen::read_from(&mut &bytes[..]).unwrap());
        self.restart();
        self.stall(1000);
        self.review();
    }

    /// These clients are no longer connected, as the leader finds out.
    pub(crate) fn leave(&mut self, clients: &[u128]) {
        self.controller
            .forget(self.machine.circuit_id(&self.name).unwrap(), clients);
    }

    /// All incidents so far, each in its last state.
    pub(crate) fn incidents(&self) -> Vec<Incident> {
        let events = self.machine.kept_events_after(0);
        let all = events.filter_map(|event| event.details.as_ref()?.incident.as_deref());
        let by_id: BTreeMap<_, _> = all.map(|incident| (incident.id, incident.clone())).collect();
        by_id.into_values().collect()
    }

    /// Lets all clients call, in the order of their numbers.
    pub(crate) fn run(&mut self, ms: u64, mut succeeds: impl FnMut(u128) -> bool) {
        for _ in 0..ms / STEP_MS {
            self.pass(STEP_MS);
            for client in self.clients.clone() {
                self.call(client, succeeds(client));
            }
        }
    }

    /// Returns whether the call is admitted.
    pub(crate) fn call(&mut self, client: u128, succeeds: bool) -> bool {
        let session = client + self.session_offset;
        let available = self
            .machine
            .available_to(&self.name, Some(session), self.now)
            .unwrap();
        let suspension = self.machine.suspension(&self.name, &[session], self.now);
        if !available.available || suspension.is_some_and(|own| own.ends_at > Some(self.now)) {
            self.report(
                client,
                None,
                Summary {
                    rejected: 1,
                    ..Summary::default()
                },
            );
            return false;
        }
        let permit =
            (available.state == StateName::HalfOpen).then_some(PermitId(self.probes.len() as u128 + 1));
        if let Some(permit) = permit {
            let reply = self.apply(Command::Acquire {
                name: self.name.clone(),
                permit,
                session: Some(session),
            });
            assert!(matches!(reply, Reply::Admission(admission) if admission.admitted));
            self.probes.push(client);
        }
        self.report(
            client,
            permit,
            Summary::of(if succeeds {
                Outcome::Success
            } else {
                Outcome::Failure
            }),
        );
        true
    }

    /// Each of these clients fails once.
    pub(crate) fn fail(&mut self, clients: impl IntoIterator<Item = u128>) {
        for client in clients {
            assert!(self.call(client, false), "client {client} is rejected");
        }
    }

    /// A failure of a caller of the plain API.
    pub(crate) fn fail_without_session(&mut self) {
        self.report_without_session(Summary::of(Outcome::Failure));
    }

    pub(crate) fn report_without_session(&mut self, summary: Summary) {
        self.apply(Command::Report(ReportBatch {
            session: None,
            items: vec![ReportItem::new(self.name.clone(), summary)],
            is_deciding: false,
            client: None,
        }));
        self.lead();
    }

    /// A failure of a client that reports it although it is not sampled.
    pub(crate) fn fail_unsampled(&mut self, client: u128) {
        let details = ReportDetails {
            consecutive: Some(Summary::default()),
            shares_events: true,
            ..Default::default()
        };
        self.report_with(
            client,
            None,
            Summary::of(Outcome::Failure),
            Some(Box::new(details)),
        );
    }

    /// A call whose report the node has delayed.
    pub(crate) fn report_delayed(&mut self, client: u128, outcome: Outcome) {
        let details = ReportDetails {
            shares_events: true,
            ..Default::default()
        };
        self.report_with(client, None, Summary::of(outcome), Some(Box::new(details)));
    }

    /// A call of a client that states how long its last success took.
    pub(crate) fn report_timed(&mut self, client: u128, outcome: Outcome, success_us: u64) {
        let details = ReportDetails {
            load: Some(brama_core::report::Load {
                success_us,
                ..Default::default()
            }),
            ..Default::default()
        };
        self.report_with(client, None, Summary::of(outcome), Some(Box::new(details)));
    }

    /// The report of a client that gets no answers.
    pub(crate) fn report_unanswered(&mut self, client: u128, running: u32, cancelled: u32) {
        let details = ReportDetails {
            unanswered: Some(brama_core::report::Unanswered { running, cancelled }),
            ..Default::default()
        };
        self.report_with(client, None, Summary::default(), Some(Box::new(details)));
    }

    pub(crate) fn report(&mut self, id: u128, permit: Option<PermitId>, summary: Summary) {
        let class = self.class.filter(|_| summary.failures > 0);
        let mut details = class.map(|class| ReportDetails {
            facts: Vec::from_iter(self.facts.clone().map(|shared| Group {
                class: Some(class.into()),
                failures: summary.failures,
                shared,
            })),
            classes: [(class.into(), summary.failures)].into_iter().collect(),
            ..Default::default()
        });
        details.iter_mut().for_each(ReportDetails::judge_facts);
        if let Some(status) = (self.status_of)(id).filter(|_| summary.successes > 0) {
            (details.get_or_insert_default().client_errors).add(status, summary.successes);
        }
        self.report_with(id, permit, summary, details.map(Box::new));
    }

    fn report_with(
        &mut self,
        id: u128,
        permit: Option<PermitId>,
        summary: Summary,
        details: Option<Box<ReportDetails>>,
    ) {
        let (client, id) = (id, id + self.session_offset);
        let sequence = *self.sequences.entry(id).and_modify(|n| *n += 1).or_insert(1);
        let item = ReportItem {
            permit,
            reason: self.reason.clone().filter(|_| summary.failures > 0),
            details,
            ..ReportItem::new(self.name.clone(), summary)
        };
        self.apply(Command::Report(ReportBatch {
            session: Some(SessionStamp { id, sequence }),
            items: vec![item],
            is_deciding: true,
            client: Some(Arc::new(ClientName {
                service: (self.service_of)(client).into(),
                instance: self
                    .machine
                    .feature_level()
                    .stores_memory()
                    .then_some(client as u64),
                ..ClientName::default()
            })),
        }));
        self.lead();
    }

    pub(crate) fn status(&self) -> CircuitStatus {
        self.machine.status(&self.name).unwrap()
    }

    pub(crate) fn suspended(&self) -> Vec<u128> {
        let clients = self.machine.suspended_clients(&self.name, self.now);
        clients.iter().map(|client| client.session).collect()
    }

    /// The length of each opening so far, in milliseconds.
    pub(crate) fn periods(&self) -> Vec<u64> {
        let events = self.machine.kept_events_after(0);
        let openings = events.filter(|event| event.kind == EventKind::CircuitOpened);
        openings
            .map(|event| event.time.ms_until(event.expires_at.unwrap()))
            .collect()
    }
}
