//! Runs seeds in separate processes.
//!
//! A simulating process only has the simulated clock. This also holds for the process that starts
//! the others, because it is the same program. So durations are measured with the system's uptime.

use std::collections::BTreeMap;
use std::fmt;
use std::io::Read as _;
use std::process::{Command, ExitCode, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rand::SeedableRng as _;
use rand::rngs::StdRng;

use crate::seed::{self, SeedOptions};
use crate::sim::SimState;

/// A seed that takes longer counts as failed, because it hangs.
const TIMEOUT_S: f64 = 300.0;

/// With at least this many seeds, every kind of event must have happened.
const MIN_SEEDS: usize = 25;

/// The options for running seeds.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RunOptions {
    pub(crate) lying_disks: bool,
    pub(crate) failover: bool,
    /// Whether the logs of the nodes are printed to standard error.
    pub(crate) log: bool,
}

/// The result of a seed.
pub(crate) enum SeedResult {
    Passed {
        hash: String,
        summary: String,
        /// The kinds of events in the run, with their numbers.
        seen: Vec<(String, u64)>,
    },
    Broken {
        hash: String,
        text: String,
    },
    /// The process did not end regularly.
    Crashed {
        text: String,
    },
}

impl SeedResult {
    pub(crate) fn has_passed(&self) -> bool {
        matches!(self, Self::Passed { .. })
    }

    pub(crate) fn hash(&self) -> Option<&str> {
        match self {
            Self::Passed { hash, .. } | Self::Broken { hash, .. } => Some(hash),
            Self::Crashed { .. } => None,
        }
    }
}

impl fmt::Display for SeedResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Passed { hash, summary, .. } => write!(f, "passed, {hash}: {summary}"),
            Self::Broken { text, .. } | Self::Crashed { text } => f.write_str(text),
        }
    }
}

/// Runs a seed in this process, which does nothing else.
pub(crate) fn worker(seed: u64, options: RunOptions) -> ExitCode {
    let sim = Arc::new(SimState::new(seed));
    if options.log {
        let time = LogTime(sim.clone());
        let filter =
            tracing_subscriber::EnvFilter::try_from_env("BRAMA_LOG").unwrap_or_else(|_| "info".into());
        tracing_subscriber::fmt()
            .with_env_filter(filter)
            .with_timer(time)
            .with_ansi(false)
            .with_writer(std::io::stderr)
            .init();
    }
    // A panic normally ends only its own task. Here it makes the whole run fail.
    let of_panic = sim.clone();
    std::panic::set_hook(Box::new(move |panic| {
        eprintln!("{panic}");
        of_panic.record_broken(brama_simulation::Broken::new("no panic", panic.to_string()));
    }));
    let folder = tempfile::Builder::new()
        .prefix("brama-simulation-")
        .tempdir_in(memory())
        .unwrap();
    let seed_options = SeedOptions {
        lying_disks: options.lying_disks,
        failover: options.failover,
    };
    mad_turmoil::rand::set_rng(StdRng::seed_from_u64(seed));
    let _clocks = mad_turmoil::time::SimClocksGuard::init();
    let path = folder.path().to_owned();
    // Runs on a separate thread: earlier hash tables of a thread, e.g. for logging or arguments,
    // would use random numbers and change the run.
    let thread = std::thread::Builder::new().stack_size(64 << 20);
    let running = thread.spawn(move || seed::run(seed, seed_options, &path, sim));
    let outcome = running.unwrap().join().unwrap();
    let _ = folder.close();
    println!("hash {:016x}", outcome.hash);
    println!("summary {}", outcome.summary);
    for (what, count) in &outcome.seen {
        println!("seen {count} {what}");
    }
    if outcome.broken.is_empty() {
        return ExitCode::SUCCESS;
    }
    for line in &outcome.end {
        println!("{line}");
    }
    for broken in &outcome.broken {
        println!("BROKEN {broken}");
    }
    println!("{}", outcome.summary);
    println!(
        "to repeat: scripts/simulate --seed {seed}{}{}",
        if options.lying_disks { " --lying-disks" } else { "" },
        if options.failover { " --failover" } else { "" }
    );
    ExitCode::from(BROKEN)
}

const BROKEN: u8 = 9;

/// A folder in memory, if the system has one.
fn memory() -> std::path::PathBuf {
    let memory = std::path::PathBuf::from("/dev/shm");
    if memory.is_dir() {
        memory
    } else {
        std::env::temp_dir()
    }
}

struct LogTime(Arc<SimState>);

