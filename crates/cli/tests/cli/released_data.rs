//! A cluster of this build starts with the data of an earlier release, and continues to work.
//!
//! Each archive `tests/released/*.tar.zst` contains the data directories of a cluster, and
//! `expected.json` with the responses of the nodes before they stopped. `BRAMA_RELEASED_DATA` lists
//! more archives, separated as in `PATH`.
//!
//! Sessions expire after ten idle minutes, and a permit in the data after 30 days. libfaketime lets
//! the nodes start at the time of the last event. Without it, the test skips the comparisons that
//! depend on time, and prints a note.

mod format_10;
mod format_11;
mod format_12;
mod format_13;
mod format_14;
mod format_7;
mod format_8;
mod format_9;
mod hashes;
mod rust_client;
mod since_format_6;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use crate::support::compare::{differences, remove_measured};
use crate::support::{CommandOutput, brama, eventually, run_with_timeout};
use brama_harness::processes::Node;
use brama_harness::spec::{ElectionTimeout, NodeSpec, Origin, set};
use brama_proto::v1;
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, Value as Field};
use serde_json::{Value, json};

/// The nodes in the data of 0.1.0. Node 2 was removed from its cluster.
const NODES: [u64; 3] = [1, 3, 4];
/// How long to wait while another test uses the ports.
const PORTS_TIMEOUT: Duration = Duration::from_secs(420);
/// How long a cluster may take to start or to stop, and a command to end.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The exit code of a change that may have been applied.
const OUTCOME_UNKNOWN: i32 = 7;

/// An archive whose log raises the feature level. It has only a few expected responses.
const RAISED: &str = "raised-to-13.tar.zst";

/// Defines a test for each archive.
macro_rules! archives {
    ($($test:ident: $file:literal,)*) => {
        const WITH_OWN_TEST: &[&str] = &[RAISED, $($file),*];
        $(#[test]
        fn $test() {
            check_archive(&releases().join($file));
        })*
    };
}

archives! {
    a_cluster_continues_with_stopped_nodes_of_0_1_0: "stopped.tar.zst",
    a_cluster_continues_with_killed_nodes_of_0_1_0: "killed.tar.zst",
    a_cluster_continues_with_the_data_of_0_6_0: "format-6.tar.zst",
    a_cluster_continues_with_the_data_of_0_7_0: "format-7.tar.zst",
    a_cluster_continues_with_the_data_of_0_8_0: "format-8.tar.zst",
    a_cluster_continues_with_the_data_of_0_9_0: "format-9.tar.zst",
    a_cluster_continues_with_the_data_of_0_10_0: "format-10.tar.zst",
    a_cluster_continues_with_the_data_of_0_11_0: "format-11.tar.zst",
    a_cluster_continues_with_the_data_of_0_12_0: "format-12.tar.zst",
    a_cluster_continues_with_the_data_of_0_13_0: "format-13.tar.zst",
    a_cluster_continues_with_the_data_of_0_14_0: "format-14.tar.zst",
}

#[test]
fn a_cluster_continues_with_the_data_of_all_other_archives() {
    let mut archives = archives();
    archives.retain(|path| !WITH_OWN_TEST.iter().any(|file| path.ends_with(file)));
    if let Some(more) = std::env::var_os("BRAMA_RELEASED_DATA") {
        archives.extend(std::env::split_paths(&more));
    }
    for archive in &archives {
        check_archive(archive);
    }
}

fn archives() -> Vec<PathBuf> {
    let entries = fs::read_dir(releases()).expect("the folder of releases");
    let mut archives: Vec<_> = entries
        .map(|entry| entry.expect("an entry").path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "zst"))
        .collect();
    archives.sort();
    archives
}

