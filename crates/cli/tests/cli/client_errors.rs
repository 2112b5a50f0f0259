//! A node counts the successes that were responses with a 4xx, and `status` shows them.

use serde_json::{Value, json};

use crate::support::{OneNode, http};

#[test]
fn the_statuses_are_shown_and_wrong_counts_cost_no_outcome() {
    let node = OneNode::start("");
    let report = |name: &str, successes: u64, client_errors: Value| {
        node.run(&["register", name]).expect(0);
        let summary = json!({"successes": successes, "leading_successes": successes});
        let item = json!({"name": {"identifier": name}, "summary": summary, "client_errors": client_errors});
        let body = json!({"items": [item]}).to_string();
        let (status, answer) = http::request(&node.endpoints[0], "POST", "/v1/reports", &body);
        assert_eq!(status, 200, "{answer}");
        let shown = node.run(&["status", name, "--json"]).json_lines().remove(0)["circuit"].take();
        assert_eq!(shown["totals"]["successes"], successes, "{shown}");
        shown["client_errors"].clone()
    };
    let counts = json!({"401": 12, "404": 3});
    assert_eq!(report("pay", 20, counts.clone()), counts);
    let text = node.run(&["status", "pay"]).expect(0).out;
    assert!(
        text.contains("15 of the successes: 12 with 401, 3 with 404"),
        "{text}"
    );

    let wrong = json!({"": 1, "200": 1, "0401": 1, "4xx": 1, "400": 0, "403": u64::MAX, "404": 1, "503": 1});
    assert_eq!(report("wrong", 5, wrong), json!({"403": 5}));
    let many = (400..440).map(|status| (status.to_string(), json!(1)));
    let kept = report("many", 100, Value::Object(many.collect()));
    assert_eq!(kept.as_object().map(serde_json::Map::len), Some(16));
    assert_eq!(report("good", 5, json!({})), json!({}));
    assert!(
        !node
            .run(&["status", "good"])
            .expect(0)
            .out
            .contains("client_errors")
    );
}
