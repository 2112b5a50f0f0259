//! The option `adaptive` in the outages, in simulated time.

use std::time::Duration;

use brama_core::FeatureLevel;
use brama_core::policy::Policy;
use brama_harness::size::size;
use brama_outages::fleet::{self, Decisions};
use brama_outages::local::Local;
use brama_outages::scenario::{Capacity, Fault, Parameters, Scenario};
use brama_outages::score::{Baseline, Score};

use crate::seeds;

fn adaptive() -> Policy {
    Policy::new().adaptive(true)
}

fn fleet_of(replicas: usize, rate: f64) -> Parameters {
    Parameters {
        replicas,
        rate,
        canaries: (replicas / 20).max(1),
        ..Parameters::default()
    }
}

/// The mean score of Brama, and what it has decided with each seed.
fn run(scenario: &Scenario, policy: &Policy) -> (Score, Vec<Decisions>) {
    run_seeds(seeds(), scenario, policy)
}

fn run_seeds(seeds: u64, scenario: &Scenario, policy: &Policy) -> (Score, Vec<Decisions>) {
    let of_seed = |seed| {
        let scenario = scenario.clone().for_seed(seed);
        let (run, decided) = fleet::run(&scenario, seed, FeatureLevel::NEWEST, policy);
        (Baseline::new(&scenario, seed).score(&run), decided)
    };
    let (scores, decisions): (Vec<_>, _) = (1..=seeds).map(of_seed).unzip();
    (Score::mean(&scores), decisions)
}

/// The mean scores of the usual guards in each process.
fn of_local_guards(scenario: &Scenario) -> [Score; 3] {
    let guards = [Local::Consecutive, Local::Rate, Local::Throttle];
    let of_seed = |seed| {
        let scenario = scenario.clone().for_seed(seed);
        let baseline = Baseline::new(&scenario, seed);
        guards.map(|guard| baseline.score(&guard.run(&scenario, seed)))
    };
    let seeds: Vec<_> = (1..=seeds()).map(of_seed).collect();
    std::array::from_fn(|guard| Score::mean(&seeds.iter().map(|scores| scores[guard]).collect::<Vec<_>>()))
}

fn named(name: &str) -> Scenario {
    Scenario::named(name, &Parameters::default()).unwrap()
}

#[test]
fn partial_outages_cost_few_requests() {
    for (name, good, wasted) in [
        ("blip", 97.0, f64::MAX),
        ("shard", 97.0, f64::MAX),
        ("poison", 97.0, f64::MAX),
        ("slower", 100.0, 0.0),
        ("zone", 97.0, 500.0),
        ("canary-retry", 97.0, 100.0),
        ("busy-sick", 92.0, 100.0),
        ("sick-probe", 92.0, 300.0),
        ("slow-api", 82.0, 900.0),
    ] {
        let (score, decisions) = run(&named(name), &adaptive());
        assert!(score.good >= good && score.wasted <= wasted, "{name}: {score:?}");
        assert!(decisions.iter().all(|decided| decided.openings == 0), "{name}");
    }
}

#[test]
fn a_dead_dependency_gets_few_calls_and_the_fleet_returns_at_once() {
    for (name, stop, wasted) in [("down", 0.5, 300.0), ("busy", 0.5, 300.0), ("hang", 1.5, 950.0)] {
        let (score, decisions) = run(&named(name).with(|s| s.parameters.expiry = 60.0), &adaptive());
        assert!(score.wasted <= wasted, "{name}: {score:?}");
        assert!(
            score.stop.unwrap() <= stop && score.recover.unwrap() <= 2.0,
            "{name}: {score:?}"
        );
        assert!(
            decisions.iter().all(|decided| decided.shedding_events == 2),
            "{decisions:?}"
        );
    }
}

#[test]
fn an_overload_is_one_incident_with_few_events() {
    let with_limit = adaptive().slow_call_duration(Duration::from_millis(500));
    for (name, policy, good) in [
        ("overload", adaptive(), 87.0),
        ("overload-retry", adaptive(), 87.0),
        ("cold", adaptive(), 87.0),
        ("overload", with_limit.clone(), 87.0),
        ("cold", with_limit, 87.0),
    ] {
        // Single runs of an overload differ by several points.
        let (score, decisions) = run_seeds(3, &named(name), &policy);
        assert!(score.good >= good, "{name}: {score:?}");
        let is_quiet = |decided: &Decisions| decided.sheddings == 1 && decided.shedding_events <= 6;
        assert!(decisions.iter().all(is_quiet), "{name}: {decisions:?}");
    }
}

#[test]
fn the_fleet_returns_soon_after_a_dependency_has_thrashed() {
    let scenario = Scenario::named("overload", &fleet_of(30, 10.0)).unwrap();
    let scenario = scenario.with(|s| s.capacity = Capacity::Thrashing);
    let (score, _) = run_seeds(3, &scenario, &adaptive());
    assert!(score.recover.unwrap() <= 4.0, "{score:?}");
}