fn check_archive(archive: &Path) {
    let mut cluster = Cluster::unpack(archive);
    if cluster.format() >= 6 {
        return cluster.check_since_format_6();
    }
    cluster.start();
    cluster.check_old_state();
    cluster.check_repeated_batches();

    // Make a change through each node.
    cluster.register(1, &["of_this_build", "--max-attempts", "2"]);
    cluster.run(
        3,
        &["report", "of_this_build", "--success", "3", "--failure", "2"],
    );
    cluster.register(4, &["opened_by_this_build"]);
    cluster.run(4, &["open", "opened_by_this_build", "--expiry", "never"]);
    let (circuits, events) = (cluster.circuits(1), cluster.events(1));
    assert_eq!(
        circuits[r#"{"identifier":"of_this_build"}"#]["state"],
        json!("open")
    );

    cluster.stop();
    cluster.start();
    cluster.check_old_state();
    for node in NODES {
        assert_eq!(cluster.circuits(node), circuits, "{}: node {node}", cluster.name);
        assert_eq!(cluster.events(node), events, "{}: node {node}", cluster.name);
    }
    cluster.report_old_permit();
    cluster.check_equal_hashes();
    cluster.check_rust_client();
}

/// The nodes of an archive, run by this build.
struct Cluster {
    name: String,
    running: BTreeMap<u64, Node>,
    runtime: tokio::runtime::Runtime,
    expected: Value,
    /// `None`: libfaketime is not installed.
    faketime: Option<PathBuf>,
    /// Whether the clocks of the nodes run at [`format_8::SLOW_SPEED`].
    is_slow: bool,
    /// Receives the webhooks that are not paused. It outlives the nodes.
    pager: Option<format_8::Pager>,
    started: Instant,
    folder: PathBuf,
    _data: tempfile::TempDir,
    /// Reserves the nodes' ports; see [`reserve_ports`].
    _ports: TcpListener,
}

impl Cluster {
    fn unpack(archive: &Path) -> Self {
        let name = archive.display().to_string();
        let data = tempfile::tempdir().expect("a directory");
        let file = File::open(archive).unwrap_or_else(|error| panic!("{name}: {error}"));
        let plain = ruzstd::decoding::StreamingDecoder::new(file).expect("zstd");
        tar::Archive::new(plain)
            .unpack(data.path())
            .expect("an archive of tar");
        let mut folders = fs::read_dir(data.path()).expect("readable");
        let folder = folders.next().expect("a folder").expect("readable").path();
        let expected = fs::read(folder.join("expected.json")).expect("the expected responses");
        let expected: Value = serde_json::from_slice(&expected).expect("JSON");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let faketime = faketime();
        if faketime.is_none() {
            brama_harness::skip(
                "circuits and repeated batches need libfaketime (Debian: apt-get install faketime)",
            );
        }
        Self {
            _ports: reserve_ports(&name, &expected),
            pager: format_8::Pager::start(&name, &expected),
            is_slow: false,
            name,
            running: BTreeMap::new(),
            runtime: runtime.expect("a runtime"),
            expected,
            faketime,
            started: Instant::now(),
            folder,
            _data: data,
        }
    }

    fn start(&mut self) {
        for node in self.nodes() {
            let process = self.node(node);
            process.start().expect("brama starts");
            self.running.insert(node, process);
        }
        self.await_running();
    }

    fn await_running(&self) {
        let end = Instant::now() + TIMEOUT;
        for &node in self.running.keys() {
            while let Err(error) = self.try_run(node, &["policy", "--timeout", "2s"]) {
                let ended = self.running[&node].exit_status().expect("a child");
                assert!(
                    ended.is_none() && Instant::now() < end,
                    "{}: node {node} does not start with its data ({ended:?}): {}\n{}",
                    self.name,
                    error.err,
                    self.log(node)
                );
                std::thread::sleep(Duration::from_millis(50));
            }
        }
    }

    /// The feature level of the data. 0.1.0 did not report one.
    fn format(&self) -> u64 {
        self.expected["feature_level"].as_u64().unwrap_or(1)
    }

    fn nodes(&self) -> [u64; 3] {
        if self.format() >= 6 { [1, 2, 3] } else { NODES }
    }

    /// A node that does not run yet. It must have the address in the data, because the other
    /// members use that.
    fn node(&self, id: u64) -> Node {
        let spec = self.spec(id);
        let origin = if id < 4 {
            Origin::Members((1..4).map(|id| (id, self.peer(id))).collect())
        } else {
            Origin::Join(vec![self.peer(1)])
        };
        if !spec.folder.exists() {
            fs::create_dir(&spec.folder).expect("a folder");
            let data = self.folder.join(format!("node{id}"));
            fs::rename(data, spec.data_dir()).expect("the data of the node");
        }
        self.configure(spec, &origin)
    }

    fn spec(&self, id: u64) -> NodeSpec {
        NodeSpec {
            id,
            client: self.client(id),
            peer: self.peer(id),
            peer_address: self.peer(id),
            folder: self.folder.join(format!("now{id}")),
        }
    }

    fn configure(&self, spec: NodeSpec, origin: &Origin) -> Node {
        let mut settings = "cluster.name = 'released'".parse().expect("a setting");
        if self.is_slow {
            for (key, value) in format_8::SLOW_RAFT {
                set(&mut settings, "raft", key, value);
            }
        } else {
            ElectionTimeout::Short.apply(&mut settings);
        }
        spec.write_config(origin, &settings).expect("a file");
        Node::new(brama().get_program().into(), spec).with_env(self.clock())
    }

    /// The environment that gives a process the time of the data.
    fn clock(&self) -> Vec<(String, String)> {
        let Some(library) = &self.faketime else {
            return Vec::new();
        };
        let (passed, speed, real_monotonic) = if self.is_slow {
            // Cluster time follows the monotonic clock.
            (Duration::ZERO, format!(" x{}", format_8::SLOW_SPEED), "0")
        } else {
            (self.started.elapsed(), String::new(), "1")
        };
        let now = humantime::format_rfc3339_seconds(self.last_event() + passed).to_string();
        let now = format!("@{}{speed}", now.replace('T', " ").trim_end_matches('Z'));
        let library = library.display().to_string();
        let variables = [
            ("LD_PRELOAD", library.as_str()),
            ("FAKETIME", &now),
            ("FAKETIME_DONT_FAKE_MONOTONIC", real_monotonic),
            ("NO_FAKE_STAT", "1"),
            ("TZ", "UTC"),
        ];
        variables.map(|(key, value)| (key.into(), value.into())).into()
    }

    /// Stops all nodes the way they were stopped when the data was written.
    fn stop(&mut self) {
        if self.expected["how"] == json!("killed") {
            return self.kill();
        }
        let nodes = std::mem::take(&mut self.running);
        let stopped = nodes.values().map(|node| node.stop(TIMEOUT));
        let stopped = self.runtime.block_on(futures::future::join_all(stopped));
        for (node, status) in nodes.keys().zip(stopped) {
            let status = status.unwrap_or_else(|error| panic!("{}: node {node}: {error}", self.name));
            assert!(status.success(), "{}: node {node}: {status}", self.name);
        }
    }

    fn kill(&mut self) {
        let nodes = std::mem::take(&mut self.running);
        let pids: Vec<_> = nodes.values().filter_map(Node::pid).collect();
        for node in nodes.values() {
            node.send_kill().expect("killed");
        }
        let killed = futures::future::join_all(nodes.values().map(Node::kill));
        for result in self.runtime.block_on(killed) {
            result.expect("the node ends");
        }
        // libfaketime removes these only at a regular exit.
        for pid in pids {
            let _ = fs::remove_file(format!("/dev/shm/faketime_shm_{pid}"));
            let _ = fs::remove_file(format!("/dev/shm/sem.faketime_sem_{pid}"));
        }
    }

    /// Compares policies, events and circuits with the responses of the earlier release.
    fn check_old_state(&self) {
        for node in NODES {
            let policy = self.run(node, &["policy"]).remove(0);
            let events = self.events(node);
            let mut pairs = vec![("policy".to_owned(), &self.expected["policy"], policy)];
            let old_events = self.expected["events"].as_array().expect("events");
            for (old, new) in old_events.iter().zip(&events) {
                pairs.push((format!("event {}", old["event"]["revision"]), old, new.clone()));
            }
            assert!(
                events.len() >= old_events.len(),
                "{}: {} events",
                self.name,
                events.len()
            );
            if self.faketime.is_some() {
                let mut circuits = self.circuits(node);
                for old in self.expected["circuits"].as_array().expect("circuits") {
                    let name = old["name"].to_string();
                    let new = circuits.remove(&name).unwrap_or_default();
                    pairs.push((name, old, new));
                }
            }
            let different = pairs.iter().flat_map(|(name, old, new)| {
                let mut old = (*old).clone();
                // The header depends on the node and the time of the response.
                old.as_object_mut().and_then(|old| old.remove("header"));
                let found = differences(&old, new, |old, new| old == new);
                found.into_iter().map(move |line| format!("{name}: {line}"))
            });
            let different: Vec<_> = different.take(10).collect();
            assert!(different.is_empty(), "{}: node {node}: {different:#?}", self.name);
        }
    }

    /// Sends the newest batch of each session again, to the nodes in turn. It must not change
    /// anything, and the response must be the first one.
    fn check_repeated_batches(&self) {
        if self.faketime.is_none() {
            return;
        }
        let circuits = self.circuits(1);
        let sessions = self.expected["sessions"].as_object().expect("sessions");
        assert!(!sessions.is_empty(), "{}", self.name);
        for ((session, exchange), node) in sessions.iter().zip(NODES.iter().cycle()) {
            let bytes =
                |field: &str| hex::decode(exchange[field].as_str().expect("a text")).expect("hexadecimal");
            let request = v1::ReportRequest::decode(bytes("request").as_slice()).expect("a request");
            let send = || async {
                let address = format!("http://{}", self.client(*node));
                let client = v1::circuits_client::CircuitsClient::connect(address).await;
                client.expect("connected").report(request.clone()).await
            };
            // During an election, a client sends its batch again.
            let response = eventually(|| match self.runtime.block_on(send()) {
                Err(status) if status.code() == tonic::Code::Unavailable => None,
                result => Some(result),
            });
            let response = response
                .unwrap_or_else(|error| panic!("{}: session {session}: {error}", self.name))
                .into_inner();
            assert_eq!(
                hex::encode(self.without_new_fields(&response.encode_to_vec())),
                hex::encode(self.without_new_fields(&bytes("reply"))),
                "{}: session {session}",
                self.name
            );
        }
        assert_eq!(
            self.circuits(1),
            circuits,
            "{}: a repeated batch was counted",
            self.name
        );
    }

    /// Reports a probe that the earlier release admitted.
    fn report_old_permit(&self) {
        let circuits = self.expected["circuits"].as_array().expect("circuits");
        let half_open = circuits
            .iter()
            .find(|circuit| circuit["state"] == json!("half_open"));
        let name = half_open.expect("a circuit with a probe")["name"]["identifier"].as_str();
        let permit = &self.expected["permit"];
        let (id, generation) = (permit["id"].as_str(), permit["generation"].to_string());
        let probe = ["--permit", id.expect("an id"), "--generation", &generation];
        if self.faketime.is_some() {
            let reported = self.run(3, &[&["success", name.expect("a name")], &probe[..]].concat());
            assert_eq!(reported[0]["result"], json!("applied"), "{}", self.name);
        }
    }

    /// A `ReportResponse` with only the fields that the release knew.
    fn without_new_fields(&self, reply: &[u8]) -> Vec<u8> {
        let descriptors = fs::read(releases().join("format-1.binpb")).expect("the protocol");
        let pool = DescriptorPool::decode(descriptors.as_slice()).expect("descriptors");
        let kind = pool
            .get_message_by_name("brama.v1.ReportResponse")
            .expect("a message");
        let mut reply = DynamicMessage::decode(kind, reply).expect("a reply");
        forget_unknown_fields(&mut reply);
        // The header depends on the node and the time of the response.
        reply.clear_field_by_name("header");
        reply.encode_to_vec()
    }

    /// The circuits that a node knows, by their names.
    fn circuits(&self, node: u64) -> BTreeMap<String, Value> {
        let mut circuits = self.run(node, &["list"]);
        circuits.iter_mut().for_each(remove_measured);
        circuits
            .into_iter()
            .map(|circuit| (circuit["name"].to_string(), circuit))
            .collect()
    }

    /// All events that a node keeps.
    fn events(&self, node: u64) -> Vec<Value> {
        // A linearizable read: after it, the node is up to date.
        self.run(node, &["policy"]);
        let status = self.run(node, &["cluster", "status"]).remove(0);
        let revision = |of: &Value| of.as_u64().expect("a revision");
        let count = revision(&status["header"]["revision"]) + 1 - revision(&status["oldest_revision"]);
        self.run(
            node,
            &["events", "--from", "oldest", "--count", &count.to_string()],
        )
    }

    fn register(&self, node: u64, args: &[&str]) {
        self.run(node, &[&["register", "--if-exists", "keep"], args].concat());
    }

    /// Runs a command that is safe to repeat: an election can leave its outcome unknown.
    fn run(&self, node: u64, args: &[&str]) -> Vec<Value> {
        let result = eventually(|| match self.try_run(node, args) {
            Err(output) if output.code == OUTCOME_UNKNOWN => None,
            result => Some(result),
        });
        result.unwrap_or_else(|error| {
            panic!(
                "{}: node {node}: {args:?}: {}\n{}",
                self.name,
                error.err,
                self.log(node)
            )
        })
    }

    fn try_run(&self, node: u64, args: &[&str]) -> Result<Vec<Value>, CommandOutput> {
        let mut command = brama();
        command
            .args(args)
            .args(["--json", "--endpoints", &self.client(node).to_string()])
            .env("BRAMA_TIMEOUT", "30s");
        let output = CommandOutput::of(args, &run_with_timeout(&mut command, TIMEOUT));
        if output.code != 0 {
            return Err(output);
        }
        Ok(output.json_lines())
    }

    fn last_event(&self) -> SystemTime {
        if let Some(time) = self.expected["killed_at"].as_str() {
            return humantime::parse_rfc3339_weak(time).expect("a time");
        }
        let events = self.expected["events"].as_array().expect("events");
        let times = events.iter().filter_map(|event| event["event"]["time"].as_str());
        humantime::parse_rfc3339(times.max().expect("an event")).expect("a time")
    }

    fn client(&self, node: u64) -> SocketAddr {
        self.address("client_base", node)
    }

    fn peer(&self, node: u64) -> SocketAddr {
        self.address("peer_base", node)
    }

    fn address(&self, base: &str, node: u64) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, port(&self.expected, base) + node as u16).into()
    }

    /// The last lines of a node's log.
    fn log(&self, node: u64) -> String {
        self.running[&node].log_tail(20)
    }
}

