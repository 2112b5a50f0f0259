//! Commands that set each field which feature level 8 has added to webhooks.

use super::*;
use crate::webhook::{Action, Format, Receiver, Settings, Step, WebhookCommand};

pub(super) fn commands(level: FeatureLevel) -> Vec<Command> {
    let webhook = |name: &str, action| {
        Command::Webhook(Box::new(WebhookCommand {
            name: name.into(),
            action,
            caller: caller(),
        }))
    };
    let add = |min_duration_ms| {
        Action::Add(Settings {
            receiver: Receiver {
                url: "https://example.com/a".into(),
                key: [7; 32],
                routing_key: Some("key".into()),
            },
            format: Format::PagerDuty,
            selector: Selector {
                metadata: vec![("team".into(), "pay".into())],
                ..Selector::default()
            },
            min_duration_ms,
            resolve_after_ms: (level.has_outages() && min_duration_ms > 0).then_some(400),
        })
    };
    // The second event adds this webhook.
    let step = |sequence, step| {
        webhook(
            "pager",
            Action::Progress {
                id: 2,
                sequence,
                step,
            },
        )
    };
    let register = |circuit, team| {
        Command::Register(Box::new(Register {
            name: name(None, circuit),
            policy: Policy::default(),
            metadata: Metadata::from([("team", team)]),
            if_exists: IfExists::Update,
            knows_added_options: true,
            caller: caller(),
            is_restricted: false,
            registrant: Default::default(),
        }))
    };
    let open = |circuit| Command::Open {
        name: name(None, circuit),
        expiry: None,
        reason: None,
        caller: caller(),
    };
    let close = |circuit| Command::Close {
        name: name(None, circuit),
        reason: None,
        caller: caller(),
    };
    let drop_backlog = || webhook("pager", Action::Resume { drop_backlog: true });
    let mut commands = vec![
        Command::RaiseFeatureLevel { level },
        webhook("pager", add(0)),
        webhook("patient", add(300)),
    ];
    for circuit in ["a", "b", "c"] {
        commands.extend([register(circuit, "pay"), open(circuit)]);
    }
    let refused = Step::Refused {
        changes: 1,
        problem: Some("why".into()),
    };
    let next = Some(CircuitId(2));
    commands.extend([
        register("a", "mail"),
        step(0, Step::Release),
        step(0, Step::Seal),
        close("b"),
        drop_backlog(),
        drop_backlog(),
        step(1, Step::Seal),
        step(2, refused),
        step(2, Step::Swept { next }),
        open("b"),
        step(2, Step::Seal),
        close("c"),
        drop_backlog(),
    ]);
    commands
}

/// The log entry with the commands, and the snapshot after it.
pub(super) fn encodings(level: FeatureLevel) -> (Vec<u8>, Vec<u8>) {
    let batch = Batch {
        time: TIME,
        random: 300,
        commands: commands(level),
    };
    let bytes = encode_batch(level, &batch);
    assert_eq!(decode_batch(&bytes).unwrap(), batch);
    let mut machine = Machine::new();
    let answers = machine.apply(7, &batch);
    assert!(answers.iter().all(Result::is_ok), "{answers:?}");
    let mut snapshot = Vec::new();
    machine.freeze().write_to(&mut snapshot).unwrap();
    (bytes, snapshot)
}
