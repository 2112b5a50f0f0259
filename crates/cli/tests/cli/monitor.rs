//! Incidents, traffic, clients, metrics by circuit and webhooks, with real processes.

mod many_circuits;
mod problems;
mod receiver;
mod replicas;
mod webhook_deliveries;
mod webhook_proxy;
mod webhooks;

use crate::support::{OneNode, eventually, http, run, three_nodes};
use brama_harness::processes::Cluster;
use serde_json::{Value, json};

#[track_caller]
fn get(endpoint: &str, path: &str) -> Value {
    let (status, body) = http::request(endpoint, "GET", path, "");
    assert_eq!(status, 200, "{path}: {body}");
    serde_json::from_str(&body).unwrap()
}

/// Reports as the replica with this number. The request is repeated while there is no leader.
fn sync(endpoint: &str, (service, replica): (&str, u8), sequence: u64, circuit: &str, outcomes: &[&str]) {
    let request = json!({
        "client": {
            "instance": replica.to_string(),
            "service": service,
            "host": format!("host-{replica}"),
            "version": "test/1",
            "dropped_outcomes": replica,
        },
        "session": {"id": format!("{replica:032x}"), "sequence": sequence},
        "items": [{"name": {"identifier": circuit}, "outcomes": outcomes, "reason": "timeout"}],
    });
    eventually(|| {
        (http::request(endpoint, "POST", "/v1/client/sync", &request.to_string()).0 == 200).then_some(())
    });
}

