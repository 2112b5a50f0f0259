//! Applies all checks to histories of the product's own state machine, which runs in this process
//! with random operations of several clients.
//!
//! The checks have their own model, so this finds where both disagree, without a cluster. The same
//! machine also gets policies that differ from those in the history, as if it ignored an option.
//! The checks must notice that.

use std::collections::BTreeMap;
use std::sync::Arc;

use brama_core::command::query::CircuitStatus;
use brama_core::command::reply::{Refusal, Reply};
use brama_core::command::{Bootstrap, Caller, Command, PermitId};
use brama_core::limits::MAX_FIRE;
use brama_core::{Batch, CircuitName, ClusterTime, FeatureLevel, Machine};
use brama_harness::size::size;
use brama_proto::{VOCABULARY, convert, v1};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{Evidence, product_commands};
use crate::circuits::{CircuitIndex, Circuits, GLOBAL_EXPIRY_MS};
use crate::controls::{BulkChange, Mode, Profile, Selection, metadata};
use crate::findings::Findings;
use crate::history::{Action, Answer, Item, Level, NOT_FOUND, Op, OpResult, ShownCircuit};
use crate::ledger::SeenEvent;
use crate::rules::{Lasts, OptionName, Options, Rules};
use crate::time::Micros;
use crate::workload::{LABEL_KEY, random_details, session_id, wire_item};

const TERM: u64 = 1;
/// The cluster time when the harness's clock shows 0, in microseconds.
const EPOCH: Micros = 1_700_000_000_000_000;
const CLIENTS: u32 = 5;
const PLAIN_CIRCUITS: usize = 4;
const RULED_CIRCUITS: usize = 8;
/// So many that most bindings of profiles match one of them.
const INHERITING_CIRCUITS: usize = 6;
const PROFILES: [&str; 3] = ["base", "one", "two"];

/// `BRAMA_HISTORIES=40..1000` chooses other seeds.
#[test]
fn histories_of_the_product_are_accepted() {
    let seeds = std::env::var("BRAMA_HISTORIES").unwrap_or(size("0..8", "0..40").to_owned());
    let (first, end) = seeds.split_once("..").expect("a range");
    for seed in first.parse().unwrap()..end.parse().unwrap() {
        let findings = Product::run(seed, 1500, Fault::None);
        assert_eq!(findings.all_broken().count(), 0, "seed {seed}: {findings}");
        let gave_up = findings
            .all_inconclusive()
            .iter()
            .any(|what| what.contains("linearizable"));
        assert!(!gave_up, "seed {seed}: {findings}");
    }
}

#[test]
fn a_product_that_ignores_an_option_is_noticed() {
    let faults = [
        Fault::ExpiryIsShorter,
        Fault::ModesEndEarly,
        Fault::ProfilesHaveNoEffect,
        Fault::BulkIgnoresStates,
    ];
    for fault in faults {
        let mut noticed = (0..5).filter(|seed| Product::run(*seed, 1500, fault).count("G2") > 0);
        assert!(
            noticed.nth(2).is_some(),
            "{fault:?} is noticed in less than 3 of 5 histories"
        );
    }
}

/// What the machine does wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    None,
    /// Openings end early.
    ExpiryIsShorter,
    /// A mode ends before its time.
    ModesEndEarly,
    /// Circuits inherit nothing from profiles.
    ProfilesHaveNoEffect,
    /// A bulk command changes circuits in all states.
    BulkIgnoresStates,
}

/// The state machine, and the history of its clients.
struct Product {
    machine: Machine,
    fault: Fault,
    rng: StdRng,
    now: Micros,
    evidence: Evidence,
    clients: Vec<Client>,
    /// Permits that no client has reported, with their circuits and generations.
    permits: Vec<(CircuitIndex, u64, String)>,
    generations: Vec<Option<u64>>,
    /// Responses with the newest revision that they prove.
    acknowledged: Vec<(Micros, u64)>,
    names: u64,
    /// The policy of the next registration or configuration. The history has only a part of it.
    policy: v1::Policy,
}

/// A client runs one operation at a time.
struct Client {
    free_at: Micros,
    sequence: u64,
}

