//! Every client command with `--json`, every exit code, and failover between nodes.

use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Command, Stdio};

use crate::support::{
    DevCluster, OneNode, brama, client, eventually, run, send_signal, start_without_majority,
    three_nodes_with_elections, try_run, wait_for_exit,
};
use brama_harness::TIMEOUT;
use brama_harness::ports::Port;
use brama_harness::processes::Cluster;
use serde_json::{Value, json};

#[test]
fn every_command_prints_json_with_the_field_names_of_the_protocol() {
    let cluster = DevCluster::start(&[]);
    let run = |args: &[&str], code: i32| cluster.run(&[args, &["--json"]].concat()).expect(code);

    let registered = run(
        &[
            "register",
            "a",
            "--scope",
            "s",
            "--max-attempts",
            "2",
            "--expiry",
            "1ms",
            "--metadata",
            "k=v",
        ],
        0,
    )
    .json();
    assert_eq!(registered["created"], json!(true));
    assert_eq!(
        registered["circuit"]["name"],
        json!({ "scope": "s", "identifier": "a" })
    );
    assert_eq!(registered["circuit"]["state"], json!("closed"));
    assert_eq!(registered["circuit"]["policy"]["expiry"], json!({ "ms": 1 }));
    assert_eq!(registered["circuit"]["policy"]["expiry_strategy"], json!("fixed"));
    assert_eq!(
        registered["circuit"]["policy"]["own"],
        json!(["max_attempts", "expiry"])
    );
    assert_eq!(registered["circuit"]["metadata"], json!({ "k": "v" }));
    assert_eq!(
        registered["circuit"].get("opened_at"),
        None,
        "a field that is not set is left out"
    );
    let cluster_id = registered["header"]["cluster_id"].clone();
    assert_eq!(cluster_id.as_str().map(str::len), Some(32));

    let success = run(&["success", "a", "--scope", "s"], 0).json();
    assert_eq!(success["result"], json!("applied"));
    let failure = run(&["failure", "a", "--scope", "s", "--reason", "down"], 0).json();
    assert_eq!(
        (&failure["failure_count"], &failure["state"]),
        (&json!(1), &json!("closed"))
    );
    let report = run(
        &[
            "report",
            "a",
            "--scope",
            "s",
            "--success",
            "1",
            "--failure",
            "2",
            "--rejected",
            "7",
        ],
        0,
    )
    .json();
    assert_eq!(report["items"].as_array().map(Vec::len), Some(1));
    let opened = report["revision"].as_u64().expect("a revision");

    // The circuit becomes half-open after a millisecond.
    let admitted = eventually(|| {
        Some(cluster.run(&["acquire", "a", "--scope", "s", "--json"])).filter(|output| output.code == 0)
    })
    .json();
    assert_eq!(
        (&admitted["admitted"], &admitted["state"]),
        (&json!(true), &json!("half_open"))
    );
    let permit = admitted["permit_id"].as_str().expect("a permit").to_owned();
    assert_eq!(permit.len(), 32);
    let generation = admitted["generation"].to_string();
    let second = run(&["acquire", "a", "--scope", "s"], 5).json();
    assert_eq!(second["admitted"], json!(false));
    let available = run(
        &["available", "a", "--scope", "s", "--consistency", "linearizable"],
        5,
    )
    .json();
    assert_eq!(
        (&available["available"], &available["state"]),
        (&json!(false), &json!("half_open"))
    );
    let probe = [
        "success",
        "a",
        "--scope",
        "s",
        "--generation",
        &generation,
        "--permit",
        &permit,
    ];
    assert_eq!(run(&probe, 0).json()["state"], json!("closed"));
    assert_eq!(
        run(&probe, 0).json()["result"],
        json!("late"),
        "a permit counts once"
    );

    let at_least = format!("at-least={opened}");
    let status = run(&["status", "a", "--scope", "s", "--consistency", &at_least], 0).json();
    assert_eq!(
        status["circuit"]["totals"],
        json!({ "successes": 4, "failures": 3, "ignored": 0, "rejected": 7 })
    );
    assert!(
        status["circuit"]["last_failure_at"]
            .as_str()
            .is_some_and(|time| time.ends_with('Z'))
    );
    for level in ["local", "linearizable"] {
        run(&["status", "a", "--scope", "s", "--consistency", level], 0);
    }

    let opened = run(
        &[
            "open", "a", "--scope", "s", "--expiry", "never", "--reason", "by hand",
        ],
        0,
    )
    .json();
    assert_eq!(
        (&opened["circuit"]["state"], &opened["circuit"]["last_reason"]),
        (&json!("open"), &json!("by hand"))
    );
    assert_eq!(opened["circuit"].get("expires_at"), None);
    assert_eq!(
        run(&["close", "a", "--scope", "s"], 0).json()["circuit"]["state"],
        json!("closed")
    );
    assert_eq!(
        run(&["reset", "a", "--scope", "s"], 0).json()["circuit"]["failure_count"],
        json!(0)
    );

    let set = run(
        &[
            "configure",
            "a",
            "--scope",
            "s",
            "--max-attempts",
            "4",
            "--clear",
            "expiry",
        ],
        0,
    )
    .json();
    assert_eq!(
        (&set["changed"], &set["policy"]["own"]),
        (&json!(true), &json!(["max_attempts"]))
    );
    let global = run(
        &[
            "configure",
            "--expiry",
            "2s",
            "--inactive-threshold",
            "1h",
            "--cleanup-interval",
            "1s",
        ],
        0,
    )
    .json();
    assert_eq!(global["policy"]["expiry"], json!({ "ms": 2000 }));
    let policy = run(&["policy"], 0).json();
    assert_eq!(policy["own"], json!({ "expiry": { "ms": 2000 } }));
    assert_eq!(
        policy["global"],
        json!({ "inactive_threshold_ms": 3_600_000, "cleanup_interval_ms": 1000, "configured_inactive_threshold_ms": 2_592_000_000_u64 })
    );
    assert_eq!(policy["limits"]["max_circuits"], json!(100_000));
    assert_eq!(
        run(&["policy", "a", "--scope", "s"], 0).json()["policy"]["max_attempts"],
        json!(4)
    );

    run(&["register", "b", "--if-exists", "keep"], 0);
    let names = |args: &[&str]| -> Vec<Value> {
        run(args, 0)
            .json_lines()
            .iter()
            .map(|circuit| circuit["name"]["identifier"].clone())
            .collect()
    };
    assert_eq!(names(&["list"]), [json!("b"), json!("a")], "no scope first");
    assert_eq!(names(&["list", "--scope", "s"]), [json!("a")]);
    assert_eq!(names(&["list", "--prefix", "b"]), [json!("b")]);
    assert_eq!(names(&["list", "--state", "open,half-open"]), [] as [Value; 0]);

    let watched = run(&["watch", "a", "--scope", "s", "--snapshot-only"], 0).json_lines();
    assert_eq!(
        watched[0]["snapshot"]["circuits"][0]["name"]["identifier"],
        json!("a")
    );
    assert_eq!(watched[1]["synced"]["circuits"], json!(1));
    assert!(
        watched[1]["cursor"]
            .as_str()
            .is_some_and(|cursor| !cursor.is_empty())
    );
    let events = run(&["events", "--from", "oldest", "--scope", "s", "--count", "4"], 0).json_lines();
    let types: Vec<_> = events
        .iter()
        .map(|message| message["event"]["type"].clone())
        .collect();
    assert_eq!(
        types,
        ["registration", "success", "failure", "success"].map(|name| json!(name))
    );
    let cursor = events[2]["cursor"].as_str().expect("a cursor");
    let rest = run(&["events", "--from", cursor, "--scope", "s", "--count", "1"], 0).json();
    assert_eq!(rest, events[3], "a cursor resumes after its event, on every node");

    let nodes = run(&["cluster", "status"], 0).json_lines();
    assert_eq!(nodes.len(), 3);
    let leaders: Vec<_> = nodes
        .iter()
        .filter(|node| node["role"] == json!("leader"))
        .collect();
    assert_eq!(leaders.len(), 1);
    let follower = nodes
        .iter()
        .find(|node| node["role"] == json!("follower"))
        .expect("a follower");
    let to = follower["header"]["node_id"].to_string();
    // The leader refuses while that node is slow to respond.
    let transfer = eventually(|| {
        let transfer = cluster.run(&["cluster", "transfer-leader", &to, "--json"]);
        (!transfer.err.contains("does not respond")).then_some(transfer)
    });
    assert_eq!(transfer.expect(0).json()["leader_id"].to_string(), to);

    let removed = run(&["unregister", "a", "--scope", "s"], 0).json();
    assert_eq!(
        (&removed["existed"], &removed["header"]["cluster_id"]),
        (&json!(true), &cluster_id)
    );
}

