//! The command line of the old release: processes that follow all events while the nodes below them
//! are replaced.
//!
//! Each process must print the events that the subscribers of the test received, once and in order.
//! Events of a kind that only a later build knows must not end it.

use std::collections::VecDeque;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;

use brama_harness::processes::command;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, ChildStdout, Command};
use tokio::task::JoinSet;

use crate::ledger::Ledger;
use crate::subscriber::revision_of;
use crate::toolkit::*;

/// While a node is down, the client tries the other nodes for this time.
const TIMEOUT: &str = "60s";

/// The output format of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Format {
    /// `SubscribeResponse` as JSON.
    Events,
    /// `WatchResponse` as JSON: first the circuits, then events.
    Watch,
    /// Text, with a cursor after each event.
    Text,
}

const CLIENTS: [(&[&str], Format); 3] = [
    (
        &["events", "--from", "oldest", "--cursors", "--json"],
        Format::Events,
    ),
    (&["watch", "--json"], Format::Watch),
    (&["events", "--from", "oldest", "--cursors"], Format::Text),
];

/// Running clients. They are killed when this is dropped.
pub(super) struct OldClients {
    clients: Vec<OldClient>,
}

struct OldClient {
    name: String,
    process: Child,
    log: std::path::PathBuf,
    printed: Arc<Mutex<Printed>>,
    /// Reads the output of the process.
    _reader: JoinSet<()>,
}

/// The output of a client.
#[derive(Debug)]
struct Printed {
    format: Format,
    /// The revision of the next event, or `None` before it is known.
    next: Option<u64>,
    events: u64,
    /// Printed events that no subscriber of the test has received yet.
    unconfirmed: VecDeque<Value>,
    problems: Vec<String>,
}

impl OldClients {
    /// Starts the clients. Each gets the nodes in a different order.
    pub(super) fn start(binary: &Path, cluster: &TestCluster) -> Result<Self> {
        let mut endpoints = cluster.processes.endpoints();
        let mut clients = Vec::new();
        for (position, (arguments, format)) in CLIENTS.into_iter().enumerate() {
            let name = format!("brama {}", arguments.join(" "));
            let log = cluster
                .processes
                .folder()
                .join(format!("old-client{position}.log"));
            let mut process = Command::from(command(binary))
                .args(arguments)
                .args(["--timeout", TIMEOUT, "--endpoints", &endpoints.join(",")])
                .stdin(Stdio::null())
                .stdout(Stdio::piped())
                .stderr(std::fs::File::create(&log)?)
                .kill_on_drop(true)
                .spawn()
                .with_context(|| format!("cannot start {}", binary.display()))?;
            let output = process.stdout.take().context("a client process has no output")?;
            let printed = Arc::new(Mutex::new(Printed::new(format)));
            let mut reader = JoinSet::new();
            reader.spawn(read(output, printed.clone(), cluster.ledger.clone()));
            clients.push(OldClient {
                name,
                process,
                log,
                printed,
                _reader: reader,
            });
            endpoints.rotate_left(1);
        }
        Ok(Self { clients })
    }

    /// Waits until each client has printed the newest event, and stops the clients.
    pub(super) async fn end(mut self, cluster: &TestCluster, findings: &mut Findings) -> Result<()> {
        let newest = revision(&cluster.status(cluster.leader().await?).await?);
        let is_complete = |client: &OldClient| {
            let mut printed = client.printed.lock();
            printed.compare(&cluster.ledger);
            printed.unconfirmed.is_empty() && printed.next > Some(newest)
        };
        // Clients that do not get there are reported below.
        let _ = wait("all events", async || self.clients.iter().all(is_complete)).await;
        for client in &mut self.clients {
            let (name, log) = (&client.name, &client.log);
            if let Some(status) = client.process.try_wait()? {
                let log = std::fs::read_to_string(log).unwrap_or_default();
                findings.broken(
                    "G7",
                    format!("`{name}` of the old release exited ({status}): {log}"),
                );
            }
            let mut printed = client.printed.lock();
            printed.compare(&cluster.ledger);
            let next = printed.next.unwrap_or(0);
            findings.require(
                next > newest
                    && printed
                        .unconfirmed
                        .iter()
                        .all(|event| event["revision"].as_u64() > Some(newest)),
                "G7",
                || format!("`{name}` of the old release is at revision {next} of {newest}"),
            );
            for problem in &printed.problems {
                findings.broken("G7", format!("`{name}` of the old release: {problem}"));
            }
            findings.checked(
                "G7",
                format!(
                    "`{name}` of the old release printed {} events, once and in order",
                    printed.events
                ),
            );
        }
        Ok(())
    }
}

async fn read(output: ChildStdout, printed: Arc<Mutex<Printed>>, ledger: Arc<Ledger>) {
    let mut lines = BufReader::new(output).lines();
    // The end of the process is detected elsewhere.
    while let Ok(Some(line)) = lines.next_line().await {
        let mut printed = printed.lock();
        printed.line(&line);
        printed.compare(&ledger);
    }
}

impl Printed {
    fn new(format: Format) -> Self {
        Self {
            format,
            next: (format != Format::Watch).then_some(1),
            events: 0,
            unconfirmed: VecDeque::new(),
            problems: Vec::new(),
        }
    }

    fn line(&mut self, line: &str) {
        if self.format == Format::Text {
            if let Some(cursor) = line.strip_prefix("    --from ") {
                match revision_of(cursor) {
                    Some(revision) => self.event(revision),
                    None => self.problems.push(format!("{cursor:?} is no cursor")),
                }
            }
            return;
        }
        let Ok(message) = serde_json::from_str::<Value>(line) else {
            self.problems.push(format!("{line:?} is no JSON"));
            return;
        };
        if let Some(revision) = message["synced"]["revision"].as_u64() {
            self.next = Some(revision + 1);
        }
        let event = &message["event"];
        if let Some(revision) = event["revision"].as_u64() {
            self.event(revision);
            self.unconfirmed.push_back(event.clone());
        }
    }

