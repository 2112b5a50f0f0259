//! `--class` changes only the classes that it names.

use serde_json::{Value, json};

use crate::support::{CommandOutput, OneNode};

/// Runs a command whose arguments have no spaces.
fn brama(cluster: &OneNode, line: &str) -> CommandOutput {
    cluster.run(&Vec::from_iter(line.split(' ')))
}

fn ok(cluster: &OneNode, line: &str) -> CommandOutput {
    brama(cluster, line).expect(0)
}

/// The origin of the rules of a circuit.
fn origin(cluster: &OneNode, circuit: &str) -> Value {
    let config = ok(cluster, &format!("policy {circuit} --json")).json();
    let mut origins = config["origins"].as_array().unwrap().iter();
    origins
        .find(|origin| origin["option"] == "classes")
        .unwrap()
        .clone()
}

fn rules(cluster: &OneNode, circuit: &str) -> String {
    origin(cluster, circuit)["applies"]["value"]
        .as_str()
        .unwrap()
        .to_owned()
}

/// Writes the text to a file, and returns its path.
fn file(cluster: &OneNode, text: &str) -> String {
    let path = cluster.process.node(0).data_dir().with_file_name("policies.toml");
    std::fs::write(&path, text).unwrap();
    path.to_str().unwrap().to_owned()
}

/// An export shows no difference, and adopting it changes no rule. Returns its text.
fn export_and_adopt(cluster: &OneNode, circuit: &str) -> String {
    let before = rules(cluster, circuit);
    let exported = ok(cluster, "export").out;
    let path = file(cluster, &exported);
    for command in ["diff", "apply --adopt", "diff"] {
        ok(cluster, &format!("{command} {path}"));
        assert_eq!(rules(cluster, circuit), before, "{exported}");
    }
    exported
}

#[test]
fn the_rules_of_the_code_and_of_earlier_commands_stay() {
    let cluster = OneNode::start("");
    ok(&cluster, "register ledger --class 404=ignored");
    ok(&cluster, "configure ledger --class KeyError=ignored");
    let second = ok(&cluster, "configure --select all --class timeout=2");
    assert_eq!(second.err, "");
    assert_eq!(
        rules(&cluster, "ledger"),
        "404=ignored,KeyError=ignored,timeout=2"
    );
    let found = origin(&cluster, "ledger");
    assert_eq!(
        (&found["applies"]["source"], &found["hides"]),
        (&json!("by hand, and by the code"), &json!([]))
    );
    ok(&cluster, "report ledger --failure 5 --class 404");
    ok(&cluster, "available ledger");
    let declared = ok(
        &cluster,
        "register ledger --class 404=ignored --follow-deployment shop",
    );
    assert_eq!(declared.err, "");

    let tried = ok(&cluster, "try-policy ledger --class 503=1,timeout=none --json").json();
    let tried = Vec::from_iter(tried["policy"]["classes"].as_object().unwrap().keys().cloned());
    assert_eq!(tried, ["404", "503", "KeyError"]);

    ok(&cluster, "configure ledger --class timeout=3,404=none");
    assert_eq!(rules(&cluster, "ledger"), "KeyError=ignored,timeout=3");
    assert_eq!(origin(&cluster, "ledger")["hides"][0]["value"], "404=ignored");
    for (change, expected) in [
        ("--class none", "none"),
        ("--clear-manual classes", "404=ignored"),
        ("--class none,503=1", "503=1"),
    ] {
        ok(&cluster, &format!("configure ledger {change}"));
        assert_eq!(rules(&cluster, "ledger"), expected, "{change}");
    }
}

#[test]
fn the_rules_of_files_profiles_and_the_cluster_merge() {
    let cluster = OneNode::start("[defaults]\nclasses = ['400=ignored', '409=ignored']");
    ok(&cluster, "register a --class code=1");
    ok(&cluster, "configure --class cluster=1");
    ok(&cluster, "profile set all --bind all --class first=1,second=1");
    let profile = ok(&cluster, "profile set all --class third=1,first=none").out;
    assert!(profile.contains("second=1, third=1, first=none"), "{profile}");
    let text = "owner = 'cluster'\n[[circuit]]\nname = 'a'\nclasses = { file = 1, 409 = 'none' }";
    ok(&cluster, &format!("apply {}", file(&cluster, text)));
    assert_eq!(ok(&cluster, "configure a --class hand=1").err, "");
    assert_eq!(
        rules(&cluster, "a"),
        "400=ignored,cluster=1,code=1,file=1,hand=1,second=1,third=1"
    );
    export_and_adopt(&cluster, "a");

    let hidden = ok(&cluster, "configure --class code=2").err;
    assert!(hidden.contains("is hidden in 1 circuit"), "{hidden}");
    let many = Vec::from_iter((0..10).map(|number| format!("{number}=1"))).join(",");
    let refused = brama(&cluster, &format!("configure a --class {many}"))
        .expect(2)
        .err;
    assert!(refused.contains("would have 17 classes"), "{refused}");
}

#[test]
fn no_rule_is_dropped_before_or_by_an_upgrade() {
    let cluster = OneNode::start("");
    let node = cluster.process.node(0);
    cluster.process.kill_node(0);
    std::fs::remove_dir_all(node.data_dir()).unwrap();
    let backup = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../tests/conformance/level-7.backup"
    );
    let config = node.config_path();
    cluster
        .run(&["restore", backup, "--config", config.to_str().unwrap()])
        .expect(0);
    cluster.process.start_node(0);
    cluster.process.wait_until_ready();

    ok(&cluster, "configure --class 409=ignored");
    ok(&cluster, "register ledger --class 404=ignored");
    ok(&cluster, "configure ledger --class 404=ignored,timeout=2");
    for (command, advice) in [
        ("configure ledger --class timeout=3", "none,404=ignored,timeout=3"),
        ("configure ledger --class timeout=none", "none,404=ignored"),
        ("configure --class timeout=3", "none,409=ignored,timeout=3"),
        ("profile set p --class timeout=3", "none,409=ignored,timeout=3"),
        ("configure --select all --class timeout=3", "none,timeout=3"),
    ] {
        let error = brama(&cluster, command).expect(2).err;
        assert!(
            error.trim_end().ends_with(&format!("--class {advice}")),
            "{error}"
        );
    }
    ok(&cluster, "configure ledger --class none,404=ignored,timeout=3");

    ok(&cluster, "cluster upgrade");
    assert_eq!(rules(&cluster, "ledger"), "404=ignored,timeout=3");
    ok(&cluster, "configure ledger --class KeyError=ignored");
    assert_eq!(
        rules(&cluster, "ledger"),
        "404=ignored,KeyError=ignored,timeout=3"
    );
    let exported = export_and_adopt(&cluster, "ledger");
    assert!(exported.contains("classes = { only = { 404 = "), "{exported}");
}
