//! Values that feature level 12 has added.

use super::{TIME, name};
use crate::command::bulk::{Bulk, BulkAction};
use crate::command::{Batch, Caller, Command, Due, Register, Registrant, ReportBatch, ReportItem};
use crate::controller::decision::{Action, Decision};
use crate::event::incident::{Ending, Trigger};
use crate::policy::Policy;
use crate::report::{OfflineCalls, ReportDetails, Summary};
use crate::selector::Selector;
use crate::types::ids::CircuitId;
use crate::{FeatureLevel, Machine, Metadata};

pub(super) fn batch() -> Batch {
    let register = |(identifier, registrant)| {
        Command::Register(Box::new(Register {
            policy: Policy::new().adaptive(true),
            metadata: Metadata::from([("team", "pay")]),
            registrant,
            ..Register::new(name(None, identifier))
        }))
    };
    let registrants = [
        ("a", Registrant::Program),
        ("b", Registrant::Operator),
        ("c", Registrant::Cluster),
    ];
    let begin = Action::BeginIncident {
        trigger: Trigger::WrongRequests { count: 600 },
        service: Some("billing".into()),
        status: None,
    };
    let ends = Ending::ALL.map(|ending| Action::EndIncident(Some(ending)));
    let decisions = [begin, Action::ConfirmRecovery]
        .into_iter()
        .chain(ends)
        .map(|action| Decision {
            circuit: CircuitId(1),
            generation: 1,
            action,
        });
    let details = ReportDetails {
        offline: Some(Box::new(OfflineCalls {
            probe_age_ms: Some(500),
            failure_age_ms: None,
            successes: 150,
        })),
        ..ReportDetails::default()
    };
    let item = ReportItem {
        details: details.boxed(),
        ..ReportItem::new(name(None, "a"), Summary::default())
    };
    let bulk = Bulk {
        id: 5,
        selector: Selector {
            removable: true,
            ..Selector::default()
        },
        action: BulkAction::Reset,
        reason: None,
        caller: Caller::default(),
        manual_only: false,
    };
    let mut commands = vec![Command::RaiseFeatureLevel {
        level: FeatureLevel::TWELFTH,
    }];
    commands.extend(registrants.map(register));
    commands.extend([
        Command::Resume { since: TIME },
        Command::Decide {
            term: 7,
            decisions: decisions.collect(),
        },
        Command::Report(ReportBatch {
            items: vec![item],
            ..ReportBatch::default()
        }),
        Command::Bulk(Box::new(bulk)),
    ]);
    Batch {
        time: TIME,
        random: 300,
        commands,
    }
}

/// A state with a stall, and with the kept settings of one circuit.
pub(super) fn snapshot() -> Vec<u8> {
    let cleanup = Batch {
        time: TIME.plus_ms(2 * 24 * 3600 * 1000),
        random: 0,
        commands: vec![Command::Fire {
            term: 7,
            due: vec![Due::Cleanup],
        }],
    };
    let (mut machine, mut bytes) = (Machine::new(), Vec::new());
    for batch in [batch(), cleanup] {
        assert!(machine.apply(7, &batch).iter().all(Result::is_ok));
    }
    assert_eq!(machine.kept_settings(None).count(), 1);
    machine.freeze().write_to(&mut bytes).unwrap();
    bytes
}
