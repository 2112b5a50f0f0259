//! What a node tells its service manager (`sd_notify`).

use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::time::{Duration, Instant};

use brama_harness::processes::{Cluster, Node, Options};

use crate::support::{eventually, three_nodes_with_elections};

const DEADLINE: Duration = Duration::from_secs(60);

#[test]
fn a_node_reports_readiness_status_liveness_and_its_stop() {
    let directory = tempfile::tempdir().expect("a directory");
    let cluster = two_nodes();
    let path = directory.path().join("notify");
    let mut manager = Manager::at(&path);
    let first = serve(&cluster, 0, &path);

    // A node without a majority is alive, and not ready.
    manager.wait_for("STATUS=waiting for a majority of the cluster");
    assert_eq!(manager.count("READY=1"), 0);
    for _ in 0..3 {
        manager.wait_for("WATCHDOG=1");
    }

    // A socket that does not exist does not stop a node.
    let second = serve(&cluster, 1, &directory.path().join("missing"));
    manager.wait_for("STATUS=serving");
    assert_eq!(manager.count("READY=1"), 1);

    drop(second);
    manager.wait_for("STATUS=no majority, or behind: serving only local reads");
    manager.wait_for("WATCHDOG=1");

    first.terminate().expect("it runs");
    manager.wait_for("STOPPING=1");
    assert_eq!(
        eventually(|| first.exit_status().expect("a child")).code(),
        Some(0)
    );
    assert_eq!(manager.count("READY=1"), 1);
}

#[test]
fn a_node_without_a_majority_does_not_hold_up_the_boot() {
    let directory = tempfile::tempdir().expect("a directory");
    let cluster = two_nodes();
    let path = directory.path().join("notify");
    let mut manager = Manager::at(&path);
    let _node = serve(&cluster, 0, &path);
    manager.wait_for("READY=1");
    assert_eq!(manager.count("STATUS=serving"), 0);
}

/// The configurations of two nodes. The majority needs both.
fn two_nodes() -> Cluster {
    Cluster::prepare(&Options {
        nodes: 2,
        ..three_nodes_with_elections("")
    })
}

/// Starts a node whose service manager has this socket. Dropping it kills the node.
fn serve(cluster: &Cluster, i: usize, socket: &Path) -> Node {
    let node = Node::new(env!("CARGO_BIN_EXE_brama").into(), cluster.node(i).spec.clone());
    let node = node.with_env(vec![
        ("NOTIFY_SOCKET".into(), socket.display().to_string()),
        ("WATCHDOG_USEC".into(), "400000".into()),
    ]);
    node.start().expect("brama starts");
    node
}

/// The socket of a service manager.
struct Manager {
    socket: UnixDatagram,
    lines: Vec<String>,
    /// The number of lines that `wait_for` has passed.
    seen: usize,
}

impl Manager {
    fn at(path: &Path) -> Self {
        let socket = UnixDatagram::bind(path).expect("a socket");
        socket.set_read_timeout(Some(DEADLINE)).expect("a timeout");
        Self {
            socket,
            lines: Vec::new(),
            seen: 0,
        }
    }

    /// Waits for this line, after the one that the last call waited for.
    #[track_caller]
    fn wait_for(&mut self, line: &str) {
        let end = Instant::now() + DEADLINE;
        loop {
            if let Some(found) = self.lines[self.seen..].iter().position(|other| other == line) {
                self.seen += found + 1;
                return;
            }
            let mut buffer = [0; 1024];
            match self.socket.recv(&mut buffer) {
                Ok(length) if Instant::now() < end => {
                    let message = String::from_utf8_lossy(&buffer[..length]);
                    self.lines.extend(message.lines().map(str::to_owned));
                }
                _ => panic!("no {line:?} in {:?}", self.lines),
            }
        }
    }

    fn count(&self, line: &str) -> usize {
        self.lines.iter().filter(|other| *other == line).count()
    }
}
