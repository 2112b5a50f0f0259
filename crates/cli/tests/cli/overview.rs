//! `brama top`, and the simulated services of `brama dev --demo`.

use brama_harness::processes::Cluster;
use brama_harness::size::size;

use crate::support::{DevCluster, OneNode, eventually, http, run, three_nodes_with_elections, try_run};

/// The cells of the line of a circuit.
fn cells<'a>(shown: &'a str, name: &str) -> Option<Vec<&'a str>> {
    let line = shown.lines().find(|line| line.starts_with(name))?;
    let cells = line.split("  ").map(str::trim);
    Some(cells.filter(|cell| !cell.is_empty()).collect())
}

#[test]
fn top_shows_the_outage_and_the_failing_circuits_of_the_demo() {
    let cluster = DevCluster::start(&["--demo"]);
    // A circuit can have its condition before it has a rate, so the wait covers both.
    let shown = eventually(|| {
        let shown = cluster.run(&["top"]).expect(0).out;
        println!("{shown}");
        let is = |name, condition| cells(&shown, name).is_some_and(|cells| cells[1] == condition);
        let has_calls = |name| {
            let rate = cells(&shown, name).and_then(|cells| cells[3].parse::<f64>().ok());
            rate.is_some_and(|rate| rate > 0.0)
        };
        let is_complete = is("shop / payment_api", "down")
            && is("shop / search", "failing")
            && has_calls("shop / search")
            && has_calls("shop / postgres");
        is_complete.then_some(shown)
    });
    let search = cells(&shown, "shop / search").expect("a line");
    assert_eq!(search[5], "503 Service Unavailable", "{shown}");
    let position = |name| shown.find(name).expect("a line");
    assert!(
        ["payment_api", "search", "postgres"].map(position).is_sorted(),
        "{shown}"
    );
    let payments = cells(&shown, "shop / payment_api").expect("a line");
    assert!(payments[5].starts_with("connection refused"), "{shown}");
    assert_eq!(
        cells(&shown, "shop / postgres").expect("a line")[4..],
        ["0%", "closed"]
    );
    let elsewhere = cluster.run(&["top", "--scope", "sh*"]).expect(0).out;
    assert!(!elsewhere.contains("shop /"), "{elsewhere}");

    let shows = |command, part| {
        eventually(|| {
            let shown = cluster.run(&[command]).expect(0).out;
            println!("{shown}");
            shown.contains(part).then_some(())
        });
    };
    shows("top", "1 circuit down");
    shows("top", "no route to host");
    shows("top", "suspended: checkout-3, storefront-3");
    let history = cluster
        .run(&["history", "shop / tax_api", "--json"])
        .expect(0)
        .json();
    let suspensions = history["suspensions"].as_array().expect("a list").iter();
    let lasting = suspensions.filter(|each| each["lasts"] == true);
    let mut hosts: Vec<_> = lasting.map(|each| each["client"]["host"].as_str()).collect();
    hosts.sort_unstable();
    assert_eq!(hosts, [Some("checkout-3"), Some("storefront-3")], "{history}");
    // On a busy machine, the demo makes too few calls to overload this dependency.
    if size(false, true) {
        shows("incidents", "shop / suggestions");
    }

    let clients = cluster.run(&["clients"]).expect(0).out;
    for host in ["storefront-3", "checkout-2", "billing-1"] {
        assert!(clients.contains(host), "{clients}");
    }
    assert!(cluster.interrupt().0.success());
}

