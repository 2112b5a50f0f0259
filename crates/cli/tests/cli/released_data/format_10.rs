//! What the data of 0.10.0 adds: runs of the classes `4xx` and `5xx`, outages that wait for a
//! success, releases that have lost, clients that are exempt from a stop, and more outages than one
//! log entry examines. No request shows these, so the test lets them take effect.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::released_data::format_8::{Pager, check_on_slow_clocks};
use crate::released_data::{Cluster, port};
use crate::support::eventually;

#[test]
fn shedding_suspensions_and_exemptions_of_0_10_0_continue() {
    check_on_slow_clocks("format-10.tar.zst");
}

impl Cluster {
    /// A client that was exempt from a stop still is.
    pub(crate) fn check_exemption(&self, node: u64) {
        let request = self.expected["exempt"].to_string();
        let reply = self.call(node, "POST", "/v1/client/sync", &request);
        let share = reply["views"][0]["limit"]["share"].as_f64();
        assert_eq!(share, Some(1.0), "{}: node {node}: {reply}", self.name);
    }

    /// Reports and registrations continue from the stored state. This changes the cluster.
    pub(crate) fn check_runs_and_rollouts(&self, node: u64) {
        let status = |old: &Value| self.run_on(node, "status", &old["name"])["circuit"].take();
        let report = |item: Value| {
            self.call(
                node,
                "POST",
                "/v1/reports",
                &json!({ "items": [item] }).to_string(),
            )
        };
        for old in self.listed("ranges") {
            for (code, count, state) in [("410", 30, "closed"), ("504", 1, "open")] {
                report(
                    json!({ "name": old["name"], "outcomes": vec!["failure"; count], "classes": { code: count } }),
                );
                assert_eq!(status(old)["state"], state, "{}: {old} after {code}", self.name);
            }
        }
        for old in self.listed("silent_outages") {
            assert_eq!(status(old)["condition"], "down", "{}: {old}", self.name);
            report(json!({ "name": old["name"], "outcomes": ["success"] }));
            let circuit = status(old);
            let has_ended = circuit["shedding"].is_null() && circuit["incident"].is_null();
            assert!(has_ended, "{}: {circuit}", self.name);
        }
        for old in self.listed("lost_releases") {
            // A new process of the release that has lost must settle first. Others need not.
            let other = json!(77);
            for (declared, applied) in [(&old["lost"], &old["max_attempts"]), (&other, &other)] {
                let request = json!({
                    "client": { "instance": format!("job-{declared}"), "service": "каса" },
                    "timeout_ms": 9000,
                    "circuits": [{
                        "name": old["name"],
                        "register": { "policy": { "max_attempts": declared }, "follow": true, "process_age_ms": 0 },
                    }],
                });
                self.call(node, "POST", "/v1/client/sync", &request.to_string());
                assert_eq!(
                    &status(old)["policy"]["max_attempts"],
                    applied,
                    "{}: {old}",
                    self.name
                );
            }
        }
    }

    /// Each paused webhook still has the start of each outage. This changes the cluster.
    pub(crate) fn check_crowds(&self) {
        for old in self.listed("crowds") {
            let receiver = Pager::at_port(&self.name, port(&self.expected, "client_base") + 7);
            let names = self.listed("circuits").iter().map(|circuit| &circuit["name"]);
            let crowd = names.filter(|name| name["scope"] == old["scope"]);
            let crowd: BTreeSet<_> = crowd.map(Value::to_string).collect();
            assert!(!crowd.is_empty(), "{}: {old}", self.name);
            self.run(
                1,
                &["webhook", "resume", old["webhook"].as_str().expect("a name")],
            );
            eventually(|| {
                let changes = receiver.changes().into_iter();
                let started = changes.filter(|change| change["type"] == "incident_started");
                let started: BTreeSet<_> = started.map(|change| change["name"].to_string()).collect();
                (started == crowd).then_some(())
            });
        }
    }
}
