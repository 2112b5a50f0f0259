//! Circuits that nobody uses: a full table, the cleanup, and selectors.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::json;

use crate::support::{OneNode, eventually, http, run};

fn report(node: &OneNode, name: &str, failures: &str) {
    run(&node.endpoints, &["register", name, "--expiry", "1h"]);
    run(&node.endpoints, &["report", name, "--failure", failures]);
}

/// The cluster is idle, so no log entry advances its time.
#[test]
fn a_full_table_gives_the_place_of_a_dead_host_to_a_new_circuit() {
    let node = OneNode::start(
        "[limits]\nmax_circuits = 3\n[defaults]\ninactive_threshold = \"1s\"\ncleanup_interval = \"1h\"",
    );
    report(&node, "outage", "5");
    report(&node, "older", "1");
    report(&node, "newer", "1");
    let listed = |selector| node.run(&["list", "--select", selector]).out;
    eventually(|| listed("idle=1s").contains("newer").then_some(()));
    assert!(!listed("idle=1h").contains("newer"));
    run(&node.endpoints, &["register", "payments"]);
    node.run(&["status", "older"]).expect(3);
    node.run(&["status", "newer"]).expect(0);

    let removed = node.run(&["unregister", "--select", "condition=down,idle=1s", "--force"]);
    assert!(removed.expect(0).out.contains("1 removed"));
    node.run(&["status", "outage"]).expect(3);
    for command in [
        &["events", "--select", "idle=1s"],
        &["reset", "--select", "condition=failing"],
    ] {
        node.run(command).expect(2);
    }
}

#[test]
fn a_table_full_of_open_circuits_hides_no_outage_of_another_service() {
    let node = OneNode::start("[limits]\nmax_circuits = 20");
    // A new replica registers a circuit, and reports five failures of it.
    let fail = |service: &str, circuit: &str| {
        let (id, name) = (
            format!("{:032x}", rand::random::<u128>()),
            json!({"identifier": circuit}),
        );
        let body = json!({
            "client": {"instance": id, "service": service},
            "session": {"id": id, "sequence": 1},
            "circuits": [{"name": name, "register": {}}],
            "items": [{"name": name, "outcomes": vec!["failure"; 5]}],
        });
        let (status, text) = http::request(&node.endpoints[0], "POST", "/v1/client/sync", &body.to_string());
        assert_eq!(status, 200, "{text}");
    };
    (0..20).for_each(|host| fail("crawler", &format!("host{host}")));
    let is_down = |name| node.run(&["status", name]).out.contains("incident");
    eventually(|| is_down("host19").then_some(()));
    eventually(|| {
        fail("crawler", "host0");
        fail("shop", "payments");
        is_down("payments").then_some(())
    });
    eventually(|| node.run(&["incidents"]).out.contains("unused").then_some(()));
    assert!(is_down("host0"), "this outage still gets calls");
}

#[test]
fn top_and_the_status_of_the_cluster_warn_before_the_table_is_full() {
    let node = OneNode::start("[limits]\nmax_circuits = 20");
    let register = |hosts: std::ops::Range<u32>| {
        let id = format!("{:032x}", hosts.end);
        let circuit = |host| json!({"name": {"identifier": format!("host{host}")}, "register": {}});
        let body = json!({
            "client": {"instance": id, "service": "crawler"},
            "session": {"id": id, "sequence": 0},
            "circuits": hosts.map(circuit).collect::<Vec<_>>(),
        });
        let (status, text) = http::request(&node.endpoints[0], "POST", "/v1/client/sync", &body.to_string());
        assert_eq!(status, 200, "{text}");
    };
    let shown = || {
        [&["top"][..], &["cluster", "status"]].map(|command| {
            let output = node.run(command).expect(0);
            output.out + &output.err
        })
    };
    register(0..10);
    for text in shown() {
        assert!(!text.contains("at most 20"), "{text}");
    }
    register(10..19);
    let warning = r#"warning: the cluster has 19 of at most 20 circuits, and the service "crawler""#;
    for text in shown() {
        assert_eq!(text.matches(warning).count(), 1, "{text}");
    }
}

