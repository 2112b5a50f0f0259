//! Layers, deployments and entries against a model that stores each layer by itself.

use std::collections::BTreeMap;

use brama_core::command::{Caller, Configure, Declare, IfExists, PutProfile, RemoveProfile};
use brama_core::format::snapshot::Frozen;
use brama_core::layers::deployment::Process;
use brama_core::layers::entries::{Action, Apply, Entry, EntryChange, ExportQuery};
use brama_core::layers::profile::Profile;
use brama_core::layers::{LayerKind, Settings, Target};
use brama_core::policy::{Policy, PolicyOption};
use brama_core::selector::Selector;
use brama_core::{ClusterTime, Command, FeatureLevel, Machine, Reply};
use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;

use crate::support::{Driver, START, name, register, unregister};

/// Two circuits, a profile for all circuits, and the cluster: in the order of precedence.
const TARGETS: [&str; 4] = ["a", "b", "profile", "cluster"];
const CIRCUITS: [&str; 2] = ["a", "b"];
const OWNERS: [&str; 2] = ["x", "y"];

type Text = &'static str;

#[derive(Clone, Debug)]
enum Step {
    Register(Text, Policy, IfExists),
    /// With the service, and the start of the process in seconds before [`START`].
    Declare(Text, Policy, Text, u64),
    Release(Text),
    Set(Text, u32),
    Clear(Text),
    Remove(Text),
    /// With `prune` and `adopt`.
    Apply(Text, BTreeMap<Text, Policy>, bool, bool),
}

/// The model follows `max_attempts`. The range of the expiry gives conflicts between layers.
fn policies() -> impl Strategy<Value = Policy> {
    (option::of(1..4_u32), option::of(1..4_u64), option::of(1..4_u64)).prop_map(|(attempts, initial, max)| {
        Policy {
            max_attempts: attempts,
            initial_expiry_ms: initial,
            max_expiry_ms: max.map(|max| max.max(initial.unwrap_or(0))),
            ..Policy::default()
        }
    })
}

fn steps() -> impl Strategy<Value = Step> {
    let (circuit, target, owner) = (
        || select(&CIRCUITS[..]),
        || select(&TARGETS[..]),
        || select(&OWNERS[..]),
    );
    let if_exists = select(&[IfExists::Keep, IfExists::Update][..]);
    prop_oneof![
        2 => (circuit(), policies(), if_exists).prop_map(|(circuit, policy, how)| {
            Step::Register(circuit, Policy { initial_expiry_ms: None, max_expiry_ms: None, ..policy }, how)
        }),
        3 => (circuit(), policies(), owner(), 0..5_u64).prop_map(|(a, b, c, d)| Step::Declare(a, b, c, d)),
        1 => circuit().prop_map(Step::Release),
        3 => (target(), 1..4_u32).prop_map(|(target, value)| Step::Set(target, value)),
        3 => target().prop_map(Step::Clear),
        1 => select(&TARGETS[..3]).prop_map(Step::Remove),
        4 => (owner(), btree_map(target(), policies(), 0..4), any::<bool>(), any::<bool>())
            .prop_map(|(a, b, c, d)| Step::Apply(a, b, c, d)),
    ]
}

fn target(text: &str) -> Target {
    match text {
        "cluster" => Target::Cluster,
        "profile" => Target::Profile(text.into()),
        circuit => Target::Circuit(name(circuit)),
    }
}

fn settings(text: &str, policy: &Policy) -> Settings {
    Settings {
        bindings: Vec::from_iter((text == "profile").then(Selector::default)),
        ..policy.clone().into()
    }
}

fn applied(driver: &mut Driver, apply: &Apply) -> Option<Vec<EntryChange>> {
    let tried = driver.machine.freeze().reader().try_entries(apply);
    match driver.apply(Command::Apply(Box::new(apply.clone()))) {
        Ok(Reply::Applied(changes)) => {
            assert_eq!(tried.unwrap().0, changes);
            Some(changes)
        }
        other => {
            assert_eq!(tried.unwrap_err(), other.unwrap_err());
            None
        }
    }
}

#[derive(Clone, Debug, Default)]
struct Stored {
    hand: Option<u32>,
    file: Option<(Text, Option<u32>)>,
    /// `None`: the circuit is not registered.
    code: Option<Option<u32>>,
    /// The service, and the age of its newest process.
    declarer: Option<(Text, u64)>,
}

#[derive(Default)]
struct Model(BTreeMap<Text, Stored>);

impl Model {
    fn at(&mut self, target: Text) -> &mut Stored {
        self.0.entry(target).or_default()
    }

