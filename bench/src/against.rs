//! Compares this build with another one, in alternating runs.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use comfy_table::{Table, presets};

use crate::figures::{Figures, median};
use crate::operations::CIRCUITS;
use crate::system::{Kind, System};
use crate::workload::{self, Workload};

#[derive(Args)]
pub(crate) struct Against {
    /// The `brama` binary to compare with. scripts/bench builds it from a commit
    other: PathBuf,
    /// The workloads, as for `run`
    #[arg(default_values = ["report:1", "report:64", "report:1024", "stream:1024x64"])]
    workloads: Vec<Workload>,
    /// Runs of each build, each with a new cluster
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// Measured seconds of each workload in a run
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
}

/// The figures of each workload: of this build, and of the other one.
type Round = [Vec<Figures>; 2];

/// Prints each run, and then the medians.
pub(crate) async fn compare(options: &Against, under: &Path) -> anyhow::Result<()> {
    anyhow::ensure!(options.other.is_file(), "{} is no file", options.other.display());
    let mut rounds = Vec::new();
    for number in 0..options.rounds {
        let mut round = Round::default();
        for build in if number % 2 == 0 { [0, 1] } else { [1, 0] } {
            let binary = (build == 1).then(|| options.other.clone());
            let mut system = System::start_brama(binary, under).await?;
            system.prepare(CIRCUITS).await?;
            for workload in &options.workloads {
                let figures = workload
                    .run(&mut system, Duration::from_secs(options.seconds))
                    .await?;
                let line = workload::line(Kind::Brama, workload, &figures);
                eprintln!("{:5} {line}", ["this", "other"][build]);
                round[build].push(figures);
            }
        }
        rounds.push(round);
    }
    println!("{}", table(&options.workloads, &rounds));
    Ok(())
}

fn table(workloads: &[Workload], rounds: &[Round]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::ASCII_MARKDOWN);
    table.set_header([
        "workload",
        "figure",
        "this build",
        "the other",
        "median ratio (range)",
    ]);
    for (index, workload) in workloads.iter().enumerate() {
        let mut add = |name: &str, decimals: usize, read: fn(&Figures) -> f64| {
            let of = |build: usize| rounds.iter().map(move |round| read(&round[build][index]));
            let ratios: Vec<_> = of(0).zip(of(1)).map(|(this, other)| this / other).collect();
            let [least, most] = [f64::min, f64::max].map(|pick| ratios.iter().copied().fold(f64::NAN, pick));
            if least.is_finite() {
                table.add_row([
                    workload.to_string(),
                    name.to_owned(),
                    format!("{:.decimals$}", median(of(0).collect())),
                    format!("{:.decimals$}", median(of(1).collect())),
                    format!("{:.2} ({least:.2} to {most:.2})", median(ratios)),
                ]);
            }
        };
        add("a second", 0, |figures| figures.per_second);
        add("p99, ms", 2, |figures| figures.p99_ms);
        add("processor, us", 1, |figures| figures.server_us);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ratio_is_the_median_of_the_rounds_and_not_that_of_the_medians() {
        let run = |per_second| {
            vec![Figures {
                per_second,
                ..Figures::default()
            }]
        };
        let rounds = [[100.0, 50.0], [200.0, 400.0], [900.0, 300.0]].map(|round| round.map(run));
        let text = table(&[Workload::Report(64)], &rounds).to_string();
        let cells: Vec<_> = text.lines().last().unwrap().split('|').map(str::trim).collect();
        assert_eq!(
            cells[1..6],
            ["report:64", "a second", "200", "300", "2.00 (0.50 to 3.00)"]
        );
    }
}