impl tracing_subscriber::fmt::time::FormatTime for LogTime {
    fn format_time(&self, writer: &mut tracing_subscriber::fmt::format::Writer<'_>) -> fmt::Result {
        write!(writer, "{:>6}", self.0.now())
    }
}

/// Runs a seed in a separate process.
pub(crate) fn run_one(seed: u64, options: RunOptions) -> SeedResult {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--worker", &seed.to_string()]);
    if options.lying_disks {
        command.arg("--lying-disks");
    }
    if options.failover {
        command.arg("--failover");
    }
    if options.log {
        command.arg("--log");
    }
    let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
    let mut output = child.stdout.take().unwrap();
    let reader = std::thread::spawn(move || {
        let mut text = String::new();
        output.read_to_string(&mut text).map(|_| text)
    });
    let began = uptime();
    let status = loop {
        if let Some(status) = child.try_wait().unwrap() {
            break Some(status);
        }
        if uptime() - began > TIMEOUT_S {
            let _ = child.kill();
            let _ = child.wait();
            break None;
        }
        std::thread::sleep(Duration::from_millis(5));
    };
    let text = reader.join().unwrap().unwrap_or_default();
    let line = |name: &str| {
        text.lines()
            .find_map(|line| line.strip_prefix(name))
            .unwrap_or_default()
            .to_owned()
    };
    let (hash, summary) = (line("hash "), line("summary "));
    let seen = text.lines().filter_map(|line| {
        let (count, what) = line.strip_prefix("seen ")?.split_once(' ')?;
        Some((what.to_owned(), count.parse().ok()?))
    });
    let seen = seen.collect();
    match status {
        Some(status) if status.success() => SeedResult::Passed { hash, summary, seen },
        Some(status) if status.code() == Some(BROKEN.into()) => SeedResult::Broken { hash, text },
        Some(status) => SeedResult::Crashed {
            text: format!("{text}\nseed {seed} ended with {status}"),
        },
        None => SeedResult::Crashed {
            text: format!("{text}\nseed {seed} did not end within {TIMEOUT_S} s"),
        },
    }
}

/// Runs seeds in parallel on all processors, until the first failure unless `verbose` is set.
/// Returns whether all of them passed.
pub(crate) fn run_all(seeds: Vec<u64>, options: RunOptions, verbose: bool) -> bool {
    let total = seeds.len();
    let began = uptime();
    let left = Mutex::new(seeds.into_iter());
    let ended = Mutex::new((0_usize, Vec::new()));
    let seen = Mutex::new(BTreeMap::<String, u64>::new());
    let work = || loop {
        let well = verbose || ended.lock().unwrap().1.is_empty();
        let Some(seed) = left.lock().unwrap().next().filter(|_| well) else {
            return;
        };
        let outcome = run_one(seed, options);
        let mut ended = ended.lock().unwrap();
        ended.0 += 1;
        if let SeedResult::Passed { seen: of_one, .. } = &outcome {
            for (what, count) in of_one {
                *seen.lock().unwrap().entry(what.clone()).or_default() += count;
            }
        } else {
            println!("{outcome}\n");
            ended.1.push(seed);
        }
        if verbose && ended.0.is_multiple_of(50) {
            let per_minute = ended.0 as f64 / (uptime() - began) * 60.0;
            println!(
                "{} of {total} seeds, {} failed, {per_minute:.0} per minute",
                ended.0,
                ended.1.len()
            );
        }
    };
    let jobs = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(work);
        }
    });
    let (count, failed) = ended.into_inner().unwrap();
    let took = uptime() - began;
    println!(
        "{count} of {total} seeds in {took:.0} s ({:.0} per minute): {}",
        count as f64 / took.max(0.01) * 60.0,
        if failed.is_empty() {
            "all passed".to_owned()
        } else {
            format!("{} failed: {failed:?}", failed.len())
        }
    );
    let seen = seen.into_inner().unwrap();
    let events: Vec<_> = seen
        .iter()
        .map(|(what, count)| format!("{count} {what}"))
        .collect();
    println!("events: {}", events.join(", "));
    // A kind of event that never happened was not tested.
    let missing: Vec<_> = seen.iter().filter(|(_, count)| **count == 0).collect();
    if count >= MIN_SEEDS && !options.failover && !missing.is_empty() {
        println!("inconclusive: {missing:?} never happened");
        return false;
    }
    failed.is_empty()
}

/// The uptime of the system in seconds.
fn uptime() -> f64 {
    let text = std::fs::read_to_string("/proc/uptime").unwrap();
    text.split(' ').next().unwrap().parse().unwrap()
}
