//! Tests of the two hashes by which nodes compare their states: they must not change within a
//! feature level.

use std::time::Duration;

use brama_core::access::{Credential, Rights};
use brama_core::circuit::StateName;
use brama_core::command::bulk::{Bulk, BulkAction};
use brama_core::command::eviction::EvictionCandidates;
use brama_core::command::query::ListQuery;
use brama_core::command::{
    Bootstrap, Caller, CircuitId, Configure, CreateToken, Due, PermitId, PutProfile, RecordAction,
    RemoveProfile, ReportBatch, ReportItem, RevokeToken, SessionStamp, SetMode,
};
use brama_core::layers::profile::Profile;
use brama_core::policy::{ClassRule, Expiry, ExpiryStrategy, Policy, PolicyOption, Window};
use brama_core::report::{ReportDetails, Sample};
use brama_core::selector::Selector;
use brama_core::status::mode::Mode;
use brama_core::{Batch, ClusterTime, Command, FeatureLevel, Machine};

use crate::support::{
    START, TERM, acquire, close, configure, item, name, open, register, reset, session_report, unregister,
};

/// A state with circuits in all states, sessions, events and a global policy.
fn sample_machine(level: FeatureLevel) -> Machine {
    sample_machine_with(level, 0, |command| command)
}

/// `change`: a change of each command. `random`: of all entries.
fn sample_machine_with(level: FeatureLevel, random: u64, change: impl Fn(Command) -> Command) -> Machine {
    let policy = Policy {
        max_attempts: Some(2),
        expiry: Some(Expiry::Ms(1000)),
        expiry_strategy: Some(ExpiryStrategy::Progressive),
        ..Policy::default()
    };
    let never = Policy {
        expiry: Some(Expiry::Never),
        ..Policy::default()
    };
    let mut commands = vec![
        register("shop/a", policy),
        register("b", Policy::default()),
        register("gone", Policy::default()),
        configure(None, never),
        session_report(7, 1, vec![item("shop/a", "FF")]),
        unregister("gone"),
        session_report(7, 2, vec![item("b", "F")]),
        open("b"),
        acquire("b", 3),
        close("b"),
        session_report(8, 1, vec![item("b", "SFI")]),
        reset("b"),
        register("b", Policy::default()),
    ];
    if level >= FeatureLevel::THIRD {
        commands.extend(commands_with_rules());
    }
    if level >= FeatureLevel::FOURTH {
        commands.extend(commands_of_operators());
    }
    if level >= FeatureLevel::FIFTH {
        commands.extend(changes_of_access_rights());
    }
    if level >= FeatureLevel::EIGHTH {
        commands.extend(commands_of_a_fleet());
    }
    if level >= FeatureLevel::NINTH {
        commands.extend(overdue_probes());
    }
    if level >= FeatureLevel::FOURTEENTH {
        let ignoring = |class| Policy::new().class(class, ClassRule::Ignored);
        commands.extend([
            register("merged", ignoring("404")),
            configure(Some("merged"), ignoring("KeyError")),
            session_report(14, 1, vec![item("merged", "F")]),
            Command::SetEvictionCandidates(Box::new(EvictionCandidates {
                chosen_at: START,
                circuits: [CircuitId(1)].into(),
                crowding: vec!["crawler".into()],
                reserved: 1,
            })),
        ]);
    }
    let mut machine = Machine::new();
    if level > FeatureLevel::FIRST {
        apply(&mut machine, START, vec![Command::RaiseFeatureLevel { level }]);
    }
    let mut apply = |ms, command| {
        let batch = Batch {
            time: START.plus_ms(ms),
            commands: vec![command],
            random,
        };
        machine.apply(TERM, &batch);
        machine.due(batch.time, 10)
    };
    for (ms, command) in (0..).step_by(400).zip(commands) {
        let due = apply(ms, change(command));
        if !due.is_empty() {
            apply(ms, Command::Fire { term: TERM, due });
        }
    }
    machine
}

