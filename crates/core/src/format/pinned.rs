//! Checks the exact bytes of everything that is stored or sent between nodes: one value of every
//! variant, at every feature level.
//!
//! A line of `pinned/level_N` must not change after a release has written it. All later versions
//! must read these bytes, and nodes at this level must still write them. New values get new lines.
//! `PIN=1 cargo test -p brama-core pinned` writes the files again. Review the diff.

mod eighth;
mod eleventh;
mod fifteenth;
mod fourteenth;
mod layers;
mod limits;
mod ninth;
mod seventh;
mod thirteenth;
mod twelfth;
mod webhooks;

use std::collections::BTreeSet;
use std::fmt::{Debug, Write as _};
use std::sync::Arc;

use serde::de::{DeserializeOwned, Deserializer, Visitor};
use serde::{Serialize, forward_to_deserialize_any};

use super::codec::{
    decode_answer, decode_batch, decode_command, encode_answer, encode_batch, encode_command,
};
use crate::access::{Credential, Rights, Role, Token, TokenInfo};
use crate::circuit::controls::Controls;
use crate::circuit::rules::classes::ClassCounts;
use crate::circuit::rules::reporters::Reporters;
use crate::circuit::rules::rule_state::{Ramp, RuleState};
use crate::circuit::rules::window::{WindowCounts, WindowOptions};
use crate::circuit::{self, Circuit, Probes, State};
use crate::command::bulk::{Bulk, BulkAction, BulkStatus};
use crate::command::query::{CircuitStatus, WindowFigures};
use crate::command::reply::{Admission, Answer, BatchReply, ItemReply, Refusal, Reply};
use crate::command::{
    Batch, Bootstrap, Caller, Command, Configure, CreateToken, Due, IfExists, PutProfile, RecordAction,
    Register, RemoveProfile, ReportBatch, ReportItem, RevokeToken, SessionStamp, SetMode,
};
use crate::event::{Cause, DecidingRule, Event, EventDetails, EventKind, ModeChange, RuleKind, ShadowStates};
use crate::feature_level::{self, FeatureLevel};
use crate::layers::profile::Profile;
use crate::limits::Limits;
use crate::policy::{
    ClassRule, EffectivePolicy, Expiry, ExpiryStrategy, GlobalOptions, InheritedOptions, Origin, Policy,
    PolicyOption, Window,
};
use crate::report::{ReportDetails, Sample};
use crate::selector::Selector;
use crate::status::mode::{Mode, ModeSetting, ModeStatus, UnderlyingState};
use crate::status::state::StateName;
use crate::tables::bulk_queue::{BulkQueue, PendingBulk};
use crate::tables::policy_interner::PolicyInterner;
use crate::tables::session::Session;
use crate::types::ids::{CircuitId, ClusterId, PermitId};
use crate::{CircuitName, ClusterTime, Machine, Metadata, Summary};

const LEVELS: [(FeatureLevel, &str); 15] = [
    (FeatureLevel::FIRST, include_str!("pinned/level_1")),
    (FeatureLevel::SECOND, include_str!("pinned/level_2")),
    (FeatureLevel::THIRD, include_str!("pinned/level_3")),
    (FeatureLevel::FOURTH, include_str!("pinned/level_4")),
    (FeatureLevel::FIFTH, include_str!("pinned/level_5")),
    (FeatureLevel::SIXTH, include_str!("pinned/level_6")),
    (FeatureLevel::SEVENTH, include_str!("pinned/level_7")),
    (FeatureLevel::EIGHTH, include_str!("pinned/level_8")),
    (FeatureLevel::NINTH, include_str!("pinned/level_9")),
    (FeatureLevel::TENTH, include_str!("pinned/level_10")),
    (FeatureLevel::ELEVENTH, include_str!("pinned/level_11")),
    (FeatureLevel::TWELFTH, include_str!("pinned/level_12")),
    (FeatureLevel::THIRTEENTH, include_str!("pinned/level_13")),
    (FeatureLevel::FOURTEENTH, include_str!("pinned/level_14")),
    (FeatureLevel::FIFTEENTH, include_str!("pinned/level_15")),
];

#[test]
fn stored_bytes_never_change() {
    for (level, pinned) in LEVELS {
        let found = lines(level);
        if std::env::var_os("PIN").is_some() {
            let path = format!("{}/src/format/pinned/level_{level}", env!("CARGO_MANIFEST_DIR"));
            std::fs::write(path, &found).unwrap();
        } else if found != pinned {
            let (found, pinned): (BTreeSet<_>, BTreeSet<_>) =
                (found.lines().collect(), pinned.lines().collect());
            let changed: Vec<_> = pinned.symmetric_difference(&found).collect();
            panic!("level {level}: the encoding differs from src/format/pinned in these lines: {changed:#?}");
        }
    }
}

