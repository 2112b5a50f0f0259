//! The rules of classes against a model that looks each class up in one layer after the other.

use std::collections::BTreeMap;

use brama_core::command::bulk::{Bulk, BulkAction};
use brama_core::command::{Caller, Configure, Declare, IfExists, PutProfile, Register};
use brama_core::layers::deployment::Process;
use brama_core::layers::entries::{Action, Apply, Entry, EntryChange, ExportQuery};
use brama_core::layers::profile::Profile;
use brama_core::layers::{Settings, Target};
use brama_core::policy::{ClassRule, ClassRules, Policy, PolicyOption};
use brama_core::selector::Selector;
use brama_core::{Command, FeatureLevel, Machine, Name, Reply};
use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;

use super::layers::restored;
use crate::support::{Driver, START, configure, name};

const CLASSES: [&str; 3] = ["404", "KeyError", "timeout"];

/// In the order of precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Layer {
    Hand,
    File,
    Code,
    Profile,
    Cluster,
    ClusterFile,
}

const LAYERS: [Layer; 6] = {
    use Layer::*;
    [Hand, File, Code, Profile, Cluster, ClusterFile]
};

/// What somebody states. A class without a number has no rule.
#[derive(Clone, Debug, Default)]
struct Stated {
    classes: BTreeMap<&'static str, Option<u32>>,
    replaces: bool,
}

impl Stated {
    fn policy(&self) -> Policy {
        let mut rules = ClassRules::new();
        for (class, rule) in &self.classes {
            match rule {
                Some(max) => _ = rules.insert(Name::new(class), ClassRule::MaxAttempts(*max)),
                None => rules = rules.without(class),
            }
        }
        Policy {
            classes: Some(if self.replaces { rules.replacing() } else { rules }),
            ..Policy::new()
        }
    }

    /// All that can be said below level 14.
    fn only_rules(mut self) -> Self {
        self.classes.retain(|_, rule| rule.is_some());
        self.replaces = false;
        self
    }
}

/// `None` clears the layer.
type Step = (Layer, Option<Stated>);

fn steps(max: usize) -> impl Strategy<Value = Vec<Step>> {
    let classes = btree_map(select(&CLASSES[..]), option::weighted(0.7, 1..3_u32), 0..3);
    let stated = (classes, prop::bool::weighted(0.15));
    let stated = stated.prop_map(|(classes, replaces)| Stated { classes, replaces });
    vec((select(&LAYERS[..]), option::weighted(0.9, stated)), 1..max)
}

fn cluster(level: FeatureLevel) -> Driver {
    let mut driver = Driver::new();
    driver.ok(Command::RaiseFeatureLevel { level });
    state(&mut driver, Layer::Code, None);
    driver
}

fn apply(driver: &mut Driver, apply: Apply) -> Vec<EntryChange> {
    match driver.ok(Command::Apply(Box::new(apply))) {
        Reply::Applied(changes) => changes,
        other => panic!("{other:?}"),
    }
}

fn state(driver: &mut Driver, layer: Layer, stated: Option<&Stated>) {
    let policy = stated.map(Stated::policy).unwrap_or_default();
    let clear = Vec::from_iter(stated.is_none().then_some(PolicyOption::Classes));
    let is_odd = driver.machine.revision() % 2 == 1;
    let command = match layer {
        Layer::Hand if is_odd => Command::Bulk(Box::new(Bulk {
            id: new_id(driver),
            selector: Selector::default(),
            action: BulkAction::Configure {
                set: Box::new(policy),
                clear,
            },
            reason: None,
            caller: Caller::default(),
            manual_only: true,
        })),
        Layer::Hand | Layer::Cluster => Command::Configure(Box::new(Configure {
            name: (layer == Layer::Hand).then(|| name("a")),
            set: policy,
            clear,
            manual_only: true,
            ..Configure::default()
        })),
        Layer::Code => {
            let register = Register {
                policy,
                if_exists: IfExists::Update,
                is_restricted: true,
                ..Register::new(name("a"))
            };
            let process = Process {
                started_at: START,
                ..Process::default()
            };
            match is_odd {
                true => Command::Register(Box::new(register)),
                false => Command::Declare(Box::new(Declare { register, process })),
            }
        }
        Layer::Profile => Command::PutProfile(Box::new(PutProfile {
            name: "all".into(),
            profile: Profile {
                policy,
                bindings: vec![Selector::default()],
                ..Profile::default()
            },
            if_revision: None,
            caller: Caller::default(),
        })),
        Layer::File | Layer::ClusterFile => {
            let target = match layer {
                Layer::File => Target::Circuit(name("a")),
                _ => Target::Cluster,
            };
            Command::Apply(Box::new(Apply {
                entries: vec![Entry {
                    target,
                    owner: "team".into(),
                    settings: Settings::from(policy),
                }],
                ..Apply::default()
            }))
        }
    };
    driver.ok(command);
}

