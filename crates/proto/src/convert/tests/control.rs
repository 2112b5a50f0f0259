//! Selectors, modes, bulk commands and profiles.

use brama_core::circuit::StateName;
use brama_core::command::bulk::BulkAction;
use brama_core::command::{Caller, Command};
use brama_core::layers::profile::ProfileStatus;
use brama_core::policy::{Expiry, PolicyOption};
use brama_core::selector::{Pattern, Selector};
use brama_core::status::mode::Mode;
use brama_core::{ClusterTime, Refusal};
use v1::bulk_request::Action;

use super::{entries, field, full_policy, ms, named};
use crate::convert::*;
use crate::v1;

fn full_selector() -> v1::Selector {
    v1::Selector {
        scope: Some("shop*".into()),
        identifier: Some(r"a\*b*c\\".into()),
        metadata: [("team".to_owned(), "pay*".to_owned())].into(),
        states: vec![v1::State::Open.into(), v1::State::HalfOpen.into()],
        modes: vec![v1::Mode::ForcedOpen.into()],
        conditions: vec![v1::Condition::Forced.into()],
        idle_ms: 7,
        removable: true,
    }
}

fn by(actor: &str) -> Caller {
    Caller {
        actor: Some(actor.into()),
        ..Caller::default()
    }
}

#[test]
fn selectors_survive_a_round_trip() {
    let read = selector(full_selector()).unwrap();
    let expected = Selector {
        scope: Some(Pattern::new("shop*")),
        identifier: Some(Pattern::new(r"a\*b*c\\")),
        metadata: vec![("team".into(), Pattern::new("pay*"))],
        states: vec![StateName::Open, StateName::HalfOpen],
        modes: vec![Mode::ForcedOpen],
        conditions: vec![brama_core::status::condition::Condition::Forced],
        idle_ms: 7,
        removable: true,
    };
    assert_eq!(read, expected);
    assert_eq!(v1::Selector::from(&read), full_selector());
    let without_scope = v1::Selector {
        scope: Some(String::new()),
        ..Default::default()
    };
    for message in [v1::Selector::default(), without_scope] {
        assert_eq!(v1::Selector::from(&selector(message.clone()).unwrap()), message);
    }
}

#[test]
fn invalid_selectors_are_rejected() {
    let long = Some("x".repeat(256));
    let wild = Some("a*".repeat(9));
    type Change = fn(&mut v1::Selector);
    let cases: [(Change, &str); 6] = [
        (|selector| selector.metadata = entries(9), "metadata"),
        (
            |selector| selector.metadata = [(String::new(), "a".into())].into(),
            "metadata",
        ),
        (|selector| selector.states = vec![0], "states"),
        (|selector| selector.states = vec![1; 4], "states"),
        (|selector| selector.modes = vec![9], "modes"),
        (|selector| selector.modes = vec![1; 5], "modes"),
    ];
    for (change, expected) in cases {
        let mut message = full_selector();
        change(&mut message);
        assert_eq!(field(selector(message)), expected);
    }
    for pattern in [long, wild] {
        let by_scope = v1::Selector {
            scope: pattern.clone(),
            ..Default::default()
        };
        assert_eq!(field(selector(by_scope)), "scope");
        let by_identifier = v1::Selector {
            identifier: pattern,
            ..Default::default()
        };
        assert_eq!(field(selector(by_identifier)), "identifier");
    }
}

#[test]
fn modes_are_converted_with_all_fields() {
    let request = v1::SetModeRequest {
        name: named(Some("shop"), "stock"),
        mode: v1::Mode::ForcedClosed.into(),
        duration_ms: Some(5),
        reason: Some("the breaker is wrong".into()),
        actor: Some("alice".into()),
        origin: None,
    };
    let Ok(Command::SetMode(command)) = set_mode(request.clone()) else {
        panic!("a mode");
    };
    assert_eq!(
        v1::CircuitName::from(&command.name),
        request.name.clone().unwrap()
    );
    assert_eq!((command.mode, command.duration_ms), (Mode::ForcedClosed, Some(5)));
    assert_eq!(command.reason.as_deref(), Some("the breaker is wrong"));
    assert_eq!(command.caller, by("alice"));
    for number in [0, 9] {
        let unknown = v1::SetModeRequest {
            mode: number,
            ..request.clone()
        };
        assert_eq!(field(set_mode(unknown)), "mode");
    }
}

fn with_action(action: Action) -> v1::BulkRequest {
    v1::BulkRequest {
        selector: Some(full_selector()),
        action: Some(action),
        unregister: None,
        reason: Some("maintenance".into()),
        command_id: Vec::new(),
        actor: Some("alice".into()),
        origin: None,
    }
}

