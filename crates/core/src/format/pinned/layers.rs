//! The commands of feature level 8 for deployments and policy files.

use super::*;
use crate::command::Declare;
use crate::layers::deployment::Process;
use crate::layers::entries::{Apply, Entry};
use crate::layers::{Settings, Target};

pub(super) fn batch(level: FeatureLevel) -> Batch {
    let circuit = |identifier| CircuitName::new(Some("shop"), identifier).unwrap();
    let attempts = |max| Policy::new().max_attempts(max);
    let declare = |max, instance: &str| {
        Command::Declare(Box::new(Declare {
            register: Register {
                name: circuit("pay"),
                policy: attempts(max),
                metadata: Default::default(),
                if_exists: IfExists::Keep,
                knows_added_options: true,
                caller: caller(),
                is_restricted: false,
                registrant: Default::default(),
            },
            process: Process {
                claim: Default::default(),
                service: "checkout".into(),
                instance: instance.into(),
                started_at: ClusterTime::from_micros(400),
            },
        }))
    };
    let configure = |name, release| {
        Command::Configure(Box::new(Configure {
            name,
            set: attempts(403),
            release,
            ..Configure::default()
        }))
    };
    let entry = |target, settings| Entry {
        target,
        owner: "team".into(),
        settings,
    };
    let apply = |entries| {
        Command::Apply(Box::new(Apply {
            entries,
            prune: vec!["team".into()],
            scopes: Vec::new(),
            adopt: true,
            caller: caller(),
        }))
    };
    let profile = Settings {
        bindings: vec![Selector::default()],
        priority: 405,
        ..attempts(406).into()
    };
    let defaults = entry(Target::Cluster, attempts(404).into());
    let profile = entry(Target::Profile("http".into()), profile);
    let of_circuit = |identifier, max| entry(Target::Circuit(circuit(identifier)), attempts(max).into());
    let commands = vec![
        Command::Bootstrap(Box::new(Bootstrap {
            feature_level: level,
            ..Bootstrap::default()
        })),
        declare(401, "a"),
        configure(Some(circuit("pay")), true),
        declare(402, "b"),
        configure(None, false),
        apply(vec![
            defaults.clone(),
            profile.clone(),
            of_circuit("pay", 407),
            of_circuit("old", 408),
        ]),
        apply(vec![defaults, profile, of_circuit("pay", 409)]),
    ];
    Batch {
        time: TIME,
        random: 400,
        commands,
    }
}
