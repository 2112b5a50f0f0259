//! Runs the real node in simulated time, on simulated machines. See the README of this crate.
//!
//! Each seed runs in a separate process that this program starts. Without arguments the program
//! runs as a test: seeds that failed once, some other seeds, two seeds twice to compare the runs,
//! seeds with signs of a dead leader, and seeds with disks that lose confirmed data, one of which
//! must fail.

#![allow(
    clippy::unwrap_used,
    unreachable_pub,
    reason = "a test may panic, and its modules are its own"
)]

mod clients;
mod controls;
mod faults;
mod machine;
mod network;
mod regressions;
mod run;
mod seed;
mod sim;

use std::process::ExitCode;

use run::{RunOptions, SeedResult, run_all, run_one};

/// The number of seeds in the test. `scripts/test --long` runs 1,000.
const SEEDS: u64 = 10;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let value = |flag: &str| {
        let at = arguments.iter().position(|argument| argument == flag)?;
        arguments.get(at + 1)?.parse::<u64>().ok()
    };
    let has = |flag: &str| arguments.iter().any(|argument| argument == flag);
    let options = RunOptions {
        lying_disks: has("--lying-disks"),
        failover: has("--failover"),
        log: has("--log"),
    };
    if let Some(seed) = value("--worker") {
        return run::worker(seed, options);
    }
    if has("--list") {
        println!("simulation: test");
        return ExitCode::SUCCESS;
    }
    if has("--help") {
        println!(
            "--seeds N [--from M]   runs N seeds\n--seed N [--log]       runs one seed and prints its trace (and the logs of the nodes)\n--lying-disks          uses disks that confirm data without writing it\n--failover             replaces the random faults by right and wrong signs of a dead leader"
        );
        return ExitCode::SUCCESS;
    }
    if let Some(seed) = value("--seed") {
        let ended = run_one(seed, options);
        println!("{ended}");
        return if ended.has_passed() {
            ExitCode::SUCCESS
        } else {
            ExitCode::FAILURE
        };
    }
    if let Some(count) = value("--seeds") {
        let from = value("--from").unwrap_or(0);
        return code(run_all((from..from + count).collect(), options, true));
    }
    // The argument is a test filter. Without a match this test does not run.
    let filter = arguments.iter().find(|argument| !argument.starts_with('-'));
    if filter.is_some_and(|filter| !"simulation".contains(filter.as_str())) {
        return ExitCode::SUCCESS;
    }
    test()
}

fn test() -> ExitCode {
    let options = RunOptions::default();
    println!("\nsimulation: seeds that failed once");
    let once = regressions::ALL.iter().map(|(_, seed)| *seed).collect();
    if !run_all(once, options, false) {
        return ExitCode::FAILURE;
    }
    println!("simulation: repeated seeds");
    for seed in [1, 2] {
        let (first, second) = std::thread::scope(|scope| {
            let other = scope.spawn(|| run_one(seed, options));
            (run_one(seed, options), other.join().unwrap())
        });
        if first.hash() != second.hash() || first.hash().is_none() {
            println!("seed {seed} gave different results:\n{first}\n{second}");
            return ExitCode::FAILURE;
        }
    }
    println!("simulation: disks that confirm data without writing it");
    let lying = RunOptions {
        lying_disks: true,
        ..options
    };
    let found = (0..20).any(|seed| matches!(run_one(seed, lying), SeedResult::Broken { .. }));
    if !found {
        println!("20 seeds with such disks passed, so the simulation does not detect them");
        return ExitCode::FAILURE;
    }
    println!("simulation: signs of a dead leader, with three and five nodes");
    let failover = RunOptions {
        failover: true,
        ..options
    };
    if !run_all(vec![0, 1], failover, false) {
        return ExitCode::FAILURE;
    }
    println!("simulation: other seeds");
    code(run_all((0..SEEDS).collect(), options, false))
}

fn code(well: bool) -> ExitCode {
    if well {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}