#[test]
fn a_list_contains_the_circuits_of_all_pages() {
    let cluster = OneNode::start("");
    for number in 0..12 {
        cluster.run(&["register", &format!("c{number:02}")]).expect(0);
    }
    let all = cluster
        .run(&["list", "--json", "--page-size", "5"])
        .expect(0)
        .json_lines();
    let names: Vec<_> = all
        .iter()
        .map(|circuit| circuit["name"]["identifier"].as_str().expect("a name").to_owned())
        .collect();
    let expected: Vec<_> = (0..12).map(|number| format!("c{number:02}")).collect();
    assert_eq!(names, expected);
}

#[test]
fn requesting_events_that_are_no_longer_kept_exits_with_8_and_names_the_oldest_cursor() {
    let cluster = OneNode::start("limits.max_events = 5");
    cluster
        .run(&["register", "a", "--max-attempts", "1000"])
        .expect(0);
    let first = cluster
        .run(&["events", "--from", "oldest", "--count", "1", "--json"])
        .expect(0)
        .json();
    let cursor = first["cursor"].as_str().expect("a cursor");
    for _ in 0..8 {
        cluster.run(&["failure", "a"]).expect(0);
    }
    let compacted = cluster
        .run(&["events", "--from", cursor, "--count", "1"])
        .expect(8);
    assert!(compacted.err.contains("--from oldest"), "{}", compacted.err);
    // The cursor in the hint works.
    let oldest = compacted
        .err
        .split_once("or --from ")
        .and_then(|(_, rest)| rest.split(',').next())
        .expect("a cursor");
    cluster
        .run(&["events", "--from", oldest, "--count", "1"])
        .expect(0);
}

