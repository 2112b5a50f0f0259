//! Circuits that nobody uses: a full table, the cleanup, and selectors.

use std::time::Duration;

use crate::support::{OneNode, eventually, run};

fn report(node: &OneNode, name: &str, failures: &str) {
    run(&node.endpoints, &["register", name, "--expiry", "1h"]);
    run(&node.endpoints, &["report", name, "--failure", failures]);
}

/// The cluster is idle, so no log entry advances its time.
#[test]
fn a_full_table_gives_the_place_of_a_dead_host_to_a_new_circuit() {
    let node = OneNode::start(
        "[limits]\nmax_circuits = 3\n[defaults]\ninactive_threshold = \"1s\"\ncleanup_interval = \"1h\"",
    );
    report(&node, "outage", "5");
    report(&node, "older", "1");
    report(&node, "newer", "1");
    let listed = |selector| node.run(&["list", "--select", selector]).out;
    eventually(|| listed("idle=1s").contains("newer").then_some(()));
    assert!(!listed("idle=1h").contains("newer"));
    run(&node.endpoints, &["register", "payments"]);
    node.run(&["status", "older"]).expect(3);
    node.run(&["status", "newer"]).expect(0);

    let removed = node.run(&["unregister", "--select", "condition=down,idle=1s", "--force"]);
    assert!(removed.expect(0).out.contains("1 removed"));
    node.run(&["status", "outage"]).expect(3);
    for command in [
        &["events", "--select", "idle=1s"],
        &["reset", "--select", "condition=failing"],
    ] {
        node.run(command).expect(2);
    }
}

#[test]
fn a_rejected_request_is_a_use_and_an_unused_outage_does_not_end_as_recovered() {
    let node =
        OneNode::start("[defaults]\ninactive_threshold = \"10m\"\nconfigured_inactive_threshold = \"1ms\"");
    report(&node, "asked", "5");
    report(&node, "dead", "5");
    std::thread::sleep(Duration::from_secs(1));
    assert_ne!(node.run(&["acquire", "asked"]).code, 0);
    // Any idle time that only one of them has reached shows which was used last.
    let mut idle_ms = 1000;
    let only = eventually(|| {
        let found = node.run(&["list", "--select", &format!("idle={idle_ms}ms")]).out;
        let (asked, dead) = (found.contains("asked"), found.contains("dead"));
        idle_ms += if asked && dead { 5000 } else { 0 };
        (asked != dead).then_some(found)
    });
    assert!(only.contains("dead"), "{only}");

    run(
        &node.endpoints,
        &[
            "configure",
            "--inactive-threshold",
            "1ms",
            "--cleanup-interval",
            "1s",
        ],
    );
    eventually(|| node.run(&["incidents"]).out.contains("unused").then_some(()));
    eventually(|| (node.run(&["status", "dead"]).code == 3).then_some(()));
}
