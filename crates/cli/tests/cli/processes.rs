//! Starting and stopping nodes: signals, ports, directories and exit codes.

use std::io::{BufRead, BufReader, Read};
use std::net::TcpListener;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::support::{DevCluster, brama, send_signal, wait_for_exit};
use brama_harness::TIMEOUT;
use brama_harness::ports::Port;
use brama_harness::speed::{assert_within, limit};

/// Ports for clients and for other nodes.
fn free_ports() -> [Port; 2] {
    [(); 2].map(|()| Port::reserve().expect("a free port"))
}

/// `brama serve` for a cluster of one node.
fn serve_one_node(directory: &std::path::Path, ports: &[Port; 2]) -> Command {
    let [clients, peers] = ports.each_ref().map(|port| port.address().to_string());
    let mut command = brama();
    command
        .args([
            "serve",
            "--id",
            "1",
            "--client-listen",
            &clients,
            "--peer-listen",
            &peers,
            "--log-format",
            "json",
        ])
        .args(["--members", &format!("1={peers}")])
        .arg("--data-dir")
        .arg(directory.join("node1"))
        .stderr(Stdio::piped());
    command
}

#[test]
fn a_node_stops_within_5_seconds_after_a_signal_and_exits_with_0() {
    let directory = tempfile::tempdir().expect("a directory");
    let ports = free_ports();
    for name in ["TERM", "INT"] {
        let mut process = serve_one_node(directory.path(), &ports)
            .spawn()
            .expect("brama starts");
        let mut log = LogReader::of(process.stderr.take().expect("a pipe"));
        log.read_until(r#""ready: "#);
        let begin = Instant::now();
        send_signal(&process, name);
        let status = wait_for_exit(&mut process, limit(Duration::from_secs(5)));
        log.read_rest();
        assert_eq!(
            status.code(),
            Some(0),
            "after {:?}: {:?}",
            begin.elapsed(),
            log.lines
        );
        let last: serde_json::Value =
            serde_json::from_str(log.lines.last().expect("a line")).expect("the log is JSON");
        assert_eq!(last["message"], serde_json::json!("stopped"), "{:?}", log.lines);
    }
}

#[test]
fn a_node_whose_port_is_taken_exits_with_1_and_names_the_address() {
    let directory = tempfile::tempdir().expect("a directory");
    let taken = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = taken.local_addr().expect("an address").to_string();
    let output = serve_one_node(directory.path(), &free_ports())
        .args(["--set", &format!("node.client_listen={address}")])
        .output();
    let output = output.expect("brama runs");
    let message = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{message}");
    assert!(
        message.contains(&format!("cannot listen for clients at {address}")),
        "{message}"
    );
}

#[test]
fn two_nodes_never_share_a_data_directory() {
    let directory = tempfile::tempdir().expect("a directory");
    let [first, second] = [free_ports(), free_ports()];
    let mut first = serve_one_node(directory.path(), &first)
        .spawn()
        .expect("brama starts");
    let mut log = LogReader::of(first.stderr.take().expect("a pipe"));
    log.read_until(r#""ready: "#);
    let second = serve_one_node(directory.path(), &second)
        .output()
        .expect("brama runs");
    send_signal(&first, "TERM");
    wait_for_exit(&mut first, TIMEOUT);
    let message = String::from_utf8_lossy(&second.stderr);
    assert_eq!(second.status.code(), Some(1), "{message}");
    assert!(
        message.contains("node1"),
        "the message names the directory: {message}"
    );
}

#[test]
fn an_invalid_configuration_exits_with_2_and_creates_no_files() {
    let directory = tempfile::tempdir().expect("a directory");
    let output = serve_one_node(directory.path(), &free_ports())
        .args(["--set", "raft.snapshot_every=0"])
        .output()
        .expect("brama runs");
    assert_eq!(output.status.code(), Some(2));
    assert!(!directory.path().join("node1").exists());
}

#[test]
fn dev_is_ready_within_three_seconds_and_deletes_its_data() {
    let directory = tempfile::tempdir().expect("a directory");
    let begin = Instant::now();
    // A start that waits for an election timeout fails here on any machine.
    let dev = DevCluster::start_in(directory.path(), &[]);
    assert_within("the start", begin.elapsed(), Duration::from_secs(3));
    assert_eq!(dev.endpoints.len(), 3);
    let files = || std::fs::read_dir(directory.path()).expect("readable").count();
    assert_eq!(files(), 1, "all data is in one directory");
    let (status, duration) = dev.interrupt();
    assert_eq!(status.code(), Some(0));
    assert_within("the stop", duration, Duration::from_secs(5));
    assert_eq!(files(), 0, "the data is deleted");
}

#[test]
fn dev_uses_free_ports_if_a_default_port_is_taken() {
    let taken = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let port = taken.local_addr().expect("an address").port();
    let mut process = brama()
        .args(["dev", "--port", &port.min(65_500).to_string()])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("brama starts");
    let mut output = LogReader::of(process.stdout.take().expect("a pipe"));
    output.read_until("Press Ctrl-C to stop.");
    send_signal(&process, "INT");
    assert_eq!(wait_for_exit(&mut process, TIMEOUT).code(), Some(0));
    let mut errors = LogReader::of(process.stderr.take().expect("a pipe"));
    errors.read_rest();
    assert!(
        errors.lines.contains(&format!(
            "note: port {port} is in use, so the nodes use free ports"
        )),
        "{:?}",
        errors.lines
    );
    let output = output.lines.join("\n");
    assert!(output.contains("export BRAMA_ENDPOINTS=127.0.0.1:"), "{output}");
    assert!(
        output.contains("brama register payment_api --max-attempts 3 --expiry 10s"),
        "{output}"
    );
}

/// Reads the output of a process line by line.
struct LogReader<R> {
    reader: BufReader<R>,
    lines: Vec<String>,
}

impl<R: Read> LogReader<R> {
    fn of(pipe: R) -> Self {
        Self {
            reader: BufReader::new(pipe),
            lines: Vec::new(),
        }
    }

    /// Reads until a line contains this text.
    #[track_caller]
    fn read_until(&mut self, text: &str) {
        while self.next() {
            if self.lines.last().is_some_and(|line| line.contains(text)) {
                return;
            }
        }
        panic!("the process ended and did not write {text:?}: {:?}", self.lines);
    }

    fn read_rest(&mut self) {
        while self.next() {}
    }

    fn next(&mut self) -> bool {
        let mut line = String::new();
        let more = self.reader.read_line(&mut line).expect("UTF-8") > 0;
        if more {
            self.lines.push(line.trim_end().to_owned());
        }
        more
    }
}

#[test]
fn an_unreachable_cluster_exits_with_6_and_a_hint() {
    let ports = free_ports();
    let [first, second] = ports.each_ref().map(Port::address);
    let output = brama()
        .args(["status", "x", "--endpoints", &format!("{first},{second}")])
        .output()
        .expect("brama runs");
    let message = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(6), "{message}");
    assert!(
        message.contains(&format!(
            "{first}: connection refused; {second}: connection refused"
        )),
        "{message}"
    );
    assert!(message.contains("brama dev"), "{message}");
}

#[test]
fn a_closed_standard_output_is_not_an_error() {
    let script = r#"set -o pipefail; "$0" config show --config "$1/../../config/node1.toml" | head -1"#;
    let output = Command::new("bash")
        .args([
            "-c",
            script,
            env!("CARGO_BIN_EXE_brama"),
            env!("CARGO_MANIFEST_DIR"),
        ])
        .output()
        .expect("bash runs");
    assert_eq!(output.status.code(), Some(0));
    assert!(
        output.stderr.is_empty(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}
