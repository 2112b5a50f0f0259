//! Pages of changes and of incidents are complete wherever the events are, and their work follows
//! their size.

use std::fs;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use brama_core::Command;
use brama_core::event::Event;
use brama_core::policy::Policy;
use brama_history::{AuditQuery, History, IncidentFilter};

use crate::audit::{audit, query};
use crate::cluster::{Cluster, START, copy, name, open};

fn circuit(number: u32) -> String {
    format!("host-{number:05}")
}

/// Somebody opens and closes each circuit, within one minute.
fn change_all(cluster: &mut Cluster, circuits: u32) {
    for number in 0..circuits {
        cluster.register(&circuit(number), &Policy::default());
        cluster.apply(Command::Open {
            name: name(&circuit(number)),
            expiry: None,
            reason: Some("maintenance".into()),
            caller: Default::default(),
        });
        cluster.apply(Command::Close {
            name: name(&circuit(number)),
            reason: None,
            caller: Default::default(),
        });
    }
}

fn next_minute(cluster: &mut Cluster) {
    cluster.pass(60_000);
    cluster.register("clock", &Policy::default());
}

/// The changes, all incidents, and those of one circuit.
fn queries(cluster: &Cluster) -> [AuditQuery; 3] {
    let one = IncidentFilter {
        scope: Some(String::new()),
        identifier: Some(circuit(7)),
    };
    [None, Some(IncidentFilter::default()), Some(one)].map(|incidents| AuditQuery {
        incidents,
        max_events: 400,
        ..query(cluster)
    })
}

fn is_selected(query: &AuditQuery, event: &Event) -> bool {
    let incident = event
        .details
        .as_ref()
        .and_then(|details| details.incident.as_ref());
    let is_wanted = match &query.incidents {
        None => event.is_audited(),
        Some(filter) => {
            incident.is_some_and(|incident| incident.ended_at.is_some())
                && event.name.as_ref().is_some_and(|name| filter.selects(name))
        }
    };
    is_wanted && (query.from..=query.to).contains(&event.time)
}

/// Compares all pages with the event log: of all the time, and of the second minute.
fn assert_complete(cluster: &Cluster, node: &History, what: &str) {
    let log = cluster.machine.events_after(0, usize::MAX).unwrap();
    for query in queries(cluster) {
        let second_minute = AuditQuery {
            from: START.plus_ms(60_000),
            to: START.plus_ms(119_999),
            ..query.clone()
        };
        for query in [query, second_minute] {
            let expected = log.iter().filter(|event| is_selected(&query, event));
            let expected: Vec<_> = expected
                .map(|event| (event.revision, event.name.as_ref().map(Into::into)))
                .collect();
            let found = audit(node, query.clone()).into_iter();
            let found: Vec<_> = found.map(|event| (event.revision, event.name)).collect();
            assert!(!expected.is_empty() && found == expected, "{what}: {query:?}");
        }
    }
}

/// Removes some keys from the first day of a node that is closed.
fn remove_keys(folder: &Path, prefixes: &[&str], count: usize) {
    // sled releases its lock a moment after it is dropped.
    let mut attempts = (0..600).filter_map(|_| {
        let opened = sled::open(folder.join("2026-12-17"));
        opened
            .inspect_err(|_| std::thread::sleep(Duration::from_millis(50)))
            .ok()
    });
    let database = attempts.next().unwrap();
    for prefix in prefixes {
        let keys: Vec<_> = database.scan_prefix(prefix).keys().take(count).collect();
        assert!(!keys.is_empty());
        for key in keys {
            database.remove(key.unwrap()).unwrap();
        }
    }
    database.flush().unwrap();
}

/// Leaves the data as Brama 0.13 writes it.
fn remove_index(folder: &Path) {
    remove_keys(folder, &["i", "j"], usize::MAX);
}

fn checked(node: &History) -> u64 {
    while node.check_next() {}
    node.counters().damaged.load(Relaxed)
}

fn folders<const N: usize>() -> [TempDir; N] {
    [(); N].map(|()| tempfile::tempdir().unwrap())
}