    fn step(&mut self, driver: &mut Driver, step: &Step) {
        match *step {
            Step::Register(circuit, ref policy, if_exists) => {
                let Command::Register(mut command) = register(circuit, policy.clone()) else {
                    unreachable!()
                };
                command.if_exists = if_exists;
                if let Err(refusal) = driver.apply(Command::Register(command)) {
                    // The circuit would inherit ends of the range of the expiry that do not fit.
                    assert!(refusal.to_string().starts_with("policy.initial_expiry_ms"));
                    return;
                }
                let stored = self.at(circuit);
                if stored.code.is_none() || if_exists == IfExists::Update {
                    stored.code = Some(policy.max_attempts);
                    stored.hand = stored.hand.filter(|hand| Some(*hand) == policy.max_attempts);
                }
            }
            Step::Declare(circuit, ref policy, service, age) => {
                self.declare(driver, circuit, policy, service, age)
            }
            Step::Release(circuit) => {
                let _ = driver.apply(Command::Configure(Box::new(Configure {
                    name: Some(name(circuit)),
                    release: true,
                    ..Configure::default()
                })));
                self.at(circuit).declarer = None;
            }
            Step::Set(target, value) => self.configure(driver, target, Some(value)),
            Step::Clear(target) => self.configure(driver, target, None),
            Step::Remove("profile") => {
                driver.ok(Command::RemoveProfile(Box::new(RemoveProfile {
                    name: "profile".into(),
                    if_revision: None,
                    caller: Caller::default(),
                })));
                self.0.remove("profile");
            }
            Step::Remove(circuit) => {
                driver.ok(unregister(circuit));
                let stored = self.at(circuit);
                *stored = Stored {
                    file: stored.file,
                    ..Stored::default()
                };
            }
            Step::Apply(owner, ref entries, prune, adopt) => self.apply(driver, owner, entries, prune, adopt),
        }
    }

    fn declare(&mut self, driver: &mut Driver, circuit: Text, policy: &Policy, service: Text, age: u64) {
        let Command::Register(register) = register(circuit, policy.clone()) else {
            unreachable!()
        };
        let process = Process {
            service: service.into(),
            started_at: ClusterTime::from_micros(START.as_micros() - age * 1_000_000),
            ..Process::default()
        };
        let answer = driver.apply(Command::Declare(Box::new(Declare {
            register: *register,
            process,
        })));
        let stored = self.at(circuit);
        // Only a new circuit must fit the range of the expiry that it inherits.
        assert!(answer.is_ok() || stored.code.is_none());
        if answer.is_ok()
            && stored
                .declarer
                .is_none_or(|last| last.0 == service && last.1 >= age)
        {
            (stored.code, stored.declarer) = (Some(policy.max_attempts), Some((service, age)));
        }
    }

    fn configure(&mut self, driver: &mut Driver, target: Text, value: Option<u32>) {
        let stored = self.at(target);
        let file = stored.file.and_then(|(_, value)| value);
        if target == "profile" {
            let mut profile = driver
                .machine
                .profile(target)
                .map_or_else(Profile::default, |found| found.profile);
            (profile.policy.max_attempts, profile.bindings) = (value, vec![Selector::default()]);
            driver.ok(Command::PutProfile(Box::new(PutProfile {
                name: target.into(),
                profile,
                if_revision: None,
                caller: Caller::default(),
            })));
            stored.hand = value.filter(|_| value != file || value == stored.hand);
            return;
        }
        let answer = driver.apply(Command::Configure(Box::new(Configure {
            name: (target != "cluster").then(|| name(target)),
            set: Policy {
                max_attempts: value,
                ..Policy::default()
            },
            clear: Vec::from_iter(value.is_none().then_some(PolicyOption::MaxAttempts)),
            ..Configure::default()
        })));
        assert_eq!(answer.is_ok(), target == "cluster" || stored.code.is_some());
        if answer.is_ok() {
            if value.or(stored.hand).or(file).is_none() {
                stored.code = stored.code.map(|_| None);
            }
            stored.hand = value;
        }
    }

    fn apply(
        &mut self,
        driver: &mut Driver,
        owner: Text,
        entries: &BTreeMap<Text, Policy>,
        prune: bool,
        adopt: bool,
    ) {
        let entry = |(text, policy): (&Text, &Policy)| Entry {
            target: target(text),
            owner: owner.into(),
            settings: settings(text, policy),
        };
        let apply = Apply {
            entries: entries.iter().map(entry).collect(),
            prune: Vec::from_iter(prune.then(|| owner.into())),
            adopt,
            ..Apply::default()
        };
        let is_foreign = entries
            .keys()
            .any(|text| self.at(text).file.is_some_and(|file| file.0 != owner));
        let is_applied = applied(driver, &apply).is_some();
        assert_eq!(is_applied, adopt || !is_foreign);
        if !is_applied {
            return;
        }
        for text in TARGETS {
            let stored = self.at(text);
            match entries.get(text) {
                Some(policy) => {
                    stored.file = Some((owner, policy.max_attempts));
                    stored.hand = stored
                        .hand
                        .filter(|hand| !adopt || Some(*hand) != policy.max_attempts);
                }
                None => stored.file = stored.file.filter(|file| !prune || file.0 != owner),
            }
        }
        let revision = driver.machine.revision();
        let again = applied(driver, &apply).unwrap();
        assert!(
            again
                .iter()
                .all(|change| change.action == Action::Keep && !change.differs())
        );
        assert_eq!(driver.machine.revision(), revision);
    }

