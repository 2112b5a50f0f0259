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
    /// Run the models of `scripts/bench servers` instead, only with Brama [default: all]
    #[arg(long, conflicts_with = "scenarios", num_args = 0.., value_delimiter = ',', value_parser = model())]
    servers: Option<Vec<Overload>>,
    /// Give the models a `slow_call_duration` of half their timeout
    #[arg(long, requires = "servers")]
    slow: bool,
    /// The seed of the first run. The others follow
    #[arg(long, default_value_t = 1)]
    seed: u32,
    /// Runs of each scenario. The table has their means, and Brama's worst run
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=1000))]
    seeds: u16,
}

/// The figures of one run.
struct Figures {
    seed: u64,
    good: f64,
    wasted: f64,
}

fn scenario() -> impl TypedValueParser<Value = Ordinary> {
    PossibleValuesParser::new(Ordinary::all().map(|scenario| scenario.name))
        .try_map(|name| Ordinary::named(&name).ok_or("no scenario has this name"))
}

fn models() -> Vec<Overload> {
    Overload::all(10, 40.0, 0.1)
}

fn model() -> impl TypedValueParser<Value = Overload> {
    let named = |name: String| models().into_iter().find(|model| model.name == name);
    PossibleValuesParser::new(models().into_iter().map(|model| model.name))
        .try_map(move |name| named(name).ok_or("no model has this name"))
}

impl Arguments {
    /// `run` maps a seed to the good requests and the wasted calls.
    fn runs(&self, run: impl Fn(u64) -> (f64, f64)) -> Vec<Figures> {
        let figures = |seed| {
            let (good, wasted) = run(seed);
            Figures { seed, good, wasted }
        };
        (self.seed.into()..)
            .take(self.seeds.into())
            .map(figures)
            .collect()
    }
}

fn means(runs: &[Figures]) -> String {
    let mean = |figure: fn(&Figures) -> f64| runs.iter().map(figure).sum::<f64>() / runs.len() as f64;
    format!("{:.0} / {:.0}", mean(|run| run.good), mean(|run| run.wasted))
}

/// A mean hides a rare run that loses half of its requests.
fn worst(runs: &[Figures]) -> String {
    let worst = runs.iter().min_by(|a, b| a.good.total_cmp(&b.good));
    worst.map_or_else(String::new, |run| format!("{:.0} (seed {})", run.good, run.seed))
}

fn run_servers(chosen: &[Overload], arguments: &Arguments) {
    let mut table = Table::new();
    table
        .load_style(ASCII_MARKDOWN)
        .set_header(["scenario", "Brama adaptive", "its worst run"]);
    let all = models();
    for model in if chosen.is_empty() { &all } else { chosen } {
        let runs = arguments.runs(|seed| {
            let served = model.run(arguments.slow, seed);
            (served.good, served.wasted)
        });
        table.add_row([model.name.to_owned(), means(&runs), worst(&runs)]);
    }
    println!("good requests in % of the possible ones / wasted calls\n{table}");
}

pub(crate) fn run(arguments: &Arguments) {
    if let Some(chosen) = &arguments.servers {
        return run_servers(chosen, arguments);
    }
    let scenarios = match &arguments.scenarios[..] {
        [] => Ordinary::all().collect(),
        chosen => chosen.to_vec(),
    };
    let runs = |run: &dyn Fn(u64) -> Served| {
        arguments.runs(|seed| {
            let served = run(seed);
            (served.good, served.wasted)
        })
    };
    let mut table = Table::new();
    table.load_style(ASCII_MARKDOWN).set_header([
        "scenario",
        "none",
        "consecutive",
        "Brama adaptive",
        "its worst run",
    ]);
    for scenario in scenarios {
        let of_brama = runs(&|seed| scenario.run(seed));
        table.add_row([
            scenario.name.to_owned(),
            means(&runs(&|seed| scenario.run_local(Local::None, seed))),
            means(&runs(&|seed| scenario.run_local(Local::Consecutive, seed))),
            means(&of_brama),
            worst(&of_brama),
        ]);
    }
    println!("good requests in % / wasted calls\n{table}");
}
