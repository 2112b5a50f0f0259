//! Endpoints that do not respond must not use up the timeout of a command, and endpoints of two
//! clusters must not look like one cluster.

use std::net::TcpListener;
use std::time::{Duration, Instant};

use crate::support::{
    CommandOutput, DevCluster, brama, run_with_timeout, start_without_majority, three_nodes,
};
use brama_harness::processes::{Cluster, Options};

/// Less than half of the default timeout, and much more than a busy machine needs.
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
    let mut command = brama();
    command.args(args).args(["--endpoints", endpoints]);
    let output = CommandOutput::of(args, &run_with_timeout(&mut command, Duration::from_secs(30)));
    (output, start.elapsed())
}

#[test]
fn a_node_that_cannot_respond_does_not_use_up_the_timeout() {
    let dev = DevCluster::start(&[]);
    dev.run(&["register", "a", "--max-attempts", "1000"]).expect(0);
    let (listener, unresponsive) = unresponsive_endpoint();
    // Without the other nodes of its cluster, it has no leader.
    let alone = start_without_majority();
    let alone = &alone.endpoints()[0];
    // It waits until a cluster accepts it.
    let joining = start_joining_node(&listener);
    let joining = &joining.endpoints()[0];
    for first in [&unresponsive, alone, joining] {
        let endpoints = format!("{first},{}", dev.endpoints.join(","));
        let commands: [&[&str]; 9] = [
            &["status", "a"],
            &["list"],
            &["available", "a"],
            &["acquire", "a"],
            &["failure", "a"],
            &["open", "a"],
            &["reset", "a"],
            &["watch", "--snapshot-only"],
            &["events", "--from", "oldest", "--count", "1"],
        ];
        for args in commands {
            let (output, duration) = run(&endpoints, args);
            let output = output.expect(0);
            assert!(
                duration < MAX_DURATION,
                "{args:?} after {first}: {duration:?}, {}",
                output.err
            );
        }
    }
    let failures =
        dev.run(&["status", "a", "--json"]).expect(0).json()["circuit"]["totals"]["failures"].clone();
    assert_eq!(failures, serde_json::json!(3), "each failure counts once");

    // Without another node, the error says that nothing was changed.
    for first in [&unresponsive, alone, joining] {
        for args in [["failure", "a"], ["status", "a"]] {
            let (output, duration) = run(first, &[&args[..], &["--timeout", "1s"]].concat());
            output.expect(6);
            assert!(duration < MAX_DURATION, "{args:?} at {first}: {duration:?}");
        }
    }
}

#[test]
fn the_timeout_limits_the_wait_for_the_first_response_to_a_subscriber() {
    let unresponsive = [(); 3].map(|()| unresponsive_endpoint());
    let endpoints = unresponsive
        .each_ref()
        .map(|(_, address)| address.as_str())
        .join(",");
    let commands: [&[&str]; 3] = [&["events"], &["watch"], &["watch", "--snapshot-only"]];
    for args in commands {
        let (output, duration) = run(&endpoints, &[args, &["--timeout", "1s"]].concat());
        output.expect(6);
        assert!(duration < Duration::from_secs(2), "{args:?}: {duration:?}");
    }
}

#[test]
fn nodes_of_two_clusters_are_shown_separately() {
    let [one, other] = [DevCluster::start(&[]), DevCluster::start(&[])];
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
        nodes: 1,
        join: vec![seed.local_addr().expect("an address")],
        ..three_nodes("")
    });
    cluster.start_node(0);
    cluster.wait_until_listening(0);
    cluster
}
