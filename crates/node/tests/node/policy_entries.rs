//! Export, diff and apply in JSON.

use brama_harness::size::size;
use brama_proto::v1;
use serde_json::{Map, Value, json};

use crate::common::http::{get, send_json};
use crate::common::scrape::Scrape;
use crate::common::{TestCluster, name, within};

async fn post(cluster: &TestCluster, node: usize, method: &str, request: &Value) -> Value {
    let path = format!("/v1/policies/{method}");
    send_json(cluster.address(node), "POST", &path, request)
        .await
        .json()
}

async fn applied_commands(cluster: &TestCluster) -> f64 {
    cluster.revision(0).await;
    let scrape = Scrape::of(cluster.address(0)).await;
    scrape
        .starting(r#"brama_commands_total{command="apply""#)
        .map(|(_, count)| count)
        .sum()
}

/// Every option, with the most classes and the longest names. In the small size, only the last
/// entry is like that. The others still make a request larger than any other may be.
fn largest_entry(number: usize) -> Value {
    let name = json!({"scope": "s".repeat(255), "identifier": format!("{number:0255}")});
    let classes = (0..16).map(|class| (format!("{class:064}"), json!({"max_attempts": 4_000_000_000_u32})));
    if number < size(999, 0) {
        let rules: Map<_, _> = classes.take(8).collect();
        return json!({"name": name, "policy": {"max_attempts": number + 1, "classes": {"rules": rules}}});
    }
    let services: Vec<_> = (0..16).map(|service| format!("{service:032}")).collect();
    let policy = json!({
        "max_attempts": number + 1, "expiry": {"ms": 30_000}, "expiry_strategy": "progressive",
        "initial_expiry_ms": 1500, "max_expiry_ms": 600_000, "backoff_factor": 1.5, "half_open_max_probes": 2,
        "half_open_successes": 3, "probe_timeout_ms": 5000, "window": {"calls": 100}, "minimum_calls": 10,
        "failure_rate_threshold": 0.333, "failure_count_threshold": 50, "slow_call_duration_ms": 250,
        "slow_call_rate_threshold": 0.07, "slow_as_failure": true, "min_reporters": 2,
        "classes": {"rules": classes.collect::<Map<_, _>>(), "remove": [], "replace": false},
        "half_open_failures": 2,
        "half_open_timeout_ms": 60_000, "half_open_timeout_to": "closed", "ramp_duration_ms": 10_000,
        "ramp_min": 0.2, "expiry_jitter": 0.1, "honor_retry_after": true, "adaptive": false,
        "window_per_client": true, "background_services": {"names": services},
    });
    assert_eq!(
        policy.as_object().unwrap().len(),
        brama_core::policy::spec::OPTIONS.len()
    );
    json!({"name": name, "policy": policy})
}

#[tokio::test(flavor = "multi_thread")]
async fn the_largest_request_is_one_command_and_a_larger_one_is_refused() {
    let cluster = TestCluster::three(&[]).await;
    let apply = |circuits: Vec<Value>| json!({"owner": "shop", "circuits": circuits});
    let small_entry = |number: usize| json!({"name": {"identifier": number.to_string()}});
    let too_many = apply(
        (0..1001)
            .map(size(small_entry as fn(_) -> _, largest_entry))
            .collect(),
    );
    let refused = post(&cluster, 0, "apply", &too_many).await.to_string();
    assert!(
        refused.contains("more than 1000") && refused.contains("split the entries"),
        "{refused}"
    );
    let request = apply((0..1000).map(largest_entry).collect());
    // A busy machine can miss the deadline. A repetition writes nothing if the first has arrived.
    for attempt in 0.. {
        let answer = post(&cluster, attempt % 3, "apply", &request).await;
        if answer["changed"] == false {
            assert_eq!(answer["unchanged"], 1000);
            break;
        }
        assert!(attempt < 10 && answer["status"] != 400, "{}", answer["detail"]);
    }
    assert_eq!(applied_commands(&cluster).await, 1.0);

    // One more circuit makes a second page.
    let policy = v1::Policy {
        max_attempts: Some(2),
        ..Default::default()
    };
    cluster.register(0, &name("first"), policy).await;
    let first = get(cluster.address(0), "/v1/policies").await.json();
    let path = format!(
        "/v1/policies?page_token={}",
        first["next_page_token"].as_str().unwrap()
    );
    let second = get(cluster.address(0), &path).await.json();
    assert_eq!(first["circuits"][0]["name"]["identifier"], "first");
    let mut last = largest_entry(999);
    last["owner"] = "shop".into();
    assert_eq!(
        (&second["circuits"], &second["next_page_token"]),
        (&json!([last]), &json!(""))
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn owners_apply_at_the_same_time_and_an_export_has_no_differences() {
    let cluster = TestCluster::three(&[]).await;
    let entry = |identifier: &str, max: u32| json!({"name": {"identifier": identifier}, "policy": {"max_attempts": max}});
    let owner = async |node: usize, owner: &str| {
        for round in 1..=5 {
            let circuits = [entry(owner, round), entry(&format!("{owner}-{round}"), 1)];
            let answer = post(
                &cluster,
                node,
                "apply",
                &json!({"owner": owner, "circuits": circuits, "prune": true}),
            )
            .await;
            assert_eq!(answer["changed"], true, "{answer}");
        }
    };
    tokio::join!(owner(0, "a"), owner(1, "b"));
    let export = get(cluster.address(2), "/v1/policies").await.json();
    let names = export["circuits"]
        .as_array()
        .unwrap()
        .iter()
        .map(|entry| &entry["name"]["identifier"]);
    assert_eq!(names.collect::<Vec<_>>(), ["a", "a-5", "b", "b-5"]);

    // A refusal names its entry, and nothing enters the log.
    let foreign = json!({"owner": "a", "circuits": [entry("new", 1), entry("b", 1)]});
    let refused = post(&cluster, 0, "apply", &foreign).await.to_string();
    assert!(refused.contains("circuits[1].owner"), "{refused}");
    assert_eq!(applied_commands(&cluster).await, 10.0);

    // The entry applies when its circuit comes, and hides the profile of a file.
    assert_eq!(
        cluster
            .register(0, &name("a"), v1::Policy::default())
            .await
            .policy
            .unwrap()
            .max_attempts,
        5
    );
    let profile = json!({"name": "all", "bindings": [{}], "policy": {"max_attempts": 9}});
    let diff = post(&cluster, 0, "diff", &json!({"owner": "a", "profiles": [profile]})).await;
    assert_eq!(
        (&diff["differs"], &diff["entries"][0]["hidden"][0]["circuits"]),
        (&json!(true), &json!(1))
    );

    let by_hand = json!({"policy": {"max_attempts": 20, "expiry": {"ms": 1000}}});
    for (method, path) in [
        ("PATCH", "/v1/circuits/a/policy"),
        ("PATCH", "/v1/policy"),
        ("PUT", "/v1/profiles/mine"),
    ] {
        assert_eq!(
            send_json(cluster.address(0), method, path, &by_hand).await.status,
            200
        );
    }
    let export = get(cluster.address(2), "/v1/policies").await.json();
    assert_eq!(export["hidden"][0]["hidden"][0]["by"]["value"], "20");
    let (circuits, profiles, defaults) = (&export["circuits"], &export["profiles"], &export["defaults"]);
    let request = json!({"owner": "c", "circuits": circuits, "profiles": profiles, "defaults": defaults, "prune": true});
    let diff = post(&cluster, 1, "diff", &request).await;
    assert_eq!(diff["differs"], false, "{diff}");

    let has_entry = |event: &Value| {
        event["type"] == "entry_changed"
            && event["subtype"] == "entry_changed"
            && event["layer_change"]["owner"] == "b"
    };
    within("the audit has the entries", async {
        while !get(cluster.address(0), "/v1/audit").await.json()["events"]
            .as_array()
            .unwrap()
            .iter()
            .any(has_entry)
        {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    })
    .await;
    cluster.stop().await;
}
