//! Operators set `background_services` by flags, in profiles and in files.

use serde_json::json;

use crate::support::{CommandOutput, OneNode};

/// Runs a command whose arguments have no spaces.
fn brama(node: &OneNode, line: &str) -> CommandOutput {
    node.run(&Vec::from_iter(line.split(' ')))
}

fn ok(node: &OneNode, line: &str) -> CommandOutput {
    brama(node, line).expect(0)
}

fn services(node: &OneNode) -> serde_json::Value {
    ok(node, "policy search --json").json()["policy"]["background_services"]["names"].clone()
}

#[test]
fn each_layer_replaces_the_list_and_no_registration_erases_it() {
    let node = OneNode::start("[defaults]\nbackground_services = ['backup']");
    ok(&node, "register search --adaptive");
    assert_eq!(services(&node), json!(["backup"]));
    ok(
        &node,
        "profile set all --bind all --background-services reindex,export",
    );
    assert_eq!(services(&node), json!(["export", "reindex"]));

    let path = node.process.node(0).data_dir().with_file_name("policies.toml");
    let entry = "[[circuit]]\nname = 'search'\nbackground_services = ['a,b', 'none', \"c\\u202e\"]";
    std::fs::write(&path, format!("owner = 'shop'\n{entry}")).unwrap();
    let difference = brama(&node, &format!("diff {}", path.display())).out;
    assert!(difference.contains(r#""a,b",c\u{202e},"none""#), "{difference}");
    ok(&node, &format!("apply {}", path.display()));
    let exported = ok(&node, "export --owner shop").out;
    assert!(
        exported.contains(r#"background_services = ["a,b", "c\u202E", "none"]"#),
        "{exported}"
    );
    let status = ok(&node, "status search").out;
    assert!(status.contains(r#""a,b",c\u{202e},"none" (by"#), "{status}");

    ok(&node, "configure search --background-services none");
    assert_eq!(services(&node), json!(null));
    ok(&node, "configure search --background-services mail");
    ok(&node, "register search --adaptive --if-exists update");
    assert_eq!(services(&node), json!(["mail"]));
    ok(&node, "configure search --clear-manual all");
    assert_eq!(services(&node), json!(["a,b", "c\u{202e}", "none"]));
}

#[test]
fn an_invalid_list_is_refused_and_a_useless_one_has_a_warning() {
    let node = OneNode::start("");
    ok(&node, "register search");
    let list =
        |count: usize, bytes: usize| Vec::from_iter((0..count).map(|n| format!("{n:0bytes$}"))).join(",");
    for (list, problem) in [
        (list(17, 2), "has 17 services"),
        (list(1, 256), "has a service of 256 bytes"),
        (list(3, 171), "has names of 513 bytes together"),
        ("a\u{1b}b".to_owned(), "control characters"),
        ("a,,b".to_owned(), "expected names of services"),
    ] {
        let refused = brama(&node, &format!("configure search --background-services {list}")).expect(2);
        assert!(refused.err.contains(problem), "{refused:?}");
    }
    let warning = ok(
        &node,
        &format!("configure search --background-services {}", list(16, 32)),
    )
    .err;
    assert!(
        warning.contains("background_services needs adaptive"),
        "{warning}"
    );
    assert_eq!(ok(&node, "configure search --adaptive").err, "");
}
