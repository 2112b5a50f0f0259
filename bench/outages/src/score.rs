//! How well a guard has done.

use crate::local::Local;
use crate::scenario::Scenario;
use crate::world::{STEP, World};

/// The steps of a second.
const SECOND: usize = 10;

/// The figures of one run, or their means.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Score {
    /// The requests that succeeded from the start of the fault on, in % of those of an all-knowing
    /// guard.
    pub good: f64,
    /// The calls that were made, and that the fault made fail.
    pub wasted: f64,
    /// The time from the start of the fault until a second has at most a tenth of the wasted calls
    /// without a guard. `None`: never.
    pub stop: Option<f64>,
    /// The time from its end until a second has nine tenths of the good requests of the all-knowing
    /// guard. `None`: never.
    pub recover: Option<f64>,
}

/// The runs with which a guard is compared.
pub struct Baseline {
    best: World,
    unguarded: World,
}

impl Baseline {
    /// Runs a scenario with the all-knowing guard, and without a guard.
    pub fn new(scenario: &Scenario, seed: u64) -> Self {
        Self {
            best: Local::AllKnowing.run(scenario, seed),
            unguarded: Local::None.run(scenario, seed),
        }
    }

    /// The figures of a run of the same scenario and seed.
    pub fn score(&self, run: &World) -> Score {
        let parameters = &run.scenario.parameters;
        let step = |time: f64| ((time / STEP).round() as usize).min(run.good.len());
        let (start, end) = (step(parameters.from), step(parameters.from + parameters.lasts));
        let second = |series: &[u32], at: usize| sum(&series[at..at + SECOND]);
        let until = |first: usize, last: usize, holds: &dyn Fn(usize) -> bool| {
            let at = (first..(last + 1).saturating_sub(SECOND)).find(|at| holds(*at))?;
            Some((at - first) as f64 * STEP)
        };
        Score {
            good: 100.0 * sum(&run.good[start..]) / sum(&self.best.good[start..]).max(1.0),
            wasted: sum(&run.wasted),
            stop: until(start, end, &|at| {
                let unguarded = second(&self.unguarded.wasted, at);
                unguarded > 0.0 && second(&run.wasted, at) <= 0.1 * unguarded
            }),
            recover: until(end, run.good.len(), &|at| {
                second(&run.good, at) >= 0.9 * second(&self.best.good, at)
            }),
        }
    }
}

impl Score {
    /// The means of several runs. A time is `None` if it is in any of them.
    pub fn mean(scores: &[Self]) -> Self {
        let runs = scores.len() as f64;
        let of_times =
            |time: fn(&Self) -> Option<f64>| Some(scores.iter().map(time).sum::<Option<f64>>()? / runs);
        Self {
            good: scores.iter().map(|score| score.good).sum::<f64>() / runs,
            wasted: scores.iter().map(|score| score.wasted).sum::<f64>() / runs,
            stop: of_times(|score| score.stop),
            recover: of_times(|score| score.recover),
        }
    }
}

fn sum(counts: &[u32]) -> f64 {
    counts.iter().copied().map(f64::from).sum()
}