#[test]
fn a_change_with_an_unknown_outcome_exits_with_7_and_is_not_retried() {
    let node = OneNode::start("");
    node.run(&["register", "doomed"]).expect(0);
    let link = node.link_that_loses("doomed");
    let lossy = link.address().to_string();

    // Both endpoints lose it: a command takes the second one if the first is slow.
    let report = try_run(&[lossy.clone(), lossy.clone()], &["failure", "doomed"]).expect(7);
    assert!(report.err.contains("the outcome is unknown"), "{}", report.err);
    assert_eq!(
        link.lost_requests(),
        1,
        "the change was not sent to the next node"
    );

    // Reads and idempotent changes are retried on the next node.
    let endpoints = [lossy, node.endpoints[0].clone()];
    let status = run(&endpoints, &["status", "doomed", "--json"]).json();
    assert_eq!(status["circuit"]["totals"]["failures"], json!(0));
    run(&endpoints, &["register", "doomed", "--if-exists", "keep"]);
    // After a failed connection, the change was certainly not applied, so the next node gets it.
    let closed = Port::reserve().expect("a free port");
    let endpoints = [closed.address().to_string(), node.endpoints[0].clone()];
    run(&endpoints, &["failure", "doomed"]);
}

#[test]
fn a_node_that_is_not_up_to_date_in_time_exits_with_6_and_its_own_message() {
    let cluster = OneNode::start("");
    cluster.run(&["register", "a"]).expect(0);
    let future = ["--consistency", "at-least=1000000", "--timeout", "1s"];
    // On a busy machine, the timeout can expire before the node's response arrives.
    let status = eventually(|| {
        let status = cluster.run(&[&["status", "a"], &future[..]].concat()).expect(6);
        status.err.contains("1000000").then_some(status)
    });
    assert!(!status.err.contains("no node"), "{}", status.err);
}

#[test]
fn without_a_majority_commands_exit_with_6() {
    let cluster = start_without_majority();
    let commands = [
        &["status", "a"][..],
        &["register", "a"],
        &["failure", "a"],
        &["mode", "a", "forced_open"],
        &["open", "--select", "all"],
        &["open", "--select", "all", "--dry-run"],
        &["profile", "set", "a", "--expiry", "5s"],
        &["profile", "list"],
    ];
    let endpoints = &cluster.endpoints()[..1];
    std::thread::scope(|threads| {
        for args in commands {
            threads.spawn(move || try_run(endpoints, &[args, &["--timeout", "1s"]].concat()).expect(6));
        }
    });
}

