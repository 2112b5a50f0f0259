//! What a node tells its service manager (`sd_notify`).

use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use crate::support::{brama, send_signal, wait_for_exit};
use brama_harness::ports::Port;

const DEADLINE: Duration = Duration::from_secs(60);

#[test]
fn a_node_reports_readiness_status_liveness_and_its_stop() {
    let directory = tempfile::tempdir().expect("a directory");
    let ports = [(); 4].map(|()| Port::reserve().expect("a free port"));
    let path = directory.path().join("notify");
    let mut manager = Manager::at(&path);
    let mut first = serve(directory.path(), &ports, 1);
    first.env("NOTIFY_SOCKET", &path).env("WATCHDOG_USEC", "400000");
    let mut first = Process::of(&mut first);

    // A node without a majority is alive, and not ready.
    manager.wait_for("STATUS=waiting for a majority of the cluster");
    assert_eq!(manager.count("READY=1"), 0);
    for _ in 0..3 {
        manager.wait_for("WATCHDOG=1");
    }

    // A socket that does not exist does not stop a node.
    let mut second = serve(directory.path(), &ports, 2);
    let second = Process::of(second.env("NOTIFY_SOCKET", directory.path().join("missing")));
    manager.wait_for("STATUS=serving");
    assert_eq!(manager.count("READY=1"), 1);

    drop(second);
    manager.wait_for("STATUS=no majority, or behind: serving only local reads");
    manager.wait_for("WATCHDOG=1");

    send_signal(&first.0, "TERM");
    manager.wait_for("STOPPING=1");
    assert_eq!(wait_for_exit(&mut first.0, DEADLINE).code(), Some(0));
    assert_eq!(manager.count("READY=1"), 1);
}

#[test]
fn a_node_without_a_majority_does_not_hold_up_the_boot() {
    let directory = tempfile::tempdir().expect("a directory");
    let ports = [(); 4].map(|()| Port::reserve().expect("a free port"));
    let path = directory.path().join("notify");
    let mut manager = Manager::at(&path);
    let _node = Process::of(serve(directory.path(), &ports, 1).env("NOTIFY_SOCKET", &path));
    manager.wait_for("READY=1");
    assert_eq!(manager.count("STATUS=serving"), 0);
}

/// `brama serve` for a cluster of two nodes. `ports`: two for nodes, then two for clients.
fn serve(directory: &Path, ports: &[Port; 4], id: usize) -> Command {
    let address = |index: usize| ports[index].address().to_string();
    let mut command = brama();
    command
        .args(["serve", "--id", &id.to_string(), "--log-level", "error"])
        .args([
            "--peer-listen",
            &address(id - 1),
            "--client-listen",
            &address(id + 1),
        ])
        .args(["--members", &format!("1={},2={}", address(0), address(1))])
        .arg("--data-dir")
        .arg(directory.join(format!("node{id}")));
    command
}

/// A process that is killed when it is dropped.
struct Process(Child);

impl Process {
    fn of(command: &mut Command) -> Self {
        Self(command.spawn().expect("brama starts"))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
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
