//! The program of `scripts/bench ordinary`.

use brama_outages::local::Local;
use brama_outages::ordinary::{Ordinary, Served};
use brama_outages::servers::Overload;
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use comfy_table::Table;
use comfy_table::presets::ASCII_MARKDOWN;

/// Sends traffic whose calls are neither alike nor independent through the adaptive policy, through
/// a breaker in each process and through no guard, in simulated time.
#[derive(Args)]
pub(crate) struct Arguments {
    /// The scenarios to run [default: all]
    #[arg(long, value_delimiter = ',', value_parser = scenario())]
    scenarios: Vec<Ordinary>,
    /// Run the models of `scripts/bench servers` instead, only with Brama
    #[arg(long, conflicts_with = "scenarios")]
    servers: bool,
    /// Runs of each scenario. The table has their means
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=1000))]
    seeds: u16,
}

fn scenario() -> impl TypedValueParser<Value = Ordinary> {
    PossibleValuesParser::new(Ordinary::all().map(|scenario| scenario.name))
        .try_map(|name| Ordinary::named(&name).ok_or("no scenario has this name"))
}

fn run_servers(seeds: u16) {
    let mut table = Table::new();
    table
        .load_preset(ASCII_MARKDOWN)
        .set_header(["scenario", "Brama adaptive"]);
    for scenario in Overload::all(10, 40.0, 0.1) {
        let runs = (1..=seeds.into()).map(|seed| scenario.run(false, seed));
        let sums = runs.fold([0.0; 2], |[good, wasted], run| {
            [good + run.good, wasted + run.wasted]
        });
        let [good, wasted] = sums.map(|sum| sum / f64::from(seeds));
        table.add_row([scenario.name.to_owned(), format!("{good:.0} / {wasted:.0}")]);
    }
    println!("good requests in % of the possible ones / wasted calls\n{table}");
}

pub(crate) fn run(arguments: &Arguments) {
    if arguments.servers {
        return run_servers(arguments.seeds);
    }
    let scenarios = match &arguments.scenarios[..] {
        [] => Ordinary::all().collect(),
        chosen => chosen.to_vec(),
    };
    let cell = |run: &dyn Fn(u64) -> Served| {
        let runs: Vec<_> = (1..=arguments.seeds.into()).map(run).collect();
        let mean = |figure: fn(&Served) -> f64| runs.iter().map(figure).sum::<f64>() / runs.len() as f64;
        format!("{:.0} / {:.0}", mean(|run| run.good), mean(|run| run.wasted))
    };
    let mut table = Table::new();
    table
        .load_preset(ASCII_MARKDOWN)
        .set_header(["scenario", "none", "consecutive", "Brama adaptive"]);
    for scenario in scenarios {
        table.add_row([
            scenario.name.to_owned(),
            cell(&|seed| scenario.run_local(Local::None, seed)),
            cell(&|seed| scenario.run_local(Local::Consecutive, seed)),
            cell(&|seed| scenario.run(seed)),
        ]);
    }
    println!("good requests in % / wasted calls\n{table}");
}
