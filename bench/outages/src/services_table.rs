//! The program of `scripts/bench services`.

use anyhow::{Context, ensure};
use brama_core::FeatureLevel;
use brama_outages::services::{Excess, Served, Shared};
use clap::Args;
use comfy_table::Table;
use comfy_table::presets::ASCII_MARKDOWN;

/// Runs an interactive service beside jobs that overload its dependency, in simulated time.
#[derive(Args)]
pub(crate) struct Arguments {
    /// The scenarios to run [default: all]
    #[arg(long, value_delimiter = ',')]
    scenarios: Vec<String>,
    /// What the dependency does with the calls beyond its capacity
    #[arg(long, value_delimiter = ',', default_value = "queue,quota")]
    excess: Vec<Excess>,
    /// The feature levels of the cluster. Level 13 divides no limit
    #[arg(long, value_delimiter = ',', default_value = "13,15", value_parser = clap::value_parser!(u32).range(9..=15))]
    levels: Vec<u32>,
    /// The seed of the first run. The others follow
    #[arg(long, default_value_t = 1)]
    seed: u32,
    /// Runs of each scenario. The table has their means, and the worst run
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=1000))]
    seeds: u16,
    /// Run this many generated loads instead, from --seed on, and name each service that does not
    /// yield and is worse off than at level 13
    #[arg(long, conflicts_with_all = ["scenarios", "excess", "levels", "seeds"])]
    generated: Option<u16>,
    /// Print the decisions of each run
    #[arg(long)]
    decisions: bool,
}

impl Arguments {
    fn run(&self, load: &Shared, level: FeatureLevel, seed: u64) -> Served {
        let (served, journal) = load.run(level, seed);
        for note in journal.notes.iter().filter(|_| self.decisions) {
            println!("seed {seed}, {:.2} s: {}", note.at, note.text);
        }
        served
    }

    /// Prints what a generated load gets without and with divisions.
    fn compare(&self, seed: u64) {
        let load = Shared::generate(seed);
        let [before, own] =
            [FeatureLevel::THIRTEENTH, FeatureLevel::NEWEST].map(|level| self.run(&load, level, seed));
        let losers = own.losers(&before, &load);
        println!(
            "seed {seed}: interactive {:.0} -> {:.0} %, used {:.0} -> {:.0} %, yielding {:?}, worse off {losers:?}",
            before.interactive, own.interactive, before.used, own.used, own.yielded
        );
        if !losers.is_empty() || self.decisions {
            println!("  jobs {:.1?} -> {:.1?} in {load:?}", before.jobs, own.jobs);
        }
    }

    fn cell(&self, load: &Shared, level: u32) -> String {
        let run = |seed| self.run(load, FeatureLevel::from_number(level), seed);
        let runs: Vec<_> = (self.seed.into()..).take(self.seeds.into()).map(run).collect();
        let mean = |figure: fn(&Served) -> f64| runs.iter().map(figure).sum::<f64>() / runs.len() as f64;
        format!(
            "{:.0} ({:.0}) / {:.0} / {:.0}",
            mean(|run| run.interactive),
            runs.iter().map(|run| run.interactive).fold(100.0, f64::min),
            mean(|run| run.jobs.iter().fold(0.0, |sum, job| sum + job)),
            mean(|run| run.used),
        )
    }
}

pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    if let Some(count) = arguments.generated {
        (arguments.seed.into()..)
            .take(count.into())
            .for_each(|seed| arguments.compare(seed));
        return Ok(());
    }
    let known: Vec<_> = Shared::all(Excess::Queue)
        .into_iter()
        .map(|(name, _)| name)
        .collect();
    for name in &arguments.scenarios {
        ensure!(
            known.contains(&name.as_str()),
            "{name:?} is none of {}",
            known.join(", ")
        );
    }
    let mut header = vec!["scenario".to_owned()];
    let is_chosen =
        |name: &&str| arguments.scenarios.is_empty() || arguments.scenarios.iter().any(|own| own == name);
    let mut rows: Vec<_> = known
        .into_iter()
        .filter(is_chosen)
        .map(|name| vec![name.to_owned()])
        .collect();
    for excess in &arguments.excess {
        let loads = Shared::all(*excess);
        for level in &arguments.levels {
            header.push(format!("{}, level {level}", crate::name(excess)));
            for row in &mut rows {
                let (_, load) = loads
                    .iter()
                    .find(|(name, _)| *name == row[0])
                    .context("no such load")?;
                row.push(arguments.cell(load, *level));
            }
        }
    }
    let mut table = Table::new();
    table.load_style(ASCII_MARKDOWN).set_header(header).add_rows(rows);
    println!("interactive requests in % (worst run) / successes of jobs a second / used capacity in %");
    println!("{table}");
    Ok(())
}