/// Reports that use what the third level added: rates, classes, reporters, a ramp.
fn commands_with_rules() -> Vec<Command> {
    let policy = Policy {
        max_attempts: Some(5),
        expiry: Some(Expiry::Ms(400)),
        failure_rate_threshold: Some(0.5),
        minimum_calls: Some(10),
        slow_call_duration_ms: Some(100),
        min_reporters: Some(2),
        classes: Some([("timeout".into(), ClassRule::MaxAttempts(2))].into()),
        ramp_duration_ms: Some(60_000),
        expiry_jitter: Some(0.5),
        ..Policy::default()
    };
    let of_class = |class: &str| ReportItem {
        details: Some(Box::new(ReportDetails {
            classes: vec![(class.into(), 1)],
            ..ReportDetails::default()
        })),
        ..item("rated", "F")
    };
    let mut slow = item("rated", "SSSF");
    slow.summary.slow = 2;
    vec![
        register("rated", policy.clone()),
        register("closed", policy),
        session_report(7, 3, vec![of_class("timeout")]),
        session_report(8, 2, vec![of_class("timeout")]),
        session_report(8, 3, vec![item("rated", "S")]),
        session_report(8, 4, vec![item("rated", "S")]),
        session_report(8, 5, vec![slow]),
        session_report(7, 4, vec![of_class("503"), item("closed", "FFFFFF")]),
    ]
}

/// What the fourth level added.
fn commands_of_operators() -> Vec<Command> {
    let caller = || Caller {
        actor: Some("alice".into()),
        ..Caller::default()
    };
    let set_mode = |mode, duration_ms| {
        Command::SetMode(Box::new(SetMode {
            name: name("rated"),
            mode,
            duration_ms,
            reason: Some("drill".into()),
            caller: caller(),
        }))
    };
    let bulk = |id, action| {
        Command::Bulk(Box::new(Bulk {
            id,
            selector: Selector {
                identifier: Some("*a*".into()),
                ..Selector::default()
            },
            action,
            reason: None,
            caller: caller(),
            manual_only: false,
        }))
    };
    let profile = Profile {
        policy: Policy::new().max_attempts(1),
        bindings: vec![Selector::default()],
        ..Profile::default()
    };
    vec![
        set_mode(Mode::MetricsOnly, None),
        session_report(7, 5, vec![item("rated", "FFFFF")]),
        set_mode(Mode::ForcedOpen, Some(500)),
        Command::PutProfile(Box::new(PutProfile {
            name: "strict".into(),
            profile,
            if_revision: Some(0),
            caller: caller(),
        })),
        session_report(7, 6, vec![item("b", "F"), item("closed", "F")]),
        bulk(1, BulkAction::Close),
        bulk(
            2,
            BulkAction::SetMode {
                mode: Mode::ForcedClosed,
                duration_ms: None,
            },
        ),
        Command::RemoveProfile(Box::new(RemoveProfile {
            name: "strict".into(),
            if_revision: None,
            caller: caller(),
        })),
        Command::Configure(Box::new(Configure {
            name: Some(name("b")),
            set: Policy::new().max_attempts(7),
            if_revision: Some(0),
            ..Configure::default()
        })),
    ]
}

/// What the fifth level added.
fn changes_of_access_rights() -> Vec<Command> {
    let create = |name: &str, credential| {
        Command::CreateToken(Box::new(CreateToken {
            name: name.into(),
            credential,
            rights: Rights {
                scopes: vec!["shop*".into()],
                ..Rights::ALL
            },
            caller: Caller {
                actor: Some("first".into()),
                verified: true,
                ..Caller::default()
            },
        }))
    };
    vec![
        create("deploy", Credential::Secret([7; 32])),
        create("scraper", Credential::Certificate),
        Command::RevokeToken(Box::new(RevokeToken {
            name: "deploy".into(),
            caller: Caller::default(),
        })),
        Command::RecordAction(Box::new(RecordAction {
            action: "remove node 3".into(),
            caller: Caller::default(),
        })),
    ]
}