    fn compare(&mut self, machine: &Machine) {
        let mut values = BTreeMap::new();
        for text in TARGETS {
            let stored = self.at(text);
            let expected = [
                stored.hand,
                stored.file.and_then(|file| file.1),
                stored.code.flatten(),
            ];
            let layers = machine.own_layers(&target(text));
            let found = [LayerKind::Hand, LayerKind::File, LayerKind::Code].map(|kind| {
                let layer = layers.iter().find(|layer| layer.kind == kind)?;
                layer.settings.policy.max_attempts
            });
            assert_eq!(found, expected, "{text}");
            values.insert(text, expected.into_iter().flatten().next());
        }
        let is_bound = machine
            .profile("profile")
            .is_some_and(|found| !found.profile.bindings.is_empty());
        let inherited = values["profile"]
            .filter(|_| is_bound)
            .or(values["cluster"])
            .unwrap_or(5);
        for circuit in CIRCUITS {
            let policy = machine.status(&name(circuit)).map(|status| status.policy);
            let expected = self
                .at(circuit)
                .code
                .map(|_| values[circuit].unwrap_or(inherited));
            assert_eq!(policy.as_ref().map(|policy| policy.max_attempts), expected);
            assert!(policy.is_none_or(|policy| policy.initial_expiry_ms <= policy.max_expiry_ms));
        }
    }
}

fn check_export(machine: &Machine, with_code: Option<bool>) {
    let query = ExportQuery {
        with_code,
        limit: usize::MAX,
        ..ExportQuery::default()
    };
    let entries = machine.export(&query).into_iter().map(|exported| Entry {
        target: exported.target,
        owner: exported.owner.unwrap_or("new".into()),
        settings: exported.settings,
    });
    let apply = Apply {
        entries: entries.collect(),
        prune: OWNERS.map(Into::into).to_vec(),
        ..Apply::default()
    };
    machine
        .precheck(&Command::Apply(Box::new(apply.clone())))
        .unwrap();
    let (changes, _) = machine.try_entries(&apply).unwrap();
    assert!(!changes.iter().any(EntryChange::differs), "{changes:#?}");
}

pub(super) fn restored(machine: &Machine) -> Machine {
    let mut bytes = Vec::new();
    machine.freeze().write_to(&mut bytes).unwrap();
    Machine::thaw(Frozen::read_from(&mut &bytes[..]).unwrap())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: ProptestConfig::default().cases / 4, ..ProptestConfig::default() })]

    #[test]
    fn layers_agree_with_their_model(steps in vec(steps(), 1..30)) {
        let (mut driver, mut model) = (Driver::newest(), Model::default());
        for (at, step) in steps.iter().enumerate() {
            model.step(&mut driver, step);
            if at % 8 == 7 {
                driver.machine = restored(&driver.machine);
            }
            model.compare(&driver.machine);
            check_export(&driver.machine, [None, Some(true), Some(false)][at % 3]);
        }
    }

    /// Level 7 knows what `Configure` has set. Before it, all options count as registered.
    #[test]
    fn an_upgrade_moves_stored_policies_to_layers(level in 1..8_u32, code in policies(), hand in 1..9_u32) {
        let mut driver = Driver::new();
        driver.ok(Command::RaiseFeatureLevel { level: level.into() });
        prop_assume!(driver.apply(register("a", code.clone())).is_ok());
        driver.ok(crate::support::configure(Some("a"), Policy::new().max_attempts(hand)));
        let before = driver.status("a").policy.all_values();
        driver.machine = restored(&driver.machine);
        driver.ok(Command::RaiseFeatureLevel { level: FeatureLevel::EIGHTH });
        driver.machine = restored(&driver.machine);
        let mut after = driver.status("a").policy.all_values();
        if level == 1 {
            // Level 2 has changed how the defaults of these adapt.
            (after.initial_expiry_ms, after.max_expiry_ms) = (before.initial_expiry_ms, before.max_expiry_ms);
        }
        prop_assert_eq!(after, before);
        let layers = driver.machine.own_layers(&target("a")).into_iter();
        let expected = match level {
            7 => [Policy::new().max_attempts(hand), Policy { max_attempts: None, ..code }],
            _ => [Policy::new(), code.max_attempts(hand)],
        };
        prop_assert_eq!(layers.map(|layer| layer.settings.policy).collect::<Vec<_>>(), expected);
    }
}
