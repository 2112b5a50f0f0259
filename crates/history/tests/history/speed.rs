//! How fast two weeks of a busy cluster are recorded and read.
//!
//! `cargo test --release -p brama-history --test history -- --ignored --nocapture`

use std::time::Instant;

use brama_core::event::{Event, EventKind};
use brama_core::state::StateName;
use brama_core::{CircuitName, ClusterTime};
use brama_history::{Timeline, minute_of};

use crate::cluster::{START, name, open};

const CIRCUITS: u64 = 1000;
const DAYS: u64 = 14;

#[test]
#[ignore = "a measurement"]
fn two_weeks_of_a_thousand_circuits() {
    // In memory: a real node writes one minute a minute, and need not wait for the disk.
    let folder = tempfile::tempdir_in("/dev/shm").expect("a folder");
    let names: Vec<CircuitName> = (0..CIRCUITS).map(|n| name(&format!("circuit-{n}"))).collect();
    let node = open(folder.path());
    let (begin, mut revision) = (Instant::now(), 0);
    let minutes = DAYS * 24 * 60;
    for minute in 0..minutes {
        let events: Vec<Event> = names
            .iter()
            .enumerate()
            .map(|(n, name)| {
                revision += 1;
                Event {
                    revision,
                    time: START.plus_ms(minute * 60_000 + n as u64 * 50),
                    name: Some(name.clone()),
                    kind: EventKind::Success,
                    new_state: Some(StateName::Closed),
                    count: 200 + n as u64 % 100,
                    generation: 1,
                    ..Event::default()
                }
            })
            .collect();
        node.record(&events).expect("written");
    }
    let end = START.plus_ms(minutes * 60_000);
    println!(
        "recorded {revision} events in {:?}, {:?}",
        begin.elapsed(),
        node.usage()
    );
    node.close();
    let opening = Instant::now();
    let node = open(folder.path());
    println!("opened in {:?}", opening.elapsed());
    let read = |circuit: usize, from: ClusterTime| {
        let begin = Instant::now();
        let (first, last) = (minute_of(from), minute_of(end));
        let stored = node.read(&names[circuit], first, last).expect("read");
        let timeline = Timeline::new(&stored, &names[circuit], (from, end), revision);
        (begin.elapsed(), timeline.minutes.len())
    };
    for circuit in [7, 7, 8, 999] {
        let (took, minutes) = read(circuit, START);
        println!(
            "read 14 days of a circuit: {took:?}, {minutes} minutes; {}",
            memory()
        );
    }
    let begin = Instant::now();
    while node.check_next() {}
    println!("checked all days in {:?}; {}", begin.elapsed(), memory());
}

/// The resident memory of this process, on Linux.
fn memory() -> String {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find(|line| line.starts_with("VmRSS"));
    line.unwrap_or_default()
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
}
