//! The demo with real nodes on free ports. `BRAMA_BIN` names their program, or else it is the
//! `brama` beside the demo.

// With the harness as a dependency, `scripts/demo` would have to build it.
#[expect(unreachable_pub, reason = "the harness exports it")]
#[path = "../../../tests/harness/src/ports.rs"]
mod ports;

use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use self::ports::Port;

const DEMO: &str = env!("CARGO_BIN_EXE_brama-demo");

/// The configurations of three nodes.
struct Site {
    /// Also the demo's `TMPDIR`.
    folder: TempDir,
    /// The port for clients and the port for peers of each node.
    ports: [[Port; 2]; 3],
}

impl Site {
    fn new() -> Self {
        let folder = TempDir::new().expect("a temporary folder");
        let ports = [(); 3].map(|()| [(); 2].map(|()| Port::reserve().expect("a free port")));
        let member =
            |(id, [_, peer]): (u32, &[Port; 2])| format!("{{ id = {id}, peer = '{}' }}", peer.address());
        let members = (1..).zip(&ports).map(member).collect::<Vec<_>>().join(", ");
        for (id, [client, peer]) in (1..).zip(&ports) {
            // With the default timeouts, a busy machine causes one election after the other.
            let config = format!(
                "node = {{ id = {id}, data_dir = 'node{id}', client_listen = '{}', peer_listen = '{}' }}
                 cluster = {{ name = 'demo', members = [{members}] }}
                 raft = {{ election_timeout_min = '2s', election_timeout_max = '3s', heartbeat_interval = '300ms' }}",
                client.address(),
                peer.address()
            );
            std::fs::write(folder.path().join(format!("node{id}.toml")), config).expect("a writable folder");
        }
        Self { folder, ports }
    }

    /// Runs the demo, requires this exit code, and returns all that the demo has printed.
    fn run(&self, args: &[&str], code: i32) -> String {
        let beside = Path::new(DEMO).with_file_name("brama");
        let brama = std::env::var_os("BRAMA_BIN").unwrap_or(beside.into());
        let mut command = Command::new(DEMO);
        command.args(args).arg("--brama").arg(brama);
        command.arg("--config").arg(self.folder.path());
        let output = command.env("TMPDIR", self.folder.path()).output();
        let output = output.expect("the demo runs");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert_eq!(output.status.code(), Some(code), "{text}");
        text
    }
}

#[test]
fn both_fleets_meet_three_faults_and_no_event_is_lost() {
    let site = Site::new();
    // A small fleet needs little processor time, and no step has a timeout of its own.
    let text = site.run(&["--brief", "--replicas", "8", "--time-limit", "500"], 0);

    let mut rest = text.as_str();
    for step in [
        "5 failures in a row open it for 3 s",
        "Brama suspends replica-2",
        "Brama blocks all of its fleet's calls",
        "the leader, is killed",
        "is the new leader",
        "Brama limits its fleet",
        "both fleets had the same requests",
        "(killed) lost no event",
        "all 5 checks passed",
    ] {
        rest = rest
            .split_once(step)
            .unwrap_or_else(|| panic!("no `{step}` in its place:\n{text}"))
            .1;
    }
    let rows: Vec<Row> = text.lines().filter_map(Row::parse).collect();
    assert_eq!(rows.len(), 9, "{text}");
    for row in &rows {
        assert_eq!(row.verdict, row.expected_verdict(), "{}:\n{text}", row.name);
    }
    assert!(rows[0].brama > 0, "a suspension needs failed calls:\n{text}");
    assert!(!text.contains('\x1b'), "a pipe gets no escape sequences:\n{text}");
    let files = std::fs::read_dir(site.folder.path()).unwrap().count();
    assert_eq!(files, 3, "only the configurations remain");
}

#[test]
fn the_time_limit_ends_the_demo_and_keeps_its_logs() {
    let site = Site::new();
    let text = site.run(&["--replicas", "4", "--time-limit", "1"], 1);
    assert!(text.contains("after 1 s, the demo still waits for"), "{text}");
    let (_, folder) = text.split_once("logs and data are in ").expect(&text);
    assert!(Path::new(folder.trim()).join("node1.log").is_file(), "{text}");
}

#[test]
fn a_taken_port_of_the_configuration_exits_with_2_and_is_named() {
    let site = Site::new();
    let address = site.ports[1][1].address();
    let _other_program = TcpListener::bind(address).unwrap();
    let text = site.run(&[], 2);
    assert!(
        text.contains(&format!("uses them: {}.", address.port())),
        "{text}"
    );
}

/// A row of the comparison.
struct Row<'a> {
    name: &'a str,
    brama: u64,
    breakers: u64,
    verdict: &'a str,
}

impl<'a> Row<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let mut cells = line.split("  ").map(str::trim).filter(|cell| !cell.is_empty());
        Some(Self {
            name: cells.next()?,
            brama: cells.next()?.parse().ok()?,
            breakers: cells.next()?.parse().ok()?,
            verdict: cells.next()?,
        })
    }

    fn expected_verdict(&self) -> &'static str {
        let difference = self.brama.abs_diff(self.breakers);
        if difference <= 2 || 20 * difference <= self.brama.max(self.breakers) {
            return "about equal";
        }
        let is_brama_better = match self.name {
            "answered requests" => self.brama > self.breakers,
            _ => self.brama < self.breakers,
        };
        if is_brama_better { "Brama" } else { "breakers" }
    }
}
