//! Commands that set each field which feature level 7 has added: in commands, answers and states.

use super::*;
use crate::report::{CallResults, Order};
use crate::webhook::{Action, Format, Receiver, Settings, Step, WebhookCommand};

pub(super) fn commands(level: FeatureLevel) -> Vec<Command> {
    let register = |circuit, policy| {
        Command::Register(Box::new(Register {
            name: name(None, circuit),
            policy,
            metadata: Metadata::new(),
            if_exists: IfExists::Update,
            knows_added_options: true,
            caller: caller(),
            is_restricted: true,
            registrant: Default::default(),
        }))
    };
    let report = |circuit| {
        let calls = Sample {
            calls: 30,
            failures: 2,
            slow: 1,
        };
        let ended = Sample {
            calls: 30,
            failures: 3,
            slow: 0,
        };
        let results = CallResults {
            summary: Summary::of_calls(&ended),
            sample: Some(ended),
            classes: vec![("timeout".into(), 1)],
            order: Order::from_iter([ended]),
        };
        let details = ReportDetails {
            retry_after_ms: Some(500),
            order: Order::from_iter([calls]),
            results: Some(Box::new(results)),
            ..ReportDetails::default()
        };
        let item = ReportItem {
            name: name(None, circuit),
            generation: None,
            permit: None,
            summary: Summary::of_calls(&calls),
            reason: None,
            metadata: Metadata::new(),
            details: details.boxed(),
        };
        Command::Report(ReportBatch {
            session: None,
            items: vec![item],
            is_deciding: false,
            client: None,
        })
    };
    let set_mode = |mode, duration_ms| {
        Command::SetMode(Box::new(SetMode {
            name: name(None, "tuned"),
            mode,
            duration_ms,
            reason: Some("why".into()),
            caller: caller(),
        }))
    };
    let open = |circuit| Command::Open {
        name: name(None, circuit),
        expiry: None,
        reason: None,
        caller: caller(),
    };
    let configure = |configure| Command::Configure(Box::new(configure));
    let webhook = |name: &str, action| {
        Command::Webhook(Box::new(WebhookCommand {
            name: name.into(),
            action,
            caller: caller(),
        }))
    };
    let add = |format| {
        Action::Add(Settings {
            receiver: Receiver {
                url: "https://example.com/a".into(),
                key: [7; 32],
                routing_key: None,
            },
            format,
            selector: Selector::default(),
            min_duration_ms: 0,
            resolve_after_ms: None,
        })
    };
    // The second event adds this webhook.
    let step = |sequence, step| {
        webhook(
            "json",
            Action::Progress {
                id: 2,
                sequence,
                step,
            },
        )
    };
    let none = Policy::default;
    let mut commands = vec![
        Command::RaiseFeatureLevel { level },
        webhook("json", add(Format::Json)),
        webhook("slack", add(Format::Slack)),
        configure(Configure {
            global: GlobalOptions {
                configured_inactive_threshold_ms: Some(9000),
                ..global()
            },
            ..Configure::default()
        }),
        configure(Configure {
            clear: vec![PolicyOption::ConfiguredInactiveThreshold],
            ..Configure::default()
        }),
    ];
    for (circuit, policy) in [
        (
            "calls",
            Policy {
                window: Some(Window::Calls(5)),
                failure_count_threshold: Some(4),
                ..none()
            },
        ),
        (
            "waits",
            Policy {
                failure_rate_threshold: Some(0.05),
                ..none()
            },
        ),
        (
            "asked",
            Policy {
                honor_retry_after: Some(true),
                ..none()
            },
        ),
        (
            "run",
            Policy {
                max_attempts: Some(3),
                ..none()
            },
        ),
    ] {
        commands.extend([register(circuit, policy), report(circuit)]);
    }
    commands.extend([
        register("opened", none()),
        open("opened"),
        register("tuned", none()),
        configure(Configure {
            name: Some(name(None, "tuned")),
            set: Policy {
                max_attempts: Some(2),
                ramp_min: Some(0.5),
                ..none()
            },
            ..Configure::default()
        }),
        open("tuned"),
        register(
            "tuned",
            Policy {
                expiry: Some(Expiry::Ms(1)),
                ..none()
            },
        ),
        set_mode(Mode::ForcedOpen, None),
        set_mode(Mode::ForcedClosed, Some(1000)),
        step(0, Step::Seal),
        step(1, Step::Delivered),
        Command::Close {
            name: name(None, "opened"),
            reason: None,
            caller: caller(),
        },
        step(1, Step::Seal),
        step(2, Step::Failed("why".into())),
        webhook("slack", Action::Resume { drop_backlog: true }),
        webhook("slack", Action::Pause),
        open("opened"),
        webhook("other", Action::Remove),
    ]);
    commands
}
