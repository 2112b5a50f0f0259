//! Values that feature level 15 has added.

use super::{TIME, name};
use crate::command::{Batch, Bootstrap, Command, Register, ReportBatch, ReportItem, SessionStamp};
use crate::controller::decision::{Action, Decision};
use crate::event::incident::Trigger;
use crate::report::{NoAnswers, ReportDetails, Streams, Summary, Unanswered};
use crate::types::ids::{CircuitId, ClusterId};
use crate::{FeatureLevel, Machine};

const NO_ANSWERS: NoAnswers = NoAnswers {
    since: TIME,
    calls: Unanswered {
        running: 300,
        cancelled: 7,
    },
};

pub(super) fn batch() -> Batch {
    let bootstrap = Bootstrap {
        cluster_id: ClusterId(7),
        feature_level: FeatureLevel::FIFTEENTH,
        ..Bootstrap::default()
    };
    let details = ReportDetails {
        unanswered: Some(NO_ANSWERS.calls),
        streams: Streams {
            first_items: 0,
            completed: 300,
            broken: 0,
        },
        ..ReportDetails::default()
    };
    let report = ReportBatch {
        session: Some(SessionStamp { id: 300, sequence: 1 }),
        items: vec![ReportItem {
            details: details.boxed(),
            ..ReportItem::new(name(None, "pay"), Summary::default())
        }],
        is_deciding: true,
        client: None,
    };
    let incident = Action::BeginIncident {
        trigger: Trigger::Unanswered { count: 307 },
        service: None,
        status: None,
    };
    let decisions = [Action::NoteUnanswered(Some(NO_ANSWERS)), incident].map(|action| Decision {
        circuit: CircuitId(0),
        generation: 1,
        action,
    });
    Batch {
        time: TIME,
        random: 300,
        commands: vec![
            Command::Bootstrap(Box::new(bootstrap)),
            Command::Register(Box::new(Register::new(name(None, "pay")))),
            Command::Report(report),
            Command::Decide {
                term: 7,
                decisions: decisions.into(),
            },
        ],
    }
}

/// A state with a circuit whose unanswered calls are an incident.
pub(super) fn snapshot() -> Vec<u8> {
    let mut machine = Machine::new();
    assert!(machine.apply(7, &batch()).iter().all(Result::is_ok));
    let status = machine.status(&name(None, "pay")).unwrap();
    assert_eq!(status.unanswered, Some(NO_ANSWERS));
    assert_eq!(status.incident.unwrap().trigger.name(), "unanswered");
    let mut bytes = Vec::new();
    machine.freeze().write_to(&mut bytes).unwrap();
    bytes
}
