//! Notices when a report or a guarded call becomes more work, without timing anything.
//!
//! Each test runs itself again under Valgrind, which counts instructions: once with the repeated
//! work and once without. The counts are those of the debug build, which optimizes little. So they
//! show added work, and `scripts/bench against` measures its effect on a release.

use std::hint::black_box;

use brama_client::testing::FakeCluster;
use brama_client::{Decision, Policy};
use brama_core::command::{Batch, Bootstrap, Register, ReportBatch, ReportItem, SessionStamp};
use brama_core::format::codec;
use brama_core::report::{Outcome, Summary};
use brama_core::{CircuitName, ClusterTime, Command, FeatureLevel, Machine};

/// The recorded counts on x86-64. Lower them after an improvement. Raise them only with a reason:
/// a feature that is worth its cost, or a new compiler.
const OF_ENTRY: u64 = 1_013_000;
const OF_CLOSED_CALL: u64 = 913;
/// The allowed growth, in percent.
const TOLERANCE: u64 = 10;
/// Tells a test under Valgrind how often to repeat its work.
const REPEAT: &str = "BRAMA_REPEAT";

/// Fails if one of `times` repetitions in `work` takes more instructions than `recorded` allows.
fn check(recorded: u64, times: u64, work: impl FnOnce(u64)) {
    if let Ok(times) = std::env::var(REPEAT) {
        return work(times.parse().unwrap());
    }
    if !cfg!(all(target_arch = "x86_64", debug_assertions)) || valgrind().arg("--version").output().is_err() {
        return brama_harness::skip("it needs valgrind, and a debug build for x86-64");
    }
    let each = (count(times) - count(0)) / times;
    println!("{each} instructions; {recorded} are recorded");
    assert!(
        each * 100 <= recorded * (100 + TOLERANCE),
        "over {TOLERANCE} % more work: see {}",
        file!()
    );
    assert!(
        each * 2 >= recorded,
        "far less work: record the new count in {}",
        file!()
    );
}

fn valgrind() -> std::process::Command {
    std::process::Command::new("valgrind")
}

/// The instructions of the current test with this number of repetitions.
fn count(times: u64) -> u64 {
    let counts = tempfile::NamedTempFile::new().unwrap();
    let output = valgrind()
        .args(["--tool=cachegrind", "--cache-sim=no", "--fair-sched=yes"])
        .arg(format!("--cachegrind-out-file={}", counts.path().display()))
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", std::thread::current().name().unwrap()])
        .env(REPEAT, times.to_string())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let counts = std::fs::read_to_string(counts.path()).unwrap();
    let summary = counts.lines().find_map(|line| line.strip_prefix("summary: "));
    summary.unwrap().trim().parse().unwrap()
}

fn entry(millis: u64, commands: Vec<Command>) -> Vec<u8> {
    let time = ClusterTime::from_micros(millis * 1000);
    codec::encode_batch(
        FeatureLevel::NEWEST,
        &Batch {
            time,
            commands,
            random: 0,
        },
    )
}

/// One call of each of 64 circuits, of which a quarter fail. Half of the reports are plain, and
/// half come from deciding clients.
fn reports(names: &[CircuitName], sequence: u64) -> Vec<Command> {
    let report = |(client, name): (u64, &CircuitName)| {
        let fails = (client + sequence).is_multiple_of(4);
        let is_deciding = client < 32;
        Command::Report(ReportBatch {
            session: is_deciding.then(|| SessionStamp {
                id: u128::from(client + 1),
                sequence,
            }),
            items: vec![ReportItem {
                reason: fails.then(|| "connection reset".into()),
                ..ReportItem::new(
                    name.clone(),
                    Summary::of(if fails { Outcome::Failure } else { Outcome::Success }),
                )
            }],
            is_deciding,
            client: None,
        })
    };
    (0..).zip(names).map(report).collect()
}

#[test]
fn an_entry_of_64_reports_needs_no_more_instructions() {
    const ENTRIES: u64 = 40;
    check(OF_ENTRY, ENTRIES, |times| {
        let names: Vec<_> = (0..64)
            .map(|n| CircuitName::new(None, &format!("circuit-{n}")).unwrap())
            .collect();
        let register = |name: &CircuitName| Command::Register(Box::new(Register::new(name.clone())));
        let bootstrap = Bootstrap {
            feature_level: FeatureLevel::NEWEST,
            ..Bootstrap::default()
        };
        let mut entries = vec![
            entry(0, vec![Command::Bootstrap(bootstrap.into())]),
            entry(0, names.iter().map(register).collect()),
        ];
        entries.extend((1..=ENTRIES).map(|sequence| entry(sequence, reports(&names, sequence))));
        let mut machine = Machine::new();
        for entry in &entries[..2 + times as usize] {
            assert!(machine.apply_entry(1, entry).unwrap().iter().all(Result::is_ok));
        }
    });
}

#[test]
fn a_call_of_a_closed_circuit_needs_no_more_instructions() {
    check(OF_CLOSED_CALL, 50_000, |times| {
        // With a paused clock, no request times out, however slow Valgrind is.
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .start_paused(true)
            .build()
            .unwrap();
        runtime.block_on(async {
            let cluster = FakeCluster::start().await.unwrap();
            let client = cluster.client().unwrap();
            let circuit = client.circuit("payments");
            circuit.register(Policy::default()).await.unwrap();
            cluster.settle().await;
            for _ in 0..times {
                match black_box(&circuit).decide() {
                    Decision::Pass(permit) => permit.success(),
                    other => panic!("{other:?}"),
                }
            }
            // What follows would depend on the time that has passed.
            std::process::exit(0)
        })
    });
}
