//! What the data of 0.8.0 adds: layers of policies, entries of files, limits, circuits that shed
//! calls, suspended clients, and alerts of PagerDuty.
//!
//! Shedding and suspensions end about 20 seconds after the start, so a test of its own compares
//! them on slow clocks. The other test needs real ones: libfaketime cannot slow the waits of the
//! thread that records the history.

use std::collections::BTreeSet;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use serde_json::Value;

use crate::released_data::format_7::RESTORED;
use crate::released_data::since_format_6::NEW_CIRCUIT;
use crate::released_data::{Cluster, listen, port, releases};
use crate::support::eventually;

/// The speed of slow clocks. It stretches the 20 seconds to over three minutes.
pub(super) const SLOW_SPEED: f64 = 0.1;
/// On slow clocks, these last as long as `ElectionTimeout::Short`.
pub(super) const SLOW_RAFT: [(&str, &str); 3] = [
    ("heartbeat_interval", "10ms"),
    ("election_timeout_min", "150ms"),
    ("election_timeout_max", "200ms"),
];

#[test]
fn shedding_and_suspensions_of_0_8_0_continue() {
    check_on_slow_clocks("format-8.tar.zst");
}

pub(super) fn check_on_slow_clocks(archive: &str) {
    let mut cluster = Cluster::unpack(&releases().join(archive));
    if cluster.faketime.is_none() {
        return;
    }
    let circuits = cluster.listed("circuits");
    assert!(circuits.iter().any(|circuit| circuit["shedding"].is_object()));
    cluster.is_slow = true;
    cluster.start();
    for node in cluster.nodes() {
        cluster.compare_circuits(node);
        cluster.compare_replies(node, "suspensions");
        cluster.compare_incidents(node);
        if !cluster.expected["exempt"].is_null() {
            cluster.check_exemption(node);
        }
        if cluster.format() >= 11 {
            cluster.check_backlogs(node);
        }
    }
    cluster.kill();
    cluster.restore();
    cluster.compare_circuits(RESTORED);
    cluster.kill();
}

impl Cluster {
    /// Whether the circuit with this name has a shedding, suspension, ramp or incident that can end
    /// soon.
    pub(crate) fn changes_by_itself(&self, name: &Value) -> bool {
        let scope = name["scope"].as_str().unwrap_or_default();
        self.format() >= 8
            && !self.is_slow
            && ["fleet-", "quota-", "revoked-", "calming-", "key-"]
                .iter()
                .any(|kind| scope.starts_with(kind))
    }

    /// Repeats the HTTP requests of a list in `expected.json`, and compares the replies.
    pub(crate) fn compare_replies(&self, node: u64, list: &str) {
        assert!(!self.listed(list).is_empty(), "{}: {list}", self.name);
        for old in self.listed(list) {
            let path = old["path"].as_str().expect("a path");
            let mut reply = match &old["body"] {
                Value::Null => self.call(node, "GET", path, ""),
                body => self.call(node, "POST", path, &body.to_string()),
            };
            if let Some(Value::Array(circuits)) = reply.get_mut("circuits") {
                circuits.retain(|circuit| circuit["name"]["identifier"] != NEW_CIRCUIT);
            }
            self.compare(node, path, &old["reply"], &reply);
        }
    }

    /// A paused webhook still has its trigger, and an alert ends with its old key. An incident
    /// that is shorter than `--min-duration` is never sent. This changes the cluster.
    pub(crate) fn check_alerts(&self) {
        let pager = self.pager.as_ref().expect("a pager");
        let text = |value: &Value| value.as_str().expect("a text").to_owned();
        let alerts = self.listed("alerts");
        assert!(!alerts.is_empty(), "{}", self.name);
        for alert in alerts {
            let receive = |action: &str, webhook: &str| {
                let page = [
                    action.to_owned(),
                    text(&alert["keys"][webhook]),
                    text(&alert["dedup_key"]),
                ];
                println!("waiting for {page:?} of the webhook {webhook:?}");
                eventually(|| pager.pages().contains(&page).then_some(()));
            };
            self.run(1, &["webhook", "resume", &text(&alert["paused"])]);
            receive("trigger", "paused");
            let [identifier, scope] = ["identifier", "scope"].map(|part| text(&alert["name"][part]));
            self.run(1, &["close", &identifier, "--scope", &scope]);
            receive("resolve", "paused");
            receive("resolve", "sent");
        }
        for page @ [_, key, _] in &pager.pages() {
            let is_early = alerts.iter().any(|alert| alert["keys"]["waiting"] == *key);
            assert!(!is_early, "{}: {page:?} came before its duration", self.name);
        }
    }
}

/// The `event_action`, `routing_key` and `dedup_key` of an event for PagerDuty.
type Page = [String; 3];

/// Stands in for PagerDuty, at the port of loopback that the webhooks in the data name.
pub(super) struct Pager {
    address: SocketAddr,
    messages: Arc<Mutex<Vec<Value>>>,
    is_stopped: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Pager {
    /// `None`: the data has no alerts.
    pub(super) fn start(name: &str, expected: &Value) -> Option<Self> {
        expected.get("alerts")?;
        Some(Self::at_port(name, port(expected, "client_base") + 8))
    }

    pub(super) fn at_port(name: &str, port: u16) -> Self {
        let listener = listen(name, port);
        let mut pager = Self {
            address: listener.local_addr().expect("an address"),
            messages: Arc::default(),
            is_stopped: Arc::default(),
            thread: None,
        };
        let (messages, is_stopped) = (pager.messages.clone(), pager.is_stopped.clone());
        pager.thread = Some(std::thread::spawn(move || {
            let streams = listener.incoming().flatten();
            for stream in streams.take_while(|_| !is_stopped.load(Ordering::SeqCst)) {
                // A node sends a message again if it has failed.
                if let Ok(message) = accept(&stream) {
                    messages.lock().unwrap().push(message);
                }
            }
        }));
        pager
    }

    /// The bodies of all requests so far, also of webhooks with other formats.
    fn messages(&self) -> Vec<Value> {
        self.messages.lock().unwrap().clone()
    }

    /// The changes in the messages of webhooks with Brama's own format.
    pub(super) fn changes(&self) -> Vec<Value> {
        let messages = self.messages();
        let changes = messages
            .iter()
            .filter_map(|body| body["data"]["changes"].as_array());
        changes.flatten().cloned().collect()
    }

    fn pages(&self) -> BTreeSet<Page> {
        let fields = ["event_action", "routing_key", "dedup_key"];
        let page = |event: &Value| fields.map(|field| event[field].as_str().unwrap_or_default().to_owned());
        self.messages().iter().map(page).collect()
    }
}

impl Drop for Pager {
    /// Frees the port for the next test of this process.
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::SeqCst);
        if let (Ok(_), Some(thread)) = (TcpStream::connect(self.address), self.thread.take()) {
            let _ = thread.join();
        }
    }
}

/// Reads one request, and responds as PagerDuty does.
fn accept(mut stream: &TcpStream) -> io::Result<Value> {
    let mut request = BufReader::new(stream);
    let mut length = 0;
    for line in request.by_ref().lines() {
        match line?.to_lowercase().split_once(": ") {
            Some(("content-length", value)) => length = value.parse().map_err(io::Error::other)?,
            None if length > 0 => break,
            _ => {}
        }
    }
    let event: Value = serde_json::from_reader(request.take(length))?;
    stream.write_all(b"HTTP/1.1 202 Accepted\r\nconnection: close\r\ncontent-length: 0\r\n\r\n")?;
    Ok(event)
}
