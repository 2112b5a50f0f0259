//! Seeds whose commands need a history, such as a decision about a circuit with deciding clients.
//!
//! Random changes hardly find the right circuit, generation and sequence together. So each scenario
//! reads them from a state machine, as a leader does, and checks that its commands have an effect.

use brama_core::command::bulk::{Bulk, BulkAction};
use brama_core::command::query::CircuitStatus;
use brama_core::command::{
    Caller, CircuitId, Configure, Declare, IfExists, PermitId, Register, ReportBatch, ReportItem,
    SessionStamp,
};
use brama_core::controller::decision::{Action, Decision, ProbeOrder, Shed};
use brama_core::event::{DecidingRule, RuleKind};
use brama_core::format::codec;
use brama_core::layers::deployment::{Process, ReleaseChoice};
use brama_core::machine::ControlledCircuit;
use brama_core::policy::{Policy, PolicyOption};
use brama_core::report::{Load, Outcome, ReportDetails};
use brama_core::selector::Selector;
use brama_core::status::shedding::{ALL_CALLS, RunningLimit, Shedding, SheddingCause};
use brama_core::webhook::{self, Format, Receiver, Settings, Step, WebhookCommand};
use brama_core::{Batch, CircuitName, ClusterTime, Command, FeatureLevel, Machine, Metadata, Summary};

use super::{START, TERM};
use crate::part;

const WEBHOOK: &str = "pager";

/// The log entries of each scenario, as parts of an input.
pub(super) fn all() -> [Vec<u8>; 6] {
    [
        suspension(),
        opening(),
        shedding(),
        outage(),
        releases(),
        manual_values(),
    ]
    .map(|scenario| scenario.entries)
}

fn suspension() -> Scenario {
    let mut scenario = Scenario::fleet(Policy::new());
    scenario.report(1, Summary::of_failures(5), None);
    scenario.decide(Action::Suspend {
        with_service: false,
        client: 1,
        pause_ms: 500,
        rule: DecidingRule {
            kind: RuleKind::MaxAttempts,
            class: None,
            figure: 5.0,
            threshold: 5.0,
            calls: 0,
        },
        reason: Some("no route".into()),
    });
    assert_eq!(scenario.controlled().suspended.len(), 1);
    scenario.report(1, Summary::of_failures(1), None);
    scenario.decide(Action::Resume { client: 1 });
    assert!(scenario.controlled().suspended.is_empty());
    scenario
}

fn opening() -> Scenario {
    let mut scenario = Scenario::fleet(Policy::new());
    scenario.report(1, Summary::of_failures(5), None);
    assert!(scenario.controlled().waiting.is_some());
    scenario.decide(Action::Dismiss {
        rule: RuleKind::MaxAttempts,
    });
    scenario.report(1, Summary::of_failures(1), None);
    scenario.decide(Action::Open {
        rule: None,
        period_ms: Some(1000),
    });
    scenario.decide(Action::OrderProbes(ProbeOrder {
        delays_ms: [(1, 300)].into(),
        default_delay_ms: 100,
        spare_probes: 1,
        next_period_ms: Some(1250),
    }));
    assert!(scenario.controlled().probe_order.is_some());
    scenario.wait(1000);
    scenario.wait(300);
    for (client, outcome) in [(1, Outcome::Failure), (2, Outcome::Success)] {
        let permit = PermitId(client.into());
        scenario.apply(Command::Acquire {
            name: name(),
            permit,
            session: Some(client.into()),
        });
        scenario.report(client, Summary::of(outcome), Some(permit));
    }
    scenario
}

fn shedding() -> Scenario {
    let mut scenario = Scenario::fleet(Policy::new().adaptive(true));
    let shed = |is_stopped| Action::Shed {
        shed: Shed {
            needs_success: false,
            division: None,
            shedding: Shedding {
                share_ppm: ALL_CALLS / 2,
                cause: SheddingCause::Overload,
                since: START,
                capacity: Some(30),
            },
            limit: Some(RunningLimit {
                running: 2.5,
                rate: 8.0,
                share: 1.0,
                max_call_ms: 2000,
                total: 10.0,
            }),
            rate: 30.0,
            is_stopped,
            client_rate: 0.0,
            retry_at: None,
            wait: None,
        },
        lease_ms: 1000,
    };
    scenario.decide(shed(false));
    assert!(scenario.controlled().shed.is_some());
    scenario.report(1, Summary::of_failures(3), None);
    scenario.decide(Action::EndShedding);
    scenario.decide(shed(true));
    // The lease ends.
    scenario.wait(1000);
    scenario
}

/// A pager gets the start and the end of an outage.
fn outage() -> Scenario {
    let mut scenario = Scenario::new();
    scenario.apply(Command::Register(Box::new(register(Policy::new()))));
    scenario.change_webhook(webhook::Action::Add(Settings {
        receiver: Receiver {
            url: "https://example.com".into(),
            key: [1; 32],
            routing_key: Some("key".into()),
        },
        format: Format::PagerDuty,
        selector: Selector::default(),
        min_duration_ms: 1000,
        resolve_after_ms: Some(2000),
    }));
    let open = Command::Open {
        name: name(),
        expiry: None,
        reason: None,
        caller: Caller::default(),
    };
    let close = Command::Close {
        name: name(),
        reason: None,
        caller: Caller::default(),
    };
    for command in [open, close] {
        scenario.apply(command);
        scenario.wait(3000);
        scenario.step(Step::Release);
        scenario.step(Step::Seal);
        let pager = scenario.machine.webhooks().get(WEBHOOK).expect("the webhook");
        assert!(pager.message.is_some());
        scenario.step(Step::Delivered);
    }
    scenario
}