/// What the eighth level added: a stop, a wait, a doubtful probe, a grace period, and the shares of
/// clients in a rate. The commands are 400 ms apart.
fn commands_of_a_fleet() -> Vec<Command> {
    let report = |id, sequence, items| {
        Command::Report(ReportBatch {
            session: Some(SessionStamp { id, sequence }),
            items,
            is_deciding: true,
            client: None,
        })
    };
    let acquire = |client| Command::Acquire {
        name: name("fleet"),
        permit: PermitId(client),
        session: Some(client),
    };
    let probe = |client, outcome| ReportItem {
        permit: Some(PermitId(client)),
        ..item("fleet", outcome)
    };
    let mut rejected = item("fleet", "");
    rejected.summary.rejected = 1;
    let rate = Policy::new().min_reporters(2).failure_rate_threshold(0.5);
    vec![
        register("fleet", Policy::new().expiry(Expiry::Ms(400))),
        register("shared", rate),
        report(22, 1, vec![item("fleet", "SSSS"), item("shared", "SF")]),
        report(23, 1, vec![item("fleet", "SSSS"), item("shared", "FFF")]),
        report(21, 1, vec![item("fleet", "FFFFF")]),
        report(22, 2, vec![item("shared", "S")]),
        // The wait ends after this command.
        report(22, 3, vec![item("shared", "S")]),
        report(22, 4, vec![rejected]),
        acquire(21),
        report(21, 2, vec![probe(21, "F")]),
        acquire(22),
        report(22, 5, vec![probe(22, "S"), item("fleet", "FFFFF")]),
    ]
}

/// What the ninth level added: two probes are overdue, and the success of one counts.
fn overdue_probes() -> Vec<Command> {
    let policy = Policy {
        expiry: Some(Expiry::Ms(400)),
        probe_timeout_ms: Some(400),
        half_open_successes: Some(2),
        ..Policy::default()
    };
    let success = ReportItem {
        permit: Some(PermitId(1)),
        ..item("long", "S")
    };
    // A deadline passes after each of these.
    let wait = || close("b");
    vec![
        register("long", policy),
        open("long"),
        wait(),
        acquire("long", 1),
        wait(),
        acquire("long", 2),
        wait(),
        session_report(24, 1, vec![success]),
    ]
}

#[test]
fn the_sample_of_the_ninth_level_counts_an_overdue_probe() {
    let status = sample_machine(FeatureLevel::NINTH).status(&name("long")).unwrap();
    assert_eq!((status.probe_successes, status.probes_in_flight), (1, 0));
}

#[test]
fn the_sample_of_the_eighth_level_uses_its_rules() {
    let machine = sample_machine(FeatureLevel::EIGHTH);
    let events = machine.events_after(0, usize::MAX).unwrap();
    let of_fleet = events.iter().filter(|event| event.name == Some(name("fleet")));
    let names: Vec<_> = of_fleet.map(|event| event.type_name()).collect();
    assert_eq!(
        names.join(" "),
        "registration success success failure reporter_suspect circuit_opened calls_reported \
         circuit_half_opened probe_granted failure probe_granted success circuit_closed failure"
    );
}

fn apply(machine: &mut Machine, time: ClusterTime, commands: Vec<Command>) {
    machine.apply(
        TERM,
        &Batch {
            time,
            commands,
            random: 0,
        },
    );
}