/// A line for each value: its type, its variant, and its encoding in hexadecimal digits.
fn lines(level: FeatureLevel) -> String {
    let mut lines = String::new();
    let mut add = |kind: &str, bytes: Vec<u8>, value: &dyn Debug| {
        let text = format!("{value:?}");
        let words = text
            .split(|c: char| !c.is_alphanumeric())
            .filter(|word| !word.is_empty());
        let words: Vec<_> = words.take(2).collect();
        writeln!(lines, "{kind} {} {}", words.join("."), hex::encode(bytes)).unwrap();
    };
    for command in commands(level) {
        let bytes = encode_command(level, &command);
        assert_eq!(decode_command(&bytes).unwrap(), command);
        add("command", bytes, &command);
    }
    let batch = Batch {
        time: TIME,
        commands: commands(level),
        random: if level < FeatureLevel::THIRD { 0 } else { 300 },
    };
    let bytes = encode_batch(level, &batch);
    assert_eq!(decode_batch(&bytes).unwrap(), batch);
    if level >= FeatureLevel::THIRD {
        add("batch", bytes, &());
    }
    for answer in answers(level) {
        let bytes = encode_answer(level, &answer);
        assert_eq!(decode_answer(&bytes).unwrap(), answer);
        add("answer", bytes, &answer);
    }
    for circuit in circuits(level) {
        add("circuit", record(level, &circuit), &circuit);
    }
    for event in events(level) {
        add("event", record(level, &event), &event);
    }
    let session = Session::new(level, 5, &reported(), TIME);
    assert_eq!(session.reply(), reported());
    add("session", record(level, &session), &session);

    if level >= FeatureLevel::FOURTH {
        let queue = bulk_queue();
        add("bulk_queue", record(level, &queue), &queue);
    }

    if level >= FeatureLevel::FIFTH {
        for credential in credentials() {
            let token = Token {
                name: "deploy".into(),
                credential,
                rights: rights(Role::Operate),
                created_at: TIME,
            };
            add("token", record(level, &token), &token);
        }
    }

    let mut machine = Machine::new();
    let mut snapshot = Vec::new();
    machine.apply(7, &batch);
    machine.freeze().write_to(&mut snapshot).unwrap();
    add("snapshot", snapshot, &());
    if level >= FeatureLevel::SEVENTH {
        let mut machine = Machine::new();
        let batch = Batch {
            commands: seventh::commands(level),
            ..batch
        };
        add("batch", encode_batch(level, &batch), &());
        for answer in machine.apply(7, &batch) {
            assert!(answer.is_ok(), "{answer:?}");
            let bytes = encode_answer(level, &answer);
            assert_eq!(decode_answer(&bytes).unwrap(), answer);
            add("answer", bytes, &answer);
        }
        let mut snapshot = Vec::new();
        machine.freeze().write_to(&mut snapshot).unwrap();
        add("snapshot", snapshot, &());
    }
    if level >= FeatureLevel::EIGHTH {
        let mut machine = Machine::new();
        for batch in eighth::batches(level) {
            let bytes = encode_batch(level, &batch);
            assert_eq!(decode_batch(&bytes).unwrap(), batch);
            add("batch", bytes, &());
            let answers = machine.apply(7, &batch);
            assert!(answers.iter().all(Result::is_ok), "{answers:?}");
        }
        let mut snapshot = Vec::new();
        machine.freeze().write_to(&mut snapshot).unwrap();
        add("snapshot", snapshot, &());

        let mut machine = Machine::new();
        let batch = Batch {
            time: TIME,
            random: 300,
            commands: limits::commands(level),
        };
        let bytes = encode_batch(level, &batch);
        assert_eq!(decode_batch(&bytes).unwrap(), batch);
        add("batch", bytes, &());
        let answers = machine.apply(7, &batch);
        assert!(answers.iter().all(Result::is_ok), "{answers:?}");
        let mut snapshot = Vec::new();
        machine.freeze().write_to(&mut snapshot).unwrap();
        add("snapshot", snapshot, &());

        let (mut machine, batch) = (Machine::new(), layers::batch(level));
        let bytes = encode_batch(level, &batch);
        assert_eq!(decode_batch(&bytes).unwrap(), batch);
        add("batch", bytes, &());
        let answers = machine.apply(7, &batch);
        assert!(answers.iter().all(Result::is_ok), "{answers:?}");
        add("answers", record(level, &answers), &());
        let mut snapshot = Vec::new();
        machine.freeze().write_to(&mut snapshot).unwrap();
        add("snapshot", snapshot, &());
    }
    if level >= FeatureLevel::EIGHTH {
        let (batch, snapshot) = webhooks::encodings(level);
        add("batch", batch, &());
        add("snapshot", snapshot, &());
    }
    if level >= FeatureLevel::NINTH {
        for circuit in ninth::circuits() {
            add("circuit", record(level, &circuit), &circuit);
        }
        let batch = ninth::batch(level);
        let bytes = encode_batch(level, &batch);
        assert_eq!(decode_batch(&bytes).unwrap(), batch);
        add("batch", bytes, &());
        let mut snapshot = Vec::new();
        ninth::machine(level).freeze().write_to(&mut snapshot).unwrap();
        add("snapshot", snapshot, &());
    }
    if level >= FeatureLevel::ELEVENTH {
        let bytes = encode_batch(level, &eleventh::batch());
        assert_eq!(decode_batch(&bytes).unwrap(), eleventh::batch());
        add("batch", bytes, &());
        for incident in eleventh::incidents() {
            add("incident", record(level, &incident), &incident);
        }
    }
    if level >= FeatureLevel::TWELFTH {
        let bytes = encode_batch(level, &twelfth::batch());
        assert_eq!(decode_batch(&bytes).unwrap(), twelfth::batch());
        add("batch", bytes, &());
        add("snapshot", twelfth::snapshot(), &());
    }
    if level >= FeatureLevel::THIRTEENTH {
        let bytes = encode_batch(level, &thirteenth::batch());
        assert_eq!(decode_batch(&bytes).unwrap(), thirteenth::batch());
        add("batch", bytes, &());
        for snapshot in thirteenth::snapshots() {
            add("snapshot", snapshot, &());
        }
    }
    if level >= FeatureLevel::FOURTEENTH {
        let bytes = encode_batch(level, &fourteenth::batch());
        assert_eq!(decode_batch(&bytes).unwrap(), fourteenth::batch());
        add("batch", bytes, &());
        add("snapshot", fourteenth::snapshot(), &());
        let [_, later] = crate::policy::encoding::split(&[fourteenth::OPTION]);
        add("option", record(level, &later[0]), &fourteenth::OPTION);
    }
    if level >= FeatureLevel::FIFTEENTH {
        let bytes = encode_batch(level, &fifteenth::batch());
        assert_eq!(decode_batch(&bytes).unwrap(), fifteenth::batch());
        add("batch", bytes, &());
        add("snapshot", fifteenth::snapshot(), &());
    }
    lines
}