impl Product {
    fn run(seed: u64, operations: usize, fault: Fault) -> Findings {
        let mut rng = StdRng::seed_from_u64(seed);
        // Only the search for a linear order must notice a fault.
        let ruled = if fault == Fault::None { RULED_CIRCUITS } else { 0 };
        let circuits = Circuits::random(PLAIN_CIRCUITS, &mut rng)
            .with_rules(ruled, &mut rng)
            .with_inherited(INHERITING_CIRCUITS, &mut rng);
        let mut product = Self {
            machine: Machine::new(),
            fault,
            now: 1_000_000,
            clients: (0..CLIENTS)
                .map(|_| Client {
                    free_at: 0,
                    sequence: 0,
                })
                .collect(),
            permits: Vec::new(),
            generations: vec![None; circuits.len()],
            acknowledged: Vec::new(),
            names: 0,
            policy: v1::Policy::default(),
            evidence: Evidence {
                circuits: Arc::new(circuits),
                ops: Arc::default(),
                events: BTreeMap::new(),
                faults: Vec::new(),
                kinds: Vec::new(),
                spans: Vec::new(),
            },
            rng,
        };
        let first = Bootstrap {
            first_token: None,
            feature_level: FeatureLevel::NEWEST,
            ..Bootstrap::default()
        };
        product.apply(Command::Bootstrap(Box::new(first))).unwrap();
        let global = Options {
            expiry: Some(Lasts::Ms(GLOBAL_EXPIRY_MS)),
            ..Options::default()
        };
        product.configure(None, global.wire(), Vec::new());
        for circuit in 0..product.evidence.circuits.len() {
            product.register(circuit, true);
        }
        for _ in 0..operations {
            product.operation();
        }
        product.end_modes();
        product.wait(10_000_000);
        for circuit in 0..product.evidence.circuits.len() {
            product.wait(10_000);
            product.op(Action::Status {
                circuit,
                level: Level::Linearizable,
            });
        }
        super::all(&product.evidence)
    }

    /// A random operation on a random circuit.
    fn operation(&mut self) {
        let pause = self.rng.random_range(500..15_000);
        self.wait(pause);
        let circuit = self.rng.random_range(0..self.evidence.circuits.len());
        let has_rules = self.evidence.circuits.has_rules(circuit);
        let reason = self.name();
        match self.rng.random_range(0..100) {
            0..48 => self.report(circuit),
            48..62 => {
                let permit = hex::encode(self.rng.random::<[u8; 16]>());
                let action = Action::Acquire { circuit, permit };
                if let Some(Answer::Admission {
                    generation,
                    permit: Some(permit),
                    ..
                }) = self.op(action)
                {
                    self.permits.push((circuit, generation, permit));
                }
            }
            62..76 => self.report_probe(),
            76..79 => {
                let expiry_ms = self.rng.random_bool(0.5).then_some(300);
                self.op(Action::Open {
                    circuit,
                    expiry_ms,
                    reason,
                });
            }
            79..81 => {
                self.op(Action::Close { circuit, reason });
            }
            81..84 => {
                self.op(Action::Reset { circuit, reason });
            }
            84..86 => self.register(circuit, false),
            86..87 => {
                self.op(Action::Unregister { circuit, reason });
                self.wait(5000);
                self.register(circuit, true);
            }
            // The response of a faulty machine would show its policy.
            87..91 if self.fault == Fault::None => {
                let mut set = self.other_policy(circuit);
                // The checks do not model layers, so the option that is cleared is only registered.
                set.half_open_max_probes = None;
                let mut clear = Vec::new();
                if has_rules && self.rng.random_bool(0.3) {
                    set = v1::Policy::default();
                    clear = vec![OptionName::Probes];
                }
                self.configure(Some(circuit), set, clear);
            }
            91..94 => self.control(circuit, reason),
            _ => {
                self.op(Action::Status {
                    circuit,
                    level: Level::Linearizable,
                });
            }
        }
    }

