//! History survives killed nodes, and damaged and removed days: all nodes then have the same again.
//!
//! `BRAMA_KILLS=20` kills nodes that often, and keeps so few events that the nodes must copy what
//! they miss from each other.

use std::fs::{self, OpenOptions};
use std::io::{Seek, SeekFrom, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use crate::support::{eventually, one_node, run, three_nodes, three_nodes_with_elections, try_run};
use brama_core::command::ClusterId;
use brama_core::event::{Event, EventKind};
use brama_core::status::state::StateName;
use brama_core::{CircuitName, ClusterTime};
use brama_harness::processes::Cluster;
use brama_harness::size::size;
use brama_history::{Day, History, minute_of};
use serde_json::Value;

const CIRCUITS: [&str; 3] = ["steady", "flapping", "other"];
/// The successes of each circuit on the day before.
const YESTERDAY: u64 = 24 * 60;
/// How long the nodes may take until they agree again.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn killed_nodes_with_damaged_and_removed_days_get_the_same_history_again() {
    let kills: Option<u32> = std::env::var("BRAMA_KILLS")
        .ok()
        .and_then(|text| text.parse().ok());
    let cluster = Cluster::start(&three_nodes_with_elections(match kills {
        Some(_) => "limits.max_events = 2000",
        None => "",
    }));
    let endpoints = cluster.endpoints();
    let all = endpoints.join(",");
    for circuit in CIRCUITS {
        json(
            &[
                "register",
                circuit,
                "--max-attempts",
                "3",
                "--expiry",
                "300ms",
                "--if-exists",
                "keep",
            ],
            &all,
        );
    }
    let id = text(&json(&["status", "steady"], &all)["header"]["cluster_id"]);
    for i in 0..3 {
        cluster.stop_node(i);
    }
    let yesterday = write_yesterday(&cluster, &id);
    damage(
        &cluster
            .node(1)
            .data_dir()
            .join("history")
            .join(&yesterday)
            .join("db"),
    );
    fs::remove_dir_all(cluster.node(2).data_dir().join("history").join(&yesterday)).expect("removed");
    for i in 0..3 {
        cluster.start_node(i);
    }
    cluster.wait_until_ready();

    let (stop, reports) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU32::new(0)));
    let load = {
        let (stop, reports) = (stop.clone(), reports.clone());
        thread::spawn(move || report_until(&stop, &reports, &[all]))
    };
    // Waits until each circuit has got a report.
    let await_reports = || {
        let before = reports.load(Relaxed);
        eventually(|| (reports.load(Relaxed) >= before + 3).then_some(()));
    };
    for kill in 0..kills.unwrap_or(size(2, 4)) {
        await_reports();
        let node = (kill % 3) as usize;
        cluster.kill_node(node);
        await_reports();
        cluster.start_node(node);
        cluster.wait_until_ready();
    }
    await_reports();
    stop.store(true, Relaxed);
    load.join().expect("the load ends");

    let begin = Instant::now();
    loop {
        match differences(&endpoints) {
            None => break,
            Some(difference) => assert!(begin.elapsed() < REPAIR_TIMEOUT, "{difference}"),
        }
        thread::sleep(Duration::from_millis(500));
    }
    println!("{reports:?} reports; equal after {:?}", begin.elapsed());

    let tried = json(&["try-policy", "flapping", "--since", "1h"], &endpoints[0]);
    let openings = tried["openings"].as_array().expect("a list");
    assert!(!openings.is_empty(), "{tried}");
    let recorded = tried["recorded_openings"].as_u64().expect("a number");
    let named = openings
        .iter()
        .filter(|opening| opening["verdict"] == "opens" && opening["recorded"] == true);
    assert!(named.count() as u64 >= recorded, "{tried}");
}