/// The encoding of a value in a snapshot.
fn record<T: Serialize + DeserializeOwned + PartialEq + Debug>(level: FeatureLevel, value: &T) -> Vec<u8> {
    let bytes = feature_level::encode(level, value, Vec::new());
    let (read, rest): (T, _) = feature_level::decode(level, &bytes).unwrap();
    assert_eq!((&read, rest), (value, &[][..]));
    bytes
}

#[test]
fn every_variant_is_pinned() {
    fn check<T: DeserializeOwned>(values: impl IntoIterator<Item = impl Debug>) {
        let text = |value: &dyn Debug| format!("{value:?}");
        let seen: String = values.into_iter().map(|value| text(&value) + "\n").collect();
        for variant in variants::<T>() {
            let words = |c: char| !c.is_alphanumeric();
            assert!(
                seen.split(words).any(|word| word == *variant),
                "{variant} is not pinned"
            );
        }
    }
    let newest = FeatureLevel::NEWEST;
    let with_seventh = || commands(newest).into_iter().chain(seventh::commands(newest));
    let with_limits = || with_seventh().chain(limits::commands(newest));
    let layers = layers::batch(newest);
    let mut with_layers = Machine::new();
    let layered = with_layers.apply(7, &layers);
    let of_layers = with_layers.events_after(0, usize::MAX).unwrap();
    let with_ninth = || with_limits().chain(ninth::batch(newest).commands);
    check::<crate::controller::decision::Action>([
        ninth::batch(newest),
        eleventh::batch(),
        twelfth::batch(),
        thirteenth::batch(),
        fifteenth::batch(),
    ]);
    check::<crate::command::Registrant>([twelfth::batch()]);
    check::<Command>(
        with_ninth()
            .chain(twelfth::batch().commands)
            .chain(fourteenth::batch().commands)
            .chain(layers.commands.clone()),
    );
    check::<crate::layers::Target>(&layers.commands);
    check::<crate::layers::entries::Action>(&layered);
    check::<crate::webhook::Action>(with_seventh());
    check::<crate::webhook::Step>(with_seventh().chain(webhooks::commands(newest)));
    check::<crate::webhook::Format>(with_seventh().chain(webhooks::commands(newest)));
    check::<IfExists>(commands(newest));
    check::<Due>([commands(newest), eleventh::batch().commands]);
    check::<Expiry>(commands(newest));
    check::<ExpiryStrategy>(commands(newest));
    let options = format!("{:?} {:?}", Vec::from_iter(with_ninth()), fourteenth::OPTION);
    for option in PolicyOption::ALL.map(|option| format!("{option:?}")) {
        let mut words = options.split(|c: char| !c.is_alphanumeric());
        assert!(words.any(|word| word == option), "{option} is not pinned");
    }
    check::<crate::status::division::YieldCause>([fourteenth::batch()]);
    check::<Window>(commands(newest));
    check::<ClassRule>(commands(newest));
    check::<Answer>(answers(newest));
    let seventh = Batch {
        time: TIME,
        random: 0,
        commands: seventh::commands(newest),
    };
    check::<Reply>(
        answers(newest)
            .into_iter()
            .chain(Machine::new().apply(7, &seventh))
            .chain(layered),
    );
    check::<Refusal>(answers(newest));
    check::<ItemReply>(answers(newest));
    check::<State>(circuits(newest));
    check::<StateName>(events(newest));
    check::<EventKind>(
        events(newest)
            .into_iter()
            .chain(of_layers.iter().map(|event| Event::clone(event))),
    );
    check::<Cause>(events(newest));
    check::<RuleKind>(events(newest));
    check::<Mode>(commands(newest));
    check::<BulkAction>(with_limits());
    check::<Origin>(answers(newest));
    check::<Role>(commands(newest));
    check::<Credential>(commands(newest));
}

/// The names of an enum's variants, from its implementation of `Deserialize`.
fn variants<T: DeserializeOwned>() -> &'static [&'static str] {
    struct Names<'a>(&'a mut &'static [&'static str]);

    impl<'de> Deserializer<'de> for Names<'_> {
        type Error = serde::de::value::Error;

        fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Self::Error> {
            Err(serde::de::Error::custom("only enums"))
        }

        fn deserialize_enum<V: Visitor<'de>>(
            self,
            _: &'static str,
            variants: &'static [&'static str],
            visitor: V,
        ) -> Result<V::Value, Self::Error> {
            *self.0 = variants;
            self.deserialize_any(visitor)
        }

        forward_to_deserialize_any! {
            bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option unit
            unit_struct newtype_struct seq tuple tuple_struct map struct identifier ignored_any
        }
    }

    let mut names: &'static [&'static str] = &[];
    let _ = T::deserialize(Names(&mut names));
    assert!(!names.is_empty(), "no enum");
    names
}

