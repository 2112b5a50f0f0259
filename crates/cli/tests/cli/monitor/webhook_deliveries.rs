//! Webhooks in a large outage, with receivers that refuse, and after a restore.

use std::collections::BTreeSet;
use std::time::Duration;

use brama_harness::processes::Cluster;
use brama_harness::size::size;
use serde_json::{Value, json};

use crate::monitor::receiver::{Behaviour, Receiver, status};
use crate::support::{eventually, http, one_node, run, three_nodes_with_elections, try_run};

const ROUTING_KEY: &str = "0123456789abcdef0123456789secret";

fn open(nodes: &[String], circuit: &str) {
    run(
        nodes,
        &["register", circuit, "--expiry", "never", "--if-exists", "keep"],
    );
    run(nodes, &["open", circuit]);
}

fn listed(nodes: &[String], name: &str) -> Value {
    let list = run(nodes, &["webhook", "list", "--json"]).json();
    let mut webhooks = list["webhooks"].as_array().unwrap().iter();
    webhooks.find(|webhook| webhook["name"] == name).unwrap().clone()
}

/// Waits until a webhook has delivered everything, for as long as its receiver gets requests.
fn drain(nodes: &[String], name: &str, receiver: &Receiver) {
    let mut requests = 0;
    while listed(nodes, name)["backlog"] != 0 {
        let before = requests;
        requests = eventually(|| {
            let now = receiver.received().len();
            (now > before || listed(nodes, name)["backlog"] == 0).then_some(now)
        });
        std::thread::sleep(Duration::from_millis(200));
    }
}

fn changes(receiver: &Receiver) -> Vec<Value> {
    let messages = receiver.accepted();
    let changes = messages
        .iter()
        .flat_map(|message| message["data"]["changes"].as_array().unwrap());
    changes.cloned().collect()
}

/// The identifiers of the open incidents, as docs/operate/alerts.md keeps them.
fn open_incidents(receiver: &Receiver) -> Vec<String> {
    let mut open = BTreeSet::new();
    for message in receiver.accepted() {
        assert_eq!(message["type"], "brama.changes");
        if !message["data"]["notice"].is_null() {
            open.clear();
        }
        for change in message["data"]["changes"].as_array().unwrap() {
            let name = change["name"]["identifier"].as_str().unwrap().to_owned();
            match change["type"] == "incident_started" {
                true => open.insert(name),
                false => open.remove(&name),
            };
        }
    }
    open.into_iter().collect()
}

/// The sources of the alerts that PagerDuty would have open.
fn open_alerts(receiver: &Receiver) -> Vec<Value> {
    let mut open: Vec<Value> = Vec::new();
    for event in receiver.accepted() {
        assert_eq!(event["routing_key"], ROUTING_KEY);
        open.retain(|trigger| trigger["dedup_key"] != event["dedup_key"]);
        match event["event_action"].as_str().unwrap() {
            "trigger" => open.push(event),
            action => assert_eq!(action, "resolve"),
        }
    }
    let mut sources: Vec<_> = open
        .iter()
        .map(|event| event["payload"]["source"].clone())
        .collect();
    sources.sort_by_key(Value::to_string);
    sources
}

fn add_pagerduty(nodes: &[String], receiver: &Receiver, more: &[&str]) {
    let url = receiver.url();
    let args = [
        "webhook",
        "add",
        "pager",
        &url,
        "--format",
        "pagerduty",
        "--routing-key",
        ROUTING_KEY,
    ];
    run(nodes, &[&args, more].concat());
}

#[test]
fn thousands_of_openings_reach_a_receiver_that_accepts_20_kb() {
    let cluster = Cluster::start(&one_node(""));
    let nodes = cluster.endpoints();
    // A message has at most 1,000 changes.
    let batches = size(2, 10);
    for batch in 0..batches {
        let register = json!({"policy": {"expiry_ms": 3_600_000}});
        let circuit = |number| json!({"name": {"scope": "s", "identifier": format!("{batch}-{number}")}, "register": register});
        let request = json!({"circuits": (0..500).map(circuit).collect::<Vec<_>>(), "timeout_ms": 25_000});
        let send = || http::request(&nodes[0], "POST", "/v1/client/sync", &request.to_string());
        eventually(|| (send().0 == 200).then_some(()));
    }
    let (receiver, chat) = (
        Receiver::start(Behaviour::Limit(20_000)),
        Receiver::start(status("200 OK")),
    );
    run(&nodes, &["webhook", "add", "w", &receiver.url()]);
    run(
        &nodes,
        &["webhook", "add", "chat", &chat.url(), "--format", "slack"],
    );
    run(&nodes, &["open", "--select", "scope=s"]);
    // So the chat gets at least two messages.
    chat.wait_for(|_| true);
    open(&nodes, "next");
    drain(&nodes, "w", &receiver);
    assert_eq!(
        (open_incidents(&receiver).len(), changes(&receiver).len()),
        (batches * 500 + 1, batches * 500 + 1)
    );
    assert!(receiver.received().iter().all(|request| request.is_accepted));

    drain(&nodes, "chat", &chat);
    let messages = chat.received();
    assert!(messages.iter().all(|message| message.body.len() < 20_000));
    let pauses = messages.windows(2).map(|pair| pair[1].at - pair[0].at);
    assert!(pauses.min().unwrap() >= Duration::from_secs(1));
}