#[test]
fn a_subscriber_resumes_on_another_node_when_its_node_dies() {
    let cluster = Cluster::start(&three_nodes_with_elections(""));
    let all = cluster.endpoints();
    run(&all, &["register", "a", "--if-exists", "keep"]);
    let mut subscriber = client(&all)
        .args(["events", "--from", "oldest", "--count", "4", "--json"])
        .stdout(Stdio::piped())
        .spawn()
        .expect("brama starts");
    let mut lines = BufReader::new(subscriber.stdout.take().expect("a pipe")).lines();
    let mut next = move || -> Value {
        serde_json::from_str(&lines.next().expect("a line").expect("UTF-8")).expect("JSON")
    };
    assert_eq!(next()["event"]["revision"], json!(1));

    // The subscriber is connected to the first endpoint.
    cluster.kill_node(0);
    for name in ["b", "c", "d"] {
        run(&all, &["register", name, "--if-exists", "keep"]);
    }
    for revision in 2..=4 {
        assert_eq!(
            next()["event"]["revision"],
            json!(revision),
            "no event is lost or printed twice"
        );
    }
    assert!(wait_for_exit(&mut subscriber, TIMEOUT).success());
    run(&all, &["status", "d"]);
}

/// `watch` has no `--from`, so the user could not resume it.
#[test]
fn a_watch_that_falls_behind_prints_the_circuits_again_and_continues() {
    let node = OneNode::start("limits.max_events = 5");
    let run = |args: &[&str]| node.run(args).expect(0);
    run(&["register", "a", "--max-attempts", "1000"]);
    let mut watch = client(&node.endpoints)
        .args(["watch", "a", "--json", "--count", "2"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("brama starts");
    let mut lines = BufReader::new(watch.stdout.take().expect("a pipe")).lines();
    let mut next =
        || -> Value { serde_json::from_str(&lines.next().expect("a line").expect("UTF-8")).expect("JSON") };
    assert_eq!(next()["snapshot"]["circuits"][0]["failure_count"], json!(0));
    assert_eq!(next()["synced"]["circuits"], json!(1));
    run(&["failure", "a"]);
    assert_eq!(next()["event"]["type"], json!("failure"));

    // While the process is stopped, its node dies, and more events occur than the cluster keeps.
    send_signal(&watch, "STOP");
    node.process.kill_node(0);
    node.process.start_node(0);
    node.process.wait_until_ready();
    for _ in 0..10 {
        run(&["failure", "a"]);
    }
    send_signal(&watch, "CONT");
    assert_eq!(next()["snapshot"]["circuits"][0]["failure_count"], json!(11));
    assert_eq!(next()["synced"]["circuits"], json!(1));
    run(&["success", "a"]);
    assert_eq!(next()["event"]["type"], json!("success"));
    assert!(wait_for_exit(&mut watch, TIMEOUT).success());
    let mut said = String::new();
    let mut errors = watch.stderr.take().expect("a pipe");
    errors.read_to_string(&mut said).expect("UTF-8");
    assert!(said.contains("fell behind"), "{said}");
}

#[test]
fn registering_a_name_that_looks_like_another_prints_a_warning() {
    let cluster = DevCluster::start(&["--set", "limits.max_events=5"]);
    let at = |node: usize, args: &[&str]| {
        let endpoint = ["--endpoints", cluster.endpoints[node].as_str()];
        cluster.run(&[args, &endpoint].concat()).expect(0)
    };
    // A node warns of the names that it has applied. After a read, it has applied all.
    let at_current = |node: usize, args: &[&str]| {
        at(node, &["list"]);
        at(node, args)
    };
    let first = at(0, &["register", "caf\u{e9}"]);
    assert_eq!(first.err, "");
    // The warning also comes from another node, and after the first registration's event is gone.
    let warned = at_current(1, &["register", "cafe\u{301}"]);
    assert!(
        warned
            .err
            .contains("warning: the name cafe\\u{301} looks the same as café."),
        "{}",
        warned.err
    );
    for _ in 0..8 {
        at(2, &["failure", "caf\u{e9}"]);
    }
    let second = at_current(1, &["register", "cafe\u{301}\u{200b}", "--json"]);
    assert!(
        second.err.contains("cafe\\u{301}\\u{200b} looks"),
        "{}",
        second.err
    );
    let look_alikes = second.json()["look_alikes"].clone();
    let others = [
        json!({ "identifier": "caf\u{e9}" }),
        json!({ "identifier": "cafe\u{301}" }),
    ];
    assert_eq!(look_alikes, json!(others), "names in JSON are not escaped");
    let kept = at(0, &["register", "caf\u{e9}", "--if-exists", "keep"]);
    assert!(
        kept.err.contains("looks the same"),
        "an existing circuit causes the warning too: {}",
        kept.err
    );
    assert_eq!(at(0, &["register", "cafe"]).err, "");

    let listed = at(0, &["list"]).out;
    for name in ["café", "cafe\\u{301} ", "cafe\\u{301}\\u{200b}"] {
        assert!(listed.contains(name), "{name}: {listed}");
    }
    // The command in the hint names the same circuit.
    let missing = cluster.run(&["report", "a\u{202e}b", "--success", "1"]).expect(3);
    assert!(
        missing.err.contains("no circuit is registered as a\\u{202e}b"),
        "{}",
        missing.err
    );
    assert!(
        missing.err.contains(r"brama register $'a\U0000202eb'"),
        "{}",
        missing.err
    );
    at(0, &["failure", "caf\u{e9}", "--reason", "\u{1b}[31mred"]);
    let status = at(0, &["status", "caf\u{e9}"]).out;
    assert!(status.contains("\\u{1b}[31mred"), "{status}");
    at(0, &["unregister", "cafe\u{301}"]);
    at(0, &["unregister", "cafe\u{301}\u{200b}"]);
    assert_eq!(
        at_current(1, &["register", "caf\u{e9}", "--if-exists", "keep"]).err,
        ""
    );
}

#[test]
fn top_shows_the_nodes_and_the_circuits_that_are_not_closed() {
    let cluster = DevCluster::start(&[]);
    cluster.run(&["register", "healthy"]).expect(0);
    cluster.run(&["register", "stock", "--scope", "shop"]).expect(0);
    assert!(cluster.run(&["top"]).expect(0).out.contains("no circuit is down"));
    let open = [
        "open", "stock", "--scope", "shop", "--expiry", "never", "--reason", "moved",
    ];
    cluster.run(&open).expect(0);
    let shown = cluster.run(&["top"]).expect(0).out;
    for part in [
        "is the leader, 2 circuits",
        "1 circuit down",
        "shop / stock",
        "moved",
    ] {
        assert!(shown.contains(part), "{part}: {shown}");
    }
    for endpoint in &cluster.endpoints {
        assert!(shown.contains(endpoint), "{shown}");
    }
    assert!(!shown.contains("healthy"), "{shown}");
    cluster.run(&["top", "--json"]).expect(2);
    assert!(
        cluster
            .run(&["top", "--scope", ""])
            .expect(0)
            .out
            .contains("no circuit is down")
    );

    // `script` gives the command a terminal.
    if Command::new("script").arg("--version").output().is_err() {
        return brama_harness::skip("script, of util-linux, is missing");
    }
    let command = format!(
        "stty rows 40 columns 120; exec \"$PROGRAM\" top --endpoints {}",
        cluster.endpoints[0]
    );
    let mut terminal = Command::new("script")
        .args(["--quiet", "--return", "--command", &command, "/dev/null"])
        .env("PROGRAM", env!("CARGO_BIN_EXE_brama"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("script, of util-linux");
    let mut out = BufReader::new(terminal.stdout.take().expect("a pipe"));
    let mut shown = Vec::new();
    while !String::from_utf8_lossy(&shown).contains("shop / stock") {
        assert!(
            out.read_until(b'\x1b', &mut shown).expect("output") > 0,
            "{shown:?}"
        );
    }
    terminal
        .stdin
        .take()
        .expect("a pipe")
        .write_all(b"q")
        .expect("a key");
    out.read_to_end(&mut shown).expect("the end");
    assert!(wait_for_exit(&mut terminal, TIMEOUT).success());
    assert!(
        shown.windows(8).any(|bytes| bytes == b"\x1b[?1049l"),
        "the terminal is as before"
    );
}

#[test]
fn a_shell_completes_commands_and_each_command_has_a_manual_page() {
    let script = brama().args(["completions", "bash"]).output().expect("it runs");
    assert!(script.status.success());
    let complete = r#"source /dev/stdin; COMP_WORDS=(brama stat); COMP_CWORD=1; _brama brama stat brama; echo "${COMPREPLY[@]}""#;
    let mut bash = Command::new("bash")
        .args(["-c", complete])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("bash");
    bash.stdin
        .take()
        .expect("a pipe")
        .write_all(&script.stdout)
        .expect("a script");
    let output = bash.wait_with_output().expect("the end");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "status\n");

    let folder = tempfile::tempdir().expect("a directory");
    let pages = folder.path().join("man1");
    let written = brama().arg("man").arg(&pages).status().expect("it runs");
    assert!(written.success());
    let page = |name: &str| {
        std::fs::read_to_string(pages.join(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
    };
    assert!(page("brama.1").contains("brama\\-serve(1)"));
    assert!(page("brama-cluster-status.1").contains("endpoints"));
}
