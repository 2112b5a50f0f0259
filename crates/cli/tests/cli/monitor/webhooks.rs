//! Webhooks, with receivers on loopback.

use brama_harness::processes::Cluster;
use brama_harness::spec::ElectionTimeout;
use serde_json::{Value, json};

use crate::monitor::receiver::{Behaviour, Receiver, status};
use crate::support::{OneNode, eventually, run, three_nodes, try_run};

/// Type and circuit of the accepted changes.
fn accepted(receiver: &Receiver) -> Value {
    let messages = receiver.accepted();
    messages
        .iter()
        .flat_map(|message| message["data"]["changes"].as_array().unwrap())
        .map(|change| json!([change["type"], change["name"]["identifier"]]))
        .collect()
}

#[test]
fn nothing_is_missed_while_the_receiver_is_down_and_the_leader_is_killed() {
    let cluster = Cluster::start(&three_nodes("[log]\nlevel = \"debug\"\n"));
    let nodes = cluster.endpoints();
    let (down, hanging) = (
        Receiver::start(status("503 Down")),
        Receiver::start(Behaviour::Hang),
    );
    run(&nodes, &["webhook", "add", "hanging", &hanging.url()]);
    let secret = run(
        &nodes,
        &["webhook", "add", "down", &down.url(), "--select", "name=p*"],
    )
    .out;
    for circuit in ["other", "pay"] {
        run(&nodes, &["register", circuit, "--expiry", "never"]);
        run(&nodes, &["open", circuit]);
    }
    hanging.wait_for(|_| true);
    let first = down.wait_for(|_| true);
    let listing =
        eventually(|| Some(run(&nodes, &["webhook", "list"]).out).filter(|out| out.contains("status 503")));
    run(&nodes, &["close", "pay"]);

    // Only from here on: an election would leave the outcome of a command above unknown.
    for follower in [1, 2] {
        let path = cluster.node(follower).config_path();
        let mut file: toml::Table = std::fs::read_to_string(&path).unwrap().parse().unwrap();
        ElectionTimeout::Short.apply(&mut file);
        std::fs::write(path, file.to_string()).unwrap();
        cluster.stop_node(follower);
        cluster.start_node(follower);
        cluster.wait_until_ready();
    }
    let leader =
        eventually(|| run(&nodes, &["cluster", "status", "--json"]).json_lines()[0]["leader_id"].as_u64());
    cluster.kill_node(leader as usize - 1);
    eventually(|| (try_run(&nodes, &["mode", "pay", "forced_open"]).code == 0).then_some(()));
    down.set(status("204 No Content"));
    let expected = json!([
        ["incident_started", "pay"],
        ["incident_ended", "pay"],
        ["mode_changed", "pay"]
    ]);
    eventually(|| (accepted(&down) == expected).then_some(()));
    assert_eq!(
        down.wait_for(|request| request.is_accepted).headers["webhook-id"],
        first.headers["webhook-id"]
    );
    assert!(first.headers["webhook-signature"].starts_with("v1,"));

    let logs = (0..3).map(|node| std::fs::read_to_string(cluster.node(node).log_path()).unwrap());
    let others = [&["webhook", "list", "--json"][..], &["audit", "--json"]].map(|args| run(&nodes, args).out);
    assert!(others[1].contains("add the webhook down"));
    for text in logs.chain(others).chain([listing]) {
        assert!(!text.contains("private-path") && !text.contains(secret.trim().trim_start_matches("whsec_")));
    }
}

#[test]
fn changes_during_a_pause_become_one_message_and_slack_gets_only_text() {
    let node = OneNode::start("");
    let run = |args: &[&str]| run(&node.endpoints, args);
    let receiver = Receiver::start(status("200 OK"));
    run(&["webhook", "add", "chat", &receiver.url(), "--format", "slack"]);
    run(&["webhook", "pause", "chat"]);
    for circuit in ["<!channel>", "b"] {
        run(&["register", circuit, "--expiry", "never"]);
        run(&["open", circuit, "--reason", "<@U1> &\n<https://example.com|a>"]);
    }
    assert_eq!(
        run(&["webhook", "list", "--json"]).json()["webhooks"][0]["backlog"],
        2
    );
    assert_eq!(receiver.received().len(), 0);
    run(&["webhook", "resume", "chat"]);
    let message = receiver.wait_for(|_| true).json();
    let text = message["text"].as_str().unwrap();
    assert!(text.lines().count() == 2 && !text.contains(['<', '>']), "{text}");
    assert!(
        text.contains("Incident: &lt;!channel&gt; opened") && text.contains("&lt;@U1&gt; &amp;"),
        "{text}"
    );
    assert_eq!(
        (&message["mrkdwn"], &message["link_names"]),
        (&json!(false), &json!(false))
    );
}

#[test]
fn a_test_follows_no_redirect_and_shows_no_body() {
    let node = OneNode::start("");
    let try_run = |args: &[&str]| try_run(&node.endpoints, args);
    let (receiver, elsewhere) = (
        Receiver::start(status("200 OK")),
        Receiver::start(status("200 OK")),
    );
    assert_eq!(try_run(&["webhook", "list"]).out, "no webhooks\n");
    try_run(&["webhook", "add", "w", &receiver.url()]).expect(0);
    assert_eq!(try_run(&["webhook", "test", "w"]).expect(0).out, "delivered\n");
    assert_eq!(receiver.received()[0].json()["type"], "brama.test");

    receiver.set(status(&format!("307 internal\r\nLocation: {}", elsewhere.url())));
    let refused = try_run(&["webhook", "test", "w"]).expect(1).err;
    assert!(
        refused.contains("307") && !refused.contains("internal") && !refused.contains("127.0.0.1"),
        "{refused}"
    );
    assert_eq!(elsewhere.received().len(), 0);

    for args in [
        &["w", &receiver.url()][..],
        &["x", "ftp://127.0.0.1/private-path"],
        &["x", &receiver.url(), "--select", "state=open"],
    ] {
        let refused = try_run(&[&["webhook", "add"], args].concat()).expect(2).err;
        assert!(!refused.contains("private-path"), "{refused}");
    }
    assert_eq!(try_run(&["webhook", "remove", "w"]).out, "removed\n");
    try_run(&["webhook", "test", "w"]).expect(2);
}
