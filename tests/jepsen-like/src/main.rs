//! `brama-faults`: the command line of the fault tests.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context as _;
use brama_faults::check;
use brama_faults::findings::{Findings, Verdict};
use brama_faults::lossy::LossyMount;
use brama_faults::mutants::mutants;
use brama_faults::nemesis::Family;
use brama_faults::progress;
use brama_faults::recorded;
use brama_faults::report::Folder;
use brama_faults::run::{RunOptions, run};
use brama_faults::scenario::{self, Scenario, Seed};
use brama_faults::speed;
use brama_faults::workload::Mix;
use clap::{ArgAction, ArgMatches, Args, CommandFactory, FromArgMatches, Parser, Subcommand};

/// Tests the guarantees of Brama with real processes and injected faults
///
/// Exit codes: 0 all guarantees held; 1 a guarantee is broken; 2 wrong usage; 3 no result.
#[derive(Parser, Debug)]
#[command(name = "brama-faults", version, max_term_width = 100)]
struct Faults {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Inject random faults while clients work, then check the recorded history
    ///
    /// As root, each node runs on its own host (a network namespace), and so do the clients.
    /// Otherwise all of them use the loopback interface, and the network has no faults.
    Run(RunArgs),
    /// Check the recorded history of an earlier run again
    Check {
        /// The folder that the run printed
        folder: PathBuf,
    },
    #[command(flatten)]
    Scenario(Scenario),
    /// Break one guarantee at a time: the tests must notice (needs a build with mutants)
    Mutants {
        /// Names of mutants [default: all]
        names: Vec<String>,
    },
    #[command(flatten)]
    Internal(Internal),
}

/// Commands for `scripts/faults`, and for processes that the tests start.
#[derive(Subcommand, Debug)]
enum Internal {
    /// Print the name of each scenario, and what it needs
    #[command(hide = true)]
    Scenarios,
    /// Fail with the reason if this machine cannot run a scenario
    #[command(hide = true)]
    CanRun { scenario: String },
    /// Run a program with its temporary files (TMPDIR) on a lossy disk; needs root and /dev/fuse
    #[command(hide = true)]
    OnLossyDisk {
        /// Size of the disk
        #[arg(long, default_value_t = 1024)]
        mib: u64,
        /// The program and its arguments
        #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
        program: Vec<OsString>,
    },
    /// Run one process of the scenario `fleet`
    #[command(hide = true)]
    Replicas {
        #[arg(long, value_delimiter = ',', required = true)]
        endpoints: Vec<String>,
        #[arg(long)]
        first: usize,
        #[arg(long)]
        clients: usize,
    },
    /// Run one replica of the scenario `lifecycle`
    #[command(hide = true)]
    ServiceReplica {
        #[arg(long, value_delimiter = ',', required = true)]
        endpoints: Vec<String>,
        #[arg(long)]
        number: u32,
    },
}

#[derive(Args, Debug)]
struct RunArgs {
    /// Time during which faults are injected
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// The same in minutes
    #[arg(long, conflicts_with = "seconds")]
    minutes: Option<u64>,
    /// Kinds of faults [default: all that this machine supports]
    #[arg(long, value_delimiter = ',', value_enum, value_name = "KIND,...")]
    faults: Vec<Chosen>,
    /// Number of nodes
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(3..=5))]
    nodes: u64,
    #[command(flatten)]
    seed: Seed,
    /// Number of concurrent clients
    #[arg(long, default_value_t = 8)]
    clients: u32,
    /// Operations of the clients: everything, registers, reports, manual, probes, timers or reads
    #[arg(long, default_value = "everything")]
    workload: Mix,
    /// Take snapshots every few entries and keep few events
    #[arg(long)]
    small_log: bool,
    /// Encrypt all connections, and require certificates
    #[arg(long)]
    secure: bool,
    /// Keep the folder of the run even if all guarantees held
    #[arg(long)]
    keep: bool,
    /// Path of the HTML report [default: target/faults/<time>-<seed>/report.html]
    #[arg(long, value_name = "PATH")]
    report: Option<PathBuf>,
}

