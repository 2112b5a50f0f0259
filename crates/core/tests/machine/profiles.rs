//! Random changes of profiles, compared with a model that searches all profiles for each answer.
//! The machine remembers the profile of a circuit instead.

use std::collections::BTreeMap;

use brama_core::circuit::StateName;
use brama_core::command::query::ListQuery;
use brama_core::command::reply::{Refusal, Reply};
use brama_core::command::{IfExists, PutProfile, Register, RemoveProfile};
use brama_core::format::codec::encode_command;
use brama_core::format::snapshot::Frozen;
use brama_core::layers::profile::Profile;
use brama_core::limits::{MAX_ALL_BINDINGS, MAX_BINDINGS, MAX_PROFILES};
use brama_core::policy::{Origin, Policy};
use brama_core::selector::Selector;
use brama_core::{Command, FeatureLevel, Machine, Metadata, Name};
use proptest::collection::vec;
use proptest::option::{of, weighted};
use proptest::prelude::*;
use proptest::sample::select;

use crate::support::{Driver, configure, name, register, reset, unregister};

const CIRCUITS: [&str; 4] = ["a", "b", "s/a", "s/b"];
const PROFILES: [&str; 4] = ["one", "two", "three", "four"];

#[derive(Clone, Debug)]
enum Operation {
    Put(&'static str, Box<Profile>),
    Remove(&'static str),
    /// Registers a circuit, or replaces its options and its team.
    Register(&'static str, Option<u32>, &'static str),
    Unregister(&'static str),
    ConfigureCluster(u32),
    /// Reports this number of failures to a circuit without any.
    Fail(&'static str, usize),
    RestoreSnapshot,
}

fn operation() -> impl Strategy<Value = Operation> {
    let circuit = || select(&CIRCUITS[..]);
    let attempts = || weighted(0.5, 1_u32..6);
    let binding = (
        weighted(0.3, select(vec!["", "s", "*"])),
        weighted(0.3, select(vec!["a", "b", "*"])),
        weighted(0.3, select(vec!["pay", "p*", "x"])),
    )
        .prop_map(|(scope, identifier, team)| Selector {
            scope: scope.map(Into::into),
            identifier: identifier.map(Into::into),
            metadata: team
                .map(|team| ("team".into(), team.into()))
                .into_iter()
                .collect(),
            ..Selector::default()
        });
    let profile = (
        of(select(&PROFILES[..])),
        attempts(),
        vec(binding, 0..3),
        0_u32..3,
    );
    let profile = profile.prop_map(|(base, max_attempts, bindings, priority)| Profile {
        base: base.map(Name::new),
        policy: with_attempts(max_attempts),
        bindings,
        priority,
    });
    prop_oneof![
        4 => (select(&PROFILES[..]), profile).prop_map(|(name, profile)| Operation::Put(name, Box::new(profile))),
        1 => select(&PROFILES[..]).prop_map(Operation::Remove),
        3 => (circuit(), attempts(), select(vec!["pay", "ship"])).prop_map(|(c, n, team)| Operation::Register(c, n, team)),
        1 => circuit().prop_map(Operation::Unregister),
        1 => (1_u32..6).prop_map(Operation::ConfigureCluster),
        9 => (circuit(), 1_usize..6).prop_map(|(circuit, n)| Operation::Fail(circuit, n)),
        1 => Just(Operation::RestoreSnapshot),
    ]
}

fn with_attempts(max_attempts: Option<u32>) -> Policy {
    Policy {
        max_attempts,
        ..Policy::default()
    }
}

#[derive(Default)]
struct Model {
    profiles: BTreeMap<&'static str, Profile>,
    /// The options and the team of each circuit.
    circuits: BTreeMap<&'static str, (Option<u32>, &'static str)>,
    cluster: Option<u32>,
}

impl Model {
    /// The profile of a circuit.
    fn profile(&self, circuit: &'static str) -> Option<&'static str> {
        let team = self.circuits[circuit].1;
        let circuit = name(circuit);
        let matches = |profile: &Profile| {
            profile.bindings.iter().any(|binding| {
                let metadata = Metadata::from([("team", team)]);
                binding.matches_name(&circuit) && binding.matches_metadata(&metadata)
            })
        };
        let mut found: Vec<_> = self
            .profiles
            .iter()
            .filter(|(_, profile)| matches(profile))
            .collect();
        found.sort_by_key(|(name, profile)| (u32::MAX - profile.priority, **name));
        found.first().map(|(name, _)| **name)
    }

    /// The value of `max_attempts`, and where it comes from.
    fn max_attempts(&self, circuit: &'static str) -> (u32, Origin) {
        if let Some(own) = self.circuits[circuit].0 {
            return (own, Origin::Circuit);
        }
        let mut next = self.profile(circuit);
        while let Some(name) = next {
            let profile = &self.profiles[name];
            if let Some(attempts) = profile.policy.max_attempts {
                return (attempts, Origin::Profile(name.into()));
            }
            next = self.base(profile);
        }
        self.cluster
            .map_or((5, Origin::BuiltIn), |attempts| (attempts, Origin::Cluster))
    }

    fn base(&self, profile: &Profile) -> Option<&'static str> {
        let base = profile.base.as_deref()?;
        PROFILES.into_iter().find(|name| *name == base)
    }

    /// Whether a profile can have this base.
    fn allows(&self, name: &'static str, profile: &Profile) -> bool {
        let mut next = self.base(profile);
        while let Some(base) = next {
            let Some(profile) = self.profiles.get(base).filter(|_| base != name) else {
                return false;
            };
            next = self.base(profile);
        }
        true
    }
}

fn apply(driver: &mut Driver, model: &mut Model, operation: &Operation) -> Result<(), TestCaseError> {
    match operation {
        Operation::Put(name, profile) => {
            let found = driver.apply(put(name, (**profile).clone()));
            let is_allowed = model.allows(name, profile);
            prop_assert_eq!(found.is_ok(), is_allowed, "{:?}", found);
            if is_allowed {
                model.profiles.insert(name, (**profile).clone());
            }
        }
        Operation::Remove(name) => {
            let found = driver.apply(Command::RemoveProfile(Box::new(RemoveProfile {
                name: Name::new(*name),
                if_revision: None,
                caller: Default::default(),
            })));
            let existed = model.profiles.contains_key(name);
            if existed
                && model
                    .profiles
                    .values()
                    .any(|other| other.base.as_deref() == Some(name))
            {
                let is_refused = matches!(found, Err(Refusal::InvalidArgument { .. }));
                prop_assert!(is_refused, "{:?}", found);
            } else {
                prop_assert_eq!(found, Ok(Reply::ProfileRemoved { existed }));
                model.profiles.remove(name);
            }
        }
        Operation::Register(circuit, max_attempts, team) => {
            driver.ok(Command::Register(Box::new(Register {
                policy: with_attempts(*max_attempts),
                metadata: Metadata::from([("team", team)]),
                if_exists: IfExists::Update,
                ..Register::new(name(circuit))
            })));
            model.circuits.insert(circuit, (*max_attempts, team));
        }
        Operation::Unregister(circuit) => {
            driver.ok(unregister(circuit));
            model.circuits.remove(circuit);
        }
        Operation::ConfigureCluster(max_attempts) => {
            driver.ok(configure(None, with_attempts(Some(*max_attempts))));
            model.cluster = Some(*max_attempts);
        }
        Operation::Fail(circuit, n) if model.circuits.contains_key(circuit) => {
            driver.ok(reset(circuit));
            driver.outcomes(circuit, &"F".repeat(*n));
            let opens = *n >= model.max_attempts(circuit).0 as usize;
            prop_assert_eq!(driver.status(circuit).state == StateName::Open, opens);
        }
        Operation::Fail(..) => {}
        Operation::RestoreSnapshot => {
            let mut snapshot = Vec::new();
            driver.machine.freeze().write_to(&mut snapshot).unwrap();
            let hash = driver.machine.freeze().content_hash();
            driver.machine = Machine::thaw(Frozen::read_from(&mut &snapshot[..]).unwrap());
            prop_assert_eq!(driver.machine.freeze().content_hash(), hash);
        }
    }
    Ok(())
}

proptest! {
    #[test]
    fn circuits_have_the_values_of_their_profiles(operations in vec(operation(), 1..60)) {
        let (mut driver, mut model) = (Driver::newest(), Model::default());
        for operation in &operations {
            driver.advance(1);
            apply(&mut driver, &mut model, operation)?;
            for circuit in model.circuits.keys() {
                let policy = driver.status(circuit).policy;
                prop_assert_eq!(policy.profile.as_deref(), model.profile(circuit));
                let found = (policy.max_attempts, policy.origin("max_attempts").unwrap());
                prop_assert_eq!(found, model.max_attempts(circuit));
            }
        }
    }
}

fn put(name: &str, profile: Profile) -> Command {
    Command::PutProfile(Box::new(PutProfile {
        name: Name::new(name),
        profile,
        if_revision: None,
        caller: Default::default(),
    }))
}

/// With `n` bindings of the scope `shop`.
fn bound_to_shop(n: usize, policy: Policy) -> Profile {
    let shop = Selector {
        scope: Some("shop".into()),
        ..Selector::default()
    };
    Profile {
        policy,
        bindings: vec![shop; n],
        ..Profile::default()
    }
}

#[test]
fn a_profile_of_many_circuits_changes_with_one_small_entry() {
    const CIRCUITS: usize = 10_000;
    let mut driver = Driver::newest();
    for n in 0..CIRCUITS {
        driver.ok(register(&format!("shop/{n}"), Policy::default()));
    }
    driver.ok(put("shop", bound_to_shop(1, with_attempts(Some(7)))));
    let revision = driver.machine.revision();
    let change = put("shop", bound_to_shop(1, with_attempts(Some(2))));
    let entry = encode_command(FeatureLevel::NEWEST, &change);
    assert!(entry.len() < 100, "{} bytes", entry.len());
    driver.ok(change);
    assert_eq!(driver.machine.revision(), revision + 1, "one event");
    driver.fire_due();
    let all = driver.machine.list(&ListQuery {
        limit: usize::MAX,
        ..ListQuery::default()
    });
    assert_eq!(all.len(), CIRCUITS);
    for circuit in all {
        assert_eq!(circuit.policy.max_attempts, 2);
        let origin = circuit.policy.origin("max_attempts");
        assert_eq!(origin, Some(Origin::Profile("shop".into())));
    }
}

#[test]
fn the_numbers_of_profiles_and_bindings_are_limited() {
    let mut driver = Driver::newest();
    let full = MAX_ALL_BINDINGS / MAX_BINDINGS;
    for n in 0..full {
        driver.ok(put(
            &n.to_string(),
            bound_to_shop(MAX_BINDINGS, Policy::default()),
        ));
    }
    let refused = driver.apply(put("more", bound_to_shop(1, Policy::default())));
    let text = refused.unwrap_err().to_string();
    assert!(text.starts_with("profile.bindings has 1 selectors"), "{text}");
    let too_many = bound_to_shop(MAX_BINDINGS + 1, Policy::default());
    driver.apply(put("0", too_many)).unwrap_err();
    // Others replace them.
    driver.ok(put("0", bound_to_shop(MAX_BINDINGS - 1, Policy::default())));
    driver.ok(put("more", bound_to_shop(1, Policy::default())));

    for n in full + 1..MAX_PROFILES {
        driver.ok(put(&n.to_string(), Profile::default()));
    }
    let limit = MAX_PROFILES as u64;
    let refused = driver.apply(put("last", Profile::default()));
    assert_eq!(refused, Err(Refusal::TooManyProfiles { limit }));
    driver.ok(put("more", Profile::default()));
}

#[test]
fn a_cluster_at_level_8_accepts_a_copy_of_an_effective_policy() {
    let mut driver = Driver::new();
    driver.ok(Command::RaiseFeatureLevel {
        level: FeatureLevel::EIGHTH,
    });
    driver.ok(register("a", Policy::new()));
    driver.ok(register("b", driver.status("a").policy.to_policy()));
}
