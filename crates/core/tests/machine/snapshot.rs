//! Tests of snapshots and state hashes: a restored machine behaves like the original, damaged
//! snapshots are rejected, and machines that applied different commands have different hashes.

use std::io::{self, Read};
use std::time::Duration;

use brama_core::circuit::StateName;
use brama_core::command::{Bootstrap, ClusterId, ReportItem};
use brama_core::event::Event;
use brama_core::format::codec::{decode_batch, encode_batch};
use brama_core::format::snapshot::{Frozen, SnapshotError};
use brama_core::limits::Limits;
use brama_core::policy::{ClassRule, Expiry, ExpiryStrategy, Policy, Window};
use brama_core::report::ReportDetails;
use brama_core::{Batch, ClusterTime, Command, FeatureLevel, Machine};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};

use crate::support::{
    START, TERM, acquire, close, configure, item, open, register, reset, session_report, unregister,
};

fn command() -> impl Strategy<Value = Command> {
    let circuit = || select(vec!["a", "b", "shop/a"]);
    let policy = (
        1_u32..4,
        select(vec![Expiry::Ms(1000), Expiry::Ms(3000), Expiry::Never]),
        select(vec![Policy::default(), with_rules()]),
    )
        .prop_map(|(max_attempts, expiry, rules)| Policy {
            max_attempts: Some(max_attempts),
            expiry: Some(expiry),
            expiry_strategy: Some(ExpiryStrategy::Progressive),
            initial_expiry_ms: Some(500),
            ..rules
        });
    let outcomes = || "[SFI]{1,6}";
    prop_oneof![
        4 => (circuit(), policy.clone()).prop_map(|(circuit, policy)| register(circuit, policy)),
        1 => (proptest::option::of(circuit()), policy).prop_map(|(circuit, policy)| configure(circuit, policy)),
        6 => (circuit(), outcomes(), 0_u64..3, 1_u128..4, 1_u64..4).prop_map(
            |(circuit, outcomes, slow, id, sequence)| {
                let mut item = ReportItem { reason: Some("down".into()), ..item(circuit, &outcomes) };
                item.summary.slow = slow;
                if item.summary.failures > 0 && slow > 0 {
                    let classes = vec![("timeout".into(), item.summary.failures)];
                    item.details = Some(Box::new(ReportDetails { classes, ..ReportDetails::default() }));
                }
                session_report(id, sequence, vec![item])
            },
        ),
        4 => (circuit(), 1_u128..4).prop_map(|(circuit, permit)| acquire(circuit, permit)),
        1 => circuit().prop_map(open),
        1 => circuit().prop_map(close),
        1 => circuit().prop_map(reset),
        1 => circuit().prop_map(unregister),
    ]
}

/// With these options, a circuit has all parts of a state that others do not have.
fn with_rules() -> Policy {
    Policy {
        window: Some(Window::Ms(2000)),
        minimum_calls: Some(4),
        ..Policy::new()
            .failure_rate_threshold(0.5)
            .slow_call_duration(Duration::from_millis(100))
            .min_reporters(2)
            .class("timeout", ClassRule::MaxAttempts(3))
            .half_open_timeout(Duration::from_secs(1))
            .half_open_timeout_to(StateName::Closed)
            .ramp_duration(Duration::from_secs(700))
            .expiry_jitter(1.0)
    }
}

/// Reports of 1 to 6 items. Some of the circuits are not registered.
fn reports() -> impl Strategy<Value = Command> {
    let items = vec((select(vec!["a", "b", "c", "shop/a"]), "[SFI]{1,3}"), 1..7);
    (items, 1_u128..4, 1_u64..4).prop_map(|(items, id, sequence)| {
        let items = items.iter().map(|(circuit, outcomes)| item(circuit, outcomes));
        session_report(id, sequence, items.collect())
    })
}

/// Commands, each with the milliseconds since the previous one.
fn timeline(max_len: usize) -> impl Strategy<Value = Vec<(u64, Command)>> {
    vec((select(vec![0, 1, 400, 1000, 700_000]), command()), 0..max_len)
}

/// Applies a timeline, and fires due timers before each command.
struct Replay {
    machine: Machine,
    ms: u64,
}

impl Replay {
    /// The event log is small, so that it soon drops the oldest events.
    fn new() -> Self {
        let mut replay = Self {
            machine: Machine::new(),
            ms: 0,
        };
        replay.apply(bootstrap(1));
        replay.apply(register("a", Policy::default()));
        replay
    }

    fn apply(&mut self, command: Command) {
        self.machine.apply(TERM, &batch(self.ms, vec![command]));
    }

    fn run(&mut self, timeline: &[(u64, Command)]) {
        for (later, command) in timeline {
            self.ms += later;
            for _ in 0..10 {
                let due = self.machine.due(START.plus_ms(self.ms), 100);
                if due.is_empty() {
                    break;
                }
                self.apply(Command::Fire { term: TERM, due });
            }
            self.apply(command.clone());
        }
    }

    fn of(timeline: &[(u64, Command)]) -> Self {
        let mut replay = Self::new();
        replay.run(timeline);
        replay
    }
}