/// Nodes of different versions compare hashes of the same scheme. A difference means a damaged
/// state.
#[test]
fn the_hashes_of_a_feature_level_never_change() {
    let pinned = [
        (
            FeatureLevel::FIRST,
            2,
            0x76c7_6072_8be8_1d74,
            0x7a06_8281_d5a0_45cf,
        ),
        (
            FeatureLevel::SECOND,
            3,
            10_607_610_375_966_951_961,
            14_406_837_874_004_126_086,
        ),
        (
            FeatureLevel::THIRD,
            4,
            4_794_541_069_117_750_541,
            18_093_968_394_761_322_256,
        ),
        (
            FeatureLevel::FOURTH,
            5,
            16_776_232_951_085_051_014,
            12_433_959_142_825_811_535,
        ),
        (
            FeatureLevel::FIFTH,
            6,
            5_732_832_389_573_275_136,
            14_453_214_608_518_643_519,
        ),
        (
            FeatureLevel::SIXTH,
            7,
            8_674_990_517_282_620_456,
            445_678_908_096_865_478,
        ),
        (
            FeatureLevel::SEVENTH,
            8,
            7_163_046_619_550_220_072,
            15_881_295_140_176_094_381,
        ),
        (
            FeatureLevel::EIGHTH,
            9,
            4_596_319_544_887_020_511,
            10_440_047_876_202_942_765,
        ),
        (
            FeatureLevel::NINTH,
            10,
            14_687_842_897_914_711_849,
            15_510_879_590_979_352_015,
        ),
        (
            FeatureLevel::TENTH,
            11,
            709_891_754_254_996_852,
            15_558_208_935_789_243_582,
        ),
        (
            FeatureLevel::ELEVENTH,
            12,
            14_664_900_254_482_820_959,
            6_166_338_757_514_803_779,
        ),
        (
            FeatureLevel::TWELFTH,
            13,
            5_474_048_724_894_822_338,
            6_125_456_702_609_126_614,
        ),
        (
            FeatureLevel::THIRTEENTH,
            14,
            15_814_637_734_271_127_171,
            11_015_232_826_782_038_016,
        ),
        (
            FeatureLevel::FOURTEENTH,
            15,
            4_863_759_020_968_843_633,
            16_269_995_910_797_746_801,
        ),
        (
            FeatureLevel::FIFTEENTH,
            16,
            12_208_326_753_415_922_129,
            18_180_202_635_478_447_854,
        ),
    ];
    assert_eq!(pinned.len() as u32, FeatureLevel::NEWEST.number());
    let found = pinned.map(|(level, ..)| {
        let machine = sample_machine(level);
        let content = machine.freeze().content_hash();
        (level, machine.hash_scheme(), machine.state_hash(), content)
    });
    assert_eq!(
        found, pinned,
        "the state is the same, so its hashes must be: a change of them needs a new feature level"
    );
}

/// At the first feature level, the hash contains the texts of refusals. So the texts of refusals
/// that occur when a command is applied must not change as long as clusters can have this level.
#[test]
fn the_hash_of_a_refused_command_never_changes() {
    let long = Policy {
        expiry: Some(Expiry::Ms(1000)),
        initial_expiry_ms: Some(1_200_000),
        ..Policy::default()
    };
    let refused = [
        register("long", long),
        open("nobody"),
        open("shop/nobody"),
        register("b", Policy::default()),
        session_report(9, 4, vec![item("b", "F")]),
        session_report(7, 1, vec![item("b", "F")]),
    ];
    let found = [FeatureLevel::FIRST, FeatureLevel::SECOND].map(|level| {
        let mut machine = sample_machine(level);
        let mut commands = refused.to_vec();
        if level > FeatureLevel::FIRST {
            // From this level on, default values adapt, so the first command would succeed.
            let invalid = Policy {
                max_attempts: Some(0),
                ..Policy::default()
            };
            commands[0] = register("long", invalid);
        }
        let batch = Batch {
            time: START.plus_ms(60_000),
            commands,
            random: 0,
        };
        let answers = machine.apply(TERM, &batch);
        assert!(answers.iter().all(Result::is_err), "{answers:?}");
        machine.state_hash()
    });
    assert_eq!(found, [11_396_249_766_871_295_312, 18_045_092_159_260_056_192]);
}

