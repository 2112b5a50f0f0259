//! Policies that follow deployments, and the layers that hide them.

use brama_harness::size::size;
use serde_json::{Value, json};

use crate::common::http::{get, send_json};
use crate::common::scrape::Scrape;
use crate::common::{TestCluster, name};

const HOUR_MS: u64 = 3_600_000;

/// The first request of a process. Returns its notes. Without an age, it follows no deployment.
async fn start(
    cluster: &TestCluster,
    node: usize,
    service: &str,
    age_ms: Option<u64>,
    max_attempts: u32,
) -> Value {
    let register = json!({
        "policy": {"max_attempts": max_attempts},
        "follow": age_ms.is_some(),
        "process_age_ms": age_ms.unwrap_or(0),
    });
    let request = json!({
        "client": {"instance": rand::random::<u64>().to_string(), "service": service},
        "circuits": [{"name": {"identifier": "pay"}, "register": register}],
    });
    let answer = send_json(cluster.address(node), "POST", "/v1/client/sync", &request)
        .await
        .json();
    assert_eq!(answer["views"][0]["admit"], "all", "{answer}");
    answer["policy_notes"].clone()
}

async fn max_attempts(cluster: &TestCluster) -> u32 {
    cluster.status(0, &name("pay")).await.policy.unwrap().max_attempts
}

