//! Values that feature level 14 has added.

use super::{TIME, name};
use crate::command::eviction::EvictionCandidates;
use crate::command::{
    Batch, Bootstrap, Caller, Command, Configure, Declare, Register, ReportBatch, ReportItem, SessionStamp,
};
use crate::controller::decision::{Action, Decision, Shed};
use crate::event::incident::Trigger;
use crate::layers::deployment::{Claim, Process};
use crate::policy::{ClassRule, ClassRules, Policy, PolicyOption};
use crate::report::{Outcome, ReportDetails, Summary};
use crate::status::division::{Division, Portion, YieldCause, Yielding};
use crate::status::shedding::{RunningLimit, Shedding, SheddingCause};
use crate::types::ids::{CircuitId, ClusterId};
use crate::{FeatureLevel, Machine};

/// The option of this level, as commands clear it and as statuses name it.
pub(super) const OPTION: PolicyOption = PolicyOption::BackgroundServices;

fn policy(classes: ClassRules) -> Policy {
    Policy {
        classes: Some(classes),
        ..Policy::new()
    }
}

/// A limit under which services yield for each cause.
fn divided_limit() -> Decision {
    let portion = |running: f64| Portion {
        limit: RunningLimit {
            running,
            rate: 2.5,
            share: 0.5,
            max_call_ms: 300,
            total: 12.0,
        },
        share_ppm: 300,
        client_rate: 1.5,
    };
    let side = |cause, service: &str, spared| Yielding {
        cause,
        services: vec![service.into()],
        spared,
        portion: portion(0.25),
    };
    let division = Division {
        yielding: vec![
            side(YieldCause::Background, "reindex", vec![]),
            side(YieldCause::Crowding, "shop", vec![300]),
        ],
        others: portion(3.0),
    };
    let shed = Shed {
        shedding: Shedding {
            share_ppm: 300,
            cause: SheddingCause::Overload,
            since: TIME,
            capacity: Some(80),
        },
        limit: Some(portion(1.0).limit),
        rate: 80.0,
        is_stopped: false,
        client_rate: 1.5,
        wait: None,
        retry_at: None,
        needs_success: false,
        division: Some(division.into()),
    };
    Decision {
        circuit: CircuitId(2),
        generation: 1,
        action: Action::Shed { shed, lease_ms: 3000 },
    }
}

pub(super) fn batch() -> Batch {
    let ignoring = |class: &str| ClassRules::from([(class.into(), ClassRule::Ignored)]);
    let bootstrap = Bootstrap {
        cluster_id: ClusterId(7),
        defaults: policy(ignoring("409").stored(FeatureLevel::THIRTEENTH, [])),
        feature_level: FeatureLevel::FOURTEENTH,
        ..Bootstrap::default()
    };
    let register = Register {
        policy: policy(ignoring("404").replacing()),
        caller: Caller {
            actor: Some("shop".into()),
            ..Caller::default()
        },
        ..Register::new(name(None, "pay"))
    };
    let configure = Configure {
        name: Some(name(None, "pay")),
        set: policy(ignoring("KeyError").without("410")).background_services(["reindex"]),
        ..Configure::default()
    };
    let declare = |claim| {
        Command::Declare(Box::new(Declare {
            register: Register::new(name(None, "followed")),
            process: Process {
                service: "shop".into(),
                claim,
                ..Process::default()
            },
        }))
    };
    let details = ReportDetails {
        client_errors: [(401, 1)].into_iter().collect(),
        ..ReportDetails::default()
    };
    let report = ReportBatch {
        items: vec![ReportItem {
            details: Some(Box::new(details)),
            ..ReportItem::new(name(None, "pay"), Summary::of(Outcome::Success))
        }],
        ..ReportBatch::default()
    };
    let incident = Decision {
        circuit: CircuitId(0),
        generation: 1,
        action: Action::BeginIncident {
            trigger: Trigger::WrongRequests { count: 600 },
            service: None,
            status: Some(401),
        },
    };
    Batch {
        time: TIME,
        random: 300,
        commands: vec![
            Command::Bootstrap(Box::new(bootstrap)),
            Command::Register(Box::new(register)),
            Command::Configure(Box::new(configure)),
            declare(Claim::ByDefault),
            declare(Claim::Alone),
            Command::Report(report),
            Command::Register(Box::new(Register {
                policy: Policy::new().adaptive(true),
                ..Register::new(name(None, "search"))
            })),
            Command::Report(ReportBatch {
                session: Some(SessionStamp { id: 300, sequence: 1 }),
                items: vec![ReportItem::new(
                    name(None, "search"),
                    Summary::of(Outcome::Success),
                )],
                is_deciding: true,
                client: None,
            }),
            Command::Decide {
                term: 7,
                decisions: vec![incident, divided_limit()],
            },
            Command::SetEvictionCandidates(Box::new(EvictionCandidates {
                chosen_at: TIME,
                circuits: [CircuitId(1)].into(),
                crowding: vec!["shop".into()],
                reserved: 1,
            })),
        ],
    }
}

/// A state with a lineage and a list of candidates, and with a circuit that has a service, rules of
/// classes from two layers, and has got a 4xx. Another circuit has a divided limit.
pub(super) fn snapshot() -> Vec<u8> {
    let mut machine = Machine::new();
    assert!(machine.apply(7, &batch()).iter().all(Result::is_ok));
    assert_eq!(machine.lineage(), Some(ClusterId(7)));
    assert_eq!(
        machine.status(&name(None, "pay")).unwrap().policy.classes.len(),
        2
    );
    assert_eq!(
        machine.status(&name(None, "pay")).unwrap().client_errors.total(),
        1
    );
    assert!(
        machine
            .health(&name(None, "search"))
            .unwrap()
            .division()
            .is_some()
    );
    let mut bytes = Vec::new();
    machine.freeze().write_to(&mut bytes).unwrap();
    bytes
}
