//! Which clients a node counts, and how often it lets them report.

use super::*;

/// The batch with this sequence of a client without a stream.
fn batch(client: usize, sequence: u64, item: Value) -> Value {
    json!({
        "client": {"instance": client.to_string()},
        "session": {"id": format!("{:032x}", client + 1), "sequence": sequence},
        "circuits": [{"name": item["name"]}],
        "items": [item],
        "can_wait": true,
    })
}

fn sampled_successes(circuit: &str, count: u64) -> Value {
    let summary = json!({"successes": count, "leading_successes": count});
    json!({"name": {"identifier": circuit}, "summary": summary, "consecutive": summary})
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_without_a_stream_get_a_pace_and_a_share_for_each_circuit() {
    let cluster = TestCluster::start().await;
    for circuit in ["busy", "quiet"] {
        cluster.register(0, &name(circuit), v1::Policy::default()).await;
    }
    let report_all = async |sequence| {
        let batches: Vec<_> = (0..12)
            .map(|client| batch(client, sequence, sampled_successes("busy", 100)))
            .collect();
        join_all(batches.iter().map(|batch| sync(&cluster, 0, batch))).await
    };
    // Processes that end after one batch slow nobody down.
    for answer in report_all(1).await {
        assert_eq!(answer["pace"]["report_ms"], 0);
    }
    within("a lower share", async {
        for sequence in 2.. {
            let answer = report_all(sequence).await.remove(0);
            let share = answer["views"][0]["report"]["share"].as_f64().unwrap();
            if share < 0.1 && answer["pace"]["report_ms"].as_u64() >= Some(240) {
                break;
            }
        }
    })
    .await;
    let answer = sync(&cluster, 0, &batch(20, 1, sampled_successes("quiet", 1))).await;
    assert_eq!(answer["views"][0]["report"]["share"], 1.0, "{answer}");
    assert_eq!(answer["pace"]["max_share"], 1.0);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_counts_clients_with_circuits_and_not_streams() {
    let cluster = TestCluster::start().await;
    cluster.register(0, &name("a"), v1::Policy::default()).await;
    let mut client = connect(&cluster, 0).await;
    let mut streams = Vec::new();
    for number in 0..30 {
        for request in [
            request_of(&number.to_string(), []),
            request_of("one", [name("a")]),
        ] {
            streams.push(client.watch(request).await.unwrap().into_inner());
        }
    }
    let first = next(streams.last_mut().unwrap()).await.unwrap();
    let pace = first.pace.unwrap();
    assert_eq!((pace.report_ms, pace.spread_ms), (0, 0));
    assert_eq!(first.views[0].report.unwrap().share, None);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_window_of_calls_needs_frequent_reports_only_while_calls_fail() {
    let cluster = TestCluster::start().await;
    let policy = json!({"max_attempts": u32::MAX, "failure_rate_threshold": 0.5, "window": {"calls": 100}});
    let register = json!({"circuits": [{"name": {"identifier": "a"}, "register": {"policy": policy}}]});
    let synced = sync(&cluster, 0, &register).await;
    assert_eq!(synced["views"][0]["report"]["every_calls"], 0, "{synced}");
    let mut stream = watch(&cluster, 0).await;
    let mut reporting = async || {
        let view = view(&mut stream).await;
        let report = view.report.unwrap();
        (report.every_calls, report.every_ms, view.hold_after)
    };
    assert_eq!(reporting().await, (0, 1000, 10));

    let held = json!({"name": {"identifier": "a"}, "outcomes": vec!["failure"; 10], "sample": {}});
    let synced = sync(&cluster, 0, &batch(0, 1, held)).await;
    assert_eq!(synced["views"][0]["report"]["every_calls"], 10, "{synced}");
    assert_eq!(reporting().await, (10, 0, 0));

    let recovered = json!({"name": {"identifier": "a"}, "outcomes": vec!["success"; 100]});
    sync(&cluster, 0, &batch(0, 2, recovered)).await;
    while reporting().await != (0, 1000, 10) {}
    cluster.stop().await;
}
