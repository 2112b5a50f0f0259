//! What the data of 0.11.0 adds, beyond the fields that requests show: the rate of one client under
//! a limit, and the time from which an offline probe counts.

use serde_json::{Value, json};

use crate::released_data::Cluster;
use crate::released_data::format_8::check_on_slow_clocks;

#[test]
fn shedding_suspensions_and_backlogs_of_0_11_0_continue() {
    check_on_slow_clocks("format-11.tar.zst");
}

impl Cluster {
    /// A limit still spreads the times to retry.
    pub(crate) fn check_backlogs(&self, node: u64) {
        for request in self.listed("backlogs") {
            let reply = self.call(node, "POST", "/v1/client/sync", &request.to_string());
            let spacing_ms = reply["views"][0]["rejection"]["spacing_ms"].as_u64();
            assert!(spacing_ms > Some(0), "{}: node {node}: {reply}", self.name);
        }
    }

    /// An offline probe counts only if it began after the stored failure. This changes the cluster.
    pub(crate) fn check_offline_probes(&self, node: u64) {
        let time =
            |text: &Value| humantime::parse_rfc3339_weak(text.as_str().expect("a text")).expect("a time");
        let status = |old: &Value| self.run_on(node, "status", &old["name"]);
        let mut sequence = 0;
        for old in self.listed("offline_probes") {
            let before = status(old);
            let age = time(&before["header"]["cluster_time"]).duration_since(time(&old["too_early"]));
            for (age_ms, state) in [
                (age.expect("a past time").as_millis() as u64, "half_open"),
                (0, "closed"),
            ] {
                sequence += 1;
                let request = json!({
                    "client": { "instance": "offline" },
                    "timeout_ms": 9000,
                    "session": { "id": "0f".repeat(16), "sequence": sequence },
                    "items": [{
                        "name": old["name"],
                        "generation": before["circuit"]["generation"],
                        "summary": {},
                        "offline": { "probe_age_ms": age_ms },
                    }],
                });
                self.call(node, "POST", "/v1/client/sync", &request.to_string());
                assert_eq!(status(old)["circuit"]["state"], state, "{}: {old}", self.name);
            }
        }
    }
}
