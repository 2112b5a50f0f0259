//! Values that feature level 13 has added.

use std::sync::Arc;

use super::{TIME, name};
use crate::command::bulk::{Bulk, BulkAction};
use crate::command::{
    Batch, Caller, ClientName, Command, Configure, Due, Register, ReportBatch, ReportItem, SessionStamp,
};
use crate::controller::decision::{Action, Decision};
use crate::controller::memory::{
    ClientId, Loss, LostCalls, Memory, Throttling, Trouble, UsualAnswers, WrongRun,
};
use crate::policy::Policy;
use crate::report::{Outcome, Summary};
use crate::selector::Selector;
use crate::types::ids::CircuitId;
use crate::{FeatureLevel, Machine, Metadata};

fn memory() -> Memory {
    let trouble = Trouble {
        wrong_run: Some(WrongRun {
            count: 600,
            active_ms: 30_000,
            longest_pause_ms: 900,
            last_at: TIME,
        }),
        loss: Some(Loss {
            service: Some("billing".into()),
            since: Some(TIME),
            calls: LostCalls {
                all: 90,
                lost: 80,
                rejected: 70,
            },
            paired_at: TIME.plus_ms(1),
            longest_pause_ms: 800,
            victims: vec![ClientId {
                session: 3,
                instance: Some(4),
            }],
            victims_service: Some("web".into()),
        }),
        throttling: Some(Throttling {
            until: TIME.plus_ms(2),
            longest_pause_ms: 700,
        }),
    };
    Memory {
        answers: UsualAnswers {
            successes: 640,
            wrong_requests: 9,
            are_regular: true,
        },
        trouble: Some(Box::new(trouble)),
    }
}

pub(super) fn batch() -> Batch {
    let register = Register {
        policy: Policy::new().adaptive(true),
        metadata: Metadata::from([("team", "pay")]),
        ..Register::new(name(None, "a"))
    };
    let configure = Configure {
        name: Some(name(None, "a")),
        set: Policy::new().max_attempts(9),
        ..Configure::default()
    };
    let report = ReportBatch {
        session: Some(SessionStamp { id: 3, sequence: 1 }),
        items: vec![ReportItem::new(name(None, "a"), Summary::of(Outcome::Success))],
        is_deciding: true,
        client: Some(Arc::new(ClientName {
            service: "web".into(),
            host: "web-7".into(),
            instance: Some(4),
        })),
    };
    let decisions = [Action::Remember(memory()), Action::EndThrottling].map(|action| Decision {
        circuit: CircuitId(0),
        generation: 1,
        action,
    });
    Batch {
        time: TIME,
        random: 300,
        commands: vec![
            Command::RaiseFeatureLevel {
                level: FeatureLevel::THIRTEENTH,
            },
            Command::Register(Box::new(register)),
            Command::Configure(Box::new(configure)),
            Command::Report(report),
            Command::Decide {
                term: 7,
                decisions: decisions.into(),
            },
        ],
    }
}

/// A state with the memory of a controller, and that state after the cleanup and a change of the
/// kept settings.
pub(super) fn snapshots() -> [Vec<u8>; 2] {
    let bulk = Bulk {
        id: 5,
        selector: Selector::default(),
        action: BulkAction::Configure {
            set: Box::new(Policy::new().max_attempts(8)),
            clear: Vec::new(),
        },
        reason: None,
        caller: Caller::default(),
        manual_only: false,
    };
    let cleanup = Command::Fire {
        term: 7,
        due: vec![Due::Cleanup],
    };
    let later = Batch {
        time: TIME.plus_ms(40 * 24 * 3600 * 1000),
        random: 0,
        commands: vec![cleanup, Command::Bulk(Box::new(bulk))],
    };
    let mut machine = Machine::new();
    let snapshots = [(batch(), memory()), (later, Memory::default())].map(|(batch, memory)| {
        assert!(machine.apply(7, &batch).iter().all(Result::is_ok));
        assert_eq!(machine.memory(CircuitId(0)), memory);
        let mut bytes = Vec::new();
        machine.freeze().write_to(&mut bytes).unwrap();
        bytes
    });
    assert_eq!(machine.bulk_status(5).unwrap().kept.changed, 1);
    snapshots
}