    /// Sets a mode, sends a bulk command, or changes a profile.
    fn control(&mut self, circuit: CircuitIndex, reason: String) {
        let mode = Mode::ALL[self.rng.random_range(0..4)];
        let has_end = mode != Mode::Normal && self.rng.random_bool(0.8);
        let duration_ms = has_end.then(|| self.rng.random_range(50..1000));
        let name = PROFILES[self.rng.random_range(0..PROFILES.len())].to_owned();
        let action = match self.rng.random_range(0..10) {
            0..4 => Action::SetMode {
                circuit,
                mode,
                duration_ms,
                reason,
            },
            4..7 => Action::Bulk {
                selection: Selection::random(&mut self.rng),
                change: match self.rng.random_range(0..5) {
                    0 => BulkChange::Open {
                        expiry_ms: self.rng.random_bool(0.5).then_some(250),
                    },
                    1 => BulkChange::Close,
                    2 => BulkChange::Reset,
                    3 => BulkChange::SetMode { mode, duration_ms },
                    _ => BulkChange::Configure {
                        set: Box::new(Options {
                            successes: Some(self.rng.random_range(1..=3)),
                            ..Options::default()
                        }),
                        clear: vec![OptionName::Probes],
                    },
                },
                reason,
            },
            7..9 => Action::PutProfile {
                profile: self.profile(&name),
                name,
                if_revision: None,
                actor: reason,
            },
            _ => Action::RemoveProfile { name, actor: reason },
        };
        self.op(action);
    }

    fn profile(&mut self, name: &str) -> Profile {
        let rng = &mut self.rng;
        let is_base = name == PROFILES[0];
        Profile {
            base: (!is_base && rng.random_bool(0.5)).then(|| PROFILES[0].to_owned()),
            options: Options {
                max_attempts: rng.random_bool(0.4).then(|| rng.random_range(2..=6)),
                expiry: rng
                    .random_bool(0.7)
                    .then(|| Lasts::Ms(rng.random_range(100..900))),
                probes: rng.random_bool(0.4).then(|| rng.random_range(1..=3)),
                successes: rng.random_bool(0.4).then(|| rng.random_range(1..=3)),
                ..Options::default()
            },
            bindings: if is_base {
                Vec::new()
            } else {
                vec![Selection::random_binding(rng)]
            },
            priority: rng.random_range(0..2),
        }
    }

    fn end_modes(&mut self) {
        let reason = self.name();
        self.op(Action::Bulk {
            selection: Selection::default(),
            change: BulkChange::SetMode {
                mode: Mode::Normal,
                duration_ms: None,
            },
            reason,
        });
    }

    fn report(&mut self, circuit: CircuitIndex) {
        let items = (0..self.rng.random_range(1..=2)).map(|n| {
            let circuit = (circuit + n) % self.evidence.circuits.len();
            let has_rules = self.evidence.circuits.has_rules(circuit);
            let outcomes: String = (0..self.rng.random_range(1..=5))
                .map(|_| match self.rng.random_range(0..10) {
                    0..5 => 'S',
                    5 if has_rules => 'L',
                    _ => 'F',
                })
                .collect();
            let named = self.rng.random_bool(0.3);
            Item {
                circuit,
                generation: self.generations[circuit].filter(|_| named),
                permit: None,
                details: if has_rules {
                    random_details(&outcomes, &mut self.rng)
                } else {
                    Default::default()
                },
                outcomes,
            }
        });
        let items = items.collect();
        self.batch(items);
    }

    fn report_probe(&mut self) {
        let Some((circuit, generation, permit)) = self.permits.pop() else {
            return;
        };
        let outcomes = if self.rng.random_bool(0.7) { "S" } else { "F" };
        self.batch(vec![Item {
            circuit,
            outcomes: outcomes.to_owned(),
            generation: Some(generation),
            permit: Some(permit),
            ..Item::default()
        }]);
    }

    fn batch(&mut self, items: Vec<Item>) {
        if self.rng.random_bool(0.1) {
            let item = items[0].clone();
            let batch = self.name();
            self.op(Action::Single { batch, item });
            return;
        }
        let client = self.free_client();
        let session = format!("{client}-1");
        self.clients[client].sequence += 1;
        let batch = format!("{session}-{}", self.clients[client].sequence);
        self.op_of(
            client,
            Action::Report {
                batch,
                session,
                items,
            },
        );
    }

    fn register(&mut self, circuit: CircuitIndex, as_specified: bool) {
        let (policy, update) = if as_specified || self.fault != Fault::None {
            (self.evidence.circuits.get(circuit).policy.clone(), false)
        } else {
            (self.other_policy(circuit), self.rng.random_bool(0.5))
        };
        let label = self.name();
        self.policy = policy;
        self.op(Action::Register {
            circuit,
            label,
            policy: Options::of(&self.policy),
            update,
        });
    }

