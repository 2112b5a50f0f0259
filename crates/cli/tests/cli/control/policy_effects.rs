//! What `diff` and `apply` say about the effects of files on circuits.

use std::collections::{BTreeMap, BTreeSet};

use brama_core::FeatureLevel;
use brama_core::policy::EffectivePolicy;
use brama_core::policy::spec::OPTIONS;
use brama_harness::size::size;
use brama_proto::convert::option_text;
use brama_proto::v1;
use serde_json::Value;

use crate::control::generated_policies::Generator;
use crate::control::policy_files::{DIFFERENCES, call, run, try_call};
use crate::control::register_many;
use crate::support::{CommandOutput, OneNode};

fn sh(cluster: &OneNode, command: &str) -> String {
    cluster.run(&command.split(' ').collect::<Vec<_>>()).expect(0).out
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part}\nis not in\n{text}");
    }
}

/// Runs `diff` and then `apply`, which must say the same.
#[track_caller]
fn assert_both_say(cluster: &OneNode, file: &str, parts: &[&str]) {
    for (command, code) in [("diff", DIFFERENCES), ("apply", 0)] {
        let CommandOutput { out, err, .. } = run(cluster, &[command], &[file]).expect(code);
        assert_has(&(out + &err), parts);
    }
}

#[test]
fn a_profile_that_takes_circuits_over_shows_their_new_values() {
    let cluster = OneNode::start("");
    register_many(&cluster.endpoints[0], 12);
    let first = "owner = 'a'\n[profile.web]\nbind = ['scope=many', 'scope=mnay']\nmax_attempts = 40";
    assert_both_say(
        &cluster,
        first,
        &["bind scope=mnay matches no registered circuit"],
    );
    assert_both_say(
        &cluster,
        "owner = 'b'\n[profile.all]\nbind = ['name=*']\nexpiry = '1m'",
        &[
            "~ effect on 12 circuits (many / c0000, ",
            "many / c0009 and 2 more)\n~     profile: web -> all\n~     max_attempts: 40 -> 5\n\
             ~     open_periods: 1s growing to 1m in a fleet -> as set\n1 ",
        ],
    );
    assert_has(
        &run(&cluster, &["diff", "--prune"], &[first]).expect(0).err,
        &[
            "scope=many loses 12 circuits",
            "has the profile all",
            "keeps their entries: b (1 entry)",
        ],
    );
}

#[test]
fn rules_that_can_never_be_met_and_names_that_match_nothing_get_remarks() {
    let cluster = OneNode::start("");
    sh(
        &cluster,
        "register count --max-attempts off --failure-count-threshold 30",
    );
    sh(&cluster, "register plain");
    sh(&cluster, "register payment --scope shop");
    let file = "owner = 'a'\ncircuit = [{ name = 'count', window = '10 calls' }, { name = 'pay*' },
        { name = 'plain', max_attempts = 'off' }, { name = 'payment' }, { scope = 'shop', name = 'paymnet' },
        { name = 'later' }]";
    let offline = [
        "warning: circuit plain: max_attempts is off and no other rule is set",
        "circuit pay*: * is no wildcard",
    ];
    assert_has(
        &run(&cluster, &["apply", "--check"], &[file]).expect(0).err,
        &offline,
    );
    let names = [
        "circuit payment is not registered; did you mean shop / payment?",
        "circuit shop / paymnet is not registered; did you mean shop / payment?",
        "not registered: later\n",
        "warning: circuit count: failure_count_threshold 30 is never reached in a window of 10 calls",
    ];
    let all = [&offline[..], &names].concat();
    assert_both_say(&cluster, file, &all);
    assert_has(&run(&cluster, &["diff"], &[file]).expect(0).err, &all);
}

#[test]
fn a_derived_value_is_predicted_and_attributed_but_not_exported() {
    let cluster = OneNode::start("");
    sh(
        &cluster,
        "register pay --strategy progressive --initial-expiry 5m",
    );
    let file = "owner = 'a'\n[[circuit]]\nname = 'pay'\nmax_expiry = '10s'";
    assert_both_say(&cluster, file, &["~     initial_expiry: 5m -> 10s\n"]);
    let origin = "10s (by the file of \"a\", through max_expiry), hides 5m (by the code)";
    assert_has(&sh(&cluster, "policy pay"), &[origin]);
    let export = sh(&cluster, "export");
    assert!(!export.contains("initial_expiry"), "{export}");
    run(&cluster, &["diff"], &[&export]).expect(0);
}

