//! The program of `scripts/bench outages`, `cases`, `ordinary`, `services` and `streams`.

mod judge;
mod ordinary_table;
mod output;
mod real;
mod services_table;
mod streams_table;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, ensure};
use brama_core::FeatureLevel;
use brama_core::policy::Policy;
use brama_outages::fleet;
use brama_outages::local::Local;
use brama_outages::scenario::{Parameters, Scenario};
use brama_outages::score::{Baseline, Score};
use brama_outages::world::World;
use clap::{Parser, Subcommand, ValueEnum};

use crate::output::Results;

/// Sends the same load through Brama and through guards in each process to a dependency that fails
/// in many ways. Brama runs in real time, with three nodes and one client for each replica. All
/// times are seconds.
#[derive(Parser)]
#[command(args_conflicts_with_subcommands = true)]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    /// The scenarios to run [default: all]
    #[arg(long, value_delimiter = ',')]
    scenarios: Vec<String>,
    /// The guards in each process
    #[arg(long, value_delimiter = ',', default_value = "none,consecutive,rate,throttle")]
    guards: Vec<Local>,
    /// Runs of each scenario. The table has their means
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=1000))]
    seeds: u64,
    /// Scenarios that run side by side. From 10 on, they reduce each other's sampled calls
    #[arg(long, default_value_t = 7, value_parser = clap::value_parser!(u16).range(1..))]
    parallel: u16,
    /// Run the logic of the nodes and of the clients in simulated time
    #[arg(long, conflicts_with = "flags")]
    simulated: bool,
    /// The policies of Brama
    #[arg(long, value_delimiter = ',', default_value = "built-in,adaptive")]
    policies: Vec<Preset>,
    /// Also print the seconds until a guard has stopped the calls, and until it has recovered
    #[arg(long)]
    times: bool,
    /// Write a chart (SVG)
    #[arg(long, value_name = "FILE")]
    chart: Option<PathBuf>,
    #[command(flatten)]
    parameters: Parameters,
    /// Flags for `brama configure`
    #[arg(last = true)]
    flags: Vec<String>,
}

#[derive(Subcommand)]
enum Command {
    Cases(judge::Arguments),
    Ordinary(ordinary_table::Arguments),
    Services(services_table::Arguments),
    Streams(streams_table::Arguments),
}

/// A policy of Brama.
#[derive(Clone, Copy, ValueEnum)]
enum Preset {
    /// Sets no option
    BuiltIn,
    /// Sets `adaptive`
    Adaptive,
    /// Also sets `slow_call_duration` to half of the timeout
    AdaptiveSlow,
}

impl Preset {
    fn policy(self, scenario: &Scenario) -> Policy {
        let slow = Duration::from_secs_f64(scenario.parameters.timeout / 2.0);
        match self {
            Self::BuiltIn => Policy::new(),
            Self::Adaptive => Policy::new().adaptive(true),
            Self::AdaptiveSlow => Policy::new().adaptive(true).slow_call_duration(slow),
        }
    }
}

fn name(value: &impl ValueEnum) -> String {
    value
        .to_possible_value()
        .map_or_else(String::new, |value| value.get_name().to_owned())
}

fn main() -> ExitCode {
    brama_harness::closed_pipe::end_quietly(run)
}

fn run() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    match &arguments.command {
        Some(Command::Cases(arguments)) => judge::run(arguments)?,
        Some(Command::Ordinary(arguments)) => ordinary_table::run(arguments),
        Some(Command::Services(arguments)) => services_table::run(arguments)?,
        Some(Command::Streams(arguments)) => streams_table::run(arguments),
        None => compare(arguments)?,
    }
    Ok(())
}

fn compare(arguments: Arguments) -> anyhow::Result<()> {
    let parameters = &arguments.parameters;
    ensure!(
        parameters.from + parameters.lasts < parameters.length,
        "the fault must end before --length"
    );
    let scenarios = chosen(&arguments.scenarios, parameters)?;
    let of_policy = |preset: &Preset| run_brama(&arguments, *preset, &scenarios);
    let of_brama: Vec<_> = arguments
        .policies
        .iter()
        .map(of_policy)
        .collect::<Result<_, _>>()?;
    let of_policies = arguments
        .policies
        .iter()
        .map(|preset| format!("Brama {}", name(preset)));
    let mut results = Results {
        guards: arguments.guards.iter().map(name).chain(of_policies).collect(),
        local_guards: arguments.guards.len(),
        rows: Vec::new(),
    };
    for (row, scenario) in scenarios.iter().enumerate() {
        let mut scores = vec![Vec::new(); results.guards.len()];
        for (run, seed) in (1..=arguments.seeds).enumerate() {
            let scenario = scenario.clone().for_seed(seed);
            let baseline = Baseline::new(&scenario, seed);
            let local = arguments
                .guards
                .iter()
                .map(|guard| baseline.score(&guard.run(&scenario, seed)));
            let shared = of_brama.iter().map(|runs| baseline.score(&runs[row][run]));
            for (scores, score) in scores.iter_mut().zip(local.chain(shared)) {
                scores.push(score);
            }
        }
        results.rows.push((
            scenario.name,
            scores.iter().map(|scores| Score::mean(scores)).collect(),
        ));
    }
    let times = if arguments.times {
        " / seconds to stop / seconds to recover"
    } else {
        ""
    };
    println!("good requests in % of an all-knowing guard / wasted calls{times}");
    println!("{}", output::table(&results, arguments.times));
    if let Some(path) = arguments.chart {
        output::draw(&results, parameters, &path)?;
        println!("chart: {}", path.display());
    }
    Ok(())
}

fn chosen(names: &[String], parameters: &Parameters) -> anyhow::Result<Vec<Scenario>> {
    let all = Scenario::all(parameters);
    if names.is_empty() {
        return Ok(all);
    }
    let known: Vec<_> = all.iter().map(|scenario| scenario.name).collect();
    let find = |name: &String| {
        Scenario::named(name, parameters).with_context(|| format!("{name:?} is none of {}", known.join(", ")))
    };
    names.iter().map(find).collect()
}

/// The runs of each scenario, by seed.
fn run_brama(
    arguments: &Arguments,
    preset: Preset,
    scenarios: &[Scenario],
) -> anyhow::Result<Vec<Vec<World>>> {
    let mut runs: Vec<_> = scenarios.iter().map(|_| Vec::new()).collect();
    let start = || real::start_cluster(arguments.parameters.expiry, &arguments.flags);
    let cluster = (!arguments.simulated).then(start).transpose()?;
    let runtime = tokio::runtime::Runtime::new()?;
    for seed in 1..=arguments.seeds {
        let scenarios: Vec<_> = scenarios
            .iter()
            .map(|scenario| scenario.clone().for_seed(seed))
            .collect();
        let mut worlds = Vec::new();
        for group in scenarios.chunks(arguments.parallel.into()) {
            let Some(cluster) = &cluster else {
                worlds.extend(group.iter().map(|scenario| {
                    fleet::run(scenario, seed, FeatureLevel::NEWEST, &preset.policy(scenario)).0
                }));
                continue;
            };
            let names: Vec<_> = group.iter().map(|scenario| scenario.name).collect();
            eprintln!("{}, seed {seed}: {} ...", name(&preset), names.join(", "));
            let policy = |scenario: &Scenario| preset.policy(scenario);
            worlds.extend(runtime.block_on(real::run(&cluster.endpoints(), group, policy, seed))?);
        }
        runs.iter_mut()
            .zip(worlds)
            .for_each(|(runs, world)| runs.push(world));
    }
    Ok(runs)
}