fn bootstrap(cluster: u128) -> Command {
    Command::Bootstrap(Box::new(Bootstrap {
        cluster_id: ClusterId(cluster),
        limits: Limits {
            max_events: 20,
            ..Limits::default()
        },
        feature_level: FeatureLevel::NEWEST,
        ..Bootstrap::default()
    }))
}

fn batch(ms: u64, commands: Vec<Command>) -> Batch {
    Batch {
        time: START.plus_ms(ms),
        commands,
        random: ms,
    }
}

fn written(machine: &Machine) -> Vec<u8> {
    let mut bytes = Vec::new();
    machine.freeze().write_to(&mut bytes).unwrap();
    bytes
}

fn read(bytes: &[u8]) -> Result<Frozen, SnapshotError> {
    Frozen::read_from(&mut &bytes[..])
}

fn events(machine: &Machine) -> Vec<Event> {
    let all = machine.events_after(machine.oldest_revision() - 1, usize::MAX);
    all.unwrap().iter().map(|event| (**event).clone()).collect()
}

proptest! {
    #[test]
    fn a_restored_machine_behaves_like_the_original(first in timeline(40), rest in timeline(20)) {
        let mut original = Replay::of(&first);
        let bytes = written(&original.machine);
        let frozen = read(&bytes).unwrap();
        prop_assert_eq!(frozen.content_hash(), original.machine.freeze().content_hash());
        let mut copy = Replay { machine: Machine::thaw(frozen), ms: original.ms };
        prop_assert_eq!(&written(&copy.machine), &bytes, "equal states must have equal snapshots");
        prop_assert_eq!(copy.machine.state_hash(), original.machine.state_hash());
        prop_assert_eq!(copy.machine.next_due(), original.machine.next_due());

        original.run(&rest);
        copy.run(&rest);
        prop_assert_eq!(copy.machine.state_hash(), original.machine.state_hash());
        prop_assert_eq!(events(&copy.machine), events(&original.machine));
        prop_assert_eq!(written(&copy.machine), written(&original.machine));
    }

    #[test]
    fn later_commands_do_not_change_a_frozen_state(first in timeline(30), rest in timeline(20)) {
        let mut replay = Replay::of(&first);
        let frozen = replay.machine.freeze();
        let (hash, bytes) = (frozen.content_hash(), written(&replay.machine));
        replay.run(&rest);
        prop_assert_eq!(frozen.content_hash(), hash);
        let mut later = Vec::new();
        frozen.write_to(&mut later).unwrap();
        prop_assert_eq!(later, bytes);
    }

    #[test]
    fn equal_entries_give_equal_hashes(timeline in timeline(40)) {
        let (a, b) = (Replay::of(&timeline), Replay::of(&timeline));
        prop_assert_eq!(a.machine.state_hash(), b.machine.state_hash());
        prop_assert_eq!(written(&a.machine), written(&b.machine));
    }

    #[test]
    fn encoded_entries_have_the_same_effect(timeline in timeline(20)) {
        let (mut plain, mut encoded) = (Machine::new(), Machine::new());
        for (later, command) in timeline {
            let entry = batch(later, vec![command]);
            plain.apply(TERM, &entry);
            encoded.apply(TERM, &decode_batch(&encode_batch(FeatureLevel::NEWEST, &entry)).unwrap());
        }
        prop_assert_eq!(plain.state_hash(), encoded.state_hash());
    }

    /// Removes, replaces or delays one command. Later commands must not make the hashes equal
    /// again.
    #[test]
    fn different_entries_give_different_hashes(timeline in timeline(30), at: Index, other in command()) {
        prop_assume!(!timeline.is_empty());
        let at = at.index(timeline.len());
        let original = Replay::of(&timeline).machine.state_hash();
        let mut without = timeline.clone();
        without.remove(at);
        prop_assert_ne!(original, Replay::of(&without).machine.state_hash());
        let mut replaced = timeline.clone();
        prop_assume!(replaced[at].1 != other);
        replaced[at].1 = other;
        prop_assert_ne!(original, Replay::of(&replaced).machine.state_hash());
        let mut delayed = timeline;
        delayed[at].0 += 1;
        prop_assert_ne!(original, Replay::of(&delayed).machine.state_hash());
    }

    /// The machine looks up the circuits of several reports before it applies the first one. That
    /// must have no effect on the results.
    #[test]
    fn commands_in_one_entry_have_the_same_effect_as_in_several(commands in vec(prop_oneof![command(), reports()], 0..150)) {
        let (mut together, mut alone) = (Machine::new(), Machine::new());
        let answers = together.apply(TERM, &batch(0, commands.clone()));
        let one_by_one = commands.into_iter().flat_map(|command| alone.apply(TERM, &batch(0, vec![command])));
        prop_assert_eq!(answers, one_by_one.collect::<Vec<_>>());
        let events = |machine: &Machine| machine.events_after(0, usize::MAX).unwrap();
        prop_assert_eq!(events(&together), events(&alone));
    }

    #[test]
    fn random_bytes_are_rejected(bytes in vec(any::<u8>(), 0..400)) {
        prop_assert!(read(&bytes).is_err());
    }

    /// The random bytes are read as lengths and counts.
    #[test]
    fn random_bytes_after_a_valid_start_are_rejected(timeline in timeline(10), cut: Index, random in vec(any::<u8>(), 0..400)) {
        let mut bytes = written(&Replay::of(&timeline).machine);
        let original = bytes.clone();
        bytes.truncate(12 + cut.index(bytes.len() - 12));
        bytes.extend(random);
        prop_assume!(bytes != original && !bytes.starts_with(&original));
        prop_assert!(read(&bytes).is_err());
    }

    #[test]
    fn truncated_snapshots_are_rejected(timeline in timeline(20), cut: Index) {
        let bytes = written(&Replay::of(&timeline).machine);
        prop_assert!(read(&bytes[..cut.index(bytes.len())]).is_err());
    }

    #[test]
    fn snapshots_with_a_flipped_bit_are_rejected(timeline in timeline(20), at: Index, bit in 0..8) {
        let mut bytes = written(&Replay::of(&timeline).machine);
        let at = at.index(bytes.len());
        bytes[at] ^= 1_u8 << bit;
        prop_assert!(read(&bytes).is_err(), "byte {} of {}", at, bytes.len());
    }
}

