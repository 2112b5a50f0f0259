//! The program of `scripts/bench cases`.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use anyhow::{anyhow, ensure};
use brama_outages::cases::{Case, Kind, Limits, OutageFigures, Property, Tally, Trial, Verdict};
use clap::{Args, ValueEnum};
use comfy_table::Table;
use comfy_table::presets::ASCII_MARKDOWN;

use crate::name;

/// Generates fleets and faults from seeds, and sends the same requests through Brama and through a
/// breaker in each process, in simulated time. Prints how many cases break each property.
#[derive(Args)]
pub(crate) struct Arguments {
    /// The seed of the first case. The others follow
    #[arg(long, default_value_t = 1)]
    seed: u32,
    /// The number of cases. A single one prints its timeline
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    cases: u32,
    /// The policy of Brama
    #[arg(long, default_value = "built-in")]
    policy: Preset,
    /// Skip the seeds of other kinds [default: all]
    #[arg(long, value_delimiter = ',')]
    kinds: Vec<Kind>,
    /// Only the cases with fan-outs, or with `false` only those without
    #[arg(long, value_name = "BOOL")]
    fan_outs: Option<bool>,
    #[command(flatten)]
    limits: Limits,
    /// Print the timelines of this many failing cases
    #[arg(long, default_value_t = 1)]
    timelines: usize,
    /// Print the figures of all cases, and not only those that break a property
    #[arg(long)]
    all: bool,
    /// Cases that run side by side [default: the number of cores]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=1024))]
    jobs: Option<u16>,
}

/// A policy of Brama. A case can add options.
#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum Preset {
    BuiltIn,
    Adaptive,
}

impl Arguments {
    fn case(&self, seed: u64) -> Case {
        Case::generate(seed, &self.limits, self.policy == Preset::Adaptive)
    }

    /// The command that repeats a case.
    fn command(&self, seed: impl std::fmt::Display) -> String {
        let Limits {
            clients,
            load,
            basic,
            stalls,
            streams,
        } = self.limits;
        let stalls = if stalls { " --stalls" } else { "" };
        let streams = if streams { " --streams" } else { "" };
        let (policy, basic) = (name(&self.policy), if basic { " --basic" } else { "" });
        format!(
            "scripts/bench cases --policy {policy} --clients {clients} --load {load}{basic}{stalls}{streams} --cases 1 --seed {seed}"
        )
    }
}

pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let (Arguments { kinds, limits, .. }, began) = (arguments, Instant::now());
    for kind in kinds {
        ensure!(
            limits.kinds().contains(kind),
            "--basic has no cases of the kind {kind}"
        );
    }
    let is_chosen = |seed: &u64| kinds.is_empty() || kinds.contains(&limits.kind_of(*seed));
    ensure!(
        !limits.basic || arguments.fan_outs != Some(true),
        "--basic has no fan-outs"
    );
    let has_shape =
        |seed: &u64| (arguments.fan_outs).is_none_or(|wanted| wanted == (arguments.case(*seed).parts > 1));
    let seeds = (arguments.seed.into()..).filter(is_chosen).filter(has_shape);
    let seeds: Vec<_> = seeds.take(arguments.cases as usize).collect();
    if let [seed] = seeds[..] {
        print!("{}", Trial::of_brama(&arguments.case(seed)));
        return Ok(());
    }
    let verdicts = judge(arguments, &seeds)?;
    let failing = verdicts
        .iter()
        .filter(|(_, verdict)| verdict.broken().next().is_some());
    for (seed, _) in failing.take(arguments.timelines) {
        println!("{}", Trial::of_brama(&arguments.case(*seed)));
    }
    let (mut all, mut by_kind) = (Tally::default(), BTreeMap::<_, Tally>::new());
    let mut by_expiry = [Tally::default(); 2];
    for (seed, verdict) in &verdicts {
        by_expiry[usize::from(verdict.has_fixed_expiry)].add(verdict);
        all.add(verdict);
        by_kind.entry(verdict.kind).or_default().add(verdict);
        if let Some(figures) = verdict.outage.filter(|_| arguments.all) {
            println!("seed {seed:<6} {:12} {}", verdict.kind, outage_line(&[figures]));
        }
        for property in Property::ALL {
            let result = match verdict.holds(property) {
                Some(false) => "breaks",
                Some(true) if arguments.all => "meets",
                _ => continue,
            };
            let (kind, figures) = (verdict.kind, verdict.figures(property));
            println!("seed {seed:<6} {kind:12} {result} \"{property}\": {figures}");
        }
    }
    println!("\ncases that break each property, of those to which it applies");
    println!("{}", table(&by_kind, &by_expiry, &all));
    if let [calls, local @ (1..)] = all.refused_calls {
        let ratio = calls as f64 / local as f64;
        println!("a refusing dependency gets {ratio:.2} times the calls that local breakers send");
    }
    let outages: Vec<_> = verdicts.values().filter_map(|verdict| verdict.outage).collect();
    if !outages.is_empty() {
        println!("means of {} outages, {}", outages.len(), outage_line(&outages));
    }
    println!("{} cases in {:.1?}", all.cases, began.elapsed());
    println!("one case with its timeline: {}", arguments.command("SEED"));
    Ok(())
}

