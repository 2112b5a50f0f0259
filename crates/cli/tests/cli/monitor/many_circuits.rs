//! The conditions of more busy circuits than a node follows.

use serde_json::{Value, json};

use super::get;
use crate::support::{OneNode, eventually, http, run};

#[test]
fn a_condition_says_that_it_is_incomplete() {
    let node = OneNode::start("");
    let endpoint = &node.endpoints[0];
    let report = |numbers: std::ops::Range<u32>, outcomes: &[&str]| {
        let names = || {
            numbers
                .clone()
                .map(|number| json!({"identifier": number.to_string()}))
        };
        let request = json!({
            "circuits": names().map(|name| json!({"name": name, "register": {}})).collect::<Value>(),
            "items": names().map(|name| json!({"name": name, "outcomes": outcomes})).collect::<Value>(),
            "timeout_ms": 30_000,
        });
        let (status, body) = http::request(endpoint, "POST", "/v1/client/sync", &request.to_string());
        assert_eq!(status, 200, "{body}");
    };
    let becomes = |number: u32, outcomes: &[&str], condition: &str, is_incomplete: bool| {
        eventually(|| {
            report(number..number + 1, outcomes);
            let circuit = get(endpoint, &format!("/v1/circuits/{number}"))["circuit"].take();
            (circuit["condition"] == condition && circuit["condition_incomplete"] == is_incomplete)
                .then_some(())
        });
    };
    let fill = |thousands: std::ops::Range<u32>, outcome: &str| {
        for first in thousands.map(|thousand| thousand * 1000) {
            eventually(|| {
                report(first..first + 1000, &[outcome]);
                (get(endpoint, "/v1/traffic?limit=1")["total"].as_u64() >= Some(u64::from(first) + 1000))
                    .then_some(())
            });
        }
    };
    fill(0..10, "success");
    becomes(20_000, &["success"], "healthy", true);
    becomes(0, &["success"], "healthy", false);
    becomes(20_001, &["slow"], "failing", false);

    fill(10..12, "failure");
    let mut outcomes = ["success"; 500];
    outcomes[0] = "failure";
    becomes(20_002, &outcomes, "healthy", true);
    assert!(
        run(&node.endpoints, &["status", "20002"])
            .out
            .contains("condition_incomplete")
    );
    assert!(
        http::request(endpoint, "GET", "/metrics", "")
            .1
            .contains("brama_conditions_incomplete 1")
    );
}