const TIME: ClusterTime = ClusterTime::from_micros(1_700_000_000_000_000);

fn name(scope: Option<&str>, identifier: &str) -> CircuitName {
    CircuitName::new(scope, identifier).unwrap()
}

fn policy() -> Policy {
    Policy {
        max_attempts: Some(3),
        expiry: Some(Expiry::Never),
        expiry_strategy: Some(ExpiryStrategy::Progressive),
        initial_expiry_ms: Some(1000),
        max_expiry_ms: Some(300_000),
        backoff_factor: Some(1.5),
        half_open_max_probes: Some(2),
        half_open_successes: Some(4),
        probe_timeout_ms: Some(5000),
        ..Policy::default()
    }
}

/// All options.
fn policy_3() -> Policy {
    let classes = [
        ("503".into(), ClassRule::Ignored),
        ("timeout".into(), ClassRule::MaxAttempts(3)),
    ];
    Policy {
        window: Some(Window::Ms(30_000)),
        minimum_calls: Some(50),
        failure_rate_threshold: Some(0.25),
        failure_count_threshold: Some(400),
        slow_call_duration_ms: Some(250),
        slow_call_rate_threshold: Some(0.5),
        slow_as_failure: Some(true),
        min_reporters: Some(2),
        classes: Some(crate::policy::ClassRules::from(classes).stored(FeatureLevel::THIRD, [])),
        half_open_failures: Some(5),
        half_open_timeout_ms: Some(60_000),
        half_open_timeout_to: Some(StateName::Closed),
        ramp_duration_ms: Some(20_000),
        ramp_min: Some(0.2),
        expiry_jitter: Some(0.1),
        honor_retry_after: Some(true),
        ..policy()
    }
}

fn effective(level: FeatureLevel, overrides: &Policy) -> EffectivePolicy {
    EffectivePolicy {
        own: overrides.options(),
        ..EffectivePolicy::resolve_values(level, &[overrides])
    }
}

fn caller() -> Caller {
    Caller {
        actor: Some("alice".into()),
        origin: Some("host-7".into()),
        verified: false,
    }
}

fn credentials() -> [Credential; 2] {
    [Credential::Secret([7; 32]), Credential::Certificate]
}

fn rights(role: Role) -> Rights {
    Rights {
        role,
        scopes: vec!["shop-*".into(), "mail".into(), "".into()],
        max_calls_per_second: 300,
        expires_at: Some(TIME),
        ..Rights::ALL
    }
}

fn report_details() -> ReportDetails {
    ReportDetails {
        sample: Some(Sample {
            calls: 1000,
            failures: 300,
            slow: 2,
        }),
        classes: vec![("503".into(), 1), ("timeout".into(), 4)],
        retry_after_ms: Some(30_000),
        order: Default::default(),
        results: None,
        consecutive: None,
        shares_events: false,
        calls_per_pick: 0,
        load: None,
        facts: Vec::new(),
        offline: None,
        findings: Vec::new(),
        times: Default::default(),
        client_errors: Default::default(),
        unanswered: None,
        streams: Default::default(),
    }
}

fn global() -> GlobalOptions {
    GlobalOptions {
        inactive_threshold_ms: Some(86_400_000),
        cleanup_interval_ms: Some(10_000),
        configured_inactive_threshold_ms: None,
    }
}

