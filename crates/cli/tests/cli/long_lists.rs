//! Commands that print all circuits hold little for each of them.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::ops::Range;
use std::process::Stdio;

use serde_json::json;

use crate::support::{OneNode, client, http};

const FEW: u32 = 2000;
const MANY: u32 = 8000;

fn register(node: &OneNode, hosts: Range<u32>) {
    let circuit = |host| json!({"name": {"identifier": format!("host-{host:06}.example")}, "register": {}});
    for circuits in hosts.map(circuit).collect::<Vec<_>>().chunks(500) {
        let body = json!({"timeout_ms": 30_000, "circuits": circuits}).to_string();
        let (status, text) = http::request(&node.endpoints[0], "POST", "/v1/client/sync", &body);
        assert_eq!(status, 200, "{text}");
    }
}

/// The memory of a command, without its code, when it prints its first circuit. The others do not
/// fit into the pipe, so it still runs then.
fn held_bytes(node: &OneNode, args: &[&str], circuits: u32) -> u64 {
    let mut command = client(&node.endpoints);
    let mut process = command.args(args).stdout(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(process.stdout.take().unwrap()).lines();
    let mut lines = lines.map(Result::unwrap).filter(|line| line.contains("host-"));
    assert!(lines.next().unwrap().contains("host-000000.example"));
    let status = fs::read_to_string(format!("/proc/{}/status", process.id())).unwrap();
    assert_eq!(1 + lines.count(), circuits as usize);
    assert!(process.wait().unwrap().success());
    let held = status
        .lines()
        .find_map(|line| line.strip_prefix("RssAnon:"))
        .unwrap();
    held.trim_end_matches("kB").trim().parse::<u64>().unwrap() * 1024
}

#[test]
fn list_and_watch_hold_no_message_for_each_circuit() {
    let node = OneNode::start("");
    let commands = [&["list"][..], &["watch", "--snapshot-only"]];
    let [few, many] = [0..FEW, FEW..MANY].map(|hosts| {
        register(&node, hosts.clone());
        commands.map(|args| held_bytes(&node, args, hosts.end))
    });
    for (args, (few, many)) in commands.iter().zip(few.into_iter().zip(many)) {
        // A decoded message, or a row of a table that wraps, takes over 2,000 bytes.
        let each = many.saturating_sub(few) / u64::from(MANY - FEW);
        println!("{args:?}: {each} bytes for each circuit");
        assert!(each < 1300, "{args:?}");
    }
}