#[test]
fn incidents_are_in_the_status_the_history_and_the_metrics() {
    let node = OneNode::start("");
    let run = |args: &[&str]| run(&node.endpoints, args);
    let odd = r#"z"} 1 \n <b>"#;
    for circuit in ["a", "b", odd] {
        run(&["register", circuit, "--max-attempts", "2", "--expiry", "1ms"]);
    }
    run(&["open", "b", "--reason", "drill"]);
    run(&["close", "b"]);
    run(&["report", odd, "--failure", "2", "--reason", "refused"]);
    let status = || run(&["status", odd, "--json"]).json()["circuit"].take();
    let started_at = status()["incident"]["started_at"].take();
    eventually(|| (status()["state"] == "half_open").then_some(()));
    run(&["report", odd, "--failure", "1", "--rejected", "40"]);
    assert_eq!(status()["incident"]["started_at"], started_at);
    let text = run(&["status", odd]).out;
    assert!(
        text.contains(r#"2 failures in a row, "refused"; 3 failed, 40 rejected"#),
        "{text}"
    );

    let listed = |args: &[&str]| {
        let lines = run(&[&["incidents", "--since", "7d", "--json"], args].concat()).json_lines();
        let row = |line: &Value| {
            json!([
                line["name"]["identifier"],
                line["incident"]["rule"],
                line["incident"]["ended_at"].is_string()
            ])
        };
        lines.iter().map(row).collect::<Value>()
    };
    eventually(|| {
        (listed(&[]) == json!([["b", "manual", true], [odd, "max_attempts", false]])).then_some(())
    });
    assert_eq!(listed(&["b"]), json!([["b", "manual", true]]));
    assert_eq!(listed(&["--scope", "shop"]), json!([]));
    assert!(run(&["incidents"]).out.contains(r#"opened manually, "drill""#));

    let scrape = |query: &str| {
        http::request(
            &node.endpoints[0],
            "GET",
            &format!("/metrics/circuits{query}"),
            "",
        )
    };
    let labels = r#"{scope="",circuit="z\"} 1 \\n <b>""#;
    let rejected = format!("brama_circuit_calls_total{labels},outcome=\"rejected\"}} 40\n");
    let page = eventually(|| Some(scrape("?limit=1").1).filter(|page| page.contains(&rejected)));
    for line in [
        format!("brama_circuit_state{labels},state=\"closed\"}} 0\n"),
        format!("brama_circuit_incident_start_timestamp_seconds{labels}}} 1"),
        "brama_circuit_metrics_omitted 2\n".to_owned(),
    ] {
        assert!(page.contains(&line), "{line} in {page}");
    }
    assert!(
        scrape("")
            .1
            .contains(r#"brama_circuit_state{scope="",circuit="a",state="closed"} 1"#)
    );
    assert_eq!(
        ["?limit=0", "?limit=10001", "?limt=1"].map(|query| scrape(query).0),
        [400; 3]
    );

    run(&["unregister", odd]);
    eventually(|| (listed(&[odd]) == json!([[odd, "max_attempts", true]])).then_some(()));
}

#[test]
fn every_node_names_the_failing_replica_also_without_a_majority() {
    let cluster = Cluster::start(&three_nodes(""));
    let nodes = cluster.endpoints();
    run(
        &nodes,
        &[
            "register",
            "db",
            "--max-attempts",
            "3",
            "--min-reporters",
            "2",
            "--expiry",
            "1h",
        ],
    );
    run(&nodes, &["register", "mail"]);
    sync(&nodes[0], ("shop", 1), 1, "db", &["success"; 6]);
    sync(&nodes[1], ("shop", 1), 2, "mail", &["success"; 2]);
    sync(&nodes[2], ("billing", 2), 1, "db", &["success"; 6]);
    sync(&nodes[1], ("shop", 3), 1, "db", &["failure"; 2]);
    sync(&nodes[2], ("shop", 3), 2, "db", &["failure"; 2]);

    let rows = |list: &Value, fields: &[&str]| -> Value {
        let row = |entry: &Value| {
            fields
                .iter()
                .map(|field| entry.pointer(field).cloned())
                .collect::<Value>()
        };
        list.as_array().unwrap().iter().map(row).collect()
    };
    let expect = |node: &str, path: &str, list: &str, fields: &[&str], expected: Value| {
        println!("waiting for {path} to have {expected}");
        eventually(|| (rows(&get(node, path)[list], fields) == expected).then_some(()));
    };
    let fields = ["/name/identifier", "/calls", "/failures"];
    expect(
        &nodes[0],
        "/v1/traffic",
        "circuits",
        &fields,
        json!([["db", 16, 4], ["mail", 2, 0]]),
    );
    assert!(run(&nodes[..1], &["list"]).out.contains(", 25% failed"));
    for node in &nodes {
        let fields = [
            "/host",
            "/service",
            "/version",
            "/address",
            "/dropped_outcomes",
            "/recent/calls",
        ];
        let clients = json!([
            ["host-3", "shop", "test/1", "127.0.0.1", 3, 4],
            ["host-2", "billing", "test/1", "127.0.0.1", 2, 6],
            ["host-1", "shop", "test/1", "127.0.0.1", 1, 8],
        ]);
        expect(node, "/v1/clients", "clients", &fields, clients);
        let fields = ["/host", "/suspect", "/total_failures", "/last_reason"];
        expect(
            node,
            "/v1/circuits/db/callers",
            "failing",
            &fields,
            json!([["host-3", true, 4, "timeout"]]),
        );
        let fields = ["/service", "/replicas", "/failing_replicas"];
        expect(
            node,
            "/v1/circuits/db/callers",
            "services",
            &fields,
            json!([["billing", 1, 0], ["shop", 2, 1]]),
        );
        let fields = ["/name/identifier", "/state", "/replicas"];
        expect(
            node,
            "/v1/dependencies?service=shop",
            "dependencies",
            &fields,
            json!([["db", "closed", 2], ["mail", "closed", 1]]),
        );
    }
    let suspension = [
        "events",
        "--from",
        "oldest",
        "--event",
        "reporter_suspect",
        "--count",
        "1",
    ];
    for (args, text) in [
        (
            &["status", "db"][..],
            "host-3 (shop, suspended); 3 replicas connected",
        ),
        (&["clients", "--circuit", "db"], "host-3 (suspended)"),
        (&["clients", "--service", "shop"], "mail"),
        (&suspension, "one client: host-3 (shop), suspended"),
    ] {
        println!("waiting for {args:?} to say {text}");
        eventually(|| run(&nodes, args).out.contains(text).then_some(()));
    }

    sync(&nodes[0], ("shop", 1), 3, "mail", &["success"]);
    cluster.kill_node(1);
    cluster.kill_node(2);
    let alone = run(&nodes[..1], &["clients"]);
    assert!(
        alone.out.contains("host-1") && !alone.out.contains("host-3"),
        "{alone:?}"
    );
    assert!(alone.err.contains("node 3 does not answer"), "{alone:?}");
    // No node that runs knows that host, but the event does.
    assert!(
        run(&nodes[..1], &suspension)
            .out
            .contains("one client: host-3 (shop), suspended")
    );
    let traffic = get(
        &nodes[0],
        "/v1/circuits/db/traffic?with_series=true&with_status=true",
    );
    let failures = traffic["circuits"][0]["series"]["failures"].as_array().unwrap();
    assert_eq!(failures.iter().flat_map(Value::as_u64).sum::<u64>(), 4);
    assert_eq!(traffic["circuits"][0]["status"]["state"], "closed");
}

#[test]
fn the_leader_logs_and_counts_the_reasons_of_its_decisions() {
    let node = OneNode::start("");
    let endpoint = &node.endpoints[0];
    run(&node.endpoints, &["register", "db", "--adaptive"]);
    sync(endpoint, ("shop", 1), 1, "db", &["success"; 6]);
    sync(endpoint, ("shop", 2), 1, "db", &["failure"; 5]);
    let log = node
        .process
        .wait_for_log(0, "the controller decides by sick_client: figure=5 threshold=5");
    assert!(
        log.contains(&format!(r#"circuit="db" session="{:032x}""#, 2)),
        "{log}"
    );
    let (_, metrics) = http::request(endpoint, "GET", "/metrics", "");
    assert!(
        metrics.contains(r#"brama_controller_decisions_total{rule="sick_client"} 1"#),
        "{metrics}"
    );
}

#[test]
fn the_traffic_of_one_circuit_is_current_and_costs_the_others_no_call() {
    let node = OneNode::start("");
    let endpoint = &node.endpoints[0];
    let calls = |path: &str| -> Vec<u64> {
        let traffic = get(endpoint, path);
        let circuits = traffic["circuits"].as_array().unwrap().iter();
        let of = |circuit: &Value| {
            let steps = circuit["series"]["calls"].as_array().unwrap();
            steps.iter().flat_map(Value::as_u64).sum()
        };
        circuits.map(of).collect()
    };
    for circuit in ["a", "b", "idle"] {
        run(&node.endpoints, &["register", circuit]);
    }
    for round in 1..=3 {
        sync(endpoint, ("shop", 1), round, "a", &["success"; 2]);
        sync(endpoint, ("shop", 2), round, "b", &["success"]);
        assert_eq!(calls("/v1/circuits/a/traffic?with_series=true"), [2 * round]);
        assert!(calls("/v1/circuits/idle/traffic?with_series=true").is_empty());
        assert_eq!(calls("/v1/traffic?with_series=true"), [2 * round, round]);
    }
}
