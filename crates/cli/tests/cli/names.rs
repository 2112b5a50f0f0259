//! Commands find the circuit that a user means, or say that there is none.

use crate::support::{OneNode, eventually, run};

const READS: [&[&str]; 7] = [
    &["status"],
    &["available"],
    &["policy"],
    &["history"],
    &["try-policy"],
    &["incidents"],
    &["clients", "--circuit"],
];

#[test]
fn a_look_up_without_a_scope_names_the_scopes_and_a_change_guesses_none() {
    let node = OneNode::start("");
    for scope in ["eu", "us"] {
        run(&node.endpoints, &["register", "tax", "--scope", scope]);
    }
    for read in READS {
        let missing = node.run(&[read, &["tax"]].concat()).expect(3);
        assert!(
            missing.out.is_empty() && missing.err.contains("tax --scope eu, or tax --scope us"),
            "{missing:?}"
        );
        node.run(&[read, &["eu / tax"]].concat()).expect(0);
        node.run(&[read, &["eu / fax", "--json"]].concat()).expect(3);
    }
    assert!(
        run(&node.endpoints, &["watch", "tax", "--snapshot-only"])
            .err
            .contains("tax --scope eu")
    );

    run(&node.endpoints, &["unregister", "us / tax"]);
    node.run(&["open", "tax"]).expect(3);
    eventually(|| {
        (node.run(&["incidents", "us / tax"]).out == "no incidents in this period\n").then_some(())
    });
}

#[test]
fn a_name_is_taken_as_it_is_printed_unless_a_circuit_has_exactly_that_name() {
    let node = OneNode::start("");
    let name_of =
        |args: &[&str]| run(&node.endpoints, &[args, &["--json"]].concat()).json()["circuit"]["name"].take();
    let scoped = name_of(&["register", "cafe\u{301} ", "--scope", "a"]);
    let printed = r"a / cafe\u{301}\u{20}";
    assert!(
        run(&node.endpoints, &["success", printed])
            .out
            .starts_with(printed)
    );
    for command in [
        &["status", printed][..],
        &["reset", printed],
        &["mode", printed, "normal"],
    ] {
        assert_eq!(name_of(command), scoped);
    }
    let literal = name_of(&["register", printed]);
    assert_ne!(literal, scoped);
    assert_eq!(name_of(&["status", printed]), literal);
    assert_eq!(name_of(&["reset", printed]), literal);

    name_of(&["register", "b / c", "--scope", "a"]);
    name_of(&["register", "c", "--scope", "a / b"]);
    assert!(
        node.run(&["open", "a / b / c"])
            .expect(2)
            .err
            .contains("c --scope 'a / b'")
    );
}