#[test]
fn a_message_is_split_after_413_and_a_single_change_becomes_a_gap() {
    let cluster = Cluster::start(&one_node(
        "[webhooks]\ndashboard_url = \"https://example.com/brama/\"\n",
    ));
    let nodes = cluster.endpoints();
    let receiver = Receiver::start(Behaviour::Limit(2000));
    run(&nodes, &["webhook", "add", "w", &receiver.url()]);
    run(&nodes, &["webhook", "pause", "w"]);
    let notes = format!("notes={}", "n".repeat(1000));
    run(
        &nodes,
        &[
            "register",
            "large",
            "--metadata",
            &notes,
            "--metadata",
            "team=pay",
        ],
    );
    open(&nodes, "a &b");
    run(&nodes, &["open", "large", "--reason", &"r".repeat(1000)]);
    for circuit in ["c", "d", "e"] {
        open(&nodes, circuit);
    }
    run(&nodes, &["webhook", "resume", "w"]);
    drain(&nodes, "w", &receiver);
    let changes = changes(&receiver);
    let names: Vec<_> = changes
        .iter()
        .map(|change| &change["name"]["identifier"])
        .collect();
    assert_eq!(names, ["a &b", "large", "c", "d", "e"]);
    assert_eq!(
        changes[0]["link"],
        "https://example.com/brama/circuit?identifier=a+%26b"
    );
    assert_eq!(
        (&changes[1]["shortened"], &changes[1]["metadata"]),
        (&json!(true), &json!({"team": "pay"}))
    );

    receiver.set(Behaviour::Refuse("413 Too Large", "never"));
    open(&nodes, "never");
    open(&nodes, "later");
    drain(&nodes, "w", &receiver);
    assert_eq!(
        open_incidents(&receiver),
        ["a &b", "c", "d", "e", "large", "later"]
    );
    let messages = receiver.accepted();
    let gaps: Vec<_> = messages
        .iter()
        .filter_map(|message| message["data"]["gap"]["missed"].as_u64())
        .collect();
    assert_eq!((gaps, &listed(&nodes, "w")["missed"]), (vec![1, 1], &json!(2)));
}

#[test]
fn retry_after_is_heeded_and_410_pauses_the_webhook() {
    let cluster = Cluster::start(&one_node(""));
    let nodes = cluster.endpoints();
    let receiver = Receiver::start(status("503 Busy\r\nRetry-After: 2"));
    run(&nodes, &["webhook", "add", "w", &receiver.url()]);
    open(&nodes, "a");
    let first = receiver.wait_for(|_| true);
    receiver.set(status("410 Gone"));
    let paused = eventually(|| Some(listed(&nodes, "w")).filter(|webhook| webhook["paused"] == true));
    assert!(receiver.received()[1].at - first.at >= Duration::from_secs(2));
    assert!(paused["problem"].as_str().unwrap().contains("410"));
    assert!(run(&nodes, &["webhook", "list"]).out.contains("410"));
    // The node records the pause after it has taken effect.
    let is_pause = |line: &str| line.contains("pause the webhook w") && line.contains("410");
    eventually(|| run(&nodes, &["audit"]).out.lines().any(is_pause).then_some(()));

    receiver.set(status("200 OK"));
    run(&nodes, &["webhook", "resume", "w"]);
    eventually(|| (open_incidents(&receiver) == ["a"]).then_some(()));
}