/// Newer clients send fields that the first two levels do not have. Leaders of both versions write
/// the same entries, and their nodes get the same state.
#[test]
fn below_the_third_level_its_fields_change_nothing() {
    let caller = || Caller {
        actor: Some("alice".into()),
        origin: Some("laptop".into()),
        verified: true,
    };
    let add_fields = |mut command| {
        match &mut command {
            Command::Register(register) => {
                register.knows_added_options = !register.knows_added_options;
                register.caller = caller();
            }
            Command::Configure(configure) => {
                configure.clear.extend(&PolicyOption::ALL[9..25]);
                configure.caller = caller();
            }
            Command::Report(batch) => {
                for item in &mut batch.items {
                    item.details = Some(Box::new(ReportDetails {
                        sample: Some(Sample::default()),
                        retry_after_ms: Some(1000),
                        ..ReportDetails::default()
                    }));
                }
            }
            Command::Unregister { caller: by, .. }
            | Command::Open { caller: by, .. }
            | Command::Close { caller: by, .. }
            | Command::Reset { caller: by, .. } => *by = caller(),
            _ => {}
        }
        command
    };
    for level in [FeatureLevel::FIRST, FeatureLevel::SECOND] {
        let (plain, added) = (sample_machine(level), sample_machine_with(level, 7, add_fields));
        assert_eq!(plain.state_hash(), added.state_hash());
        assert_eq!(plain.freeze().content_hash(), added.freeze().content_hash());
    }
    let level = FeatureLevel::THIRD;
    let (plain, added) = (sample_machine(level), sample_machine_with(level, 7, add_fields));
    assert_ne!(plain.state_hash(), added.state_hash());
}

/// As above, for the fields of deciding clients.
#[test]
fn below_the_eighth_level_its_fields_change_nothing() {
    let add_fields = |mut command| {
        match &mut command {
            Command::Report(batch) => batch.is_deciding = true,
            Command::Acquire { session, .. } => *session = Some(7),
            _ => {}
        }
        command
    };
    for level in (1..=7).map(FeatureLevel::from_number) {
        let (plain, added) = (sample_machine(level), sample_machine_with(level, 0, add_fields));
        assert_eq!(plain.state_hash(), added.state_hash());
        assert_eq!(plain.freeze().content_hash(), added.freeze().content_hash());
    }
}