    fn event(&mut self, revision: u64) {
        self.events += 1;
        if let Some(next) = self.next
            && revision != next
        {
            self.problems.push(format!(
                "the client printed revision {revision} instead of {next}"
            ));
        }
        self.next = Some(revision + 1);
    }

    /// Compares the printed events with those of the subscribers.
    fn compare(&mut self, ledger: &Ledger) {
        while let Some(event) = self.unconfirmed.front()
            && let Some(expected) = event["revision"].as_u64().and_then(|at| ledger.event(at))
        {
            if let Some(difference) = difference(event, &expected) {
                self.problems.push(difference);
            }
            self.unconfirmed.pop_front();
        }
    }
}

/// The first field that differs from the event of the subscribers.
fn difference(printed: &Value, expected: &v1::Event) -> Option<String> {
    // The old release has no types for the events with a subtype, so it must get them as before.
    let kind = match expected.subtype {
        Some(_) => "configured".to_owned(),
        None => short(expected.r#type().as_str_name(), "EVENT_TYPE_"),
    };
    let name = expected.name.as_ref();
    let fields = [
        ("type", json!(kind)),
        ("subtype", json!(expected.subtype)),
        ("previous_state", state(expected.previous_state())),
        ("new_state", state(expected.new_state())),
        ("failure_count", json!(expected.failure_count)),
        ("generation", json!(expected.generation)),
        ("count", json!(expected.count)),
        ("openings_in_a_row", json!(expected.openings_in_a_row)),
        ("permit_id", json!(hex::encode(&expected.permit_id))),
        ("reason", json!(expected.reason)),
        ("metadata", json!(expected.metadata)),
    ];
    let identifier = (
        "name.identifier",
        &printed["name"]["identifier"],
        json!(name.map(|name| &name.identifier)),
    );
    let scope = (
        "name.scope",
        &printed["name"]["scope"],
        json!(name.and_then(|name| name.scope.as_ref())),
    );
    fields
        .into_iter()
        .map(|(field, value)| (field, &printed[field], value))
        .chain([identifier, scope])
        .find(|(_, printed, expected)| *printed != expected)
        .map(|(field, printed, value)| {
            format!(
                "revision {} has {field} {printed}, but {value} for subscribers",
                expected.revision
            )
        })
}

fn state(state: v1::State) -> Value {
    json!(short(state.as_str_name(), "STATE_"))
}

/// The value of an enum as the command line prints it.
fn short(name: &str, prefix: &str) -> String {
    name.trim_start_matches(prefix).to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::Clock;

    const CLUSTER: &str = "c100000000000000000000000000000000";

    fn event(revision: u64) -> v1::Event {
        v1::Event {
            revision,
            r#type: v1::EventType::Failure.into(),
            new_state: v1::State::Closed.into(),
            previous_state: v1::State::Closed.into(),
            ..Default::default()
        }
    }

    fn line(revision: u64, kind: &str) -> String {
        json!({ "cursor": "c1", "event": {
            "revision": revision, "type": kind, "subtype": (kind == "configured").then_some("shedding_started"),
            "previous_state": "closed", "new_state": "closed", "failure_count": 0, "generation": 0,
            "count": 0, "openings_in_a_row": 0, "permit_id": "", "metadata": {},
        }})
        .to_string()
    }

    /// The number of problems with these lines, if the subscribers got revisions 1 to 3, and the
    /// third event is of a newer kind.
    fn problems(format: Format, lines: &[String]) -> usize {
        let ledger = Ledger::new(Clock::start());
        for revision in 1..=2 {
            ledger.deliver(1, event(revision));
        }
        ledger.deliver(
            1,
            v1::Event {
                r#type: v1::EventType::SheddingStarted.into(),
                subtype: Some("shedding_started".into()),
                ..event(3)
            },
        );
        let mut printed = Printed::new(format);
        for line in lines {
            printed.line(line);
        }
        printed.compare(&ledger);
        printed.problems.len() + printed.unconfirmed.len()
    }

    #[test]
    fn events_in_order_pass_and_a_newer_kind_is_shown_as_configured() {
        let lines = [line(1, "failure"), line(2, "failure"), line(3, "configured")];
        assert_eq!(problems(Format::Events, &lines), 0);
        assert_eq!(
            problems(Format::Events, &lines[1..]),
            1,
            "the first event is missing"
        );
        let synced = json!({ "cursor": "c1", "synced": { "revision": 1 } }).to_string();
        let lines = [synced, lines[1].clone(), lines[2].clone()];
        assert_eq!(problems(Format::Watch, &lines), 0);
    }

    #[test]
    fn a_gap_a_duplicate_and_a_different_event_are_found() {
        assert_eq!(
            problems(Format::Events, &[line(1, "failure"), line(3, "configured")]),
            1
        );
        assert_eq!(
            problems(Format::Events, &[line(1, "failure"), line(1, "failure")]),
            1
        );
        assert_eq!(problems(Format::Events, &[line(1, "success")]), 1);
        assert_eq!(problems(Format::Events, &["error: no".to_owned()]), 1);
        let cursor = |revision: u64| format!("    --from {CLUSTER}{revision:016x}");
        let text = |revisions: &[u64]| {
            let lines: Vec<String> = revisions.iter().copied().map(cursor).collect();
            problems(Format::Text, &lines)
        };
        assert_eq!(text(&[1, 2, 3]), 0);
        assert_eq!(text(&[1, 3]), 1);
    }
}