#[test]
fn bulk_commands_are_converted_with_all_fields() {
    let set_mode = v1::BulkSetMode {
        mode: v1::Mode::MetricsOnly.into(),
        duration_ms: Some(7),
    };
    let configure = v1::BulkConfigure {
        policy: Some(v1::Policy {
            max_attempts: Some(3),
            ..Default::default()
        }),
        clear: vec!["expiry".into(), "window".into()],
        manual_only: false,
    };
    for (action, expected) in [
        (
            Action::Open(v1::BulkOpen { expiry: ms(9) }),
            BulkAction::Open {
                expiry: Some(Expiry::Ms(9)),
            },
        ),
        (Action::Close(v1::BulkClose {}), BulkAction::Close),
        (Action::Reset(v1::BulkReset {}), BulkAction::Reset),
        (
            Action::SetMode(set_mode),
            BulkAction::SetMode {
                mode: Mode::MetricsOnly,
                duration_ms: Some(7),
            },
        ),
        (
            Action::Configure(configure.clone()),
            BulkAction::Configure {
                set: Box::new(policy(configure.policy).unwrap()),
                clear: vec![PolicyOption::Expiry, PolicyOption::Window],
            },
        ),
    ] {
        let command = bulk(with_action(action), 42).unwrap();
        assert_eq!(command.action, expected);
        assert_eq!(v1::Selector::from(&command.selector), full_selector());
        assert_eq!(command.reason.as_deref(), Some("maintenance"));
        assert_eq!((command.id, command.caller), (42, by("alice")));
    }
    let with_id = v1::BulkRequest {
        command_id: [vec![0; 15], vec![7]].concat(),
        selector: Some(v1::Selector::default()),
        ..with_action(Action::Close(v1::BulkClose {}))
    };
    let command = bulk(with_id, 42).unwrap();
    assert_eq!((command.id, command.selector), (7, Selector::default()));
}

#[test]
fn invalid_bulk_commands_are_rejected() {
    let id = |action| bulk(with_action(action), 42);
    let clear = v1::BulkConfigure {
        policy: None,
        clear: vec!["max_attempt".into()],
        manual_only: false,
    };
    let of_cluster = v1::BulkConfigure {
        clear: vec!["configured_inactive_threshold".into()],
        ..clear.clone()
    };
    let set = v1::BulkConfigure {
        policy: Some(v1::Policy {
            max_attempts: Some(0),
            ..Default::default()
        }),
        clear: Vec::new(),
        manual_only: false,
    };
    for (action, expected) in [
        (Action::Open(v1::BulkOpen { expiry: ms(0) }), "open.expiry"),
        (Action::SetMode(v1::BulkSetMode::default()), "set_mode.mode"),
        (Action::Configure(clear), "configure.clear"),
        (Action::Configure(of_cluster), "configure.clear"),
        (Action::Configure(set), "configure.policy.max_attempts"),
    ] {
        assert_eq!(field(id(action)), expected);
    }
    let close = || with_action(Action::Close(v1::BulkClose {}));
    let without_action = v1::BulkRequest {
        action: None,
        ..close()
    };
    assert_eq!(field(bulk(without_action, 42)), "action");
    let without_selector = v1::BulkRequest {
        selector: None,
        ..close()
    };
    assert_eq!(field(bulk(without_selector, 42)), "selector");
    let two_actions = v1::BulkRequest {
        unregister: Some(v1::BulkUnregister::default()),
        ..close()
    };
    assert_eq!(field(bulk(two_actions, 42)), "unregister");
    let short_id = v1::BulkRequest {
        command_id: vec![1; 15],
        ..close()
    };
    assert_eq!(field(bulk(short_id, 42)), "command_id");
    let unknown_state = v1::BulkRequest {
        selector: Some(v1::Selector {
            states: vec![9],
            ..Default::default()
        }),
        ..close()
    };
    assert_eq!(field(bulk(unknown_state, 42)), "selector.states");
}

fn full_profile() -> v1::Profile {
    v1::Profile {
        name: "slow".into(),
        base: Some("all".into()),
        policy: Some(full_policy()),
        bindings: vec![v1::Selector {
            states: Vec::new(),
            modes: Vec::new(),
            conditions: Vec::new(),
            idle_ms: 0,
            removable: false,
            ..full_selector()
        }],
        priority: 3,
        revision: 0,
        changed_at: None,
        owner: None,
        origins: Vec::new(),
    }
}

fn put(profile: v1::Profile) -> Result<Command, Refusal> {
    put_profile(v1::PutProfileRequest {
        profile: Some(profile),
        if_revision: Some(8),
        actor: Some("alice".into()),
        origin: None,
    })
}

#[test]
fn profiles_survive_a_round_trip() {
    let Ok(Command::PutProfile(command)) = put(full_profile()) else {
        panic!("a profile");
    };
    assert_eq!((command.if_revision, &command.caller), (Some(8), &by("alice")));
    let stored = ProfileStatus {
        name: command.name,
        profile: command.profile,
        revision: 9,
        changed_at: ClusterTime::from_micros(5_000_000),
    };
    let shown = v1::Profile {
        revision: 9,
        changed_at: Some(prost_types::Timestamp { seconds: 5, nanos: 0 }),
        ..full_profile()
    };
    assert_eq!(v1::Profile::from(&stored), shown);
    let removal = remove_profile(v1::RemoveProfileRequest {
        name: "slow".into(),
        if_revision: Some(9),
        actor: Some("alice".into()),
        origin: None,
    });
    let Command::RemoveProfile(removal) = removal else {
        panic!("a removal");
    };
    assert_eq!((&*removal.name, removal.if_revision), ("slow", Some(9)));
    assert_eq!(removal.caller, by("alice"));
}

#[test]
fn invalid_profiles_are_rejected() {
    assert_eq!(field(put_profile(v1::PutProfileRequest::default())), "profile");
    let invalid_binding = v1::Profile {
        bindings: vec![
            v1::Selector::default(),
            v1::Selector {
                metadata: entries(9),
                ..Default::default()
            },
        ],
        ..full_profile()
    };
    assert_eq!(field(put(invalid_binding)), "profile.bindings[1].metadata");
    let invalid_policy = v1::Profile {
        policy: Some(v1::Policy {
            max_attempts: Some(0),
            ..Default::default()
        }),
        ..full_profile()
    };
    assert_eq!(field(put(invalid_policy)), "profile.policy.max_attempts");
}
