//! What the data of 0.14.0 adds, beyond the fields that requests show: class rules that merge, and
//! the service that owns a policy. The test lets them take effect.

use serde_json::{Value, json};

use crate::released_data::Cluster;
use crate::released_data::format_8::check_on_slow_clocks;

#[test]
fn shedding_suspensions_and_backlogs_of_0_14_0_continue() {
    check_on_slow_clocks("format-14.tar.zst");
}

impl Cluster {
    /// Class rules still merge with those of lower layers. This changes the cluster.
    pub(crate) fn check_class_rules(&self, node: u64) {
        for old in self.listed("class_rules") {
            let classes = || -> Value {
                let policy = self.policy_of(node, old);
                let rules = policy["classes"].as_object().into_iter().flatten();
                rules.map(|(class, _)| class.as_str()).collect()
            };
            assert_eq!(classes(), old["classes"], "{}: {old}", self.name);
            let [identifier, scope] = ["identifier", "scope"].map(|part| old["name"][part].as_str().unwrap());
            let clear = [
                "configure",
                identifier,
                "--scope",
                scope,
                "--clear-manual",
                "classes",
            ];
            self.run(node, &clear);
            assert_eq!(classes(), old["without_hand"], "{}: {old}", self.name);
        }
    }

    /// Only the services that could replace a policy before still can. This changes the cluster.
    pub(crate) fn check_owners(&self, node: u64) {
        for old in self.listed("owners") {
            for step in old["steps"].as_array().expect("steps") {
                let [service, claim, declared, applied] = [0, 1, 2, 3].map(|i| &step[i]);
                let mut register = json!({ "policy": { "max_attempts": declared }, "process_age_ms": 0 });
                register[claim.as_str().expect("a field")] = true.into();
                let request = json!({
                    "client": { "instance": format!("release-{declared}"), "service": service },
                    "timeout_ms": 9000,
                    "circuits": [{ "name": old["name"], "register": register }],
                });
                self.call(node, "POST", "/v1/client/sync", &request.to_string());
                let policy = self.policy_of(node, old);
                assert_eq!(
                    &policy["max_attempts"], applied,
                    "{}: {old} after {step}",
                    self.name
                );
            }
        }
    }

    fn policy_of(&self, node: u64, old: &Value) -> Value {
        self.run_on(node, "status", &old["name"])["circuit"]["policy"].take()
    }
}
