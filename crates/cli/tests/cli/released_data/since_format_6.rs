//! The data of 0.6.0 and later: also profiles, modes, tokens and history. The event log no longer
//! has the period of that history, so it comes from the history's own files.

use serde_json::{Value, json};

use crate::released_data::Cluster;
use crate::released_data::format_7::RESTORED;
use crate::support::compare::differences;
use crate::support::{eventually, http};

/// The circuit that the test adds to the data.
pub(super) const NEW_CIRCUIT: &str = "of_this_build";

impl Cluster {
    /// Compares everything with the responses of the release, also after an upgrade and a restart.
    pub(crate) fn check_since_format_6(&mut self) {
        // Modes, sessions, tokens and history all depend on the time.
        if self.faketime.is_none() {
            return;
        }
        if self.format() >= 9 {
            self.compare_stored_limits();
        }
        self.start();
        for node in self.nodes() {
            let count = self.listed("events").len().to_string();
            let events = self.run(
                node,
                &["events", "--from", "oldest", "--cursors", "--count", &count],
            );
            self.compare(node, "events", &self.expected["events"], &events.into());
            self.compare_state(node);
            self.check_audit(node);
            let level = self.metric(node, "brama_cluster_feature_level");
            assert_eq!(level, self.format().to_string(), "{}: node {node}", self.name);
        }
        eventually(|| self.try_run(1, &["cluster", "upgrade"]).ok());
        self.register(2, &[NEW_CIRCUIT, "--window", "2 calls"]);
        self.stop();
        self.start();
        for node in self.nodes() {
            self.compare_state(node);
            self.run(node, &["status", NEW_CIRCUIT]);
        }
        if self.format() >= 8 {
            self.check_alerts();
        }
        if self.format() >= 9 {
            self.check_probes(2);
            self.check_outages();
            self.compare_replies(1, "older_processes");
        }
        if self.format() >= 10 {
            self.check_runs_and_rollouts(2);
            self.check_crowds();
        }
        if self.format() >= 11 {
            self.check_offline_probes(3);
        }
        if self.format() >= 14 {
            self.check_class_rules(3);
            self.check_owners(3);
        }
        self.check_equal_hashes();
        self.stop();
        if self.format() >= 7 {
            self.check_backup();
        }
    }

    fn compare_state(&self, node: u64) {
        // If a repeated batch counted again, the circuits would differ.
        for session in self.listed("sessions") {
            let reply = self.call(node, "POST", "/v1/reports", &session["request"].to_string());
            self.compare(node, "session", &session["reply"], &reply);
        }
        self.compare_tables(node);
        self.compare_history(node);
        if self.format() >= 7 {
            self.compare_monitoring(node);
        }
        if self.format() >= 14 {
            self.compare_replies(node, "tenths");
        }
    }

    pub(crate) fn compare_circuits(&self, node: u64) {
        let mut circuits = self.circuits(node);
        circuits.retain(|_, circuit| circuit["name"]["identifier"] != NEW_CIRCUIT);
        assert_eq!(
            circuits.len(),
            self.listed("circuits").len(),
            "{}: node {node}",
            self.name
        );
        for old in self.listed("circuits") {
            let name = old["name"].to_string();
            if self.changes_by_itself(&old["name"]) {
                self.compare(node, &name, &old["policy"], &circuits[&name]["policy"]);
            } else {
                self.compare(node, &name, old, &circuits[&name]);
            }
        }
    }

    /// Circuits, profiles, the policy and tokens.
    pub(crate) fn compare_tables(&self, node: u64) {
        self.compare_circuits(node);
        if self.format() >= 8 {
            self.compare_replies(node, "layers");
        }
        self.compare(
            node,
            "profiles",
            &self.expected["profiles"],
            &self.run(node, &["profile", "list"]).into(),
        );
        for (what, command) in [("policy", &["policy"][..]), ("tokens", &["token", "list"])] {
            self.compare(node, what, &self.expected[what][0], &self.run(node, command)[0]);
        }
    }