    fn configure(&mut self, circuit: Option<CircuitIndex>, policy: v1::Policy, clear: Vec<OptionName>) {
        let set = Options::of(&policy);
        self.policy = policy;
        self.op(Action::Configure { circuit, set, clear });
    }

    fn other_policy(&mut self, circuit: CircuitIndex) -> v1::Policy {
        let circuits = &self.evidence.circuits;
        let options = circuits.other_options(circuit, &mut self.rng);
        circuits.with_random_rules(circuit, options, &mut self.rng)
    }

    fn name(&mut self) -> String {
        self.names += 1;
        format!("name-{}", self.names)
    }

    /// A client that can send a request now.
    fn free_client(&mut self) -> usize {
        let first = self.rng.random_range(0..self.clients.len());
        loop {
            let mut order = (0..self.clients.len()).map(|n| (first + n) % self.clients.len());
            let free = order.find(|client| self.clients[*client].free_at < self.now);
            if let Some(client) = free {
                return client;
            }
            self.wait(1000);
        }
    }

    fn op(&mut self, action: Action) -> Option<Answer> {
        let client = self.free_client();
        self.op_of(client, action)
    }

    /// Applies an operation now, and records it.
    fn op_of(&mut self, client: usize, action: Action) -> Option<Answer> {
        let travel = [0, 0].map(|_| self.rng.random_range(0..4000));
        let started = (self.now - travel[0]).max(self.clients[client].free_at + 1);
        let ended = self.now + travel[1];
        self.clients[client].free_at = ended;
        let before = self.acknowledged.iter().filter(|(at, _)| *at <= started);
        let floor = before.map(|(_, revision)| *revision).max().unwrap_or(0);
        let mut outcome = match self.answer(&action) {
            Ok(answer) => OpResult::Ok(answer),
            Err(Refusal::CircuitNotFound { .. }) => OpResult::Refused(NOT_FOUND.to_owned()),
            Err(refusal) => OpResult::Refused(refusal.to_string()),
        };
        // Some responses are lost.
        let is_lost = self.rng.random_bool(0.04) && matches!(outcome, OpResult::Ok(_));
        if is_lost {
            outcome = OpResult::Unknown("lost".to_owned());
        }
        let answer = match &outcome {
            OpResult::Ok(answer) => {
                self.acknowledged.push((ended, answer.newest()));
                Some(answer.clone())
            }
            _ => None,
        };
        let ops = Arc::make_mut(&mut self.evidence.ops);
        ops.push(Op {
            id: ops.len(),
            client: client as u32,
            started,
            ended,
            floor,
            attempts: 1,
            doubtful: u32::from(is_lost),
            action,
            outcome,
            again: Vec::new(),
        });
        answer
    }