fn outage_line(outages: &[[OutageFigures; 3]]) -> String {
    let [own, short, long] = [0, 1, 2].map(|guard| {
        let mean = |figure: fn(OutageFigures) -> f64| {
            outages.iter().map(|all| figure(all[guard])).sum::<f64>() / outages.len() as f64
        };
        format!(
            "{:.0} / {:.2}",
            mean(|outage| outage.calls),
            mean(|outage| outage.delay)
        )
    });
    format!("calls / seconds late: Brama {own}, breakers of 3 s {short}, of 60 s {long}")
}

/// The verdicts by their seeds.
fn judge(arguments: &Arguments, seeds: &[u64]) -> anyhow::Result<BTreeMap<u64, Verdict>> {
    let cores = || std::thread::available_parallelism().map_or(1, usize::from);
    let (jobs, next) = (
        arguments.jobs.map_or_else(cores, usize::from),
        AtomicUsize::new(0),
    );
    let work = || {
        let mut verdicts = Vec::new();
        while let Some(&seed) = seeds.get(next.fetch_add(1, Ordering::Relaxed)) {
            let judge = || Trial::of_brama(&arguments.case(seed)).verdict();
            let verdict = std::panic::catch_unwind(judge);
            verdicts.push((seed, verdict.ok()));
        }
        verdicts
    };
    let verdicts: Vec<_> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..jobs).map(|_| scope.spawn(work)).collect();
        let join = |thread: std::thread::ScopedJoinHandle<_>| thread.join().expect("panics are caught");
        threads.into_iter().flat_map(join).collect()
    });
    let check = |(seed, verdict): (u64, Option<Verdict>)| {
        let panicked = || anyhow!("this case has panicked: {}", arguments.command(seed));
        Ok((seed, verdict.ok_or_else(panicked)?))
    };
    verdicts.into_iter().map(check).collect()
}

fn table(by_kind: &BTreeMap<Kind, Tally>, by_expiry: &[Tally; 2], all: &Tally) -> Table {
    let mut table = Table::new();
    let properties = Property::ALL.map(|property| property.to_string());
    let header = ["kind".to_owned()].into_iter().chain(properties);
    table
        .load_style(ASCII_MARKDOWN)
        .set_header(header.chain(["Brama is better", "pages"].map(str::to_owned)));
    let rows = by_kind.iter().map(|(kind, tally)| (kind.to_string(), tally));
    let sums = [
        ("all, no expiry set", &by_expiry[0]),
        ("all, expiry set", &by_expiry[1]),
        ("all", all),
    ];
    for (name, tally) in rows.chain(sums.map(|(name, tally)| (name.to_owned(), tally))) {
        let shares = Property::ALL.map(|property| tally.share(property));
        table.add_row(
            [name]
                .into_iter()
                .chain(shares)
                .chain([tally.better.to_string(), tally.pages.to_string()]),
        );
    }
    table
}
