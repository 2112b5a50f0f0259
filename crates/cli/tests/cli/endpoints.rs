//! Endpoints that do not respond must not use up the timeout of a command, and endpoints of two
//! clusters must not look like one cluster.

use std::net::TcpListener;
use std::time::{Duration, Instant};

use brama_harness::processes::{Cluster, Options};
use brama_harness::speed::assert_within;

use crate::support::{
    CommandOutput, DevCluster, OneNode, client, one_node, run_with_timeout, start_without_majority,
};

/// Less than half of the default timeout.
const MAX_DURATION: Duration = Duration::from_millis(2400);

/// An endpoint that accepts connections and never responds, like a stopped process.
fn unresponsive_endpoint() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("an address").to_string();
    (listener, address)
}

/// Runs a command with these endpoints, and measures its duration.
fn run(endpoints: &str, args: &[&str]) -> (CommandOutput, Duration) {
    let start = Instant::now();
    let mut command = client(&[endpoints.to_owned()]);
    let output = CommandOutput::of(
        args,
        &run_with_timeout(command.args(args), brama_harness::TIMEOUT),
    );
    (output, start.elapsed())
}

#[test]
fn a_node_that_cannot_respond_does_not_use_up_the_timeout() {
    let node = OneNode::start("");
    let (listener, unresponsive) = unresponsive_endpoint();
    // Without the other nodes of its cluster, it has no leader.
    let alone = start_without_majority();
    let alone = &alone.endpoints()[0];
    // It waits until a cluster accepts it.
    let joining = start_joining_node(&listener);
    let joining = &joining.endpoints()[0];
    let check = |name: &str, first: &str| {
        node.run(&["register", name, "--max-attempts", "1000"]).expect(0);
        let endpoints = format!("{first},{}", node.endpoints[0]);
        let commands: [&[&str]; 9] = [
            &["status", name],
            &["list"],
            &["available", name],
            &["acquire", name],
            &["failure", name],
            &["open", name],
            &["reset", name],
            &["watch", "--snapshot-only"],
            &["events", "--from", "oldest", "--count", "1"],
        ];
        for args in commands {
            // Even half of this timeout is more than any run accepts.
            let (output, duration) = run(&endpoints, &[args, &["--timeout", "60s"]].concat());
            output.expect(0);
            assert_within(&format!("{args:?}, {name}"), duration, MAX_DURATION);
        }
        let status = node.run(&["status", name, "--json"]).expect(0).json();
        assert_eq!(
            status["circuit"]["totals"]["failures"], 1,
            "a failure counts once"
        );

        // Without another node, the error says that nothing was changed.
        for command in ["failure", "status"] {
            let (output, duration) = run(first, &[command, name, "--timeout", "1s"]);
            output.expect(6);
            assert_within(&format!("{command} at {name}"), duration, MAX_DURATION);
        }
    };
    std::thread::scope(|threads| {
        for (name, first) in [
            ("unresponsive", &unresponsive),
            ("alone", alone),
            ("joining", joining),
        ] {
            threads.spawn(move || check(name, first));
        }
    });
}

#[test]
fn the_timeout_limits_the_wait_for_the_first_response_to_a_subscriber() {
    // So many that a wait for each of them takes longer than any run accepts.
    let unresponsive = [(); 80].map(|()| unresponsive_endpoint());
    let endpoints = unresponsive
        .each_ref()
        .map(|(_, address)| address.as_str())
        .join(",");
    let commands: [&[&str]; 3] = [&["events"], &["watch"], &["watch", "--snapshot-only"]];
    for args in commands {
        let (output, duration) = run(&endpoints, &[args, &["--timeout", "1s"]].concat());
        output.expect(6);
        assert_within(&format!("{args:?}"), duration, Duration::from_secs(2));
    }
}

#[test]
fn nodes_of_two_clusters_are_shown_separately() {
    let (one, other) = (DevCluster::start(&[]), OneNode::start("cluster.name = 'dev'"));
    one.run(&["register", "a"]).expect(0);
    let endpoints = [&one.endpoints[0], &other.endpoints[0], &one.endpoints[1]].map(String::as_str);
    let endpoints = endpoints.join(",");
    let (status, _) = run(&endpoints, &["cluster", "status"]);
    let status = status.expect(0);
    let headings: Vec<&str> = status
        .out
        .lines()
        .filter(|line| line.starts_with("cluster dev (id "))
        .collect();
    assert_eq!(headings.len(), 2, "{}", status.out);
    assert!(
        headings[0].contains(" 1 circuit,") && headings[1].contains(" 0 circuits"),
        "{headings:?}"
    );
    assert_eq!(status.out.matches("MEMBER").count(), 2, "{}", status.out);
    assert!(
        status
            .err
            .contains("warning: the endpoints belong to different clusters"),
        "{}",
        status.err
    );

    let (json, _) = run(&endpoints, &["cluster", "status", "--json"]);
    let json = json.expect(0);
    assert_eq!(json.json_lines().len(), 3);
    assert!(json.err.contains("belong to different clusters"), "{}", json.err);
    let (alone, _) = run(&one.endpoints.join(","), &["cluster", "status"]);
    assert_eq!(alone.expect(0).err, "");
}

/// Starts a node that tries to join a cluster through an endpoint that never responds.
fn start_joining_node(seed: &TcpListener) -> Cluster {
    let cluster = Cluster::prepare(&Options {
        join: vec![seed.local_addr().expect("an address")],
        ..one_node("")
    });
    cluster.start_node(0);
    cluster.wait_until_listening(0);
    cluster
}