    pub(crate) fn compare_history(&self, node: u64) {
        let recording = r#"brama_history_state{state="recording"}"#;
        eventually(|| (self.metric(node, recording) == "1").then_some(()));
        for circuit in self.expected["history"]["circuits"].as_array().expect("circuits") {
            let encoded = |part: &str| {
                Some(
                    circuit["name"][part]
                        .as_str()?
                        .bytes()
                        .map(|byte| format!("%{byte:02x}"))
                        .collect::<String>(),
                )
            };
            let scope = encoded("scope")
                .map(|scope| format!("&scope={scope}"))
                .unwrap_or_default();
            let path = format!(
                "/v1/circuits/{}/history?since_ms=3600000&step_ms=60000{scope}",
                encoded("identifier").expect("a name")
            );
            let read = self.call(node, "GET", &path, "");
            self.compare(
                node,
                &path,
                &self.in_period(node, &circuit["told"]),
                &self.in_period(node, &read),
            );
        }
        // Other nodes repair a damaged day, which would hide that this node could not read it.
        let damaged = self.metric(node, "brama_history_damaged_days_total");
        assert_eq!(damaged, "0", "{}: node {node}: damaged days", self.name);
    }

    /// The audit has each manual command and each change of tokens that the release stored.
    fn check_audit(&self, node: u64) {
        let audit = self.run(node, &["audit", "--since", &self.history_start()]);
        let circuits = self.expected["history"]["circuits"].as_array().expect("circuits");
        let events = circuits
            .iter()
            .filter_map(|circuit| circuit["told"]["events"].as_array())
            .flatten();
        let manual: Vec<_> = events.filter(|event| event["cause"] == "manual").collect();
        assert!(!manual.is_empty());
        for old in manual {
            let new = audit.iter().find(|event| event["revision"] == old["revision"]);
            self.compare(node, "audit", old, new.unwrap_or(&Value::Null));
        }
    }

    pub(crate) fn history_start(&self) -> String {
        format!("{}Z", self.expected["history"]["from"].as_str().expect("a time"))
    }

    /// The part of a history that the archive has. 0.6.0 also listed events of tokens.
    fn in_period(&self, node: u64, history: &Value) -> Value {
        let period = self.expected["history"]["from"].as_str()..self.expected["history"]["to"].as_str();
        let within = |list: &str, time: &str| -> Vec<&Value> {
            let all = history[list].as_array().into_iter().flatten();
            all.filter(|each| period.contains(&each[time].as_str()) && each["token"].is_null())
                .collect()
        };
        // A restore adds a gap for the time that its backup lacks.
        let gaps = history["gaps"].as_array().into_iter().flatten();
        let gaps: Vec<_> = gaps
            .filter(|gap| gap["from"].as_str() < period.end && gap["to"].as_str() > period.start)
            .filter(|_| node != RESTORED)
            .collect();
        json!({ "periods": within("periods", "from"), "events": within("events", "time"), "gaps": gaps })
    }

    /// The value of a sample of `/metrics`.
    fn metric(&self, node: u64, sample: &str) -> String {
        let (_, page) = http::request(&self.client(node).to_string(), "GET", "/metrics", "");
        let mut lines = page.lines();
        let value = lines.find_map(|line| line.strip_prefix(sample)?.strip_prefix(' '));
        value.expect(sample).to_owned()
    }

    /// Sends a request that is safe to repeat, which an election can make necessary.
    pub(crate) fn call(&self, node: u64, method: &str, path: &str, body: &str) -> Value {
        let send = || http::request(&self.client(node).to_string(), method, path, body);
        let (status, body) = eventually(|| Some(send()).filter(|(status, _)| ![503, 504].contains(status)));
        assert_eq!(status, 200, "node {node}: {path}: {body}");
        serde_json::from_str(&body).expect("JSON")
    }

    pub(crate) fn listed(&self, what: &str) -> &[Value] {
        self.expected[what].as_array().expect("a list")
    }

    pub(crate) fn compare(&self, node: u64, what: &str, old: &Value, new: &Value) {
        let mut found = differences(old, new, |old, new| old == new);
        // The header depends on the node and the time of the response.
        found.retain(|line| !line.starts_with(".header"));
        assert!(found.is_empty(), "{}: node {node}: {what}: {found:#?}", self.name);
    }
}