fn commands(level: FeatureLevel) -> Vec<Command> {
    let payments = || name(Some("shop"), "payments");
    let reason = || Some(Arc::from("naïve \"reason\""));
    let item = ReportItem {
        name: payments(),
        generation: Some(1),
        permit: None,
        summary: Summary {
            failures: 5,
            successes: 300,
            leading_failures: 1,
            longest_failures: 3,
            trailing_failures: 2,
            leading_successes: 0,
            ignored: 7,
            rejected: 70_000,
            slow: 0,
        },
        reason: reason(),
        metadata: Metadata::from([("host", "a1"), ("zone", "")]),
        details: None,
    };
    let probe = ReportItem {
        permit: Some(PermitId(u128::MAX - 1)),
        generation: None,
        reason: None,
        metadata: Metadata::new(),
        ..item.clone()
    };
    let register = |if_exists| {
        Command::Register(Box::new(Register {
            name: payments(),
            policy: policy(),
            metadata: Metadata::from([("team", "pay")]),
            if_exists,
            knows_added_options: level >= FeatureLevel::THIRD,
            caller: Default::default(),
            is_restricted: false,
            registrant: Default::default(),
        }))
    };
    let with_details = ReportItem {
        summary: Summary {
            slow: 2,
            ..item.summary
        },
        details: Some(Box::new(report_details())),
        ..item.clone()
    };
    let mut commands = vec![
        Command::Bootstrap(Box::new(Bootstrap {
            cluster_id: ClusterId(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef),
            defaults: Policy {
                expiry: Some(Expiry::Ms(30_000)),
                expiry_strategy: Some(ExpiryStrategy::Fixed),
                ..Policy::default()
            },
            global_defaults: GlobalOptions::default(),
            limits: Limits {
                max_sessions: 100_000,
                ..Limits::default()
            },
            feature_level: level,
            first_token: (level >= FeatureLevel::FIFTH).then_some([9; 32]),
        })),
        register(IfExists::Refuse),
        register(IfExists::Keep),
        register(IfExists::Update),
        Command::Configure(Box::new(Configure {
            name: None,
            set: Policy::default(),
            clear: [
                &PolicyOption::ALL[..9],
                &[PolicyOption::InactiveThreshold, PolicyOption::CleanupInterval],
            ]
            .concat(),
            global: GlobalOptions::default(),
            caller: Default::default(),
            if_revision: None,
            release: false,
            manual_only: false,
            reason: None,
        })),
        Command::Configure(Box::new(Configure {
            name: None,
            set: policy(),
            clear: Vec::new(),
            global: global(),
            caller: Default::default(),
            if_revision: None,
            release: false,
            manual_only: false,
            reason: None,
        })),
        Command::Report(ReportBatch {
            session: Some(SessionStamp { id: 77, sequence: 1 }),
            items: vec![item.clone()],
            is_deciding: false,
            client: None,
        }),
        Command::Report(ReportBatch {
            session: None,
            items: vec![item, probe],
            is_deciding: false,
            client: None,
        }),
        Command::Acquire {
            name: payments(),
            permit: PermitId(9),
            session: None,
        },
        Command::Open {
            name: payments(),
            expiry: Some(Expiry::Ms(1)),
            reason: reason(),
            caller: Default::default(),
        },
        Command::Close {
            name: payments(),
            reason: reason(),
            caller: Default::default(),
        },
        Command::Reset {
            name: payments(),
            reason: None,
            caller: Default::default(),
        },
        Command::Fire {
            term: 7,
            due: vec![
                Due::Expiry {
                    circuit: CircuitId(0),
                    generation: 2,
                },
                Due::Probe {
                    circuit: CircuitId(300),
                    generation: 3,
                    permit: PermitId(9),
                },
                Due::Sessions,
                Due::Cleanup,
            ],
        },
        Command::Unregister {
            name: name(None, "gone"),
            reason: reason(),
            caller: Default::default(),
        },
        Command::Open {
            name: payments(),
            expiry: None,
            reason: None,
            caller: Default::default(),
        },
    ];
    if level > FeatureLevel::FIRST {
        commands.push(Command::RaiseFeatureLevel { level });
        commands.push(Command::Fire {
            term: 7,
            due: vec![Due::Openings],
        });
    }
    if level >= FeatureLevel::THIRD {
        commands.extend(commands_3(with_details));
    }
    if level >= FeatureLevel::FOURTH {
        commands.extend(commands_4());
    }
    if level >= FeatureLevel::FIFTH {
        commands.extend(commands_5());
    }
    commands
}

/// What the fifth level added.
fn commands_5() -> Vec<Command> {
    let verified = || Caller {
        verified: true,
        ..caller()
    };
    let credentials = credentials().into_iter().cycle();
    let create = Role::ALL.into_iter().zip(credentials).map(|(role, credential)| {
        Command::CreateToken(Box::new(CreateToken {
            name: role.name().into(),
            credential,
            rights: rights(role),
            caller: verified(),
        }))
    });
    let others = [
        Command::RevokeToken(Box::new(RevokeToken {
            name: "report".into(),
            caller: verified(),
        })),
        Command::RecordAction(Box::new(RecordAction {
            action: "remove node 3".into(),
            caller: verified(),
        })),
    ];
    create.chain(others).collect()
}

/// What the third level added.
fn commands_3(item: ReportItem) -> Vec<Command> {
    let mail = || name(None, "mail");
    let configure = |set, clear| {
        Command::Configure(Box::new(Configure {
            name: Some(mail()),
            set,
            clear,
            global: GlobalOptions::default(),
            caller: caller(),
            if_revision: None,
            release: false,
            manual_only: false,
            reason: None,
        }))
    };
    vec![
        Command::Register(Box::new(Register {
            name: mail(),
            policy: policy_3(),
            metadata: Metadata::new(),
            if_exists: IfExists::Update,
            knows_added_options: false,
            caller: caller(),
            is_restricted: false,
            registrant: Default::default(),
        })),
        configure(Policy::default(), PolicyOption::ALL[9..25].to_vec()),
        configure(
            Policy {
                window: Some(Window::Calls(100)),
                ..Policy::default()
            },
            Vec::new(),
        ),
        Command::Report(ReportBatch {
            session: Some(SessionStamp { id: 77, sequence: 2 }),
            items: vec![ReportItem { name: mail(), ..item }],
            is_deciding: false,
            client: None,
        }),
        Command::Open {
            name: mail(),
            expiry: None,
            reason: None,
            caller: caller(),
        },
        Command::Close {
            name: mail(),
            reason: None,
            caller: caller(),
        },
        Command::Reset {
            name: mail(),
            reason: None,
            caller: caller(),
        },
        Command::Unregister {
            name: name(None, "gone"),
            reason: None,
            caller: caller(),
        },
        Command::Fire {
            term: 7,
            due: vec![Due::HalfOpen {
                circuit: CircuitId(300),
                generation: 4,
            }],
        },
    ]
}

fn selector() -> Selector {
    Selector {
        scope: Some("sh*p".into()),
        identifier: Some("".into()),
        metadata: vec![("team".into(), "pay*".into()), ("tier".into(), "1".into())],
        states: vec![StateName::Closed, StateName::HalfOpen],
        modes: vec![Mode::Normal, Mode::ForcedClosed],
        ..Selector::default()
    }
}