#[test]
fn a_rejected_request_is_a_use_and_an_unused_outage_does_not_end_as_recovered() {
    let node =
        OneNode::start("[defaults]\ninactive_threshold = \"10m\"\nconfigured_inactive_threshold = \"1ms\"");
    report(&node, "asked", "5");
    report(&node, "dead", "5");
    std::thread::sleep(Duration::from_secs(1));
    assert_ne!(node.run(&["acquire", "asked"]).code, 0);
    // Any idle time that only one of them has reached shows which was used last.
    let mut idle_ms = 1000;
    let only = eventually(|| {
        let found = node.run(&["list", "--select", &format!("idle={idle_ms}ms")]).out;
        let (asked, dead) = (found.contains("asked"), found.contains("dead"));
        idle_ms += if asked && dead { 5000 } else { 0 };
        (asked != dead).then_some(found)
    });
    assert!(only.contains("dead"), "{only}");

    run(
        &node.endpoints,
        &[
            "configure",
            "--inactive-threshold",
            "1ms",
            "--cleanup-interval",
            "1s",
        ],
    );
    eventually(|| node.run(&["incidents"]).out.contains("unused").then_some(()));
    eventually(|| (node.run(&["status", "dead"]).code == 3).then_some(()));
}

/// A node whose cleanup removes each circuit after a second.
fn quick_cleanup() -> OneNode {
    OneNode::start(
        "[defaults]\ninactive_threshold = \"1s\"\nconfigured_inactive_threshold = \"1s\"\ncleanup_interval = \"1s\"",
    )
}

#[test]
fn what_an_operator_has_set_outlasts_the_cleanup() {
    let node = quick_cleanup();
    let kept = || node.run(&["list", "--kept"]).expect(0).out;
    for name in ["pay", "mail"] {
        run(
            &node.endpoints,
            &["register", name, "--adaptive", "--metadata", "team=pay"],
        );
    }
    let listed = eventually(|| Some(kept()).filter(|out| out.contains("mail")));
    assert!(
        listed.contains("adaptive=true") && listed.contains("team=pay"),
        "{listed}"
    );
    node.run(&["status", "pay"]).expect(3);

    let skipped = node
        .run(&["mode", "--select", "metadata.team=pay", "forced_open"])
        .expect(3);
    assert!(
        skipped.err.contains("leaves out 2 idle circuits"),
        "{}",
        skipped.err
    );
    run(&node.endpoints, &["mode", "pay", "forced_open"]);
    let circuit = &node.run(&["status", "pay", "--json"]).json()["circuit"];
    assert_eq!(
        (&circuit["policy"]["adaptive"], &circuit["metadata"]["team"]),
        (&true.into(), &"pay".into())
    );

    run(&node.endpoints, &["unregister", "mail"]);
    assert_eq!(kept(), "no kept settings\n");
    for name in ["mail", "paj"] {
        node.run(&["mode", name, "forced_open"]).expect(3);
    }
}