    fn answer(&mut self, action: &Action) -> Result<Answer, Refusal> {
        let circuits = self.evidence.circuits.clone();
        let message = |circuit: &CircuitIndex| Some(circuits.get(*circuit).name.clone());
        let name = |circuit: &CircuitIndex| convert::circuit_name(message(circuit).as_ref());
        let caller = Caller::default();
        let command = match action {
            Action::Register {
                circuit,
                label,
                update,
                ..
            } => {
                let if_exists = if *update {
                    v1::IfExists::Update
                } else {
                    v1::IfExists::Keep
                };
                convert::register(v1::RegisterRequest {
                    name: message(circuit),
                    policy: Some(self.policy.clone()),
                    metadata: metadata(*circuit)
                        .into_iter()
                        .chain([(LABEL_KEY.to_owned(), label.clone())])
                        .collect(),
                    if_exists: if_exists.into(),
                    vocabulary: VOCABULARY,
                    ..Default::default()
                })?
            }
            Action::Configure { circuit, clear, .. } => convert::configure(v1::ConfigureRequest {
                name: circuit.as_ref().and_then(message),
                policy: Some(self.policy.clone()),
                clear: clear.iter().map(|option| option.name().to_owned()).collect(),
                ..Default::default()
            })?,
            Action::Report {
                batch,
                session,
                items,
            } => {
                let sequence = batch.rsplit('-').next().and_then(|number| number.parse().ok());
                let session = v1::Session {
                    id: session_id(session).to_vec(),
                    sequence: sequence.unwrap_or(0),
                };
                convert::report(request(&circuits, batch, items, Some(session)))?
            }
            Action::Single { batch, item } => {
                convert::report(request(&circuits, batch, std::slice::from_ref(item), None))?
            }
            Action::Unregister { circuit, reason } => Command::Unregister {
                name: name(circuit)?,
                reason: Some(reason.as_str().into()),
                caller,
            },
            Action::Open {
                circuit,
                expiry_ms,
                reason,
            } => Command::Open {
                name: name(circuit)?,
                expiry: expiry_ms.map(brama_core::policy::Expiry::Ms),
                reason: Some(reason.as_str().into()),
                caller,
            },
            Action::Close { circuit, reason } => Command::Close {
                name: name(circuit)?,
                reason: Some(reason.as_str().into()),
                caller,
            },
            Action::Reset { circuit, reason } => Command::Reset {
                name: name(circuit)?,
                reason: Some(reason.as_str().into()),
                caller,
            },
            Action::SetMode {
                circuit,
                mode,
                duration_ms,
                reason,
            } => product_commands::set_mode(name(circuit)?, *mode, *duration_ms, reason),
            Action::Bulk {
                selection,
                change,
                reason,
            } => product_commands::bulk(self.rng.random(), selection, change, reason),
            Action::PutProfile {
                name,
                profile,
                if_revision,
                actor,
            } => product_commands::put_profile(name, profile, *if_revision, actor),
            Action::RemoveProfile { name, actor } => product_commands::remove_profile(name, actor),
            Action::Acquire { circuit, permit } => return self.acquire(&name(circuit)?, permit),
            Action::Status { circuit, .. } => {
                let status = self.status(&name(circuit)?)?;
                return Ok(Answer::Status(self.shown(&status)));
            }
            Action::Available { .. } | Action::List { .. } | Action::Profiles => {
                unreachable!("this test sends no {action:?}")
            }
        };
        let reply = self.apply(command)?;
        Ok(self.answer_of(reply, action))
    }

    fn answer_of(&mut self, reply: Reply, action: &Action) -> Answer {
        let at = self.machine.revision();
        match reply {
            Reply::Registered { created, circuit, .. } => Answer::Registered {
                created,
                revision: circuit.revision,
                circuit: self.shown(&circuit),
            },
            Reply::Unregistered { existed } => Answer::Unregistered { existed, at },
            Reply::Configured { changed, policy } => Answer::Configured {
                changed,
                rules: Rules::shown(&(&*policy).into()),
                at,
            },
            Reply::Changed { circuit } if matches!(action, Action::SetMode { .. }) => {
                Answer::ModeSet(self.shown(&circuit))
            }
            Reply::Bulk(status) => {
                assert!(status.is_done, "all circuits change in the first step");
                Answer::Bulk {
                    at,
                    matched: status.matched,
                    changed: status.changed,
                    refused: status.refused,
                }
            }
            Reply::ProfilePut { changed, revision } => Answer::ProfilePut {
                changed,
                revision,
                at,
            },
            Reply::ProfileRemoved { existed } => Answer::ProfileRemoved { existed, at },
            Reply::Changed { circuit } => Answer::Changed {
                revision: circuit.revision,
                generation: circuit.generation,
                circuit: self.shown(&circuit),
            },
            Reply::Reported(reply) => {
                let response = v1::ReportResponse {
                    revision: reply.revision,
                    items: reply.items.iter().map(Into::into).collect(),
                    ..Default::default()
                };
                let items = action.batch().map_or(&[][..], |(_, items)| items);
                for (item, said) in items.iter().zip(&response.items) {
                    self.generations[item.circuit] = Some(said.generation).filter(|known| *known > 0);
                }
                Answer::reported(&response)
            }
            Reply::Admission(_)
            | Reply::Done
            | Reply::TokenRevoked { .. }
            | Reply::WebhookRemoved { .. }
            | Reply::Applied(_) => {
                unreachable!("no request has the reply {reply:?}")
            }
        }
    }