#[test]
fn pagerduty_gets_long_incidents_and_no_refused_event_twice() {
    let cluster = Cluster::start(&one_node("[log]\nlevel = \"debug\"\n"));
    let nodes = cluster.endpoints();
    let receiver = Receiver::start(Behaviour::Refuse("400 Bad Request", "invalid"));
    add_pagerduty(
        &nodes,
        &receiver,
        &["--min-duration", "500ms", "--resolve-after", "0s"],
    );
    run(&nodes, &["webhook", "test", "pager"]);
    assert_eq!((receiver.accepted().len(), open_alerts(&receiver).len()), (2, 0));

    open(&nodes, "invalid");
    let failing = eventually(|| Some(listed(&nodes, "pager")).filter(|webhook| webhook["missed"] == 1));
    assert!(failing["problem"].as_str().unwrap().contains("400"));
    let long = "é".repeat(127);
    run(
        &nodes,
        &["register", &long, "--scope", &long, "--expiry", "never"],
    );
    run(&nodes, &["mode", &long, "--scope", &long, "metrics_only"]);
    run(
        &nodes,
        &["open", &long, "--scope", &long, "--reason", &"r".repeat(1000)],
    );
    // The minimum counts from the end of the mode.
    let began = std::time::Instant::now();
    run(&nodes, &["mode", &long, "--scope", &long, "normal"]);
    let trigger = receiver.wait_for(|request| request.body.contains(&long));
    assert!(trigger.at - began >= Duration::from_millis(490));
    let (event, payload) = (trigger.json(), trigger.json()["payload"].clone());
    assert!(event["dedup_key"].as_str().unwrap().len() <= 255);
    assert!(payload["summary"].as_str().unwrap().chars().count() <= 1024);
    assert_eq!(
        (&event["event_action"], &payload["severity"]),
        (&json!("trigger"), &json!("critical"))
    );
    let link = event["links"][0]["href"].as_str().unwrap();
    assert!(
        link.starts_with(&format!("http://{}/circuit?scope=%C3%A9", nodes[0])),
        "{link}"
    );

    run(&nodes, &["close", &long, "--scope", &long]);
    drain(&nodes, "pager", &receiver);
    assert_eq!((receiver.received().len(), open_alerts(&receiver).len()), (5, 0));
    let log = std::fs::read_to_string(cluster.node(0).log_path()).unwrap();
    for text in [
        log,
        listed(&nodes, "pager").to_string(),
        run(&nodes, &["audit", "--json"]).out,
    ] {
        assert!(!text.contains(ROUTING_KEY));
    }
}

#[test]
fn a_flapping_circuit_pages_once_also_with_a_new_leader() {
    let cluster = Cluster::start(&three_nodes_with_elections(""));
    let nodes = cluster.endpoints();
    let [pager, patient, program] = [(); 3].map(|()| Receiver::start(status("202 Accepted")));
    add_pagerduty(&nodes, &pager, &[]);
    run(
        &nodes,
        &[
            "webhook",
            "add",
            "patient",
            &patient.url(),
            "--min-duration",
            "1s",
        ],
    );
    run(&nodes, &["webhook", "add", "program", &program.url()]);
    assert_eq!(listed(&nodes, "pager")["resolve_after_ms"], 30_000);
    let flap = |nodes: &[String]| {
        for verb in ["open", "close"] {
            eventually(|| (try_run(nodes, &[verb, "db"]).code == 0).then_some(()));
        }
    };
    run(&nodes, &["register", "db"]);
    eventually(|| {
        flap(&nodes);
        (!changes(&patient).is_empty() && changes(&program).len() > 4).then_some(())
    });
    for (name, receiver) in [("pager", &pager), ("patient", &patient)] {
        drain(&nodes, name, receiver);
    }
    let leader = run(&nodes[..1], &["cluster", "status", "--json"]).json()["leader_id"].as_u64();
    cluster.kill_node(leader.unwrap() as usize - 1);
    flap(&nodes);
    // A removal ends the outage without a wait.
    eventually(|| (try_run(&nodes, &["unregister", "db"]).code == 0).then_some(()));
    eventually(|| (open_alerts(&pager).is_empty() && open_incidents(&patient).is_empty()).then_some(()));
    // A leader that an election replaces can repeat its last request.
    let mut actions: Vec<_> = pager
        .accepted()
        .iter()
        .map(|event| event["event_action"].clone())
        .collect();
    let mut kinds: Vec<_> = changes(&patient)
        .iter()
        .map(|change| change["type"].clone())
        .collect();
    actions.dedup();
    kinds.dedup();
    assert_eq!(actions, ["trigger", "resolve"]);
    assert_eq!(kinds, ["incident_started", "incident_ended"]);
}