#[test]
fn pages_are_complete_from_each_source_and_after_each_repair() {
    let [own, copied, files] = folders();
    let mut cluster = Cluster::new(1_000_000);
    for circuits in [20, 700] {
        change_all(&mut cluster, circuits);
        next_minute(&mut cluster);
    }
    change_all(&mut cluster, 500);
    let node = open(own.path());
    cluster.record(&node);
    assert_complete(&cluster, &node, "everything");
    node.checkpoint(1).unwrap();
    drop(node);

    fs::rename(own.path().join("audit"), files.path().join("audit")).unwrap();
    assert_complete(&cluster, &open(files.path()), "only audit files");
    let node = open(own.path());
    assert_complete(&cluster, &node, "only minutes, and a checkpoint");
    drop(node);

    remove_index(own.path());
    let node = open(own.path());
    next_minute(&mut cluster);
    let events = cluster.machine.events_after(node.position(), usize::MAX).unwrap();
    node.record(events.iter().map(|event| &**event)).unwrap();
    node.advance(cluster.now).unwrap();
    assert_complete(&cluster, &node, "minutes of two versions");
    assert_eq!(checked(&node), 0);
    assert_complete(&cluster, &node, "a completed index");

    let other = open(copied.path());
    assert_eq!(copy(&node, &other, cluster.now), 3);
    assert_eq!(checked(&other), 0);
    assert_complete(&cluster, &other, "copied minutes");
    drop(node);

    remove_keys(own.path(), &["i"], 1);
    let node = open(own.path());
    assert_eq!(checked(&node), 1);
    assert_complete(&cluster, &node, "a repaired index");
}

#[test]
fn an_audit_file_is_followed_when_it_grows_repeats_itself_or_is_cut() {
    let [folder] = folders();
    let (node, file) = (open(folder.path()), folder.path().join("audit/2026-12-17"));
    let mut cluster = Cluster::new(1_000_000);
    let mut texts = Vec::new();
    for changes in [300, 600] {
        change_all(&mut cluster, 150);
        let events = cluster.machine.audited_after(node.audit_position(), usize::MAX);
        node.record_audited(&events).unwrap();
        assert_eq!(audit(&node, query(&cluster)).len(), changes);
        texts.push(fs::read_to_string(&file).unwrap());
    }
    let [first, both] = [&texts[0], &texts[1]];
    for (text, changes) in [
        (format!("{both}{first}"), 600),
        (first[..first.len() - 5].to_owned(), 299),
        (first.clone(), 300),
        (format!("\ndamage{both}"), 600),
    ] {
        fs::write(&file, text).unwrap();
        let [query, ..] = queries(&cluster);
        assert_eq!(audit(&node, query).len(), changes);
    }
}

/// The allocations for a page from the middle of each of [`queries`].
fn work(cluster: &Cluster, node: &History) -> [u64; 3] {
    queries(cluster).map(|query| {
        let query = AuditQuery {
            before_revision: cluster.machine.revision() / 2,
            ..query
        };
        let read = || {
            assert!(
                node.audit(&query, Instant::now())
                    .unwrap()
                    .audit
                    .into_events()
                    .count()
                    > 0
            )
        };
        // The first reader opens the files.
        read();
        allocation_counter::measure(read).count_total
    })
}

/// The work with the current minute, a written one, a copied one, and one of Brama 0.13.
fn work_with(circuits: u32) -> Vec<u64> {
    let [own, copied] = folders();
    let (node, other) = (open(own.path()), open(copied.path()));
    let mut cluster = Cluster::new(1_000_000);
    change_all(&mut cluster, circuits);
    cluster.record(&node);
    let running = work(&cluster, &node);
    next_minute(&mut cluster);
    cluster.record(&node);
    let written = work(&cluster, &node);
    copy(&node, &other, cluster.now);
    drop(node);
    remove_index(own.path());
    let node = open(own.path());
    assert_eq!(checked(&node), 0);
    [running, written, work(&cluster, &other), work(&cluster, &node)].concat()
}

#[test]
fn the_work_for_a_page_does_not_grow_with_the_circuits() {
    let (few, many) = (work_with(900), work_with(4500));
    println!("allocations with 900 circuits: {few:?}\nwith 4,500: {many:?}");
    // What sled has in its cache differs by a few pages.
    assert!(few.iter().zip(&many).all(|(few, many)| *many < 2 * few + 500));
}
