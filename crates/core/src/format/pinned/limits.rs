//! The commands of feature level 8 for limits, and for many circuits at once.

use super::*;
use crate::command::SetLimits;
use crate::limits::NewLimits;

pub(super) fn commands(level: FeatureLevel) -> Vec<Command> {
    vec![
        Command::Bootstrap(Box::new(Bootstrap {
            feature_level: level,
            limits: Limits {
                max_sessions: 100_000,
                ..Limits::default()
            },
            ..Bootstrap::default()
        })),
        Command::SetLimits(Box::new(SetLimits {
            limits: NewLimits {
                max_circuits: Some(300),
                max_sessions: Some(301),
                max_events: Some(302),
                max_event_bytes: Some(300_000),
            },
            caller: caller(),
        })),
        Command::CreateToken(Box::new(CreateToken {
            name: "deploy".into(),
            credential: Credential::Certificate,
            rights: Rights {
                max_circuits: Some(303),
                max_streams: Some(304),
                ..rights(Role::Report)
            },
            caller: caller(),
        })),
        Command::Bulk(Box::new(Bulk {
            id: 301,
            selector: selector(),
            action: BulkAction::Configure {
                set: Box::default(),
                clear: vec![PolicyOption::Adaptive],
            },
            reason: None,
            caller: caller(),
            manual_only: false,
        })),
        Command::Bulk(Box::new(Bulk {
            id: 300,
            selector: selector(),
            action: BulkAction::Unregister { force: true },
            reason: Some("why".into()),
            caller: caller(),
            manual_only: false,
        })),
    ]
}