/// A family of faults, or all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Chosen {
    One(Family),
    All,
}

impl clap::ValueEnum for Chosen {
    fn value_variants<'a>() -> &'a [Self] {
        const ALL: [Chosen; Family::ALL.len() + 1] = {
            let mut all = [Chosen::All; Family::ALL.len() + 1];
            let mut at = 0;
            while at < Family::ALL.len() {
                all[at] = Chosen::One(Family::ALL[at]);
                at += 1;
            }
            all
        };
        &ALL
    }

    fn to_possible_value(&self) -> Option<clap::builder::PossibleValue> {
        match self {
            Self::One(family) => family.to_possible_value(),
            Self::All => Some(clap::builder::PossibleValue::new("all").help("Every kind")),
        }
    }
}

impl RunArgs {
    fn options(self) -> anyhow::Result<RunOptions> {
        let seed = self.seed.seed;
        Ok(RunOptions {
            seconds: self.minutes.map_or(self.seconds, |minutes| minutes * 60),
            faults: self.families(),
            nodes: self.nodes,
            seed,
            clients: self.clients,
            mix: self.workload,
            small_log: self.small_log,
            secure: self.secure,
            keep: self.keep,
            report: Some(match self.report {
                Some(page) => Folder::with_page(page),
                None => Folder::of_run(seed)?,
            }),
        })
    }

    fn families(&self) -> Option<Vec<Family>> {
        if self.faults.is_empty() {
            return None;
        }
        let chosen = |family: &Family| {
            self.faults.contains(&Chosen::All) || self.faults.contains(&Chosen::One(*family))
        };
        Some(Family::ALL.into_iter().filter(chosen).collect())
    }
}

fn main() -> ExitCode {
    #[cfg(feature = "mutants")]
    brama_faults::mutants::choose_for_clients();
    brama_harness::closed_pipe::end_quietly(start)
}

#[tokio::main]
async fn start() -> ExitCode {
    let matches = Faults::command().get_matches();
    let command = match Faults::from_arg_matches(&matches) {
        Ok(faults) => faults.command,
        Err(error) => error.format(&mut Faults::command()).exit(),
    };
    if let Command::Internal(command) = command {
        return command.run().await;
    }
    let outcome = tokio::select! {
        outcome = command.run(&matches) => outcome,
        never = progress::show() => match never {},
        // Dropping the run kills its processes, and removes their folder and their hosts.
        _ = tokio::signal::ctrl_c() => Err(anyhow::anyhow!("interrupted")),
        () = terminated() => Err(anyhow::anyhow!("terminated")),
    };
    match outcome {
        Ok(findings) => {
            println!("{findings}");
            findings.verdict().into()
        }
        Err(error) => {
            eprintln!("the run failed: {error:#}");
            Verdict::Unknown.into()
        }
    }
}

async fn terminated() {
    match tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate()) {
        Ok(mut signals) => {
            signals.recv().await;
        }
        Err(_) => std::future::pending().await,
    }
}

impl Command {
    async fn run(self, matches: &ArgMatches) -> anyhow::Result<Findings> {
        match self {
            Self::Run(args) => {
                let options = args.options()?;
                println!("fault run; repeat it with: {}", options.command());
                speed::decide().await?;
                run(options).await
            }
            Self::Check { folder } => {
                // The checkers use all processors, and nothing else runs meanwhile.
                let checked = move || anyhow::Ok(check::all(&recorded::read(&folder)?));
                tokio::task::spawn_blocking(checked).await?
            }
            Self::Scenario(scenario) => {
                println!("repeat it with: scripts/faults {}", command_line(matches));
                speed::decide().await?;
                scenario.run().await
            }
            Self::Mutants { names } => {
                let chosen = if names.is_empty() {
                    "all".to_owned()
                } else {
                    names.join(" ")
                };
                println!("mutants: {chosen}");
                mutants(&names).await
            }
            Self::Internal(_) => anyhow::bail!("this command has no findings"),
        }
    }
}