/// Reserves the ports of the nodes, which the data determines.
fn reserve_ports(name: &str, expected: &Value) -> TcpListener {
    let (clients, peers) = (port(expected, "client_base"), port(expected, "peer_base"));
    // No node uses the first port. The test that listens on it may use the others.
    let reserved = listen(name, peers);
    for base in [clients, peers] {
        (1..=4).for_each(|node| drop(listen(name, base + node)));
    }
    reserved
}

/// Listens on a port of loopback. Waits while another test uses it.
fn listen(name: &str, port: u16) -> TcpListener {
    let end = Instant::now() + PORTS_TIMEOUT;
    loop {
        match TcpListener::bind((Ipv4Addr::LOCALHOST, port)) {
            Ok(listener) => return listener,
            Err(_) if Instant::now() < end => std::thread::sleep(Duration::from_millis(100)),
            Err(error) => panic!("{name}: the data needs port {port}, which stays taken: {error}"),
        }
    }
}

fn port(expected: &Value, base: &str) -> u16 {
    let port = expected["ports"][base]
        .as_u64()
        .and_then(|port| u16::try_from(port).ok());
    port.expect("a port")
}

/// The path of libfaketime on Debian and its derivatives.
fn faketime() -> Option<PathBuf> {
    let folders = fs::read_dir("/usr/lib").ok()?.flatten();
    let mut libraries = folders.map(|folder| folder.path().join("faketime/libfaketimeMT.so.1"));
    libraries.find(|library| library.is_file())
}

fn releases() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/released")
}

fn forget_unknown_fields(message: &mut DynamicMessage) {
    message.take_unknown_fields().for_each(drop);
    for (_, field) in message.fields_mut() {
        let messages = match field {
            Field::Message(message) => std::slice::from_mut(message).iter_mut().collect(),
            Field::List(items) => items.iter_mut().filter_map(Field::as_message_mut).collect(),
            _ => Vec::new(),
        };
        messages.into_iter().for_each(forget_unknown_fields);
    }
}