#[test]
fn reading_stops_at_the_end_of_the_snapshot() {
    let mut bytes = written(&Replay::new().machine);
    let length = bytes.len();
    bytes.extend(*b"other data");
    let mut rest = &bytes[..];
    Frozen::read_from(&mut rest).unwrap();
    assert_eq!(rest, &bytes[length..]);
}

#[test]
fn other_versions_are_not_reported_as_damage() {
    let mut bytes = written(&Replay::new().machine);
    bytes[11] += 1;
    match read(&bytes) {
        Err(SnapshotError::Version { found: 4, newest: 3 }) => {}
        other => panic!("{other:?}"),
    }
    bytes[11] = 3;
    bytes[15] += 1;
    match read(&bytes) {
        Err(SnapshotError::FeatureLevel { found }) if found == FeatureLevel::NEWEST.number() + 1 => {}
        other => panic!("{other:?}"),
    }
    bytes[11] = 1;
    match read(&bytes) {
        Err(SnapshotError::Outdated { found: 1 }) => {}
        other => panic!("{other:?}"),
    }
}

#[test]
fn read_errors_are_not_reported_as_damage() {
    struct Failing;
    impl Read for Failing {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Err(io::Error::other("the disk is gone"))
        }
    }
    let bytes = written(&Replay::new().machine);
    let mut input = (&bytes[..bytes.len() / 2]).chain(Failing);
    match Frozen::read_from(&mut input) {
        Err(SnapshotError::Io(error)) => assert_eq!(error.to_string(), "the disk is gone"),
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_hash_covers_term_time_and_order_of_commands() {
    let hash = |term, entry: &Batch| {
        let mut machine = Machine::new();
        machine.apply(term, entry);
        machine.state_hash()
    };
    let entry = |cluster, ms, circuits: [&str; 2]| {
        let mut commands = vec![bootstrap(cluster)];
        commands.extend(circuits.map(|circuit| register(circuit, Policy::default())));
        batch(ms, commands)
    };
    let hashes = [
        hash(1, &entry(1, 0, ["a", "b"])),
        hash(2, &entry(1, 0, ["a", "b"])),
        hash(1, &entry(2, 0, ["a", "b"])),
        hash(1, &entry(1, 1, ["a", "b"])),
        hash(1, &entry(1, 0, ["b", "a"])),
        hash(1, &batch(0, Vec::new())),
        Machine::new().state_hash(),
    ];
    for (i, one) in hashes.iter().enumerate() {
        assert!(hashes[..i].iter().all(|other| other != one), "{i}: {hashes:x?}");
    }
}

#[test]
fn an_entry_without_commands_changes_only_time_and_hash() {
    let mut replay = Replay::new();
    let before = (replay.machine.state_hash(), replay.machine.revision());
    replay.machine.apply(TERM, &batch(5000, Vec::new()));
    assert_eq!(replay.machine.time(), START.plus_ms(5000));
    assert_eq!(replay.machine.revision(), before.1);
    assert_ne!(replay.machine.state_hash(), before.0);
    assert_ne!(replay.machine.time(), ClusterTime::ZERO);
}

/// Data that needs the higher level could not be written any more.
#[test]
fn the_first_entry_of_a_cluster_does_not_lower_its_feature_level() {
    let mut machine = Machine::new();
    let level = FeatureLevel::SECOND;
    for command in [
        Command::RaiseFeatureLevel { level },
        Command::Bootstrap(Box::default()),
    ] {
        let batch = Batch {
            time: START,
            commands: vec![command],
            random: 0,
        };
        for answer in machine.apply(TERM, &batch) {
            answer.unwrap();
        }
    }
    assert_eq!(machine.feature_level(), level);
    let mut bytes = Vec::new();
    machine.freeze().write_to(&mut bytes).unwrap();
    let read = Frozen::read_from(&mut &*bytes).unwrap();
    assert_eq!(read.content_hash(), machine.freeze().content_hash());
}
