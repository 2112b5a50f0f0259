//! What `Sync` says about entries that it cannot read, and about a full table of sessions.

use brama_proto::v1;
use serde_json::{Value, json};

use crate::common::http::{get, send_json};
use crate::common::{TestCluster, name};

async fn sync(cluster: &TestCluster, request: Value) -> Value {
    let response = send_json(cluster.address(0), "POST", "/v1/client/sync", &request).await;
    assert_eq!(response.status, 200, "{}", response.json());
    response.json()
}

fn begins(text: &Value, start: &str) -> bool {
    text.as_str().is_some_and(|text| text.starts_with(start))
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_name_their_entry_and_field() {
    let cluster = TestCluster::start().await;
    cluster.register(0, &name("old"), v1::Policy::default()).await;
    let wanted =
        |name: &str, policy: Value| json!({"name": {"identifier": name}, "register": {"policy": policy}});
    let old = json!({"identifier": "old"});
    let request = json!({
        "circuits": [
            wanted("good", json!({})),
            wanted("a", json!({"expiry": 30000})),
            wanted("b", json!({"max_attempts": "2"})),
            {"name": "c"},
            7,
            wanted("old", json!({"max_attempts": "2"})),
        ],
        "items": [
            {"name": old, "outcomes": ["failure"]},
            {"name": old, "outcomes": ["failure"], "generation": "1"},
            {"name": {"identifier": ""}, "outcomes": ["failure"]},
        ],
        "acquire": [{"name": old, "permit_id": 5}],
    });
    let answer = sync(&cluster, request).await;
    let views = answer["views"].as_array().unwrap();
    let refused = [
        (json!("a"), "circuits[1].register.policy.expiry must"),
        (json!("b"), "circuits[2].register.policy.max_attempts must"),
        (Value::Null, "circuits[3].name must"),
        (Value::Null, "circuits[4] must"),
    ];
    for (view, (name, message)) in views.iter().zip(&refused) {
        assert_eq!(view["name"]["identifier"], *name, "{view}");
        assert!(begins(&view["error"]["message"], message), "{view}");
    }
    // An existing circuit needs no registration, so its client still gets the view.
    let admits: Vec<_> = views[refused.len()..].iter().map(|view| &view["admit"]).collect();
    assert_eq!(admits, ["all", "all"], "{answer}");
    assert!(
        answer["warning"]
            .as_str()
            .unwrap()
            .contains("circuits[5].register.policy.max_attempts")
    );

    let results = &answer["results"];
    assert!(
        begins(&results[1]["error"]["message"], "items[1].generation must"),
        "{results}"
    );
    assert!(
        begins(&results[2]["error"]["message"], "items[2].name.identifier"),
        "{results}"
    );
    let permit = &answer["permits"][0];
    assert!(
        begins(&permit["error"]["message"], "acquire[0].permit_id must"),
        "{permit}"
    );
    let status = get(cluster.address(0), "/v1/circuits/old").await.json();
    assert_eq!(status["circuit"]["totals"]["failures"], 1, "{status}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_option_gets_a_warning() {
    let cluster = TestCluster::start().await;
    let request = |policy| json!({"circuits": [{"name": {"identifier": "a"}, "register": {"policy": policy}, "later": 1}]});
    let answer = sync(
        &cluster,
        request(json!({"maxAttempts": 2, "x\n": 1, "unset": null})),
    )
    .await;
    assert_eq!(answer["views"][0]["admit"], "all");
    assert_eq!(
        answer["warning"],
        "ignored in a registration: circuits[0].register.policy.maxAttempts is an unknown option; \
         circuits[0].register.policy.x\u{fffd} is an unknown option"
    );
    let answer = sync(&cluster, request(json!({"max_attempts": 2}))).await;
    assert_eq!(
        answer.get("warning"),
        None,
        "other unknown fields are those of newer clients"
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_sessions_open_and_close_a_circuit_when_the_table_is_full() {
    let cluster = TestCluster::start_with(&[("limits.max_sessions", "1")]).await;
    let policy = v1::Policy {
        max_attempts: Some(2),
        ..Default::default()
    };
    cluster.register(0, &name("a"), policy).await;
    let a = json!({"identifier": "a"});
    let report = async |id: u8, sequence: u8, mut item: Value| {
        item["name"] = a.clone();
        let session = json!({"id": format!("{id:032x}"), "sequence": sequence});
        sync(
            &cluster,
            json!({"session": session, "items": [item], "circuits": [{"name": a}]}),
        )
        .await
    };
    let stored = report(1, 1, json!({"outcomes": ["ignored"]})).await;
    assert_eq!(stored.get("warning"), None);
    for (sequence, admit) in [(1, "all"), (2, "none")] {
        let answer = report(2, sequence, json!({"outcomes": ["failure"]})).await;
        assert_eq!(
            answer["results"][0]["applied"]["state"] == "open",
            admit == "none",
            "{answer}"
        );
        assert!(answer["warning"].as_str().unwrap().contains("at least once"));
    }

    let expiry = json!({"expiry": {"ms": 1}});
    send_json(cluster.address(0), "POST", "/v1/circuits/a/open", &expiry).await;
    let permit = "07".repeat(16);
    let acquire = json!({"acquire": [{"name": a, "permit_id": permit}]});
    crate::common::within("a permit", async {
        while sync(&cluster, acquire.clone()).await["permits"][0]["answer"]["admitted"] != true {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    })
    .await;
    let probed = report(3, 1, json!({"outcomes": ["success"], "permit_id": permit})).await;
    assert_eq!(probed["results"][0]["applied"]["state"], "closed", "{probed}");

    let repeated = report(1, 1, json!({"outcomes": ["ignored"]})).await;
    assert_eq!(
        (&repeated["results"], repeated.get("warning")),
        (&stored["results"], None)
    );
    let status = get(cluster.address(0), "/v1/circuits/a").await.json();
    assert_eq!(status["circuit"]["totals"]["ignored"], 1, "{status}");
    let metrics = get(cluster.address(0), "/metrics").await.body;
    assert!(metrics.contains("brama_session_overflows_total 3"));
    cluster.stop().await;
}