    /// Like a node: only half-open circuits give out permits, and a ramp rejects some calls.
    fn acquire(&mut self, name: &CircuitName, permit: &str) -> Result<Answer, Refusal> {
        let status = self.status(name)?;
        if status.state != brama_core::circuit::StateName::HalfOpen {
            let now = ClusterTime::from_micros(EPOCH + self.now);
            let in_ramp = status.ramp_ends_at.is_some_and(|ends_at| now < ends_at);
            let is_closed = status.state == brama_core::circuit::StateName::Closed;
            return Ok(Answer::Admission {
                admitted: is_closed && !(in_ramp && self.rng.random_bool(0.5)),
                state: v1::State::from(status.state).into(),
                generation: status.generation,
                permit: None,
            });
        }
        let command = Command::Acquire {
            name: name.clone(),
            permit: PermitId(u128::from_str_radix(permit, 16).unwrap()),
            session: None,
        };
        let Reply::Admission(admission) = self.apply(command)? else {
            unreachable!("a request for a permit is answered with an admission");
        };
        Ok(Answer::Admission {
            admitted: admission.admitted,
            state: v1::State::from(admission.state).into(),
            generation: admission.generation,
            permit: admission.permit.map(|_| permit.to_owned()),
        })
    }

    fn status(&self, name: &CircuitName) -> Result<CircuitStatus, Refusal> {
        let status = self.machine.status(name);
        status.ok_or_else(|| Refusal::CircuitNotFound {
            name: name.to_string(),
        })
    }

    fn shown(&self, status: &CircuitStatus) -> ShownCircuit {
        let header = v1::ResponseHeader {
            node_id: 1,
            revision: self.machine.revision(),
            ..Default::default()
        };
        let mut circuit = v1::Circuit::from(status);
        if self.fault != Fault::None {
            // It would show the fault at once.
            circuit.policy = None;
        }
        ShownCircuit::of(Some(&header), Some(&circuit))
    }

    /// Lets time pass. Timers end on time, or a little late.
    fn wait(&mut self, us: Micros) {
        let until = self.now + us;
        loop {
            let next = self
                .machine
                .next_due()
                .map(|at| at.as_micros().saturating_sub(EPOCH));
            let Some(next) = next.filter(|next| *next <= until) else {
                break;
            };
            let late = self.rng.random_range(0..3000);
            self.now = self.now.max(next + late).min(until);
            let due = self
                .machine
                .due(ClusterTime::from_micros(EPOCH + self.now), MAX_FIRE);
            self.apply(Command::Fire { term: TERM, due }).unwrap();
        }
        self.now = until;
    }

    /// Applies a command in its own log entry, and records the events.
    fn apply(&mut self, mut command: Command) -> Result<Reply, Refusal> {
        self.fault.change_command(&mut command);
        let before = self.machine.revision();
        let batch = Batch {
            time: ClusterTime::from_micros(EPOCH + self.now),
            random: self.rng.random(),
            commands: vec![command],
        };
        let answer = self.machine.apply(TERM, &batch).remove(0);
        for event in self.machine.events_after(before, usize::MAX).unwrap() {
            let seen = SeenEvent::new((&*event).into(), self.now + 4000);
            self.evidence.events.insert(event.revision, seen);
        }
        answer
    }
}

impl Fault {
    /// Changes a command so that the machine does what the fault says.
    fn change_command(self, command: &mut Command) {
        match (self, command) {
            (Self::ExpiryIsShorter, Command::Register(register)) => {
                let initial = &mut register.policy.initial_expiry_ms;
                *initial = initial.map(|ms| ms * 9 / 10);
            }
            (Self::ModesEndEarly, Command::SetMode(set_mode)) => {
                set_mode.duration_ms = set_mode.duration_ms.map(|ms| ms * 9 / 10);
            }
            (Self::ProfilesHaveNoEffect, Command::PutProfile(put)) => put.profile.bindings.clear(),
            (Self::BulkIgnoresStates, Command::Bulk(bulk)) => bulk.selector.states.clear(),
            _ => {}
        }
    }
}

fn request(
    circuits: &Circuits,
    batch: &str,
    items: &[Item],
    session: Option<v1::Session>,
) -> v1::ReportRequest {
    let items = items.iter().enumerate();
    v1::ReportRequest {
        session,
        items: items
            .map(|(position, item)| wire_item(circuits, batch, position, item))
            .collect(),
    }
}