#[test]
fn each_command_for_settings_knows_the_kept_ones() {
    let (node, folder) = (OneNode::start(""), tempfile::tempdir().unwrap());
    let path = |name: &str| folder.path().join(name).display().to_string();
    run(
        &node.endpoints,
        &["register", "tax", "--scope", "shop", "--expiry", "7s"],
    );
    run(&node.endpoints, &["register", "tax", "--scope", "web"]);
    run(
        &node.endpoints,
        &["configure", "--select", "all", "--max-attempts", "off"],
    );
    let export = || node.run(&["export", "--scope", "shop"]).expect(0).out;
    let exported = export();
    let thresholds = [
        "--inactive-threshold",
        "--configured-inactive-threshold",
        "--cleanup-interval",
    ];
    run(
        &node.endpoints,
        &[
            ["configure"].as_slice(),
            &thresholds.map(|flag| [flag, "1s"]).concat(),
        ]
        .concat(),
    );
    eventually(|| node.run(&["list"]).out.contains("no circuits").then_some(()));

    assert_eq!(export(), exported);
    let (endpoint, route) = (&node.endpoints[0], "/v1/policies?scope=shop");
    let in_toml = http::request_as("application/toml", endpoint, "GET", route, "");
    assert_eq!(in_toml, (200, exported.clone()));
    for (query, has_kept) in [("", false), ("&with_kept=true", true)] {
        let (status, json) = http::request(endpoint, "GET", &format!("{route}{query}"), "");
        assert_eq!((status, json.contains("\"tax\"")), (200, has_kept), "{json}");
    }
    let policy = node.run(&["policy", "shop / tax"]).expect(0);
    assert!(
        policy.out.contains("7s") && policy.err.contains("these settings return"),
        "{}",
        policy.out
    );
    assert!(
        node.run(&["status", "shop / tax"])
            .expect(3)
            .err
            .contains("its settings are kept")
    );
    run(&node.endpoints, &["backup", &path("backup")]);
    let inspected = crate::support::brama()
        .args(["inspect", &path("backup")])
        .output()
        .unwrap();
    assert!(String::from_utf8_lossy(&inspected.stdout).contains("expiry=7s"));

    let file = exported.replace("max_attempts = \"off\"", "max_attempts = 3");
    assert_ne!(file, exported);
    std::fs::write(path("shop.toml"), file).unwrap();
    run(&node.endpoints, &["apply", &path("shop.toml")]);
    let diff = || node.run(&["diff", "--fail-on-manual", &path("shop.toml")]).code;
    assert_ne!(diff(), 0);
    let undo = [
        "configure",
        "--select",
        "scope=shop",
        "--clear-manual",
        "max_attempts",
    ];
    let undone = node.run(&undo).expect(0);
    assert!(
        undone.err.contains("1 idle circuit") && undone.err.contains("1 changed"),
        "{}",
        undone.err
    );
    assert_eq!(diff(), 0);

    let kept = || node.run(&["list", "--kept"]).expect(0).out;
    assert!(
        kept().contains("max_attempts=off"),
        "the other scope keeps its value"
    );
    run(
        &node.endpoints,
        &["configure", "web / tax", "--clear-manual", "max_attempts"],
    );
    node.run(&["configure", "web / taxx", "--max-attempts", "2"])
        .expect(3);
    run(&node.endpoints, &["unregister", "--select", "scope=shop"]);
    assert_eq!(kept(), "no kept settings\n");
    assert!(node.run(&["list"]).out.contains("no circuits"));
}

#[test]
fn a_mode_works_for_a_removed_circuit_only_while_a_client_watches_it() {
    let node = quick_cleanup();
    for name in ["watched", "forgotten", "selected"] {
        run(&node.endpoints, &["register", name]);
    }
    for name in ["kept", "kept_too"] {
        run(&node.endpoints, &["register", name, "--adaptive"]);
    }
    let body = r#"{"client":{"instance":"a","service":"shop"},"circuits":[{"name":{"identifier":"watched"}},{"name":{"identifier":"never"}},{"name":{"identifier":"selected"}},{"name":{"identifier":"kept"}}]}"#;
    let mut stream = TcpStream::connect(&node.endpoints[0]).unwrap();
    let head = "POST /v1/client/watch HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json";
    write!(stream, "{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
    let mut status = [0; 12];
    stream.read_exact(&mut status).unwrap();
    assert_eq!(&status, b"HTTP/1.1 200");
    eventually(|| node.run(&["list"]).out.contains("no circuits").then_some(()));

    run(&node.endpoints, &["mode", "watched", "forced_open"]);
    for name in ["forgotten", "never"] {
        node.run(&["mode", name, "forced_open"]).expect(3);
    }

    for flags in [&["--dry-run"][..], &[]] {
        let notes = node
            .run(&[&["mode", "--select", "all", "forced_open"], flags].concat())
            .expect(0)
            .err;
        assert!(
            notes.contains("watch 2 idle circuits") && notes.contains("leaves out 1 idle circuit"),
            "{notes}"
        );
    }
    let forced = node
        .run(&["list", "--select", "mode=forced_open", "--json"])
        .json_lines();
    let names: Vec<_> = forced
        .iter()
        .map(|circuit| circuit["name"]["identifier"].as_str().unwrap())
        .collect();
    assert_eq!(names, ["kept", "selected", "watched"]);
}

#[test]
fn removable_spares_what_an_operator_has_opened() {
    let node = OneNode::start("");
    report(&node, "dead", "5");
    report(&node, "by_hand", "1");
    run(&node.endpoints, &["open", "by_hand"]);
    run(
        &node.endpoints,
        &["unregister", "--select", "condition=down,removable", "--force"],
    );
    node.run(&["status", "dead"]).expect(3);
    node.run(&["status", "by_hand"]).expect(0);
    assert!(node.run(&["incidents", "dead"]).out.contains("ended as removed"));
}
