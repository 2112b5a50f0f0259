//! Connections cannot take the file descriptors that consensus needs.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;

use brama_harness::processes::{Cluster, Options};
use brama_harness::{TIMEOUT, metrics};
use brama_proto::v1;
use brama_proto::v1::circuits_client::CircuitsClient;
use brama_proto::v1::events_client::EventsClient;

use crate::support::{eventually, http, run, three_nodes};

/// The hard limit of each node, and the clients that it allows.
const DESCRIPTORS: usize = 256;
const CLIENTS: usize = 128;
const SNAPSHOTS: &str = r#"brama_snapshot_duration_seconds_count{kind="built"}"#;

/// `None`: the node has no room for the connection.
fn subscribe(endpoint: &str) -> Option<TcpStream> {
    let mut stream = TcpStream::connect(endpoint).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let request = format!("GET /v1/events?events=circuit_opened HTTP/1.1\r\nHost: {endpoint}\r\n\r\n");
    stream.write_all(request.as_bytes()).ok()?;
    let mut status = [0; 12];
    if let Err(error) = stream.read_exact(&mut status) {
        assert_ne!(error.kind(), std::io::ErrorKind::WouldBlock, "nobody waits");
        return None;
    }
    assert!([b"HTTP/1.1 200", b"HTTP/1.1 503"].contains(&&status));
    status.ends_with(b"200").then_some(stream)
}

#[test]
fn full_nodes_write_snapshots_take_peers_back_and_serve_metrics() {
    // The usual folder for temporary files can be mounted with `noexec`.
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let binary = folder.path().join("brama");
    let script = format!(
        "#!/bin/sh\nulimit -n {DESCRIPTORS}\nexec '{}' \"$@\"\n",
        env!("CARGO_BIN_EXE_brama")
    );
    fs::write(&binary, script).unwrap();
    fs::set_permissions(&binary, fs::Permissions::from_mode(0o755)).unwrap();
    // The file is busy while a fork of another test has it open.
    eventually(|| std::process::Command::new(&binary).arg("--version").output().ok());
    let cluster = Cluster::start(&Options {
        binary,
        ..three_nodes("raft.snapshot_every = 20")
    });
    let (nodes, runtime) = (cluster.endpoints(), tokio::runtime::Runtime::new().unwrap());
    run(&nodes, &["register", "a"]);
    let metric = |i: usize, name: &str| {
        let page = eventually(|| {
            runtime
                .block_on(metrics::scrape(cluster.node(i).spec.client))
                .ok()
        });
        metrics::value(&page, name).expect(name) as usize
    };
    let channel = brama_harness::rpc::endpoint(cluster.node(0).spec.client).unwrap();
    let channel = runtime.block_on(channel.connect()).unwrap();
    let mut writer = CircuitsClient::new(channel.clone());
    // A stream keeps the connection from being idle.
    let _events = runtime
        .block_on(EventsClient::new(channel).subscribe(v1::SubscribeRequest {
            events: vec!["circuit_opened".to_owned()],
            ..Default::default()
        }))
        .unwrap();

    let mut held = Vec::new();
    for (i, node) in nodes.iter().enumerate() {
        let subscribers: Vec<_> = (0..DESCRIPTORS).filter_map(|_| subscribe(node)).collect();
        assert!(
            (CLIENTS - 8..=CLIENTS).contains(&subscribers.len()),
            "{}",
            subscribers.len()
        );
        held.extend(subscribers);
        cluster.wait_for_log(i, "rejecting client connections: the limit of open files");
        assert_eq!(metric(i, r#"brama_node_limit{limit="connections"}"#), CLIENTS);
        eventually(|| {
            (metric(i, r#"brama_connections_refused_total{reason="limit"}"#) >= DESCRIPTORS - CLIENTS)
                .then_some(())
        });
        assert_eq!(http::request(node, "GET", "/livez", "").0, 200);
        run(&nodes[i..=i], &["mode", "a", "metrics_only"]);
    }
    // Silent connections on both ports of the leader.
    for address in [cluster.node(0).spec.peer, cluster.node(0).spec.client] {
        held.extend((0..CLIENTS).map(|_| TcpStream::connect(address).unwrap()));
    }
    cluster.kill_node(2);
    cluster.start_node(2);
    cluster.wait_until_listening(2);
    run(&nodes[2..], &["success", "a"]);

    let before = [0, 1].map(|i| metric(i, SNAPSHOTS));
    for round in 1..=3 {
        eventually(|| {
            for _ in 0..10 {
                let name = v1::CircuitName {
                    scope: None,
                    identifier: "a".to_owned(),
                };
                let request = v1::SuccessRequest {
                    name: Some(name),
                    ..Default::default()
                };
                runtime.block_on(writer.success(request)).unwrap();
            }
            (0..2)
                .all(|i| metric(i, SNAPSHOTS) >= before[i] + round)
                .then_some(())
        });
    }
    (0..3).for_each(|i| cluster.node(i).check().unwrap());
    drop(held);
    eventually(|| subscribe(&nodes[0]));
}
