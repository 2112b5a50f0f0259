//! The program of `scripts/bench streams`.

use brama_controller::Rule;
use brama_outages::local::Local;
use brama_outages::streams::{Served, Trouble, Users, median};
use clap::{Args, ValueEnum};
use comfy_table::Table;
use comfy_table::presets::ASCII_MARKDOWN;

/// Sends the streams of a small fleet to a language model that is in trouble for 80 s, in simulated
/// time. Compares an adaptive circuit with a breaker in each process, and with no guard.
#[derive(Args)]
pub(crate) struct Arguments {
    /// The scenarios to run [default: all]
    #[arg(long, value_delimiter = ',')]
    scenarios: Vec<Trouble>,
    #[command(flatten)]
    users: Users,
    /// The seed of the first run. The others follow
    #[arg(long, default_value_t = 1)]
    seed: u32,
    /// Runs of each scenario. The table has their medians
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..=1000))]
    seeds: u16,
    /// Print the decisions of each run
    #[arg(long)]
    decisions: bool,
}

/// The heading of a column, its decimal places, and its figure.
type Column = (&'static str, usize, fn(&Served) -> f64);

const COLUMNS: [Column; 8] = [
    ("first rejection", 1, |run| run.first_rejection),
    ("incident", 1, Served::first_incident),
    ("sent", 0, |run| run.sent),
    ("failed", 0, |run| run.failed),
    ("rejected", 0, |run| run.rejected),
    ("wait", 1, |run| run.wait),
    ("return", 1, |run| run.return_time),
    ("job", 0, |run| run.of_job),
];

impl Arguments {
    /// `guard`: `None` for Brama.
    fn row(&self, trouble: Trouble, guard: Option<Local>) -> Vec<String> {
        let run = |seed| {
            let served = match guard {
                Some(guard) => trouble.with_local(guard, self.users, seed),
                None => trouble.with_brama(self.users, seed),
            };
            for note in served.journal.notes.iter().filter(|_| self.decisions) {
                println!("seed {seed}, {:.2} s: {}", note.at, note.text);
            }
            served
        };
        let runs: Vec<_> = (self.seed.into()..).take(self.seeds.into()).map(run).collect();
        let mut row = vec![
            crate::name(&trouble),
            guard.as_ref().map_or_else(|| "Brama".to_owned(), crate::name),
        ];
        row.extend(
            COLUMNS.map(|(_, places, figure)| match median(runs.iter().map(figure)) {
                f64::INFINITY => "-".to_owned(),
                figure => format!("{figure:.places$}"),
            }),
        );
        let count = |has: fn(&&Served) -> bool| runs.iter().filter(has).count().to_string();
        row.push(count(|run| run.rejected > 0.0));
        row.push(count(|run| run.journal.rules.contains_key(&Rule::SickClient)));
        row
    }
}

pub(crate) fn run(arguments: &Arguments) {
    let troubles = match &arguments.scenarios[..] {
        [] => Trouble::value_variants(),
        chosen => chosen,
    };
    let header = ["scenario", "guard"]
        .into_iter()
        .chain(COLUMNS.map(|(name, ..)| name));
    let mut table = Table::new();
    table
        .load_style(ASCII_MARKDOWN)
        .set_header(header.chain(["runs with rejections", "with suspensions"]));
    for trouble in troubles {
        for guard in [Some(Local::None), Some(Local::Consecutive), None] {
            table.add_row(arguments.row(*trouble, guard));
        }
    }
    println!("medians of the users' calls, and of times in seconds; `job` has the successes of the job");
    println!("{table}");
}