#[test]
fn a_fleet_without_a_latency_is_limited_by_a_share() {
    let with_limit = adaptive().slow_call_duration(Duration::from_millis(500));
    for (name, policy, good) in [
        ("down", adaptive(), 93.0),
        ("overload", adaptive(), 72.0),
        ("cold", adaptive(), 60.0),
        ("overload", with_limit, 78.0),
    ] {
        let scenario = named(name).with(|s| s.parameters.share_only = true);
        let (score, _) = run_seeds(4, &scenario, &policy);
        assert!(score.good >= good, "{name}: {score:?}");
    }
}

#[test]
fn other_fleets_and_outages_fare_as_well_as_with_the_best_local_guard() {
    let of = |name, replicas, rate| Scenario::named(name, &fleet_of(replicas, rate)).unwrap();
    let scenarios = [
        of("overload", 3, 100.0),
        of("overload", 1000, 0.5),
        of("overload", 30, 10.0).with(|s| s.parameters.capacity = 0.2),
        of("overload", 30, 10.0).with(|s| s.parameters.timeout = 0.2),
        of("overload", 30, 10.0).with(|s| s.capacity = Capacity::Thrashing),
        of("cold", 10, 2.0),
        of("shard", 3, 100.0),
        of("shard", 30, 10.0).with(|s| s.during = Fault::Requests(0.7)),
        of("zone", 30, 10.0).with(|s| s.during = Fault::Hanging(20)),
        of("zone", 1000, 0.5),
        of("busy-sick", 30, 10.0).with(|s| s.during = Fault::Flaky(1, 0.8)),
    ];
    for scenario in scenarios {
        let (score, _) = run(&scenario, &adaptive());
        let best = of_local_guards(&scenario)
            .map(|local| local.good)
            .into_iter()
            .fold(0.0, f64::max);
        assert!(score.good >= best - 4.0, "{scenario:?}: {score:?}, local {best}");
    }
}

#[test]
fn an_outage_wastes_fewer_calls_than_with_local_guards() {
    for (replicas, rate, fault) in [
        (30, 30.0, Fault::Requests(1.0)),
        (30, 10.0, Fault::Hanging(30)),
        (30, 10.0, Fault::Flapping(2.0)),
        (1000, 0.5, Fault::Requests(1.0)),
    ] {
        let scenario = Scenario::named("down", &fleet_of(replicas, rate)).unwrap();
        let scenario = scenario.with(|s| s.during = fault);
        let ((score, _), local) = (run(&scenario, &adaptive()), of_local_guards(&scenario));
        assert!(
            local.iter().all(|local| score.wasted < local.wasted),
            "{fault:?}: {score:?}, {local:?}"
        );
    }
}

/// `CALLS` sets the calls of each fleet.
#[test]
fn a_healthy_dependency_with_errors_loses_under_one_call_in_a_thousand() {
    let calls = std::env::var("CALLS").map_or(size(20_000.0, 40_000.0), |calls| calls.parse().unwrap());
    for (replicas, rate) in [(3, 1.0), (3, 300.0), (60, 10.0), (10_000, 0.2)] {
        let parameters = Parameters {
            expiry: 60.0,
            length: calls / rate / replicas as f64,
            ..fleet_of(replicas, rate)
        };
        let scenario = Scenario::named("errors-15", &parameters).unwrap();
        let (run, decided) = fleet::run(&scenario, 1, FeatureLevel::NEWEST, &adaptive());
        let good = Baseline::new(&scenario, 1).score(&run).good;
        assert!(good > 99.9, "{replicas} replicas: {good} %, {decided:?}");
    }
}

/// Late reports of earlier successes must not delay the stop.
#[test]
fn a_large_fleet_stops_within_a_third_of_a_second() {
    let scenario = Scenario::named("down", &fleet_of(size(250, 2500), 2.0)).unwrap();
    let scenario = scenario.with(|s| {
        let p = &mut s.parameters;
        (p.expiry, p.lasts, p.length) = (60.0, 2.0, p.from + 3.0);
    });
    let (score, _) = run(&scenario, &adaptive());
    assert!(score.stop.unwrap() <= 0.35, "{score:?}");
}

/// With stray failures, the same fleet never has reduced sampling.
#[test]
fn a_fleet_with_reduced_sampling_sends_fewer_reports_and_is_stopped_and_limited_as_soon() {
    for name in ["down", "hang", "overload"] {
        let [(reduced, few), (sampling, many)] = [0.0, 0.005].map(|noise| {
            let parameters = Parameters {
                noise,
                from: 12.0,
                lasts: 4.0,
                length: 17.0,
                ..fleet_of(120, 3.0)
            };
            let scenario = Scenario::named(name, &parameters).unwrap();
            let (score, decisions) = run_seeds(12, &scenario, &adaptive());
            (
                score,
                decisions.iter().map(|decided| decided.requests).sum::<u32>(),
            )
        });
        assert!(few < many, "{name}: {few} and {many} requests");
        let is_as_good = reduced.wasted <= 1.15 * sampling.wasted && reduced.good >= sampling.good - 5.0;
        assert!(is_as_good, "{name}: {reduced:?} and {sampling:?}");
    }
}