#[test]
fn a_page_does_not_wait_behind_a_sweep() {
    let cluster = Cluster::start(&one_node(""));
    let nodes = cluster.endpoints();
    let pager = Receiver::start(status("202 Accepted"));
    add_pagerduty(&nodes, &pager, &["--resolve-after", "0s"]);
    for number in 0..8 {
        run(&nodes, &["register", &format!("healthy-{number}")]);
    }
    open(&nodes, "lost");
    drain(&nodes, "pager", &pager);
    // The second drop loses the end, which begins a sweep.
    pager.set(status("503 Busy"));
    run(&nodes, &["close", "lost"]);
    for _ in 0..2 {
        run(&nodes, &["webhook", "resume", "pager", "--drop-backlog"]);
    }
    pager.set(status("202 Accepted"));
    eventually(|| (pager.accepted().len() >= 3).then_some(()));
    let mut accepted = pager.received();
    accepted.retain(|request| request.is_accepted);
    assert!(accepted[2].at - accepted[1].at >= Duration::from_secs(1));

    pager.set(Behaviour::Refuse("429 Too Many\r\nRetry-After: 300", "resolve"));
    eventually(|| {
        listed(&nodes, "pager")["problem"]
            .as_str()?
            .contains("429")
            .then_some(())
    });
    open(&nodes, "real");
    pager.wait_for(|request| request.is_accepted && request.body.contains("real"));
    let removed = run(&nodes, &["webhook", "remove", "pager"]);
    assert!(removed.err.contains("the end of 1 open incident"), "{removed:?}");
}

#[test]
fn two_clusters_with_one_name_never_resolve_each_others_pages() {
    let pager = Receiver::start(status("202 Accepted"));
    let clusters = [(); 2].map(|()| Cluster::start(&one_node("")));
    for is_restored_empty in [false, true] {
        let before = open_alerts(&pager).len();
        for cluster in &clusters {
            let (nodes, node) = (cluster.endpoints(), cluster.node(0));
            if is_restored_empty {
                cluster.kill_node(0);
                std::fs::remove_dir_all(node.data_dir()).unwrap();
                let config = node.config_path();
                run(
                    &nodes,
                    &["restore", "--empty", "--config", config.to_str().unwrap()],
                );
                cluster.start_node(0);
                cluster.wait_until_ready();
            }
            add_pagerduty(&nodes, &pager, &[]);
            open(&nodes, "payments");
        }
        eventually(|| (open_alerts(&pager).len() == before + 2).then_some(()));
        run(&clusters[1].endpoints(), &["unregister", "payments"]);
        eventually(|| (open_alerts(&pager).len() == before + 1).then_some(()));
    }
}

#[test]
fn after_a_restore_receivers_have_the_incidents_that_last() {
    let cluster = Cluster::start(&one_node(""));
    let (nodes, node) = (cluster.endpoints(), cluster.node(0));
    let [program, pager, chat] = [(); 3].map(|()| Receiver::start(status("202 Accepted")));
    run(&nodes, &["webhook", "add", "program", &program.url()]);
    run(
        &nodes,
        &["webhook", "add", "chat", &chat.url(), "--format", "slack"],
    );
    add_pagerduty(&nodes, &pager, &["--resolve-after", "0s"]);
    let agree = |expected: &[&str]| {
        eventually(|| {
            (open_incidents(&program) == expected && open_alerts(&pager) == expected).then_some(())
        });
    };
    run(&nodes, &["register", "lost"]);
    open(&nodes, "returns");
    drain(&nodes, "program", &program);
    let backup = node.data_dir().with_file_name("backup");
    let (backup, config) = (backup.to_str().unwrap(), node.config_path());
    run(&nodes, &["backup", backup]);
    run(&nodes, &["close", "returns"]);
    open(&nodes, "lost");
    open(&nodes, "new");
    agree(&["lost", "new"]);

    cluster.kill_node(0);
    std::fs::remove_dir_all(node.data_dir()).unwrap();
    run(&nodes, &["restore", backup, "--config", config.to_str().unwrap()]);
    cluster.start_node(0);
    cluster.wait_until_ready();
    for name in ["program", "pager", "chat"] {
        run(&nodes, &["webhook", "resume", name]);
    }
    // Its client registers it again.
    run(&nodes, &["register", "new"]);
    agree(&["returns"]);
    let messages = program.accepted();
    let data = &messages.last().unwrap()["data"];
    assert_eq!(data["notice"], json!({"cause": "restore", "incidents": 1}));
    assert_eq!(
        (&data["gap"]["missed"], &data["changes"][0]["repeated"]),
        (&json!(0), &json!(true))
    );
    let text = chat.wait_for(|request| request.body.contains("Restored")).json();
    assert_eq!(text["attachments"][0]["title"], "returns");
}

#[test]
fn a_dropped_backlog_frees_a_webhook_from_a_start_that_its_receiver_rejects() {
    let cluster = Cluster::start(&one_node(""));
    let nodes = cluster.endpoints();
    let receiver = Receiver::start(Behaviour::Refuse("422 Unprocessable", "poison"));
    run(&nodes, &["webhook", "add", "w", &receiver.url()]);
    open(&nodes, "poison");
    receiver.wait_for(|_| true);
    open(&nodes, "later");
    run(&nodes, &["webhook", "resume", "w", "--drop-backlog"]);
    eventually(|| (open_incidents(&receiver) == ["later"]).then_some(()));
}