/// The subcommand with all its arguments, also with defaults and the random seed.
fn command_line(matches: &ArgMatches) -> String {
    let Some((name, values)) = matches.subcommand() else {
        return String::new();
    };
    let mut line = name.to_owned();
    let faults = Faults::command();
    let arguments = faults
        .find_subcommand(name)
        .into_iter()
        .flat_map(clap::Command::get_arguments);
    for argument in arguments {
        let Some(flag) = argument.get_long() else {
            continue;
        };
        let id = argument.get_id().as_str();
        if matches!(argument.get_action(), ArgAction::SetTrue) {
            if values.get_flag(id) {
                line.push_str(&format!(" --{flag}"));
            }
            continue;
        }
        for value in values.get_raw(id).into_iter().flatten() {
            line.push_str(&format!(" --{flag} {}", value.to_string_lossy()));
        }
    }
    line
}

impl Internal {
    async fn run(self) -> ExitCode {
        let (outcome, on_error) = match self {
            Self::Scenarios => {
                for (name, requirement) in Scenario::all() {
                    println!("{name} {requirement:?}");
                }
                return ExitCode::SUCCESS;
            }
            Self::CanRun { scenario } => {
                let mut named = Scenario::all().into_iter().filter(|(name, _)| *name == scenario);
                let checked = named.try_for_each(|(_, requirement)| requirement.check());
                (checked.map(|()| ExitCode::SUCCESS), ExitCode::FAILURE)
            }
            Self::OnLossyDisk { mib, program } => {
                (on_lossy_disk(mib, &program).await, Verdict::Unknown.into())
            }
            Self::Replicas {
                endpoints,
                first,
                clients,
            } => {
                let ended = scenario::replicas(&endpoints, first, clients).await;
                (ended.map(|()| ExitCode::SUCCESS), ExitCode::FAILURE)
            }
            Self::ServiceReplica { endpoints, number } => {
                let ended = scenario::service_replica(&endpoints, number).await;
                (ended.map(|()| ExitCode::SUCCESS), ExitCode::FAILURE)
            }
        };
        outcome.unwrap_or_else(|error| {
            eprintln!("{error:#}");
            on_error
        })
    }
}

/// Returns the exit code of the program, if it has one.
async fn on_lossy_disk(mib: u64, program: &[OsString]) -> anyhow::Result<ExitCode> {
    if let Some(why) = LossyMount::is_impossible() {
        anyhow::bail!("lossy disks are not available here: {why}");
    }
    let folder = tempfile::Builder::new().prefix("brama-lossy-").tempdir()?;
    let mount = LossyMount::new(&folder.path().join("disk"), mib)?;
    let mut running = tokio::process::Command::new(&program[0])
        .args(&program[1..])
        .env("TMPDIR", mount.path())
        .kill_on_drop(true)
        .spawn()
        .with_context(|| format!("cannot start {}", program[0].display()))?;
    let ended = tokio::select! {
        ended = running.wait() => ended?,
        // This kills the program, and then unmounts the disk.
        _ = tokio::signal::ctrl_c() => anyhow::bail!("interrupted"),
    };
    let counts = mount.disk().counts();
    println!(
        "the lossy disk received {} writes and {} syncs",
        counts.writes, counts.syncs
    );
    let code = ended.code().and_then(|code| u8::try_from(code).ok());
    Ok(code.map_or(ExitCode::FAILURE, ExitCode::from))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_do_not_conflict() {
        Faults::command().debug_assert();
    }

    #[test]
    fn the_command_line_includes_defaults_and_flags() {
        let line = |words: &str| {
            let words = words.split(' ');
            let matches = Faults::command().try_get_matches_from(words).unwrap();
            command_line(&matches)
        };
        assert_eq!(line("brama-faults sigterm"), "sigterm");
        assert_eq!(
            line("brama-faults kill-all --seed 7"),
            "kill-all --times 5 --seed 7"
        );
        assert_eq!(
            line("brama-faults damage --short --seed 7"),
            "damage --short --seed 7"
        );
        let random = line("brama-faults damage");
        let seed = random.strip_prefix("damage --seed ").unwrap();
        assert!(seed.parse::<u64>().is_ok(), "{random}");
    }
}
