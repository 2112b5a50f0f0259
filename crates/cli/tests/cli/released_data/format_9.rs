//! What the data of 0.9.0 adds: limits of running calls, short open periods, overdue and returned
//! permits, and the outages of webhooks. No request shows most of these, so the test lets them take
//! effect.

use serde_json::{Value, json};

use crate::released_data::format_8::check_on_slow_clocks;
use crate::released_data::{Cluster, TIMEOUT};
use crate::support::{CommandOutput, brama, eventually, run_with_timeout};

#[test]
fn shedding_and_suspensions_of_0_9_0_continue() {
    check_on_slow_clocks("format-9.tar.zst");
}

impl Cluster {
    /// Reads the files before the first start, because a running controller changes the limits.
    pub(crate) fn compare_stored_limits(&self) {
        for (path, circuits) in self.expected["stored_limits"].as_object().expect("paths") {
            let mut inspect = brama();
            inspect.args(["inspect", "--json"]).arg(self.folder.join(path));
            let output = run_with_timeout(inspect.envs(self.clock()), TIMEOUT);
            let lines = CommandOutput::of(&["inspect"], &output).expect(0).json_lines();
            for old in circuits.as_array().expect("circuits") {
                let mut stored = lines.iter().map(|line| &line["circuit"]);
                let new = stored.find(|new| new["name"] == old["name"]);
                self.compare(0, path, old, new.unwrap_or(&Value::Null));
            }
        }
    }

    /// One outage ends about 40 seconds after the start, and its webhook then sends a message.
    pub(crate) fn remove_deliveries_of_ending_outage(&self, webhook: &mut Value) {
        let scope = &self.expected["ending_outage"]["name"]["scope"];
        if scope.is_string() && webhook["selector"]["scope"] == *scope {
            let settings = ["name", "created_at", "format", "selector", "resolve_after_ms"];
            let fields = webhook.as_object_mut().expect("a webhook");
            fields.retain(|field, _| settings.contains(&field.as_str()));
        }
    }

    /// Short open periods continue to grow, the success of an overdue probe counts, and a returned
    /// permit is not granted. This changes the cluster.
    pub(crate) fn check_probes(&self, node: u64) {
        for request in self.listed("returned_permits") {
            let reply = self.call(node, "POST", "/v1/client/sync", &request.to_string());
            let refusal = json!({ "permits": [{ "answer": { "admitted": false, "state": "half_open" } }] });
            self.compare(node, "a returned permit", &refusal, &reply);
        }
        for old in self.listed("short_periods") {
            let permit = self.run_on(node, "acquire", &old["name"]);
            let circuit = self.end_probe(node, &old["name"], &permit["permit_id"], "failure");
            let time = |field: &str| humantime::parse_rfc3339(circuit[field].as_str().expect(field));
            let [began, ends] = ["opened_at", "expires_at"].map(|field| time(field).expect("a time"));
            let period_ms = ends.duration_since(began).expect("a period").as_secs_f64() * 1000.0;
            let growth = period_ms / old["last_ms"].as_f64().expect("a period");
            assert!(
                (1.1..2.01).contains(&growth),
                "{}: {old}: {period_ms} ms",
                self.name
            );
        }
        for old in self.listed("overdue_permits") {
            let circuit = self.end_probe(node, &old["name"], &old["permit_id"], "success");
            assert_eq!(circuit["state"], "closed", "{}: {old}", self.name);
        }
    }

    /// Another incident continues an outage, which ends as its first incident. This changes the
    /// cluster.
    pub(crate) fn check_outages(&self) {
        let pager = self.pager.as_ref().expect("a pager");
        for old in self.listed("outages") {
            self.run_on(1, "open", &old["name"]);
            self.run_on(1, "unregister", &old["name"]);
            let first = eventually(|| {
                pager
                    .changes()
                    .into_iter()
                    .find(|change| change["name"] == old["name"])
            });
            let ended = json!({ "type": "incident_ended", "incident": old["incident"] });
            self.compare(1, "an outage", &ended, &first);
        }
    }

    /// Returns the status after the report.
    fn end_probe(&self, node: u64, name: &Value, permit: &Value, outcome: &str) -> Value {
        let report = json!({ "items": [{ "name": name, "permit_id": permit, "outcomes": [outcome] }] });
        self.call(node, "POST", "/v1/reports", &report.to_string());
        self.run_on(node, "status", name)["circuit"].take()
    }

    /// Runs a command for the circuit with this name, and returns its first line.
    pub(crate) fn run_on(&self, node: u64, command: &str, name: &Value) -> Value {
        let [identifier, scope] = ["identifier", "scope"].map(|part| name[part].as_str().expect(part));
        self.run(node, &[command, identifier, "--scope", scope]).remove(0)
    }
}