/// What the fourth level added.
fn commands_4() -> Vec<Command> {
    let mail = || name(None, "mail");
    let set_mode = |mode, duration_ms: Option<u64>| {
        Command::SetMode(Box::new(SetMode {
            name: mail(),
            mode,
            duration_ms,
            reason: duration_ms.map(|_| "why".into()),
            caller: caller(),
        }))
    };
    let actions = [
        BulkAction::Open { expiry: None },
        BulkAction::Close,
        BulkAction::Reset,
        BulkAction::SetMode {
            mode: Mode::ForcedOpen,
            duration_ms: Some(60_000),
        },
        BulkAction::Configure {
            set: Box::new(policy_3()),
            clear: Vec::new(),
        },
    ];
    let bulk = (300_u128..).zip(actions).map(|(id, action)| {
        Command::Bulk(Box::new(Bulk {
            id,
            selector: selector(),
            action,
            reason: Some("why".into()),
            caller: caller(),
            manual_only: false,
        }))
    });
    let put = |name: &str, base: Option<&str>| {
        Command::PutProfile(Box::new(PutProfile {
            name: name.into(),
            profile: Profile {
                base: base.map(Into::into),
                policy: policy_3(),
                bindings: vec![Selector {
                    states: Vec::new(),
                    modes: Vec::new(),
                    ..selector()
                }],
                priority: 300,
            },
            if_revision: Some(0),
            caller: caller(),
        }))
    };
    let mut commands = vec![
        set_mode(Mode::ForcedOpen, Some(60_000)),
        set_mode(Mode::Normal, None),
        set_mode(Mode::ForcedClosed, None),
        set_mode(Mode::MetricsOnly, Some(300)),
        put("company", None),
        put("strict", Some("company")),
        Command::RemoveProfile(Box::new(RemoveProfile {
            name: "strict".into(),
            if_revision: Some(300),
            caller: caller(),
        })),
        Command::Configure(Box::new(Configure {
            name: Some(mail()),
            set: policy(),
            if_revision: Some(300),
            ..Configure::default()
        })),
        Command::Fire {
            term: 7,
            due: vec![
                Due::ModeEnd {
                    circuit: CircuitId(300),
                },
                Due::Bulk,
            ],
        },
    ];
    commands.extend(bulk);
    commands
}

/// A command in progress, and the result of another one.
fn bulk_queue() -> BulkQueue {
    let status = |id, is_done| BulkStatus {
        kept: Default::default(),
        id,
        matched: 1000,
        changed: 301,
        refused: 2,
        is_done,
    };
    let pending = |id| PendingBulk {
        command: Arc::new(Bulk {
            id,
            selector: selector(),
            action: BulkAction::Close,
            reason: None,
            caller: Caller::default(),
            manual_only: false,
        }),
        started_at: TIME,
        end: CircuitId(300),
        position: Some(name(Some("shop"), "payments")),
        status: status(id, false),
    };
    let mut queue = BulkQueue::default();
    queue.push(pending(300));
    queue.push(pending(301));
    queue.update_first(None, status(300, true));
    queue
}

fn status() -> Box<CircuitStatus> {
    let mut machine = Machine::new();
    let commands = commands(FeatureLevel::FIRST);
    machine.apply(
        7,
        &Batch {
            time: TIME,
            commands,
            random: 0,
        },
    );
    Box::new(machine.status(&name(Some("shop"), "payments")).unwrap())
}

/// With everything that the third level added.
fn status_3() -> CircuitStatus {
    CircuitStatus {
        policy: effective(FeatureLevel::THIRD, &policy_3()),
        probe_failures: 2,
        half_open_until: Some(TIME),
        ramp_ends_at: Some(TIME),
        window: Some(WindowFigures {
            calls: 1000,
            failures: 300,
            slow: 2,
            reported_failures: 301,
        }),
        reporters: 3,
        last_classes: report_details().classes,
        slow_calls: 400,
        ..*status()
    }
}

/// With everything that the fourth level added.
fn status_4() -> CircuitStatus {
    let origins = [
        Origin::Profile("strict".into()),
        Origin::Cluster,
        Origin::Defaults,
        Origin::Circuit,
        Origin::BuiltIn,
    ];
    let inherited = origins.map(|origin| InheritedOptions {
        origin,
        options: vec![PolicyOption::Expiry, PolicyOption::RampMin],
    });
    CircuitStatus {
        policy: EffectivePolicy {
            profile: Some("strict".into()),
            inherited: inherited.into(),
            revision: 300,
            ..effective(FeatureLevel::FOURTH, &policy_3())
        },
        mode: Some(Box::new(ModeStatus {
            mode: Mode::MetricsOnly,
            set_at: TIME,
            ends_at: Some(TIME),
            reason: Some("why".into()),
            caller: caller(),
            underlying: UnderlyingState {
                state: StateName::Open,
                opened_at: Some(TIME),
                expires_at: Some(TIME),
                changed_at: TIME,
            },
            replaced: Vec::new(),
        })),
        ..status_3()
    }
}

fn reported() -> BatchReply {
    let counted = |late, state| ItemReply::Counted {
        late,
        state,
        generation: 400,
        failure_count: 3,
    };
    BatchReply {
        revision: 1_000_000,
        items: vec![
            ItemReply::NotFound,
            counted(true, StateName::Closed),
            counted(false, StateName::HalfOpen),
        ],
    }
}

