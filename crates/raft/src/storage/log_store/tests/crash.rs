//! Kills a process that writes a log at random moments, and lets another one run out of space.
//!
//! The writer is this test binary, started again with [`child`] as its only test. It reports
//! acknowledged writes on its standard output, and removals before it begins them.
//!
//! The kernel keeps the writes of a killed process, but a power cut loses them.
//! `tests/log_store_power_cut.sh` tests that with the same writer, on a disk image that is copied
//! while it runs, and with [`checker`].

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;

const FOLDER: &str = "BRAMA_TEST_CRASH_FOLDER";
const SEED: &str = "BRAMA_TEST_CRASH_SEED";
/// A file with the writer's reports, for [`checker`].
const REPORT: &str = "BRAMA_TEST_CRASH_REPORT";

const SIZES: Sizes = Sizes {
    file_bytes: 256 * 1024,
    cache_bytes: 100_000,
};

/// What the writer reported.
#[derive(Debug, Default)]
struct Report {
    /// Term and index of the newest acknowledged entry.
    last: Option<(u64, u64)>,
    /// The newest purge that was begun.
    purging: Option<u64>,
    vote: u64,
    appends: u64,
    failed: bool,
}

#[tokio::test]
async fn acknowledged_writes_survive_kill_9() {
    let dir = TempDir::new().unwrap();
    let folder = dir.path().join("log");
    crate::storage::log_store::Disk::create(&folder, SIZES.file_bytes).unwrap();
    let seed = std::env::var(SEED).map_or_else(|_| rand::random(), |seed| seed.parse().unwrap());
    println!("seed: {SEED}={seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let mut appends = 0;
    for round in 0..size(6, 15) {
        let mut writer = start(&folder, random.random(), None);
        let life = Duration::from_millis(random.random_range(20..size(150, 400)));
        let mut output = BufReader::new(writer.stdout.take().unwrap());
        // On a busy machine, a writer may be killed before it appends. So every second one lives
        // until it has appended.
        let mut lines = String::new();
        while round % 2 == 1 && lines.matches("appended").count() < 8 {
            assert!(
                output.read_line(&mut lines).unwrap() > 0,
                "the writer ended: {lines}"
            );
        }
        let report = std::thread::spawn(move || read_report(&mut lines.as_bytes().chain(output)));
        tokio::time::sleep(life).await;
        writer.kill().unwrap();
        writer.wait().unwrap();
        let report = report.join().unwrap();
        check(&folder, &report, &format!("round {round}")).await;
        appends += report.appends;
    }
    assert!(appends > 20, "too few appends to test anything: {appends}");
}

/// A limit on the file size makes writes fail for another reason than a full disk.
#[tokio::test]
async fn a_failed_write_loses_no_acknowledged_data() {
    let dir = TempDir::new().unwrap();
    let folder = dir.path().join("log");
    crate::storage::log_store::Disk::create(&folder, SIZES.file_bytes).unwrap();
    let mut writer = start(&folder, 1, Some(512));
    let mut output = writer.stdout.take().unwrap();
    let report = tokio::task::spawn_blocking(move || read_report(&mut output));
    let report = tokio::time::timeout(Duration::from_secs(60), report).await;
    // If the writer is stuck, it must not outlive the test.
    writer.kill().unwrap();
    writer.wait().unwrap();
    let report = report.expect("the writer is stuck").unwrap();
    assert!(report.failed, "its writes should fail: {report:?}");
    check(&folder, &report, "failed write").await;
}

async fn check(folder: &Path, report: &Report, context: &str) {
    let store =
        LogStore::open_with(folder, SIZES).unwrap_or_else(|error| panic!("{context}: {error}; {report:?}"));
    let (purged, last) = store.shared.cache.lock().bounds();
    let found = all(&store).await;
    let begin = purged.map_or(0, |purged| purged.index + 1);
    for (entry, index) in found.iter().zip(begin..) {
        assert_eq!(
            *entry,
            expected_entry(entry.log_id.leader_id.term, index),
            "{context}: entry {index}"
        );
    }
    assert_eq!(
        found.len() as u64,
        last.map_or(0, |last| last.index + 1) - begin,
        "{context}"
    );
    if let Some((term, index)) = report.last {
        assert!(
            last.unwrap().index >= index,
            "{context}: up to {last:?}, but {index} was acknowledged"
        );
        if let Some(entry) = found.iter().find(|entry| entry.log_id.index == index) {
            assert_eq!(
                entry.log_id.leader_id.term, term,
                "{context}: entry {index} differs"
            );
        }
    }
    assert!(
        purged.map(|purged| purged.index) <= report.purging.or(purged.map(|p| p.index)),
        "{context}: purged {purged:?}"
    );
    let vote = store
        .reader()
        .read_vote()
        .await
        .unwrap()
        .map_or(0, |vote| vote.leader_id.term);
    assert!(
        vote >= report.vote,
        "{context}: vote {vote}, but {} was acknowledged",
        report.vote
    );
    store.handle().close().await.unwrap();
}

fn start(folder: &Path, seed: u64, most_kib: Option<u64>) -> Child {
    let program = std::env::current_exe().unwrap();
    let mut command = match most_kib {
        None => Command::new(program),
        Some(kib) => {
            // With the signal ignored, the write fails with EFBIG. `ulimit -f` counts blocks of 512
            // bytes.
            let mut shell = Command::new("sh");
            shell
                .args([
                    "-c",
                    &format!("trap '' XFSZ; ulimit -f {}; exec \"$0\" \"$@\"", kib * 2),
                ])
                .arg(program);
            shell
        }
    };
    command
        .args([
            "storage::log_store::tests::crash::child",
            "--exact",
            "--nocapture",
        ])
        .env(FOLDER, folder)
        .env(SEED, seed.to_string())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap()
}

fn read_report(output: &mut impl std::io::Read) -> Report {
    let mut report = Report::default();
    for line in BufReader::new(output).lines().map_while(Result::ok) {
        let mut words = line.split(' ');
        let word = words.next();
        let mut number = || words.next().and_then(|number| number.parse::<u64>().ok());
        match (word, number(), number()) {
            (Some("appended"), Some(term), Some(index)) => {
                report.last = Some((term, index));
                report.appends += 1;
            }
            (Some("truncating"), Some(term), Some(index)) => {
                report.last = report.last.min(Some((term, index)))
            }
            (Some("purging"), Some(index), None) => report.purging = Some(index),
            (Some("voted"), Some(term), None) => report.vote = term,
            (Some("failed"), ..) => report.failed = true,
            _ => {}
        }
    }
    report
}

/// An entry whose size depends on its index. Most are small.
fn expected_entry(term: u64, index: u64) -> Entry {
    let bytes = match index % 50 {
        7 => 100_000,
        33 => 20_000,
        _ => 200,
    };
    let bytes = if index % 300 == 299 { 1024 * 1024 } else { bytes };
    entry(term, index, bytes)
}

/// Not a test, but the process that [`acknowledged_writes_survive_kill_9`] kills.
#[tokio::test]
async fn child() {
    let (Ok(folder), Ok(seed)) = (std::env::var(FOLDER), std::env::var(SEED)) else {
        return;
    };
    let mut random = StdRng::seed_from_u64(seed.parse().unwrap());
    let folder = Path::new(&folder);
    if !folder.exists() {
        crate::storage::log_store::Disk::create(folder, SIZES.file_bytes).unwrap();
    }
    let mut store = LogStore::open_with(folder, SIZES).unwrap();
    if let Err(error) = write_until_error(&mut store, &mut random).await {
        print_line(&format!("failed {error}"));
    }
}

/// Not a test: checks a log against the writer's reports, for `tests/log_store_power_cut.sh`.
#[tokio::test]
async fn checker() {
    let (Ok(folder), Ok(report)) = (std::env::var(FOLDER), std::env::var(REPORT)) else {
        return;
    };
    let report = read_report(&mut std::fs::File::open(report).unwrap());
    check(Path::new(&folder), &report, "power cut").await;
    print_line(&format!(
        "checked {} appends, up to {:?}",
        report.appends, report.last
    ));
}

async fn write_until_error(store: &mut LogStore, random: &mut StdRng) -> std::io::Result<()> {
    let mut term = store
        .shared
        .cache
        .lock()
        .bounds()
        .1
        .map_or(1, |last| last.leader_id.term + 1);
    loop {
        let (purged, last) = store.shared.cache.lock().bounds();
        let next = last.map_or(0, |last| last.index + 1);
        match random.random_range(0..20) {
            0 => {
                term += 1;
                store.save_vote(&vote(term, 1)).await?;
                print_line(&format!("voted {term}"));
            }
            1 if last.map(|last| last.index) > purged.map(|purged| purged.index + 5) => {
                let begin = purged.map_or(0, |purged| purged.index + 1);
                let keep = random.random_range(begin..next);
                let keep = store.reader().try_get_log_entries(keep..=keep).await?[0].log_id;
                print_line(&format!("truncating {} {}", keep.leader_id.term, keep.index));
                store.truncate_after(Some(keep)).await?;
                term += 1;
            }
            2 if next > 100 => {
                let index = random.random_range(next - 100..next);
                if purged.is_some_and(|purged| purged.index >= index) {
                    continue;
                }
                let upto = store.reader().try_get_log_entries(index..=index).await?[0].log_id;
                print_line(&format!("purging {index}"));
                store.purge(upto).await?;
            }
            _ => {
                let count = random.random_range(1..30);
                append(
                    store,
                    (next..next + count)
                        .map(|index| expected_entry(term, index))
                        .collect(),
                )
                .await?;
                print_line(&format!("appended {term} {}", next + count - 1));
            }
        }
    }
}

/// Writes past the output capture of the test harness.
fn print_line(line: &str) {
    let mut out = std::io::stdout().lock();
    writeln!(out, "{line}").and_then(|()| out.flush()).unwrap();
}