#[test]
fn only_with_a_flag_does_diff_fail_on_values_that_were_set_by_hand() {
    let cluster = OneNode::start("");
    let file = "owner = 'a'\n[[circuit]]\nname = 'pay'\nmax_attempts = 3";
    let nightly = |code| {
        run(&cluster, &["diff", "--fail-on-manual"], &[file])
            .expect(code)
            .out
    };
    run(&cluster, &["apply"], &[file]).expect(0);
    sh(&cluster, "register pay");
    sh(&cluster, "register other");
    // Neither of these reaches the circuit of the file.
    sh(&cluster, "configure other --max-attempts 9");
    sh(&cluster, "configure --max-attempts 9");
    assert_eq!(nightly(0), "");

    sh(&cluster, "configure pay --max-attempts off --min-reporters 16");
    let line = "circuit pay: set by hand: max_attempts = off, min_reporters = 16; clear with \
                `brama configure NAME --clear-manual max_attempts,min_reporters`\n";
    assert_eq!(nightly(DIFFERENCES), format!("! {line}"));
    run(&cluster, &["diff", "--fail-on-manual", "--json"], &[file]).expect(DIFFERENCES);
    let plain = run(&cluster, &["diff"], &[file]).expect(0);
    assert_eq!(plain.out, "");
    assert_has(&plain.err, &["no differences", line]);

    sh(&cluster, "configure pay --clear max_attempts,min_reporters");
    assert_eq!(nightly(0), "");
    sh(&cluster, "configure --min-reporters 16");
    assert_has(
        &nightly(DIFFERENCES),
        &["! defaults: set by hand: min_reporters = 16;"],
    );
}

/// So few that each group names all its circuits.
const CIRCUITS: usize = 8;

#[test]
fn diff_predicts_what_policy_shows_after_apply() {
    let cluster = OneNode::start("");
    let mut generator = Generator::new(61);
    let mut changed_values = 0;
    for round in 0..size(12, 300) {
        set_other_layers(&cluster, &mut generator);
        let file = generated_file(&mut generator, ["a", "b"][round % 2]);
        let flags = generator.one_of(&[&["--adopt", "--json"][..], &["--adopt", "--json", "--prune"]]);
        let effects = |command| run(&cluster, &[&[command], flags].concat(), &[&file]);
        let before = shown(&cluster);
        let predicted = effects("diff").json()["effects"].clone();
        assert_eq!(effects("apply").expect(0).json()["effects"], predicted, "{file}");
        let mut changed = 0;
        for (number, (before, after)) in before.iter().zip(shown(&cluster)).enumerate() {
            let context = format!("round {round}, circuit {number}\n{file}\n{predicted}");
            let mut expected = before.values.clone();
            let changes = groups_of(&predicted["changes"], number);
            for value in changes
                .iter()
                .flat_map(|change| change["values"].as_array().unwrap())
            {
                let option = value["option"].as_str().unwrap();
                let old = match value["after"].as_str() {
                    Some(after) => expected.insert(option.to_owned(), after.to_owned()),
                    None => expected.remove(option),
                };
                if !(option == "open_periods" && before.values["adaptive"] == "true") {
                    assert_eq!(old.as_deref(), value["before"].as_str(), "{context}");
                }
                assert_ne!(value["before"], value["after"], "{context}");
                changed_values += 1;
            }
            let mut actual = after.values;
            for option in &after.unused {
                expected.remove(*option);
                actual.remove(*option);
            }
            assert_eq!(expected, actual, "{context}");
            let warnings = groups_of(&predicted["warnings"], number);
            let warnings = warnings
                .iter()
                .map(|warning| warning["text"].as_str().unwrap().to_owned());
            let warnings: BTreeSet<_> = warnings.collect();
            if !changes.is_empty() || !warnings.is_empty() || file.contains(&format!("\"c{number}\"")) {
                assert_eq!(warnings, after.warnings, "{context}");
            }
            changed += changes.len();
        }
        assert_eq!(predicted["changed_circuits"], changed);
    }
    assert!(changed_values > 100, "only {changed_values} values have changed");
}

/// What `brama policy` gets for a circuit.
struct Shown {
    values: BTreeMap<String, String>,
    /// The values that nothing reads, and about which `diff` may be silent.
    unused: Vec<&'static str>,
    warnings: BTreeSet<String>,
}

fn shown(cluster: &OneNode) -> Vec<Shown> {
    let requests = (0..CIRCUITS).map(|number| v1::GetConfigRequest {
        name: Some(name(number)),
        ..Default::default()
    });
    let shown = |config: v1::GetConfigResponse| {
        let policy = config.policy.unwrap();
        let origins = config.origins.into_iter();
        let origins: BTreeMap<_, _> = origins.map(|it| (it.option, it.applies.unwrap())).collect();
        let is_set = |option: &str| {
            let inherited = policy.inherited.iter().flat_map(|inherited| &inherited.options);
            policy.own.iter().chain(inherited).any(|set| set == option)
        };
        let mut values: BTreeMap<_, _> = origins
            .into_iter()
            .map(|(option, it)| (option, it.value))
            .collect();
        // The newer options have an origin only if a layer sets them.
        let built_in = EffectivePolicy::default().all_values();
        for option in OPTIONS
            .iter()
            .filter(|option| option.level > FeatureLevel::EIGHTH)
        {
            let text = || option_text(option.kind, option.value(&built_in).unwrap(), |ms| ms.to_string());
            values.entry(option.name.to_owned()).or_insert_with(text);
        }
        values.extend(
            policy
                .profile
                .clone()
                .map(|profile| ("profile".to_owned(), profile)),
        );
        let periods = match ["expiry", "initial_expiry", "expiry_strategy"]
            .into_iter()
            .any(is_set)
        {
            true => "as set",
            false => "1s growing to 1m in a fleet",
        };
        values.insert("open_periods".to_owned(), periods.to_owned());
        let is_fixed = values["expiry_strategy"] == "fixed";
        let unused = [
            ("initial_expiry", is_fixed && !is_set("initial_expiry")),
            (
                "max_expiry",
                is_fixed && !is_set("max_expiry") && !policy.honor_retry_after,
            ),
            ("open_periods", policy.adaptive),
        ];
        Shown {
            values,
            unused: unused.into_iter().filter(|it| it.1).map(|it| it.0).collect(),
            warnings: policy.warnings.iter().cloned().collect(),
        }
    };
    call(cluster, requests).into_iter().map(shown).collect()
}

