//! Compares the simulator with the figures of real nodes and clients in bench/README.md.

use brama_core::FeatureLevel;
use brama_core::policy::Policy;
use brama_harness::size::size;
use brama_outages::fleet;
use brama_outages::scenario::{Capacity, Parameters, Scenario};
use brama_outages::score::{Baseline, Score};

const README: &str = include_str!("../../../README.md");
/// As in the table.
const SEEDS: u64 = 12;

/// The good requests of a scenario in the table, in this column from its end.
fn real_good(scenario: &Scenario, column: usize) -> f64 {
    let start = format!("| {} |", scenario.name);
    let row = README.lines().find(|line| line.starts_with(&start)).unwrap();
    let cell = row.rsplit('|').nth(column).unwrap();
    cell.split('/').next().unwrap().trim().parse().unwrap()
}

fn simulated_good(scenario: &Scenario, policy: &Policy) -> f64 {
    let of_seed = |seed| {
        let scenario = scenario.clone().for_seed(seed);
        let (run, _) = fleet::run(&scenario, seed, FeatureLevel::NEWEST, policy);
        Baseline::new(&scenario, seed).score(&run)
    };
    Score::mean(&(1..=SEEDS).map(of_seed).collect::<Vec<_>>()).good
}

#[test]
fn simulated_and_real_good_requests_are_close() {
    let is_chosen = |scenario: &&Scenario| size(["down", "quiet"].contains(&scenario.name), true);
    for scenario in Scenario::all(&Parameters::default()).iter().filter(is_chosen) {
        let tolerance = if scenario.capacity == Capacity::Unlimited {
            5.0
        } else {
            10.0
        };
        for (column, policy) in [(2, Policy::new()), (1, Policy::new().adaptive(true))] {
            let (real, simulated) = (real_good(scenario, column), simulated_good(scenario, &policy));
            assert!(
                (real - simulated).abs() <= tolerance,
                "{}, adaptive: {:?}: real {real} %, simulated {simulated:.1} %",
                scenario.name,
                policy.adaptive
            );
        }
    }
}
