//! What an operator sees when the state of one node differs from the others.

use std::fs;
use std::net::TcpStream;
use std::path::Path;

use brama_core::format::snapshot::Frozen;
use brama_core::{Batch, CircuitName, Machine};
use brama_harness::processes::{Cluster, Node};

use crate::support::{brama, eventually, http, run, three_nodes, try_run};

/// Changes the state in the newest snapshot of a stopped node. The file itself stays valid.
fn change_snapshot(data_dir: &Path) {
    let files = fs::read_dir(data_dir.join("snapshots")).expect("snapshots");
    let newest = files
        .map(|file| file.expect("a file").path())
        .max()
        .expect("a snapshot");
    let bytes = fs::read(&newest).expect("readable");
    let state = bytes
        .windows(8)
        .position(|bytes| bytes == b"BRAMASTA")
        .expect("a state");
    let mut machine = Machine::thaw(Frozen::read_from(&mut &bytes[state..]).expect("a good snapshot"));
    let extra = brama_core::Command::Unregister {
        name: CircuitName::new(None, "not_registered").expect("a name"),
        reason: None,
        caller: Default::default(),
    };
    let time = machine.time();
    machine.apply(
        1,
        &Batch {
            time,
            commands: vec![extra],
            random: 0,
        },
    );
    let mut changed = bytes[..state].to_vec();
    machine.freeze().write_to(&mut changed).expect("written");
    fs::write(&newest, changed).expect("written");
}

#[test]
fn a_node_with_a_different_state_exits_with_1_and_does_not_start_again() {
    let options = three_nodes("raft.compare_interval = '1s'\nraft.snapshot_every = 20");
    let cluster = Cluster::start(&options);
    let run = |args: &[&str]| run(&cluster.endpoints(), args).out;
    run(&["register", "payment_api"]);
    for _ in 0..30 {
        run(&["failure", "payment_api"]);
    }
    // Wait until the nodes have compared their states.
    let status = eventually(|| {
        let status = run(&["cluster", "status"]);
        (status.lines().filter(|line| line.ends_with("  equal")).count() == 2).then_some(status)
    });
    assert!(
        status.contains("COMPARED") && status.contains("STATE"),
        "{status}"
    );
    let status: Vec<serde_json::Value> = run(&["cluster", "status", "--json"])
        .lines()
        .map(|line| serde_json::from_str(line).expect("JSON"))
        .collect();
    assert_eq!(
        status[0]["agreement"]["differences"],
        serde_json::json!(0),
        "{status:#?}"
    );
    assert!(status[0]["agreement"]["compared_at"].is_string(), "{status:#?}");

    // Change the state of node 3 while it is stopped.
    eventually(|| {
        let status = try_run(&cluster.endpoints()[2..], &["cluster", "status", "--json"]);
        (status.expect(0).json()["snapshot_index"].as_u64() > Some(0)).then_some(())
    });
    assert_eq!(cluster.stop_node(2).code(), Some(0));
    change_snapshot(&cluster.node(2).data_dir());
    cluster.start_node(2);
    let message = cluster.wait_for_log(2, "error: this node cannot continue");
    assert_eq!(cluster.wait_for_exit(2).code(), Some(1));
    for part in [
        "error: this node cannot continue: node 3 differs from the majority: its hash of what was applied at log index ",
        "that of node 1 and node 2 is ",
        "Its data is in ",
        "`brama cluster remove 3`",
        "under a new node id",
    ] {
        assert!(message.contains(part), "{message} does not contain {part:?}");
    }

    // The other nodes report it in their logs and in the status, and continue.
    for i in 0..2 {
        cluster.wait_for_log(i, "node 3 differs from this one");
    }
    run(&["failure", "payment_api"]);
    assert!(run(&["cluster", "status"]).contains("  DIFFERS at "));

    // The node does not start with this data directory again.
    let again = brama()
        .args(["serve", "--config"])
        .arg(cluster.node(2).config_path())
        .output()
        .expect("brama runs");
    let message = String::from_utf8_lossy(&again.stderr);
    assert_eq!(again.status.code(), Some(1), "{message}");
    for part in [
        "out-of-service.txt",
        "node 3 differs from the majority",
        "`brama cluster remove`",
        "under a new node id",
    ] {
        assert!(message.contains(part), "{message} does not contain {part:?}");
    }
}

#[test]
fn no_node_of_a_new_cluster_answers_before_the_first_command() {
    let options = three_nodes("");
    let cluster = Cluster::prepare(&options);
    // A slow disk prolongs the time between the election and the first command.
    let slow_disk = vec![("FAILPOINTS".to_owned(), "flush.before=1+->sleep(100)".to_owned())];
    let nodes = [0, 1, 2].map(|i| {
        let node = Node::new(options.binary.clone(), cluster.node(i).spec.clone());
        node.with_env(slow_disk.clone())
    });
    for node in &nodes {
        node.start().expect("brama starts");
    }
    std::thread::scope(|scope| {
        for endpoint in cluster.endpoints() {
            scope.spawn(move || {
                eventually(|| TcpStream::connect(&endpoint).ok());
                eventually(|| {
                    let (status, body) = http::request(&endpoint, "POST", "/v1/client/sync", "{}");
                    assert!(!body.contains("feature level"), "{body}");
                    (status == 200).then_some(())
                });
            });
        }
    });
}