fn groups_of(groups: &Value, number: usize) -> Vec<&Value> {
    let has_circuit = |group: &&Value| {
        let mut names = group["targets"]["names"].as_array().unwrap().iter();
        names.any(|it| it["identifier"] == name(number).identifier)
    };
    groups.as_array().unwrap().iter().filter(has_circuit).collect()
}

fn name(number: usize) -> v1::CircuitName {
    v1::CircuitName {
        scope: Some(["x", "y"][number % 2].to_owned()),
        identifier: format!("c{number}"),
    }
}

fn bindings(generator: &mut Generator) -> Vec<v1::Selector> {
    let selector = v1::Selector {
        scope: generator.one_of(&[None, Some("x"), Some("y")]).map(str::to_owned),
        identifier: Some(generator.one_of(&["*", "*", "c1", "c2"]).to_owned()),
        ..Default::default()
    };
    vec![selector]
}

/// Registers the circuits again with other values, and sets some by hand.
fn set_other_layers(cluster: &OneNode, generator: &mut Generator) {
    let registered = (0..CIRCUITS).map(|number| v1::RegisterRequest {
        name: Some(name(number)),
        policy: Some(generator.policy([0.0, 0.1, 0.3][number % 3])),
        if_exists: v1::IfExists::Update.into(),
        vocabulary: brama_proto::VOCABULARY,
        ..Default::default()
    });
    allow_conflicts(try_call(cluster, registered));
    let configured = v1::ConfigureRequest {
        name: generator
            .one_of(&[None, Some(0), Some(1), Some(2), Some(5)])
            .map(name),
        policy: Some(generator.policy(0.05)),
        ..Default::default()
    };
    allow_conflicts(try_call(cluster, [configured]));
    let profile = v1::Profile {
        name: generator.one_of(&["base", "by_hand"]).to_owned(),
        policy: Some(generator.policy(0.1)),
        bindings: bindings(generator),
        ..Default::default()
    };
    let put = v1::PutProfileRequest {
        profile: Some(profile),
        ..Default::default()
    };
    allow_conflicts(try_call(cluster, [put]));
}

/// A request is refused if its range of the expiry does not fit what it inherits from a file.
fn allow_conflicts<T>(results: Vec<tonic::Result<T>>) {
    for status in results.into_iter().filter_map(Result::err) {
        assert_has(status.message(), &["more than max_expiry"]);
    }
}

/// A valid policy whose range of the expiry often does not fit that of other layers.
fn file_policy(generator: &mut Generator) -> Option<v1::Policy> {
    let ends = [(None, None), (None, Some(500)), (Some(86_400_000), None)];
    let (initial_expiry_ms, max_expiry_ms) = generator.one_of(&ends);
    Some(v1::Policy {
        initial_expiry_ms,
        max_expiry_ms,
        ..generator.policy(0.15)
    })
}

fn generated_file(generator: &mut Generator, owner: &str) -> String {
    let mut export = v1::ExportPoliciesResponse::default();
    for number in 0..CIRCUITS {
        if generator.one_of(&[true, false, false]) {
            export.circuits.push(v1::CircuitEntry {
                name: Some(name(number)),
                policy: file_policy(generator),
                owner: None,
            });
        }
    }
    // Each file has the base, so that no pruning removes it.
    for name in ["base", generator.one_of(&["all", "web", "zone"])] {
        export.profiles.push(v1::ProfileEntry {
            name: name.to_owned(),
            base: (name != "base" && generator.one_of(&[true, false])).then(|| "base".to_owned()),
            policy: Some(generator.policy(0.15)),
            bindings: bindings(generator),
            priority: generator.one_of(&[0, 0, 1]),
            owner: None,
        });
    }
    export.defaults = generator.one_of(&[true, false]).then(|| v1::DefaultsEntry {
        policy: Some(generator.policy(0.1)),
        ..Default::default()
    });
    let request = v1::ExportPoliciesRequest {
        owner: Some(owner.to_owned()),
        ..Default::default()
    };
    brama_policy_file::write(&request, &export).unwrap()
}
