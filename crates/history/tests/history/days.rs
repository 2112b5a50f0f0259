//! Recording, restarts, damage, and copies from other nodes.

use std::fs::{self, OpenOptions};
use std::io::{Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::Ordering::Relaxed;

use nix::sys::resource::{Resource, setrlimit};

use brama_core::policy::{Expiry, Policy};
use brama_core::report::Outcome::{Failure, Success};
use brama_history::{History, Timeline, minute_of};

use crate::cluster::{Cluster, KEEP, START, copy, name, open};

const CIRCUITS: [&str; 3] = ["steady", "flapping", "quiet"];

/// Three circuits over midnight.
fn cluster() -> Cluster {
    let mut cluster = Cluster::new(1000);
    let policy = Policy {
        max_attempts: Some(3),
        expiry: Some(Expiry::Ms(20_000)),
        ..Policy::default()
    };
    for circuit in CIRCUITS {
        cluster.register(circuit, &policy);
    }
    cluster
}

/// Half an hour, in steps after which `each` is called.
fn run(cluster: &mut Cluster, mut each: impl FnMut(&Cluster, u32)) {
    for step in 0..180 {
        cluster.pass(10_000);
        cluster.report("steady", &[Success; 5]);
        let outcome = if step % 12 < 5 { Failure } else { Success };
        cluster.report("flapping", &[outcome; 3]);
        if step % 60 == 0 {
            cluster.report("quiet", &[Success]);
        }
        each(cluster, step);
    }
}

fn timelines(cluster: &Cluster, node: &History) -> Vec<Timeline> {
    CIRCUITS
        .iter()
        .map(|circuit| cluster.timeline(node, circuit))
        .collect()
}

/// Compares what nodes have of all circuits. Most of it is too long for an error.
#[track_caller]
fn assert_equal(found: &[Timeline], expected: &[Timeline], what: &str) {
    for (found, expected) in found.iter().zip(expected) {
        assert_eq!(found.gaps, expected.gaps, "{what}");
        let minutes = |timeline: &Timeline| {
            timeline
                .minutes
                .iter()
                .map(|(minute, _)| *minute)
                .collect::<Vec<_>>()
        };
        assert_eq!(minutes(found), minutes(expected), "{what}");
        let events = |timeline: &Timeline| {
            timeline
                .events
                .iter()
                .map(|event| event.revision)
                .collect::<Vec<_>>()
        };
        assert_eq!(events(found), events(expected), "{what}");
        assert!(found == expected, "{what}");
    }
}

/// The largest file of the first day.
fn database(folder: &Path) -> PathBuf {
    let files = fs::read_dir(folder.join("2026-12-17")).expect("the first day");
    let files = files
        .map(|file| file.expect("a file").path())
        .filter(|path| path.is_file());
    files
        .max_by_key(|path| path.metadata().expect("metadata").len())
        .expect("a database")
}

#[test]
fn nodes_that_start_again_have_the_same_history_as_others() {
    let folders = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let steady = open(folders[0].path());
    let mut restarted = open(folders[1].path());
    let mut cluster = cluster();
    run(&mut cluster, |cluster, step| {
        cluster.record(&steady);
        cluster.record(&restarted);
        restarted.checkpoint(20).expect("written");
        if step % 17 == 16 {
            restarted.close();
            restarted = open(folders[1].path());
        }
    });
    let expected = timelines(&cluster, &steady);
    assert!(
        expected.iter().all(|timeline| timeline.gaps.is_empty()),
        "{expected:?}"
    );
    let opened = |timeline: &Timeline| {
        let events = timeline.events.iter();
        events
            .filter(|event| event.r#type().as_str_name().ends_with("CIRCUIT_OPENED"))
            .count()
    };
    assert!(opened(&expected[1]) > 5, "{:?}", expected[1].events);
    assert_equal(&timelines(&cluster, &restarted), &expected, "after restarts");
    assert_eq!(restarted.minutes(), steady.minutes());
    assert_eq!(restarted.counters().damaged.load(Relaxed), 0);
    let successes = expected[0]
        .minutes
        .iter()
        .flat_map(|(_, minute)| &minute.outcomes);
    assert_eq!(
        successes.map(|outcomes| outcomes.summary.successes).sum::<u64>(),
        180 * 5
    );
}

#[test]
fn what_a_node_misses_is_a_gap_until_it_is_copied() {
    let folders = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let [complete, absent] = folders.each_ref().map(|folder| open(folder.path()));
    let mut cluster = Cluster::new(60);
    cluster.register("steady", &Policy::default());
    cluster.register("flapping", &Policy::default());
    cluster.register("quiet", &Policy::default());
    run(&mut cluster, |cluster, step| {
        cluster.record(&complete);
        // The log keeps 60 events, which is less than the pause.
        if !(30..150).contains(&step) {
            cluster.record(&absent);
        }
    });
    let expected = timelines(&cluster, &complete);
    let incomplete = cluster.timeline(&absent, "steady");
    assert_eq!(incomplete.gaps.len(), 1, "{:?}", incomplete.gaps);
    assert!(incomplete.minutes.len() < expected[0].minutes.len());
    let copied = copy(&complete, &absent, cluster.now);
    assert!(copied >= 12, "{copied}");
    assert_equal(&timelines(&cluster, &absent), &expected, "copied");
    assert_eq!(copy(&complete, &absent, cluster.now), 0, "nothing is missing");
    // A copied day closes like a recorded one.
    absent.maintain(cluster.now, KEEP, u64::MAX);
    drop(absent);
    let reopened = open(folders[1].path());
    cluster.record(&reopened);
    assert_equal(&timelines(&cluster, &reopened), &expected, "opened again");
}

#[test]
fn damaged_and_removed_days_are_repaired() {
    let folders = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let complete = open(folders[0].path());
    let mut cluster = cluster();
    run(&mut cluster, |cluster, _| cluster.record(&complete));
    let expected = timelines(&cluster, &complete);
    let folder = folders[1].path();
    {
        let node = open(folder);
        copy(&complete, &node, cluster.now);
        node.maintain(cluster.now, KEEP, u64::MAX);
        cluster.record(&node);
        assert_equal(&timelines(&cluster, &node), &expected, "copied");
        node.close();
    }
    let original = fs::read(database(folder)).expect("readable");
    for damage in 0..8 {
        let path = database(folder);
        let mut file = OpenOptions::new()
            .read(true)
            .write(true)
            .open(&path)
            .expect("a file");
        let length = file.metadata().expect("metadata").len();
        match damage {
            0 => drop(fs::remove_dir_all(folder.join("2026-12-17"))),
            1 => file.set_len(length / 2).expect("shorter"),
            2 => file.set_len(0).expect("empty"),
            _ => {
                // Where the data is: the rest of the file is empty.
                let data = original.iter().rposition(|byte| *byte != 0).unwrap_or_default() as u64;
                let at = data * (damage - 2) / 6;
                let mut bytes = [0; 64];
                file.seek(SeekFrom::Start(at)).expect("inside");
                let read = file.read(&mut bytes).expect("bytes");
                bytes.iter_mut().for_each(|byte| *byte ^= 0x55);
                file.seek(SeekFrom::Start(at)).expect("inside");
                file.write_all(&bytes[..read]).expect("changed");
            }
        }
        drop(file);
        let node = open(folder);
        cluster.record(&node);
        while node.check_next() {}
        copy(&complete, &node, cluster.now);
        while node.check_next() {}
        assert_equal(
            &timelines(&cluster, &node),
            &expected,
            &format!("damage {damage}"),
        );
        node.maintain(cluster.now, KEEP, u64::MAX);
        node.close();
    }
}

#[test]
fn the_oldest_days_are_removed_beyond_the_limits() {
    let folder = tempfile::tempdir().unwrap();
    let node = open(folder.path());
    let mut cluster = cluster();
    for _ in 0..4 {
        run(&mut cluster, |cluster, _| cluster.record(&node));
        cluster.pass(24 * 3600 * 1000);
        // Idle circuits were removed.
        for circuit in CIRCUITS {
            cluster.register(circuit, &Policy::default());
        }
        cluster.record(&node);
    }
    let days = || node.usage().days;
    assert!(days() >= 5, "{}", days());
    assert!(node.maintain(cluster.now, 3 * (KEEP / 14), u64::MAX));
    assert!((3..=4).contains(&days()), "{}", days());
    let kept = days();
    let largest = node.usage().bytes / kept * 2;
    assert!(node.maintain(cluster.now, KEEP, largest));
    assert!(days() < kept && node.usage().bytes <= largest);
    // They are not copied again.
    assert!(node.missing(&node.minutes(), cluster.now, KEEP).is_empty());
    assert!(node.remove_oldest());
}

#[test]
fn a_day_of_another_cluster_begins_anew() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = cluster();
    let node = open(folder.path());
    run(&mut cluster, |cluster, _| cluster.record(&node));
    node.close();
    let other = History::open(folder.path(), brama_core::command::ClusterId(8)).expect("opened");
    assert_eq!(other.position(), 0);
    let timeline = cluster.timeline(&other, "steady");
    assert_eq!((timeline.minutes.len(), timeline.gaps.len()), (0, 1));
}

#[test]
fn a_lack_of_file_descriptors_loses_nothing() {
    // The limit holds for the whole process, so the test runs in one of its own.
    if std::env::var_os("BRAMA_TEST_ALONE").is_none() {
        let mut alone = Command::new(std::env::current_exe().unwrap());
        let output = alone
            .arg("a_lack_of_file_descriptors")
            .env("BRAMA_TEST_ALONE", "1")
            .output()
            .unwrap();
        return assert!(
            String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"),
            "{output:?}"
        );
    }
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = cluster();
    let node = open(folder.path());
    run(&mut cluster, |cluster, _| cluster.record(&node));
    node.close();
    let node = open(folder.path());
    // The first minute of the next day needs new files.
    for pause in [(23 * 60 + 40) * 60_000, 60_000] {
        cluster.record(&node);
        cluster.pass(pause);
        cluster.report("steady", &[Success]);
    }

    let allow = |files| setrlimit(Resource::RLIMIT_NOFILE, files, 256).unwrap();
    allow(0);
    let read = || node.read(&name("steady"), minute_of(START), minute_of(cluster.now));
    assert!(read().is_err());
    assert!(node.advance(cluster.now).is_err());
    // With each further descriptor, another step fails.
    let recovers = (1..=256).any(|files| {
        allow(files);
        node.maintain(cluster.now, KEEP, u64::MAX);
        read().is_ok()
    });
    assert!(recovers);
    allow(256);
    cluster.record(&node);
    assert_equal(
        &[cluster.timeline(&node, "steady")],
        &[cluster.timeline_in_memory("steady")],
        "afterwards",
    );
    assert_eq!(node.counters().damaged.load(Relaxed), 0);
}

#[test]
fn a_day_that_was_set_aside_and_never_read_returns() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = cluster();
    let node = open(folder.path());
    run(&mut cluster, |cluster, _| cluster.record(&node));
    let expected = timelines(&cluster, &node);
    node.close();
    let aside = folder.path().join("damaged-2026-12-17.open");
    fs::create_dir(&aside).unwrap();
    fs::rename(folder.path().join("2026-12-17"), aside.join("2026-12-17")).unwrap();
    let node = open(folder.path());
    cluster.record(&node);
    node.maintain(cluster.now, KEEP, u64::MAX);
    assert_equal(&timelines(&cluster, &node), &expected, "returned");
    assert!(!aside.exists());
}

#[test]
fn an_exported_history_continues_in_another_cluster() {
    let [old_folder, new_folder] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (mut cluster, old) = (cluster(), open(old_folder.path()));
    let mut backup = None;
    run(&mut cluster, |cluster, step| {
        cluster.record(&old);
        if step == 100 {
            backup = Some((cluster.machine.freeze(), cluster.now, timelines(cluster, &old)));
        }
    });
    // The history is ahead of the state.
    let (state, now, expected) = backup.unwrap();
    (cluster.machine, cluster.now) = (brama_core::Machine::thaw(state), now);
    let new_id = brama_core::command::ClusterId(8);
    let mut import = History::open(new_folder.path(), new_id).unwrap().import();
    let exported = old.export(cluster.machine.revision(), &mut |part, _| {
        import
            .add(brama_history::Part::decode(&part.encode()).unwrap())
            .unwrap();
        true
    });
    exported.unwrap();
    assert!(import.finish().unwrap() >= 16);

    let new = History::open(new_folder.path(), new_id).unwrap();
    cluster.record(&new);
    assert_equal(&timelines(&cluster, &new), &expected, "imported");
    assert_eq!(new.counters().damaged.load(Relaxed), 0);
}