/// Why the nodes do not have the same complete history.
fn differences(endpoints: &[String]) -> Option<String> {
    for circuit in CIRCUITS {
        let totals = &json(&["status", circuit], &endpoints[0])["circuit"]["totals"];
        let expected = totals["successes"].as_u64()? + totals["failures"].as_u64()? + YESTERDAY;
        let mut first = None;
        for endpoint in endpoints {
            let mut history = json(&["history", circuit, "--since", "3d"], endpoint);
            let history = history.as_object_mut().expect("an object");
            for field in ["header", "from", "to"] {
                history.remove(field);
            }
            let sum = |field: &str| {
                let periods = history["periods"].as_array().expect("periods").iter();
                periods.filter_map(|period| period[field].as_u64()).sum::<u64>()
            };
            let calls = sum("successes") + sum("failures");
            if history["gaps"] != Value::Array(Vec::new()) || calls != expected {
                let gaps = &history["gaps"];
                return Some(format!(
                    "{endpoint} has {calls} of {expected} calls of {circuit}, and gaps {gaps}"
                ));
            }
            let first = first.get_or_insert_with(|| history.clone());
            if first != history {
                return Some(format!("{endpoint} differs: {history:?}\n{first:?}"));
            }
        }
    }
    None
}

/// Reports calls until it has to stop, and counts the reports that succeed.
fn report_until(stop: &AtomicBool, reports: &AtomicU32, endpoints: &[String]) {
    while !stop.load(Relaxed) {
        for (circuit, outcomes) in [
            ("steady", ["--success", "40"]),
            ("flapping", ["--failure", "3"]),
            ("other", ["--success", "1"]),
        ] {
            let args = [["report", circuit], outcomes, ["--timeout", "5s"]].concat();
            // A report whose node is killed may count or not. The totals say which.
            reports.fetch_add((try_run(endpoints, &args).code == 0).into(), Relaxed);
        }
    }
}

/// Gives all nodes a day of history. Returns the name of its folder.
fn write_yesterday(cluster: &Cluster, id: &str) -> String {
    let folder = tempfile::tempdir().expect("a folder");
    let id = ClusterId(u128::from_str_radix(id, 16).expect("an id"));
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970");
    let now = ClusterTime::from_micros(now.as_micros() as u64);
    let today = Day::of(minute_of(now));
    let yesterday = Day::from_number(today.number() - 1);
    let history = History::open(folder.path(), id).expect("a history");
    for minute in 0..YESTERDAY {
        let events = CIRCUITS.map(|circuit| Event {
            time: brama_history::start_of(yesterday.first_minute() + minute as u32),
            name: Some(CircuitName::new(None, circuit).expect("a name")),
            kind: EventKind::Success,
            new_state: Some(StateName::Closed),
            count: 1,
            ..Event::default()
        });
        history.record(&events).expect("written");
    }
    history.advance(now).expect("written");
    history.maintain(now, Duration::from_secs(14 * 24 * 3600), u64::MAX);
    history.close();
    let name = yesterday.to_string();
    for i in 0..3 {
        let target = cluster.node(i).data_dir().join("history").join(&name);
        copy_folder(&folder.path().join(&name), &target);
    }
    name
}

fn copy_folder(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a folder");
    for entry in fs::read_dir(from).expect("a folder") {
        let entry = entry.expect("an entry");
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_folder(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).expect("copied");
        }
    }
}

/// Changes 4 KiB in the middle of the data.
fn damage(path: &Path) {
    let content = fs::read(path).expect("a file");
    let end = content.iter().rposition(|byte| *byte != 0).expect("data");
    let mut file = OpenOptions::new().write(true).open(path).expect("a file");
    file.seek(SeekFrom::Start(end as u64 / 2)).expect("inside");
    file.write_all(&[0x55; 4096]).expect("written");
}

fn json(arguments: &[&str], endpoints: &str) -> Value {
    let output = run(&[endpoints.to_owned()], &[arguments, &["--json"]].concat());
    output.json_lines().remove(0)
}

fn text(value: &Value) -> String {
    value.as_str().expect("a text").to_owned()
}

