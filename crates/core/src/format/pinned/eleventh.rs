//! Values that feature level 11 has added.

use super::{TIME, name};
use crate::command::bulk::{Bulk, BulkAction};
use crate::command::{Batch, Caller, Command, Due, ReportBatch, ReportItem};
use crate::controller::decision::{Action, Decision};
use crate::event::incident::{Ending, Goodput, Incident, LimitEffect, SuspendedFleet, Trigger};
use crate::report::{OfflineCalls, ReportDetails, Summary};
use crate::selector::Selector;
use crate::status::condition::Condition;
use crate::types::ids::CircuitId;

const FLEET: SuspendedFleet = SuspendedFleet {
    suspended: 3,
    calling: 4,
};
const EFFECT: LimitEffect = LimitEffect {
    before: Some(Goodput {
        successes: 0,
        measured_ms: 3000,
        latency_us: None,
    }),
    under: Goodput {
        successes: 600,
        measured_ms: 9000,
        latency_us: Some(250_000),
    },
};

pub(super) fn batch() -> Batch {
    let circuit = CircuitId(1);
    let actions = [
        Action::BeginSuspensionIncident(FLEET),
        Action::EndSuspensionIncident,
        Action::Measure(EFFECT),
    ];
    let decisions = actions
        .map(|action| Decision {
            circuit,
            generation: 2,
            action,
        })
        .into();
    let details = ReportDetails {
        offline: Some(Box::new(OfflineCalls {
            probe_age_ms: Some(500),
            failure_age_ms: Some(4000),
            successes: 0,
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
            conditions: vec![Condition::Down],
            idle_ms: 60_000,
            ..Selector::default()
        },
        action: BulkAction::Reset,
        reason: None,
        caller: Caller::default(),
        manual_only: false,
    };
    let commands = vec![
        Command::Decide { term: 7, decisions },
        Command::Fire {
            term: 7,
            due: vec![Due::RampEnd { circuit }],
        },
        Command::Report(ReportBatch {
            session: None,
            items: vec![item],
            is_deciding: true,
            client: None,
        }),
        Command::Bulk(Box::new(bulk)),
    ];
    Batch {
        time: TIME,
        random: 300,
        commands,
    }
}

pub(super) fn incidents() -> impl Iterator<Item = Incident> {
    [Ending::Unused, Ending::Replaced]
        .into_iter()
        .map(|ending| Incident {
            id: 9,
            started_at: TIME,
            ended_at: Some(TIME),
            trigger: Trigger::Suspension(FLEET),
            reason: None,
            failures: 1,
            rejected: 2,
            code: Some("card_error".into()),
            ended_as: Some(ending),
            limit_effect: Some(Box::new(EFFECT)),
            service: None,
        })
}