#[test]
fn top_works_without_a_majority() {
    let cluster = Cluster::start(&three_nodes_with_elections(""));
    let endpoints = cluster.endpoints();
    run(&endpoints, &["register", "stock", "--if-exists", "keep"]);
    run(&endpoints, &["register", "mail", "--if-exists", "keep"]);
    // An election can leave the outcome of the change unknown, and a read without a majority.
    let open = ["open", "stock", "--expiry", "never", "--reason", "moved"];
    eventually(|| (try_run(&endpoints, &open).code == 0).then_some(()));
    // After this read, the first node has applied the change.
    let shown =
        eventually(|| Some(run(&endpoints[..1], &["top"]).out).filter(|out| !out.contains("no majority")));
    assert!(shown.contains("moved"), "{shown}");

    cluster.kill_node(1);
    cluster.kill_node(2);
    let shown = eventually(|| {
        let shown = run(&endpoints, &["top", "--once", "--timeout", "5s"]).out;
        shown.contains("no leader").then_some(shown)
    });
    assert!(
        shown.starts_with("warning: no majority: circuits are as node 1"),
        "{shown}"
    );
    assert!(
        endpoints.iter().all(|endpoint| shown.contains(endpoint)),
        "{shown}"
    );
    let stock = cells(&shown, "stock").expect("a line");
    assert_eq!(
        [stock[1], stock[5]],
        ["down", "moved; open until closed manually"]
    );
    assert!(shown.contains("conditions are not known; last known "), "{shown}");
    assert!(shown.contains("s ago: 1 circuit down\n"), "{shown}");
    let refused = try_run(&endpoints, &["status", "mail", "--timeout", "2s"])
        .expect(6)
        .err;
    let local = run(&endpoints, &["status", "mail", "--consistency", "local"]).out;
    for text in [refused, local] {
        assert!(
            text.contains("not known; last known ") && text.contains("s ago: healthy\n"),
            "{text}"
        );
    }

    cluster.kill_node(0);
    cluster.start_node(0);
    cluster.wait_until_listening(0);
    let shown = run(&endpoints, &["top", "--once", "--timeout", "3s"]).out;
    assert!(
        shown.contains("no leader") && shown.ends_with("conditions are not known\n"),
        "{shown}"
    );
}

#[test]
fn an_outage_comes_before_an_opening_by_hand_and_a_note_is_no_cause() {
    let node = OneNode::start("");
    let out = |args: &[&str]| node.run(args).expect(0).out;
    for name in ["a", "noted", "z"] {
        out(&["register", name, "--max-attempts", "3"]);
    }
    out(&["open", "a", "--expiry", "never"]);
    for _ in 0..3 {
        out(&["failure", "z"]);
    }
    out(&["open", "noted"]);
    out(&["close", "noted", "--reason", "repaired"]);
    out(&["failure", "noted"]);
    let shown = out(&["top"]);
    let position = |name| shown.find(name).expect("a line");
    assert!(["\nz ", "\na ", "\nnoted "].map(position).is_sorted(), "{shown}");
    assert!(
        !shown.contains("repaired") && !shown.contains("not known"),
        "{shown}"
    );
    out(&["failure", "noted", "--reason", "refused"]);
    assert!(out(&["top"]).contains("refused"));
    assert!(out(&["status", "noted"]).contains("  failing_since  "));
}

#[test]
fn a_range_of_the_history_ends_exactly_and_has_tenths_for_an_hour() {
    let node = OneNode::start("");
    node.run(&["register", "a"]).expect(0);
    node.run(&["failure", "a"]).expect(0);
    let read = |query: &str| {
        let path = format!("/v1/circuits/a/history?{query}");
        let (status, body) = http::request(&node.endpoints[0], "GET", &path, "");
        (
            status,
            serde_json::from_str::<serde_json::Value>(&body).expect("JSON"),
        )
    };
    let (_, tenths) = read("since_ms=3600000&tenths=true");
    assert_eq!([&tenths["step_ms"], &tenths["periods"][0]["failures"]], [6000, 1]);
    let time: jiff::Timestamp = tenths["periods"][0]["from"].as_str().unwrap().parse().unwrap();
    let minute = time.as_millisecond() / 60_000 * 60_000;
    for (from_ms, periods) in [(minute - 60_000, 0), (minute, 1)] {
        let (_, history) = read(&format!("from_ms={from_ms}&length_ms=60000"));
        assert_eq!(history["periods"].as_array().unwrap().len(), periods, "{history}");
    }
    for query in ["since_ms=3600001&tenths=true", "from_ms=1"] {
        assert_eq!(read(query).0, 400, "{query}");
    }
    assert_eq!(read(&format!("from_ms={}&length_ms={0}", u64::MAX)).0, 200);
}