/// The policy of a service returns after a job with another one has ended.
fn releases() -> Scenario {
    let mut scenario = Scenario::new();
    for (instance, max_attempts) in [("web", 50), ("job", 3)] {
        scenario.apply(Command::Declare(Box::new(Declare {
            register: register(Policy::new().max_attempts(max_attempts)),
            process: Process {
                claim: Default::default(),
                service: "shop".into(),
                instance: instance.into(),
                started_at: scenario.now,
            },
        })));
        scenario.wait(1000);
    }
    let rollout = scenario.machine.rollouts().remove(0);
    scenario.decide(Action::FollowRelease(ReleaseChoice {
        newest_start: rollout.newest.started_at,
        release: rollout.releases[0].id,
        ended: vec![rollout.releases[1].id],
    }));
    assert_eq!(scenario.status().policy.max_attempts, 50);
    scenario
}

/// A value that was set by hand is cleared, for one circuit and in bulk.
fn manual_values() -> Scenario {
    let mut scenario = Scenario::fleet(Policy::new().max_attempts(3));
    let one = Command::Configure(Box::new(Configure {
        name: Some(name()),
        clear: vec![PolicyOption::MaxAttempts],
        manual_only: true,
        ..Configure::default()
    }));
    let bulk = Command::Bulk(Box::new(Bulk {
        id: 1,
        selector: Selector::default(),
        action: BulkAction::Configure {
            set: Box::default(),
            clear: vec![PolicyOption::MaxAttempts],
        },
        reason: None,
        caller: Caller::default(),
        manual_only: true,
    }));
    for clear in [one, bulk] {
        scenario.apply(Command::Configure(Box::new(Configure {
            name: Some(name()),
            set: Policy::new().max_attempts(10),
            ..Configure::default()
        })));
        scenario.apply(clear);
        scenario.wait(1000);
        assert_eq!(scenario.status().policy.max_attempts, 3);
    }
    scenario
}

/// A cluster at the newest feature level, and the log entries that it has applied.
struct Scenario {
    machine: Machine,
    now: ClusterTime,
    /// The last sequence number of the sessions 0 to 3.
    sequences: [u64; 4],
    entries: Vec<u8>,
}

impl Scenario {
    fn new() -> Self {
        let mut scenario = Self {
            machine: Machine::new(),
            now: START,
            sequences: [0; 4],
            entries: Vec::new(),
        };
        scenario.apply(Command::RaiseFeatureLevel {
            level: FeatureLevel::NEWEST,
        });
        scenario
    }

    /// With a circuit whose clients 2 and 3 have had a success.
    fn fleet(policy: Policy) -> Self {
        let mut scenario = Self::new();
        scenario.apply(Command::Register(Box::new(register(policy))));
        for client in [2, 3] {
            scenario.report(client, Summary::of(Outcome::Success), None);
        }
        scenario
    }

    fn apply(&mut self, command: Command) {
        let batch = Batch {
            time: self.now,
            random: 0,
            commands: vec![command],
        };
        let entry = codec::encode_batch(FeatureLevel::NEWEST, &batch);
        let answers = self.machine.apply_entry(TERM, &entry).expect("a valid entry");
        assert!(answers[0].is_ok(), "{batch:?}: {answers:?}");
        self.entries.extend(part(&entry));
    }

    /// Advances the time, and fires the timers that are due then.
    fn wait(&mut self, ms: u64) {
        self.now = self.now.plus_ms(ms);
        let due = self.machine.due(self.now, 100);
        if !due.is_empty() {
            self.apply(Command::Fire { term: TERM, due });
        }
    }

    fn report(&mut self, client: u8, summary: Summary, permit: Option<PermitId>) {
        let details = ReportDetails {
            load: Some(Load {
                running: 3,
                success_us: 20_000,
                timeout_ms: 1000,
            }),
            ..ReportDetails::default()
        };
        self.sequences[usize::from(client)] += 1;
        self.apply(Command::Report(ReportBatch {
            session: Some(SessionStamp {
                id: client.into(),
                sequence: self.sequences[usize::from(client)],
            }),
            items: vec![ReportItem {
                permit,
                details: details.boxed(),
                ..ReportItem::new(name(), summary)
            }],
            is_deciding: true,
            client: None,
        }));
    }

    fn decide(&mut self, action: Action) {
        let decisions = vec![Decision {
            circuit: self.id(),
            generation: self.status().generation,
            action,
        }];
        self.apply(Command::Decide {
            term: TERM,
            decisions,
        });
    }

    fn change_webhook(&mut self, action: webhook::Action) {
        self.apply(Command::Webhook(Box::new(WebhookCommand {
            name: WEBHOOK.into(),
            action,
            caller: Caller::default(),
        })));
    }

    fn step(&mut self, step: Step) {
        let pager = self.machine.webhooks().get(WEBHOOK).expect("the webhook");
        let (id, sequence) = (pager.id, pager.sequence);
        self.change_webhook(webhook::Action::Progress { id, sequence, step });
    }

    fn id(&self) -> CircuitId {
        self.machine.circuit_id(&name()).expect("the circuit")
    }

    fn status(&self) -> CircuitStatus {
        self.machine.status(&name()).expect("the circuit")
    }

    fn controlled(&self) -> ControlledCircuit<'_> {
        let circuit = self.machine.controlled(self.id());
        circuit.expect("a circuit with deciding clients")
    }
}

fn name() -> CircuitName {
    CircuitName::new(None, "pay").expect("a valid name")
}

fn register(policy: Policy) -> Register {
    Register {
        registrant: Default::default(),
        name: name(),
        policy,
        metadata: Metadata::new(),
        if_exists: IfExists::Refuse,
        knows_added_options: true,
        caller: Caller::default(),
        is_restricted: false,
    }
}