fn answers(level: FeatureLevel) -> Vec<Answer> {
    let admission = |permit, reason| {
        Ok(Reply::Admission(Admission {
            admitted: true,
            state: StateName::HalfOpen,
            generation: 3,
            permit,
            retry_after_ms: Some(250),
            reason,
            opened_at: Some(TIME),
        }))
    };
    let status_3 = (level >= FeatureLevel::THIRD).then(|| {
        Ok(Reply::Changed {
            circuit: Box::new(status_3()),
        })
    });
    let mut answers = vec![
        Ok(Reply::Done),
        Ok(Reply::Registered {
            created: true,
            circuit: status(),
            kept: None,
        }),
        Ok(Reply::Unregistered { existed: true }),
        Ok(Reply::Configured {
            changed: true,
            policy: Box::new(effective(FeatureLevel::FIRST, &policy())),
        }),
        Ok(Reply::Reported(reported())),
        admission(Some((PermitId(9), TIME)), Some("why".into())),
        admission(None, None),
        Ok(Reply::Changed { circuit: status() }),
        Err(Refusal::invalid("policy.expiry", "is 0 ms")),
        Err(Refusal::CircuitNotFound { name: "a".into() }),
        Err(Refusal::AlreadyRegistered { circuit: status() }),
        Err(Refusal::TooManyCircuits { limit: 100_000 }),
        Err(Refusal::TooManySessions { limit: 100_000 }),
        Err(Refusal::SessionExpired {
            session: 77,
            sequence: 2,
        }),
        Err(Refusal::StaleSequence {
            session: 77,
            sequence: 2,
            newest: 3,
        }),
    ];
    answers.extend(status_3);
    if level >= FeatureLevel::FOURTH {
        answers.extend(answers_4());
    }
    if level >= FeatureLevel::FIFTH {
        answers.push(Ok(Reply::TokenRevoked { existed: true }));
        answers.push(Err(Refusal::TooManyTokens { limit: 1000 }));
    }
    if level >= FeatureLevel::EIGHTH {
        let token = "deploy".into();
        answers.push(Err(Refusal::TooManyCircuitsForToken { token, limit: 300 }));
    }
    answers
}

fn answers_4() -> Vec<Answer> {
    vec![
        Ok(Reply::Changed {
            circuit: Box::new(status_4()),
        }),
        Ok(Reply::Bulk(BulkStatus {
            kept: Default::default(),
            id: 300,
            matched: 1000,
            changed: 301,
            refused: 2,
            is_done: true,
        })),
        Ok(Reply::ProfilePut {
            changed: true,
            revision: 300,
        }),
        Ok(Reply::ProfileRemoved { existed: true }),
        Err(Refusal::PolicyChanged {
            expected: 300,
            found: 301,
        }),
        Err(Refusal::TooManyBulkCommands { limit: 16 }),
        Err(Refusal::TooManyProfiles { limit: 64 }),
    ]
}

fn circuits(level: FeatureLevel) -> Vec<Circuit> {
    let open = |expires_at: Option<ClusterTime>, reason| State::Open {
        opened_at: TIME,
        expires_at,
        reason,
        follows_policy: expires_at.is_some() && level > FeatureLevel::FIRST,
        jitter: 0,
        opened_by: Default::default(),
    };
    let half_open = State::HalfOpen {
        opened_at: TIME,
        reason: Some("why".into()),
        successes: 1,
        probes: Box::new(Probes {
            permits: [(PermitId(9), TIME), (PermitId(10), TIME)].into(),
            ..Probes::default()
        }),
    };
    let states = [
        State::Closed,
        open(Some(TIME), None),
        open(None, Some("why".into())),
        half_open,
    ];
    let circuits = states.into_iter().map(|state| Circuit {
        state,
        policy_source: PolicyInterner::default().intern(&policy()),
        metadata: Metadata::from([("team", "pay")]).into(),
        last_reason: Some("why".into()),
        last_success_at: TIME.into(),
        ..circuit::sample(2)
    });
    let mut circuits: Vec<_> = circuits.collect();
    if level >= FeatureLevel::THIRD {
        circuits.extend(circuits_3());
    }
    if level >= FeatureLevel::FOURTH {
        circuits.extend(circuits_4());
    }
    circuits
}

/// What the fourth level added.
fn circuits_4() -> [Circuit; 2] {
    let mode = ModeSetting {
        mode: Mode::ForcedOpen,
        set_at: TIME,
        ends_at: Some(TIME),
        reason: Some("why".into()),
        caller: caller(),
    };
    [(None, 300), (Some(mode.into()), 0)].map(|(mode, policy_revision)| Circuit {
        controls: Some(Box::new(Controls {
            configured_classes: None,
            mode,
            policy_revision,
            configured: None,
            replaced_modes: Vec::new(),
            incident: None,
            code: None,
            declarer: None,
            registration: Default::default(),
            outages: Vec::new(),
        })),
        ..circuit::sample(2)
    })
}

