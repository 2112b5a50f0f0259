//! Which replicas count as connected, and which ones as failing.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use serde_json::{Value, json};

use super::get;
use crate::support::{OneNode, eventually, http, run};

/// A process on the host `web`, with a stream until it is dropped.
struct Process {
    stream: TcpStream,
    pid: u32,
    sequence: u64,
}

fn info(pid: u32) -> Value {
    json!({"instance": pid.to_string(), "service": "shop", "host": "web", "pid": pid})
}

impl Process {
    fn start(endpoint: &str, pid: u32) -> Self {
        let body = json!({"client": info(pid), "circuits": [{"name": {"identifier": "db"}}]}).to_string();
        let mut stream = TcpStream::connect(endpoint).unwrap();
        let head =
            format!("POST /v1/client/watch HTTP/1.1\r\nHost: {endpoint}\r\nContent-Type: application/json");
        write!(stream, "{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
        stream.read_exact(&mut [0]).unwrap();
        Self {
            stream,
            pid,
            sequence: 0,
        }
    }

    fn report(&mut self, outcome: &str) {
        self.sequence += 1;
        let request = json!({
            "client": info(self.pid),
            "session": {"id": format!("{:032x}", self.pid), "sequence": self.sequence},
            "items": [{"name": {"identifier": "db"}, "outcomes": [outcome]}],
        });
        let endpoint = self.stream.peer_addr().unwrap().to_string();
        assert_eq!(
            http::request(&endpoint, "POST", "/v1/client/sync", &request.to_string()).0,
            200
        );
    }
}

#[test]
fn only_running_processes_count_and_only_failing_ones_are_named() {
    let node = OneNode::start("");
    let (endpoint, run) = (&node.endpoints[0], |args: &[&str]| run(&node.endpoints, args).out);
    run(&["register", "db", "--max-attempts", "100"]);
    let mut processes: Vec<_> = (101..=104).map(|pid| Process::start(endpoint, pid)).collect();
    processes.iter_mut().for_each(|process| process.report("failure"));
    let callers = || get(endpoint, "/v1/circuits/db/callers");
    assert_eq!(callers()["total_failing"], 4);

    run(&["open", "db"]);
    run(&["close", "db"]);
    processes[0].report("failure");
    eventually(|| {
        processes[1..]
            .iter_mut()
            .for_each(|process| process.report("success"));
        (callers()["total_failing"] == 1).then_some(())
    });
    assert!(run(&["status", "db"]).contains("web (shop) pid 101; 4 replicas connected"));

    processes.truncate(2);
    eventually(|| (callers()["total"] == 2).then_some(()));
    let service = callers()["services"][0].take();
    assert_eq!([&service["replicas"], &service["failing_replicas"]], [2, 1]);
    assert_eq!(
        get(endpoint, "/v1/dependencies?service=shop")["dependencies"][0]["replicas"],
        2
    );
    let table = run(&["clients"]);
    let pids: Vec<_> = table
        .lines()
        .filter_map(|line| line.split_whitespace().last())
        .collect();
    assert_eq!(pids, ["PID", "101", "102"]);
}