#[test]
fn a_node_without_history_answers_from_others_and_says_why_it_has_none() {
    let cluster = Cluster::prepare(&three_nodes(""));
    let add = |node: usize, settings: &str| {
        let path = cluster.node(node).config_path();
        let text = fs::read_to_string(&path).expect("a configuration");
        fs::write(path, text + settings).expect("written");
    };
    add(1, "\n[history]\nkeep = \"off\"\n");
    // No disk has so much space.
    add(2, "\n[limits]\nmin_free_bytes = 1000000000000000\n");
    for i in 0..3 {
        cluster.start_node(i);
    }
    cluster.wait_until_ready();
    let endpoints = cluster.endpoints();
    json(&["register", "a", "--max-attempts", "2"], &endpoints[0]);
    json(&["failure", "a"], &endpoints[0]);
    json(&["failure", "a"], &endpoints[0]);
    cluster.wait_for_log(2, "the disk is almost full: history is not recorded");
    assert!(!cluster.node(1).data_dir().join("history").exists());
    for endpoint in &endpoints {
        // History is as new as the state of the node. This read lets a follower catch up.
        json(&["status", "a"], endpoint);
        // The recorder has a low priority. While it is behind, the answer has a gap.
        let history = eventually(|| {
            let history = json(&["history", "a"], endpoint);
            let is_complete = history["gaps"].as_array().expect("gaps").is_empty();
            is_complete.then_some(history)
        });
        let types = history["events"].as_array().expect("events").iter();
        let types: Vec<_> = types.map(|event| text(&event["type"])).collect();
        assert_eq!(types, ["registration", "circuit_opened"], "{endpoint}");
        assert_eq!(history["periods"][0]["failures"], 2, "{endpoint}");
    }
    json(&["reset", "a"], &endpoints[0]);
    eventually(|| {
        let audit = run(&endpoints[..1], &["audit", "--json"]).json_lines();
        (audit.first()?["type"] == "circuit_reset").then_some(())
    });
    // This node has the reset after this read.
    json(&["status", "a"], &endpoints[1]);
    assert_eq!(json(&["audit"], &endpoints[1])["type"], "circuit_reset");
    cluster.stop_node(0);
    let output = try_run(&endpoints[1..2], &["history", "a"]).expect(1);
    assert!(
        output.err.contains("history is off (history.keep)"),
        "{}",
        output.err
    );
}

#[test]
fn history_is_read_right_after_a_start_and_at_its_size_limit() {
    // The limit stops the recording only within one day.
    let seconds = || {
        SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .expect("after 1970")
            .as_secs()
    };
    while seconds() % 86_400 > 86_400 - 60 {
        thread::sleep(Duration::from_secs(1));
    }
    let cluster = Cluster::start(&one_node("history.max_bytes = 16777216"));
    let endpoint = &cluster.endpoints()[0];
    json(&["register", "a"], endpoint);
    json(&["failure", "a"], endpoint);
    // This waits until the history is open. Only then the stop writes today's folder.
    assert_eq!(json(&["history", "a"], endpoint)["periods"][0]["failures"], 1);
    cluster.stop_node(0);
    let today = Day::from_number((seconds() / 86_400) as u32);
    let filler = cluster.node(0).data_dir().join(format!("history/{today}/filler"));
    fs::File::create(filler)
        .and_then(|file| file.set_len(20_000_000))
        .expect("a large file");
    cluster.start_node(0);
    cluster.wait_until_listening(0);
    assert_eq!(json(&["history", "a"], endpoint)["periods"][0]["failures"], 1);

    cluster.wait_for_log(0, "has reached history.max_bytes");
    json(&["open", "a"], endpoint);
    let history = json(&["history", "a"], endpoint);
    assert_eq!(history["periods"][0]["failures"], 1);
    assert_eq!(history["gaps"][0]["to"], history["to"]);
    assert_eq!(json(&["audit"], endpoint)["type"], "circuit_opened");
}