/// An id that no earlier bulk command has had.
fn new_id(driver: &mut Driver) -> u128 {
    driver.advance(1);
    driver.ms.into()
}

#[derive(Default)]
struct Model(BTreeMap<Layer, Stated>);

impl Model {
    fn state(&mut self, layer: Layer, stated: Option<&Stated>) {
        let Some(mut stated) = stated.cloned() else {
            self.0.remove(&layer);
            return;
        };
        stated.replaces |= stated.classes.is_empty();
        match (layer, self.0.get_mut(&layer)) {
            (Layer::Hand | Layer::Cluster, Some(earlier)) if !stated.replaces => {
                earlier.classes.extend(stated.classes);
            }
            _ => _ = self.0.insert(layer, stated),
        }
    }

    fn rule(&self, class: &str) -> Option<ClassRule> {
        let mut layers = self.0.values();
        let decides = layers.find(|layer| layer.replaces || layer.classes.contains_key(class))?;
        decides.classes.get(class).copied()?.map(ClassRule::MaxAttempts)
    }
}

fn rules(machine: &Machine) -> [Option<ClassRule>; 3] {
    let policy = machine.status(&name("a")).unwrap().policy;
    CLASSES.map(|class| policy.classes.get(class).copied())
}

/// An export shows no difference, and applying it changes no rule, also with `adopt`.
fn check_export(machine: &Machine, with_code: bool) {
    let query = ExportQuery {
        with_code: Some(with_code),
        limit: usize::MAX,
        ..ExportQuery::default()
    };
    let entries = machine.export(&query).into_iter().map(|mut exported| {
        // A file can only say that its rules replace others, and not why.
        let classes = &mut exported.settings.policy.classes;
        if let Some(rules) = classes.take_if(|rules| rules.replaces()) {
            *classes = Some(rules.replacing());
        }
        Entry {
            target: exported.target,
            owner: "team".into(),
            settings: exported.settings,
        }
    });
    let entries: Vec<_> = entries.collect();
    for adopt in [false, true] {
        let mut copy = Driver::new();
        copy.machine = restored(machine);
        let exported = Apply {
            entries: entries.clone(),
            adopt,
            ..Apply::default()
        };
        let changes = apply(&mut copy, exported.clone());
        assert!(!changes.iter().any(EntryChange::differs), "{changes:#?}");
        assert_eq!(rules(&copy.machine), rules(machine));
        let again = apply(&mut copy, exported);
        assert!(again.iter().all(|change| change.action == Action::Keep));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: ProptestConfig::default().cases / 2, ..ProptestConfig::default() })]

    #[test]
    fn each_class_has_the_rule_of_the_first_layer_that_names_it(steps in steps(12)) {
        let (mut driver, mut model) = (cluster(FeatureLevel::NEWEST), Model::default());
        for (at, (layer, stated)) in steps.iter().enumerate() {
            state(&mut driver, *layer, stated.as_ref());
            model.state(*layer, stated.as_ref());
            if at % 3 == 2 {
                driver.machine = restored(&driver.machine);
            }
            prop_assert_eq!(rules(&driver.machine), CLASSES.map(|class| model.rule(class)));
            check_export(&driver.machine, at % 2 == 0);
        }
    }

    #[test]
    fn an_upgrade_changes_no_rule(before in steps(10), added in select(&CLASSES[..]), restores: bool) {
        let (mut driver, mut last) = (cluster(FeatureLevel::THIRTEENTH), BTreeMap::new());
        for (layer, stated) in before {
            let stated = stated.map(Stated::only_rules);
            state(&mut driver, layer, stated.as_ref());
            last.insert(layer, stated);
        }
        // At level 13, the first layer with the option has all rules.
        let first = last.values().flatten().next().cloned().unwrap_or_default();
        let mut expected = CLASSES.map(|class| first.classes.get(class).copied()?.map(ClassRule::MaxAttempts));
        prop_assert_eq!(rules(&driver.machine), expected);
        if restores {
            driver.machine = restored(&driver.machine);
        }
        driver.ok(Command::RaiseFeatureLevel { level: FeatureLevel::NEWEST });
        prop_assert_eq!(rules(&driver.machine), expected);
        check_export(&driver.machine, restores);

        for (layer, stated) in last.iter().chain(&last) {
            driver.ok(configure(Some("a"), Policy::new().max_attempts(driver.machine.revision() as u32)));
            state(&mut driver, *layer, stated.as_ref());
            prop_assert_eq!(rules(&driver.machine), expected, "{:?}", layer);
        }

        driver.machine = restored(&driver.machine);
        driver.ok(configure(Some("a"), Policy::new().class(added, ClassRule::Ignored)));
        expected[CLASSES.iter().position(|class| *class == added).unwrap()] = Some(ClassRule::Ignored);
        prop_assert_eq!(rules(&driver.machine), expected);
    }
}