/// What the third level added: a closed circuit that several clients reported, one in a ramp, an
/// open one and a half-open one.
fn circuits_3() -> Vec<Circuit> {
    let circuit = |state, rule_state: Option<RuleState>| Circuit {
        state,
        policy_source: PolicyInterner::default().intern(&policy_3()),
        rule_state: rule_state.map(Box::new),
        ..circuit::sample(2)
    };
    let mut reporters = Reporters::default();
    reporters.run.add(77);
    reporters.failed.add(77, 300);
    reporters.slow.add(78, 301);
    reporters.suspects = vec![77];
    reporters.suspected_until = TIME.into();
    let mut classes = ClassCounts::default();
    let run = classes.run(&"timeout".into());
    run.failures = 2;
    run.reporters.add(77);
    classes.last = report_details().classes;
    let policy = effective(FeatureLevel::THIRD, &policy_3());
    let mut window = WindowCounts::new(WindowOptions::of(&policy));
    let sample = report_details().sample.unwrap();
    window.add(&sample, 301, TIME);
    window.add(&sample, 0, TIME.plus_ms(6000));
    window.set_reason_of_newest(true);
    let counted = RuleState {
        window: Some(Box::new(window)),
        reporters: Some(Box::new(reporters)),
        classes: Some(Box::new(classes)),
        slow_calls: 400,
        ..RuleState::default()
    };
    let in_ramp = RuleState {
        ramp: Some(Box::new(Ramp {
            ends_at: TIME,
            openings_before: 3,
            has_timer: false,
        })),
        ..RuleState::default()
    };
    let open = State::Open {
        opened_at: TIME,
        expires_at: Some(TIME),
        reason: None,
        follows_policy: true,
        jitter: 3_000_000_000,
        opened_by: Default::default(),
    };
    let half_open = State::HalfOpen {
        opened_at: TIME,
        reason: None,
        successes: 1,
        probes: Box::new(Probes {
            failures: 2,
            end_at: Some(TIME),
            ..Probes::default()
        }),
    };
    vec![
        circuit(State::Closed, Some(counted)),
        circuit(State::Closed, Some(in_ramp)),
        circuit(open, None),
        circuit(half_open, None),
    ]
}

fn events(level: FeatureLevel) -> Vec<Event> {
    let states = [
        None,
        Some(StateName::Closed),
        Some(StateName::Open),
        Some(StateName::HalfOpen),
    ];
    let causes = Cause::ALL.into_iter().cycle();
    let (first, added) = EventKind::ALL.split_at(12);
    let kinds = first.iter().copied().zip(causes).enumerate();
    let events = kinds.map(|(i, (kind, cause))| Event {
        revision: 1000 + i as u64,
        time: TIME,
        name: Some(name(None, "a")),
        kind,
        previous_state: states[i % 4],
        new_state: states[(i + 1) % 4],
        failure_count: 3,
        cause,
        reason: Some("why".into()),
        metadata: Metadata::from([("team", "pay")]).into(),
        generation: 4,
        count: 5,
        expires_at: Some(TIME),
        permit: Some(PermitId(9)),
        openings_in_a_row: 6,
        ..Event::default()
    });
    let added = match level {
        FeatureLevel::FIRST => &[][..],
        FeatureLevel::SECOND => &added[..2],
        FeatureLevel::THIRD => &added[..4],
        FeatureLevel::FOURTH => &added[..11],
        _ if level < FeatureLevel::EIGHTH => &added[..14],
        _ if level < FeatureLevel::ELEVENTH => &added[..18],
        FeatureLevel::ELEVENTH => &added[..21],
        FeatureLevel::TWELFTH => &added[..24],
        _ if level < FeatureLevel::FIFTEENTH => &added[..25],
        _ => added,
    };
    let new = added.iter().map(|kind| Event {
        kind: *kind,
        legacy_kind: (!level.has_all_event_types()).then_some(EventKind::Configured),
        ..Event::default()
    });
    let mut events: Vec<_> = events.chain([Event::default()]).chain(new).collect();
    if level >= FeatureLevel::THIRD {
        events.extend(event_details().map(|details| Event {
            details: Some(Box::new(details)),
            ..Event::default()
        }));
    }
    if level >= FeatureLevel::FOURTH {
        events.push(Event {
            details: Some(Box::new(event_details_4())),
            ..Event::default()
        });
    }
    if level >= FeatureLevel::FIFTH {
        let token = TokenInfo {
            name: "deploy".into(),
            is_certificate: true,
            rights: rights(Role::Report),
        };
        let details = EventDetails {
            token: Some(Box::new(token)),
            ..EventDetails::default()
        };
        events.push(Event {
            details: Some(Box::new(details)),
            ..Event::default()
        });
    }
    events
}

fn event_details_4() -> EventDetails {
    EventDetails {
        mode: Some(ModeChange {
            previous: Mode::ForcedOpen,
            mode: Mode::MetricsOnly,
            ends_at: Some(TIME),
        }),
        shadow: Some(ShadowStates {
            previous_state: StateName::HalfOpen,
            new_state: StateName::Open,
        }),
        profile: Some("strict".into()),
        ..EventDetails::default()
    }
}

/// One for each rule, and one with everything else.
fn event_details() -> impl Iterator<Item = EventDetails> {
    let of_rules = RuleKind::ALL.map(|kind| EventDetails {
        rule: Some(Box::new(DecidingRule {
            kind,
            class: (kind == RuleKind::ClassAttempts).then(|| "timeout".into()),
            figure: 0.5,
            threshold: 0.25,
            calls: 1000,
        })),
        reporters: 3,
        suspects: vec![77, u128::MAX],
        ..EventDetails::default()
    });
    let others = EventDetails {
        summary: Some(Summary {
            successes: 300,
            leading_successes: 300,
            slow: 2,
            ..Summary::default()
        }),
        report: Some(Box::new(report_details())),
        late: true,
        ramp_ends_at: Some(TIME),
        caller: caller(),
        ..EventDetails::default()
    };
    of_rules.into_iter().chain([others])
}