async fn configure(cluster: &TestCluster, path: &str, request: Value) -> Value {
    let response = send_json(cluster.address(0), "PATCH", path, &request).await;
    assert_eq!(response.status, 200, "{}", response.body);
    response.json()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_newest_process_of_one_service_decides_and_the_others_learn_why() {
    const POLICY: &str = "/v1/circuits/pay/policy";
    let cluster = TestCluster::three(&[]).await;
    assert_eq!(start(&cluster, 0, "shop", None, 3).await, json!([]));
    let kept = start(&cluster, 0, "shop", None, 7).await;
    assert_eq!(
        (&kept[0]["kind"], &kept[0]["options"]),
        (&json!("kept"), &json!(["max_attempts"]))
    );
    let text = kept[0]["text"].as_str().unwrap();
    assert!(
        text.contains("max_attempts is 3 (registered), and this program declares 7"),
        "{text}"
    );

    assert_eq!(start(&cluster, 1, "shop", Some(5 * HOUR_MS), 7).await, json!([]));
    assert_eq!(
        start(&cluster, 2, "shop", Some(6 * HOUR_MS), 3).await[0]["kind"],
        "newer_process"
    );
    assert_eq!(
        start(&cluster, 2, "mail", Some(0), 4).await[0]["kind"],
        "other_service"
    );
    assert_eq!(start(&cluster, 2, "shop", Some(0), 0).await[0]["kind"], "refused");
    assert_eq!(max_attempts(&cluster).await, 7);

    configure(&cluster, POLICY, json!({"policy": {"max_attempts": 20}})).await;
    assert_eq!(
        start(&cluster, 0, "shop", Some(4 * HOUR_MS), 3).await[0]["kind"],
        "hidden"
    );
    let hidden =
        configure(&cluster, "/v1/policy", json!({"policy": {"max_attempts": 9}})).await["hidden"].clone();
    assert_eq!(
        (&hidden[0]["circuits"], &hidden[0]["by"]["value"]),
        (&json!(1), &json!("20"))
    );
    let config = get(cluster.address(1), POLICY).await.json();
    let origin = &config["origins"][0];
    let values = [&origin["applies"], &origin["hides"][0], &origin["hides"][1]];
    assert_eq!(
        values.map(|value| format!(
            "{} {}",
            value["value"].as_str().unwrap(),
            value["source"].as_str().unwrap()
        )),
        [
            "20 by hand",
            "3 by the code of \"shop\"",
            "9 by hand for the cluster"
        ]
    );
    configure(
        &cluster,
        POLICY,
        json!({"clear": ["max_attempts"], "release": true}),
    )
    .await;
    assert_eq!(max_attempts(&cluster).await, 3);
    assert_eq!(start(&cluster, 2, "mail", Some(0), 4).await, json!([]));
    assert_eq!(max_attempts(&cluster).await, 4);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollout_with_an_unchanged_policy_has_no_events_and_few_writes() {
    let replicas: u64 = size(60, 150);
    let cluster = TestCluster::three(&[]).await;
    start(&cluster, 0, "shop", Some(1000 * HOUR_MS), 3).await;
    let (revision, began) = (cluster.revision(0).await, tokio::time::Instant::now());
    for replica in 0..replicas {
        let age_ms = (replicas - replica) * HOUR_MS;
        assert_eq!(
            start(&cluster, replica as usize % 3, "shop", Some(age_ms), 3).await,
            json!([])
        );
    }
    assert_eq!(cluster.revision(0).await, revision);
    let scrape = Scrape::of(cluster.address(0)).await;
    let writes = scrape.value(r#"brama_commands_total{command="declare",result="done"}"#);
    assert!(writes <= 18.0 + began.elapsed().as_secs_f64() / 10.0, "{writes}");
    // A change always counts.
    start(&cluster, 1, "shop", Some(0), 7).await;
    assert_eq!(max_attempts(&cluster).await, 7);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_change_of_a_layer_is_in_the_audit_and_only_manual_values_are_cleared() {
    const POLICY: &str = "/v1/circuits/pay/policy";
    let cluster = TestCluster::three(&[]).await;
    start(&cluster, 0, "shop", Some(2 * HOUR_MS), 50).await;
    let pinned = configure(&cluster, POLICY, json!({"policy": {"max_attempts": 50}})).await;
    assert_eq!(pinned["changed"], false);
    let notes = start(&cluster, 1, "shop", Some(HOUR_MS), 40).await;
    assert!(
        notes[0]["text"]
            .as_str()
            .unwrap()
            .contains("--clear-manual max_attempts"),
        "{notes}"
    );
    for _ in 0..2 {
        configure(
            &cluster,
            POLICY,
            json!({"clear": ["max_attempts"], "manual_only": true}),
        )
        .await;
        assert_eq!(max_attempts(&cluster).await, 40);
    }
    let audit = get(cluster.address(0), "/v1/audit").await.json();
    let of_circuit = audit["events"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|event| !event["name"].is_null());
    let changes = of_circuit.map(|event| {
        json!([
            event["layer_change"]["layer"],
            event["policy_change"]["after"]["max_attempts"]
        ])
    });
    assert_eq!(
        changes.collect::<Value>(),
        json!([["hand", null], ["code", null], [null, 40]])
    );
    cluster.stop().await;
}

#[tokio::test]
async fn the_policy_of_the_running_processes_returns_when_a_job_has_ended() {
    let cluster = TestCluster::three(&[]).await;
    let sync = async |node, circuit: Value| {
        let request = json!({"client": {"instance": "web", "service": "shop"}, "circuits": [circuit]});
        send_json(cluster.address(node), "POST", "/v1/client/sync", &request).await
    };
    let register = json!({"policy": {"max_attempts": 50}, "follow": true, "process_age_ms": HOUR_MS});
    sync(1, json!({"name": {"identifier": "pay"}, "register": register})).await;
    start(&cluster, 0, "shop", Some(0), 3).await;
    assert_eq!(max_attempts(&cluster).await, 3);
    let began = tokio::time::Instant::now();
    while max_attempts(&cluster).await != 50 {
        assert!(began.elapsed().as_secs() < 120);
        // This node has not seen the registration.
        sync(2, json!({"name": {"identifier": "pay"}})).await;
        cluster.skip_a_second().await;
    }
    cluster.stop().await;
}

#[tokio::test]
async fn a_frequent_job_loses_its_policy_and_does_not_get_it_back() {
    let cluster = TestCluster::start().await;
    let register = json!({"policy": {"max_attempts": 50}, "follow": true, "process_age_ms": HOUR_MS});
    let circuit = json!({"name": {"identifier": "pay"}, "register": register});
    let web = json!({"client": {"instance": "web", "service": "shop"}, "circuits": [circuit]});
    let began = tokio::time::Instant::now();
    let notes = loop {
        assert!(began.elapsed().as_secs() < 150);
        send_json(cluster.address(0), "POST", "/v1/client/sync", &web).await;
        let notes = start(&cluster, 0, "shop", Some(0), 3).await;
        if max_attempts(&cluster).await == 50 && notes != json!([]) {
            break notes;
        }
        cluster.skip_a_second().await;
    };
    assert!(began.elapsed().as_secs() >= 60);
    assert_eq!(notes[0]["kind"], "newer_process");
    start(&cluster, 0, "shop", Some(0), 3).await;
    assert_eq!(max_attempts(&cluster).await, 50);
    cluster.stop().await;
}

/// A process that has not said whether to follow starts, and calls. Returns the kinds of its notes.
async fn start_by_default(cluster: &TestCluster, node: usize, service: &str, policy: Value) -> Vec<Value> {
    let client = json!({"instance": rand::random::<u64>().to_string(), "service": service});
    let mut register = json!({"follow_by_default": true});
    if !policy.is_null() {
        register["policy"] = policy;
    }
    let first =
        json!({"client": client, "circuits": [{"name": {"identifier": "pay"}, "register": register}]});
    let answer = send_json(cluster.address(node), "POST", "/v1/client/sync", &first).await;
    assert_eq!(answer.status, 200, "{}", answer.body);
    let call = json!({
        "client": client,
        "session": {"id": format!("{:032x}", rand::random::<u128>()), "sequence": 1},
        "items": [{"name": {"identifier": "pay"}, "summary": {"successes": 1, "leading_successes": 1}}],
    });
    let called = send_json(cluster.address(node), "POST", "/v1/client/sync", &call).await;
    assert!(
        called.json()["results"][0]["applied"].is_object(),
        "{}",
        called.body
    );
    let notes = answer.json()["policy_notes"].as_array().unwrap().clone();
    notes.iter().map(|note| note["kind"].clone()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_policy_of_the_only_service_applies_without_an_option() {
    let cluster = TestCluster::three(&[]).await;
    let none = Vec::<Value>::new();
    assert_eq!(start_by_default(&cluster, 0, "shop", Value::Null).await, none);
    assert_eq!(
        start_by_default(&cluster, 1, "shop", json!({"adaptive": true})).await,
        none
    );
    assert!(cluster.status(0, &name("pay")).await.policy.unwrap().adaptive);

    let attempts = |max: u32| json!({"max_attempts": max});
    assert_eq!(
        start_by_default(&cluster, 2, "mail", attempts(9)).await,
        ["other_service"]
    );
    assert_eq!(start_by_default(&cluster, 0, "shop", attempts(7)).await, none);
    // Code without a policy, a program without a service, and one that says no.
    assert_eq!(start_by_default(&cluster, 0, "shop", Value::Null).await, none);
    assert_eq!(start_by_default(&cluster, 0, "", attempts(8)).await, ["kept"]);
    assert_eq!(start(&cluster, 0, "shop", None, 8).await[0]["kind"], "kept");
    assert_eq!(max_attempts(&cluster).await, 7);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_service_takes_a_circuit_that_another_one_calls_unless_it_asks() {
    let cluster = TestCluster::three(&[]).await;
    start(&cluster, 2, "mail", None, 3).await;
    start_by_default(&cluster, 2, "mail", Value::Null).await;
    for node in [0, 2] {
        let notes = start_by_default(&cluster, node, "shop", json!({"max_attempts": 7})).await;
        assert_eq!(notes, ["other_service"]);
    }
    let plain = json!({
        "name": {"identifier": "pay"}, "policy": {"max_attempts": 7}, "if_exists": "keep",
        "default_deployment": {"service": "shop", "instance": "1"},
    });
    let answer = send_json(cluster.address(0), "POST", "/v1/circuits", &plain).await;
    assert_eq!(
        answer.json()["circuit"]["policy"]["max_attempts"],
        3,
        "{}",
        answer.body
    );
    assert_eq!(start(&cluster, 0, "shop", Some(0), 7).await, json!([]));
    assert_eq!(max_attempts(&cluster).await, 7);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deployment_keeps_what_an_operator_has_registered_but_not_its_own_earlier_values() {
    let cluster = TestCluster::start().await;
    let register = async |request: Value| {
        let answer = send_json(cluster.address(0), "POST", "/v1/circuits", &request).await;
        answer.json()["circuit"]["policy"].clone()
    };
    register(json!({"name": {"identifier": "pay"}, "policy": {"max_attempts": 3}})).await;
    let declared = json!({"max_attempts": 7, "adaptive": true});
    assert_eq!(start_by_default(&cluster, 0, "shop", declared).await, ["hidden"]);
    let policy = cluster.status(0, &name("pay")).await.policy.unwrap();
    assert_eq!((policy.max_attempts, policy.adaptive), (3, true));

    // A client of the plain API has the role of an operator here.
    for max in [3, 7] {
        let request = json!({
            "name": {"identifier": "stock"}, "policy": {"max_attempts": max}, "if_exists": "keep",
            "default_deployment": {"service": "shop", "instance": max.to_string()},
        });
        assert_eq!(register(request).await["max_attempts"], max);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_just_restarted_does_not_take_its_silence_for_no_other_callers() {
    let mut cluster = TestCluster::start().await;
    start(&cluster, 0, "mail", None, 3).await;
    start_by_default(&cluster, 0, "mail", Value::Null).await;
    cluster.stop_node(0).await;
    cluster.start_node(0).await;
    cluster.status(0, &name("pay")).await;
    let notes = start_by_default(&cluster, 0, "shop", json!({"max_attempts": 7})).await;
    assert_eq!(notes, ["other_service"]);
    assert_eq!(max_attempts(&cluster).await, 3);
    cluster.stop().await;
}