#[test]
fn below_the_third_level_its_options_are_refused() {
    let none = Policy::default;
    let options = [
        (PolicyOption::Window, none().window(Window::Calls(10))),
        (PolicyOption::MinimumCalls, none().minimum_calls(1)),
        (
            PolicyOption::FailureRateThreshold,
            none().failure_rate_threshold(0.5),
        ),
        (
            PolicyOption::FailureCountThreshold,
            none().failure_count_threshold(1),
        ),
        (
            PolicyOption::SlowCallDuration,
            none().slow_call_duration(Duration::from_secs(1)),
        ),
        (
            PolicyOption::SlowCallRateThreshold,
            none().slow_call_rate_threshold(0.5),
        ),
        (PolicyOption::SlowAsFailure, none().slow_as_failure(false)),
        (PolicyOption::MinReporters, none().min_reporters(1)),
        (PolicyOption::Classes, none().class("404", ClassRule::Ignored)),
        (PolicyOption::HalfOpenFailures, none().half_open_failures(1)),
        (
            PolicyOption::HalfOpenTimeout,
            none().half_open_timeout(Duration::ZERO),
        ),
        (
            PolicyOption::HalfOpenTimeoutTo,
            none().half_open_timeout_to(StateName::Open),
        ),
        (PolicyOption::RampDuration, none().ramp_duration(Duration::ZERO)),
        (PolicyOption::RampMin, none().ramp_min(0.5)),
        (PolicyOption::ExpiryJitter, none().expiry_jitter(0.0)),
        (PolicyOption::HonorRetryAfter, none().honor_retry_after(false)),
    ];
    assert_eq!(
        options.clone().map(|(option, _)| option),
        PolicyOption::ALL[9..25]
    );
    let mut slow = item("b", "S");
    slow.summary.slow = 1;
    let due = vec![Due::HalfOpen {
        circuit: CircuitId(0),
        generation: 1,
    }];
    for level in [FeatureLevel::FIRST, FeatureLevel::SECOND] {
        let mut machine = sample_machine(level);
        let before = machine.freeze();
        let mut check = |field: &str, command: Command| {
            let refusal = command.check_level(level).unwrap_err();
            // The level of a new cluster is only known when its first command is proposed.
            if !matches!(command, Command::Bootstrap(_)) {
                assert_eq!(machine.precheck(&command), Err(refusal.clone()));
            }
            let text = refusal.to_string();
            assert!(
                text.starts_with(field) && text.contains("`brama cluster upgrade`"),
                "{text}"
            );
            let batch = Batch {
                time: machine.time(),
                commands: vec![command],
                random: 0,
            };
            assert_eq!(machine.apply(TERM, &batch), [Err(refusal)]);
        };
        for (option, policy) in options.clone() {
            let field = format!("policy.{}", option.field());
            check(&field, register("new", policy.clone()));
            check(&field, configure(Some("b"), policy.clone()));
            check(&field, configure(None, policy.clone()));
            let bootstrap = Bootstrap {
                defaults: policy,
                feature_level: level,
                ..Bootstrap::default()
            };
            check(&field, Command::Bootstrap(Box::new(bootstrap)));
        }
        check("items[0].summary.slow", session_report(7, 3, vec![slow.clone()]));
        check(
            "due",
            Command::Fire {
                term: TERM,
                due: due.clone(),
            },
        );
        let all = ListQuery {
            limit: 100,
            ..ListQuery::default()
        };
        assert_eq!(machine.list(&all), before.reader().list(&all));
        assert_eq!(machine.revision(), before.reader().revision());
    }
}

#[test]
fn below_the_fourth_level_its_commands_are_refused() {
    let later = commands_of_operators().into_iter();
    let later = later.filter(|command| !matches!(command, Command::Report(_)));
    let fire = |due| Command::Fire {
        term: TERM,
        due: vec![due],
    };
    let circuit = CircuitId(0);
    let later: Vec<_> = later
        .chain([fire(Due::ModeEnd { circuit }), fire(Due::Bulk)])
        .collect();
    for level in [FeatureLevel::FIRST, FeatureLevel::SECOND, FeatureLevel::THIRD] {
        let mut machine = sample_machine(level);
        for command in &later {
            let refusal = machine.precheck(command).unwrap_err();
            let text = refusal.to_string();
            assert!(text.contains("`brama cluster upgrade`"), "{text}");
            let revision = machine.revision();
            let batch = Batch {
                time: machine.time(),
                commands: vec![command.clone()],
                random: 0,
            };
            assert_eq!(machine.apply(TERM, &batch), [Err(refusal)]);
            assert_eq!(machine.revision(), revision);
        }
    }
}

#[test]
fn below_the_fifth_level_its_commands_are_refused() {
    for level in (1..=4).map(FeatureLevel::from_number) {
        let mut machine = sample_machine(level);
        for command in changes_of_access_rights() {
            let refusal = machine.precheck(&command).unwrap_err();
            let text = refusal.to_string();
            assert!(text.contains("`brama cluster upgrade`"), "{text}");
            let revision = machine.revision();
            let batch = Batch {
                time: machine.time(),
                commands: vec![command],
                random: 0,
            };
            assert_eq!(machine.apply(TERM, &batch), [Err(refusal)]);
            assert_eq!(machine.revision(), revision);
        }
        assert_eq!(machine.tokens().iter().len(), 0);
    }
}
