//! Names that are far too long, or that look like options.

use brama_harness::TIMEOUT;

use crate::support::{OneNode, client, eventually, run, run_with_timeout};

#[test]
fn a_name_with_many_separators_is_refused_and_the_longest_one_is_found() {
    let node = OneNode::start("");
    let long = "a / ".repeat(30_000);
    let refused = run_with_timeout(client(&node.endpoints).args(["status", &long]), TIMEOUT);
    assert_eq!(refused.status.code(), Some(2));

    let (part, escaped) = ("a".repeat(255), r"\u{61}".repeat(255));
    run(&node.endpoints, &["register", &part, "--scope", &part]);
    run(&node.endpoints, &["status", &format!("{escaped} / {escaped}")]);
}

#[test]
fn the_commands_in_hints_work_for_a_name_like_an_option() {
    let node = OneNode::start("");
    let with_name = |command: &[&str]| node.run(&[command, &["--scope=-s", "--", "--all"]].concat());
    let follow = |text: &str| {
        let hint = text.rsplit_once("brama ").unwrap().1.split('`').next().unwrap();
        run(&node.endpoints, &hint.split_whitespace().collect::<Vec<_>>());
    };
    follow(&with_name(&["report", "--failure", "1"]).expect(3).err);
    with_name(&["configure", "--expiry", "1ms"]).expect(0);
    with_name(&["report", "--failure", "5"]).expect(0);
    follow(&eventually(|| Some(with_name(&["acquire"])).filter(|done| done.code == 0)).out);
    assert!(with_name(&["status"]).out.starts_with("-s / --all: closed"));
}
