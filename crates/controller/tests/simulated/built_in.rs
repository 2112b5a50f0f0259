//! The outages with the built-in policy, in simulated time.

use brama_core::FeatureLevel;
use brama_core::policy::Policy;
use brama_harness::size::size;
use brama_outages::fleet::{self, Decisions};
use brama_outages::local::Local;
use brama_outages::scenario::{Fault, Parameters, Scenario};
use brama_outages::score::{Baseline, Score};

/// The means of the seeds.
#[derive(Debug)]
struct Compared {
    brama: Score,
    /// With a breaker in each process.
    local: Score,
    /// Of each seed.
    decisions: Vec<Decisions>,
}

fn compare_at(level: FeatureLevel, seeds: u64, scenario: &Scenario) -> Compared {
    let (mut brama, mut local, mut decisions) = (Vec::new(), Vec::new(), Vec::new());
    for seed in 1..=seeds {
        let scenario = scenario.clone().for_seed(seed);
        let baseline = Baseline::new(&scenario, seed);
        let (run, decided) = fleet::run(&scenario, seed, level, &Policy::new());
        brama.push(baseline.score(&run));
        local.push(baseline.score(&Local::Consecutive.run(&scenario, seed)));
        decisions.push(decided);
    }
    let (brama, local) = (Score::mean(&brama), Score::mean(&local));
    let Parameters { replicas, rate, .. } = scenario.parameters;
    let figures = |score: Score| format!("{:5.1} / {:5.0}", score.good, score.wasted);
    let openings: Vec<_> = decisions.iter().map(|decided| decided.openings).collect();
    println!(
        "{:14} {replicas:4} x {rate:5.1}: {}, local {}, opened {openings:?}",
        scenario.name,
        figures(brama),
        figures(local)
    );
    Compared {
        brama,
        local,
        decisions,
    }
}

fn compare(scenario: &Scenario) -> Compared {
    // In these scenarios, the timing of one probe decides a single run.
    let seeds = if ["busy-hangs", "busy-flaky"].contains(&scenario.name) {
        3
    } else {
        crate::seeds()
    };
    compare_at(FeatureLevel::NEWEST, seeds, scenario)
}

fn named(name: &str) -> Scenario {
    Scenario::named(name, &Parameters::default()).unwrap()
}

fn fleet_of(replicas: usize, rate: f64) -> Parameters {
    Parameters {
        replicas,
        rate,
        canaries: (replicas / 20).clamp(1, 30),
        ..Parameters::default()
    }
}

#[test]
fn the_default_fleet_reaches_its_targets() {
    for (name, good, wasted) in [
        ("canary", 97.0, 100.0),
        ("canary-retry", 97.0, 100.0),
        ("poison", 97.0, 100.0),
        ("busy-sick", 90.0, 100.0),
        ("sick-probe", 90.0, 150.0),
        ("slow-api", 80.0, 600.0),
        ("down", 75.0, 100.0),
        ("busy", 75.0, 100.0),
        ("quiet", 70.0, 100.0),
        ("hang", 70.0, 750.0),
    ] {
        let Compared { brama, .. } = compare(&named(name));
        assert!(brama.good >= good && brama.wasted <= wasted, "{name}: {brama:?}");
    }
}

#[test]
fn sick_replicas_cost_little_with_an_expiry_of_a_minute() {
    for name in ["canary", "canary-retry", "poison"] {
        let scenario = named(name).with(|s| (s.parameters.expiry, s.parameters.length) = (60.0, 90.0));
        let Compared { brama, .. } = compare(&scenario);
        assert!(brama.good >= 97.0 && brama.wasted <= 100.0, "{name}: {brama:?}");
    }
}

/// Calls from before the stop succeed while the replica is stopped.
#[test]
fn a_stopped_replica_with_slow_calls_returns_soon() {
    let parameters = Parameters {
        latency: 0.5,
        timeout: 5.0,
        expiry: 60.0,
        length: 60.0,
        ..fleet_of(10, 10.0)
    };
    let scenario = Scenario::named("busy-sick", &parameters).unwrap();
    let Compared { brama, .. } = compare_at(FeatureLevel::NEWEST, 5, &scenario);
    assert!(brama.recover.is_some_and(|seconds| seconds < 15.0), "{brama:?}");
}

/// Also shows that the model has the faults that the rules correct.
#[test]
fn no_scenario_is_worse_than_without_the_rules_for_fleets() {
    // A probe that fails by chance would cost a whole open period, at either level.
    let parameters = Parameters {
        noise: 0.0,
        replicas: size(30, 60),
        ..Parameters::default()
    };
    for scenario in Scenario::all(&parameters) {
        // With few calls, the time of one probe changes the result of a run by over 8 points.
        let seeds = if scenario.name == "quiet" {
            size(5, 30)
        } else {
            crate::seeds()
        };
        let [before, now] = [FeatureLevel::SEVENTH, FeatureLevel::NEWEST]
            .map(|level| compare_at(level, seeds, &scenario).brama);
        // Where the circuit opens by chance, single runs differ by that much.
        assert!(
            now.good >= before.good - 8.0,
            "{}: {now:?}, {before:?}",
            scenario.name
        );
        if ["canary-retry", "busy-sick", "sick-probe"].contains(&scenario.name) {
            assert!(before.good < 70.0, "{}: {before:?}", scenario.name);
        }
    }
}

/// The ways in which a few replicas are sick, while the dependency works.
fn sick_replicas(parameters: &Parameters) -> Vec<Scenario> {
    let named = |name| Scenario::named(name, parameters).unwrap();
    let few = parameters.canaries;
    let variant = |of, name, during| named(of).with(|s| (s.name, s.during) = (name, during));
    let mut scenarios = vec![
        variant("canary", "few-hang", Fault::Hanging(few)),
        variant("canary-retry", "few-flaky", Fault::Flaky(few, 0.6)),
        variant("busy-sick", "busy-hangs", Fault::Hanging(1)),
        variant("busy-sick", "busy-flaky", Fault::Flaky(1, 0.6)),
    ];
    scenarios.extend(["canary", "canary-retry", "poison", "busy-sick"].map(named));
    scenarios
}

fn assert_as_good_as_local(replicas: usize, rate: f64) {
    let parameters = fleet_of(replicas, rate);
    let scenarios = sick_replicas(&parameters);
    let is_worse = |scenario: &&Scenario| {
        let Compared { brama, local, .. } = compare(scenario);
        brama.good < local.good - 4.0
    };
    let worse: Vec<_> = scenarios
        .iter()
        .filter(is_worse)
        .map(|scenario| scenario.name)
        .collect();
    assert_eq!(worse, [""; 0], "{replicas} replicas, {rate} requests a second");
}

#[test]
fn few_sick_replicas_of_a_small_fleet_cost_no_more_than_with_local_breakers() {
    for (replicas, rate) in [(3, 10.0), (3, 100.0), (9, 3.0), (9, 10.0), (24, 20.0)] {
        assert_as_good_as_local(replicas, rate);
    }
}

#[test]
fn few_sick_replicas_of_a_large_fleet_cost_no_more_than_with_local_breakers() {
    for (replicas, rate) in [(30, 1.0), (60, size(3.0, 10.0)), (300, size(1.0, 3.0))] {
        assert_as_good_as_local(replicas, rate);
    }
}

#[test]
fn few_sick_replicas_of_3000_cost_no_more_than_with_local_breakers() {
    assert_as_good_as_local(3000, 0.5);
}

/// A shared circuit stays open for its expiry, also where the breakers of quiet replicas would
/// never have opened. So this compares with the same outage without a sick replica.
#[test]
fn a_sick_replica_does_not_prolong_an_outage() {
    for (replicas, rate) in [(3, 10.0), (9, 3.0), (30, 1.0), (300, 3.0), (3000, 0.5)] {
        let sick = Scenario::named("sick-probe", &fleet_of(replicas, rate)).unwrap();
        let healthy = sick.clone().with(|s| s.after = Fault::None);
        let [sick, healthy] = [sick, healthy].map(|scenario| compare(&scenario).brama);
        assert!(
            sick.good >= healthy.good - 4.0,
            "{replicas} replicas: {sick:?}, {healthy:?}"
        );
    }
}

#[test]
fn a_dead_dependency_opens_the_circuit_and_gets_few_probes() {
    for (replicas, rate) in [
        (3, 10.0),
        (3, 200.0),
        (9, 10.0),
        (30, 100.0),
        (300, 3.0),
        (3000, 0.5),
    ] {
        for name in ["down", "hang", "busy"] {
            let scenario = Scenario::named(name, &fleet_of(replicas, rate)).unwrap();
            let compared = compare_at(FeatureLevel::NEWEST, 1, &scenario);
            let inherent = if name == "hang" {
                replicas as f64 * rate
            } else {
                0.0
            };
            assert!(
                compared.brama.wasted <= inherent + 0.5 * replicas as f64 * rate + 30.0,
                "{name}: {compared:?}"
            );
            assert!(
                replicas < 9 || compared.brama.wasted < compared.local.wasted,
                "{name}: {compared:?}"
            );
            for decided in &compared.decisions {
                assert_eq!(decided.openings, 1, "{name}: {compared:?}");
                assert!(
                    decided.probes <= 3 * decided.half_openings,
                    "{name}: {compared:?}"
                );
            }
        }
    }
}

/// No circuit has reduced sampling at level 8.
#[test]
fn a_fleet_without_failures_sends_fewer_requests_and_stops_as_soon() {
    for (replicas, rate) in [(100, 4.0), (1000, 4.0)] {
        let parameters = Parameters {
            noise: 0.0,
            expiry: 60.0,
            from: 20.0,
            lasts: 1.0,
            length: 21.0,
            ..fleet_of(replicas, rate)
        };
        let down = Scenario::named("down", &parameters).unwrap();
        let [sampling, reduced] =
            [FeatureLevel::EIGHTH, FeatureLevel::NEWEST].map(|level| compare_at(level, size(6, 20), &down));
        let requests = |run: &Compared| run.decisions.iter().map(|decided| decided.requests).sum::<u32>();
        println!(
            "requests: {} instead of {}",
            requests(&reduced),
            requests(&sampling)
        );
        // They include those of the start and of the outage.
        assert!(5 * requests(&reduced) < 4 * requests(&sampling));
        assert!(reduced.brama.wasted <= 1.3 * sampling.brama.wasted + 10.0);
    }
}

#[test]
fn failures_after_reduced_sampling_open_no_healthy_circuit() {
    for (replicas, rate) in [(60, 10.0), (300, 3.0)] {
        let parameters = Parameters {
            noise: 0.0,
            lasts: 2.0,
            length: 8.0,
            shard: 0.1,
            ..fleet_of(replicas, rate)
        };
        for name in ["shard", "canary-retry", "busy-sick"] {
            let scenario = Scenario::named(name, &parameters).unwrap();
            let compared = compare_at(FeatureLevel::NEWEST, size(2, 20), &scenario);
            assert!(compared.decisions.iter().all(|decided| decided.openings == 0));
        }
    }
}

#[test]
fn a_slow_api_with_quick_errors_stays_closed_after_an_outage() {
    for (replicas, rate, noise) in [(3, 50.0, 0.05), (60, 10.0, 0.02), (1000, 1.0, 0.02)] {
        let parameters = Parameters {
            slow_api: 4.0,
            noise,
            lasts: 40.0,
            length: 55.0,
            ..fleet_of(replicas, rate)
        };
        let compared = compare(&Scenario::named("slow-api", &parameters).unwrap());
        // In the largest fleet, successes of long calls arrive throughout the outage, between few
        // samples. So it is chance whether the circuit opens or the clients are suspended one by
        // one.
        let expected = if replicas < 1000 { 1..=1 } else { 0..=1 };
        assert!(
            (compared.decisions.iter()).all(|decided| expected.contains(&decided.openings)),
            "{compared:?}"
        );
    }
}

/// The openings and the wasted calls of each seed in the first two seconds of a fault.
fn first_seconds(fault: Fault, latency: f64, entry_time: Option<f64>) -> Vec<(u32, u32)> {
    let mut scenario = named("slow-api").with(|s| s.during = fault);
    scenario.parameters = Parameters {
        latency,
        entry_time,
        from: 4.0,
        length: 6.0,
        ..scenario.parameters
    };
    let run = |seed| {
        let (world, decided) = fleet::run(&scenario, seed, FeatureLevel::NEWEST, &Policy::new());
        (decided.openings, world.wasted.iter().sum())
    };
    (1..=16).map(run).collect()
}

/// The successes of earlier calls go on for a while, and look like a partial failure. If they win
/// the race with the first failures, the replicas are suspended one by one instead. That is
/// usual on busy nodes.
#[test]
fn an_outage_of_a_slow_api_wastes_at_most_about_what_local_breakers_do() {
    for (entry_time, factor) in [(None, 0.7), (Some(0.05), 1.2)] {
        let scenario = named("slow-api").with(|s| s.parameters.entry_time = entry_time);
        let Compared { brama, local, .. } = compare_at(FeatureLevel::NEWEST, 6, &scenario);
        assert!(brama.wasted <= factor * local.wasted, "{brama:?}, {local:?}");
    }
}

/// An opening would stop the fleet for the minute.
#[test]
fn a_sudden_failure_of_half_of_all_calls_is_no_worse_than_with_local_breakers() {
    let mut scenario = named("shard").with(|s| s.during = Fault::Requests(0.45));
    (scenario.parameters.expiry, scenario.parameters.length) = (60.0, 30.0);
    let compared = compare_at(FeatureLevel::NEWEST, 8, &scenario);
    assert!(compared.brama.good >= compared.local.good, "{compared:?}");
}

/// Five failures in a row open the circuit in a few runs, before any rate is known.
#[test]
fn a_partial_failure_is_not_taken_for_an_outage() {
    for (fault, latency) in [
        (Fault::Requests(0.3), 2.0),
        (Fault::Requests(0.3), 0.02),
        (Fault::Refused(25), 0.02),
    ] {
        let runs = first_seconds(fault, latency, Some(0.05));
        let opened = runs.iter().filter(|(openings, _)| *openings > 0).count();
        assert!(opened <= 4, "{fault:?}, calls of {latency} s: {runs:?}");
    }
}

/// Twenty replicas with the default policy, of whose 60 calls a second a share fails for 10 s.
/// Returns the means of Brama and of local breakers that open for 1 s.
fn sudden_failure(share: f64, latency: f64) -> [Score; 2] {
    let mut scenario = named("shard").with(|s| s.during = Fault::Requests(share));
    scenario.parameters = Parameters {
        latency,
        timeout: 20.0,
        noise: 0.0,
        expiry: 1.0,
        from: 15.0,
        lasts: 10.0,
        length: 25.1,
        ..fleet_of(20, 3.0)
    };
    let (mut brama, mut local) = (Vec::new(), Vec::new());
    for seed in 101..=140 {
        let baseline = Baseline::new(&scenario, seed);
        let (run, _) = fleet::run_exactly(&scenario, seed, FeatureLevel::NEWEST, Policy::new());
        brama.push(baseline.score(&run));
        local.push(baseline.score(&Local::Consecutive.run(&scenario, seed)));
    }
    let means = [Score::mean(&brama), Score::mean(&local)];
    println!("{share} of calls of {latency} s: {means:?}");
    means
}

/// In one run of seven, the first failures open the circuit before any rate is known.
#[test]
fn the_default_policy_serves_about_as_much_as_local_breakers_when_half_of_all_calls_fail() {
    for latency in [0.02, 1.0] {
        let [brama, local] = sudden_failure(0.5, latency);
        assert!(brama.good >= local.good - 4.0, "{brama:?}, {local:?}");
    }
}

#[test]
fn the_default_policy_wastes_less_than_local_breakers_when_all_calls_fail() {
    for (latency, factor) in [(0.02, 0.2), (2.0, 0.8)] {
        let [brama, local] = sudden_failure(1.0, latency);
        assert!(brama.wasted <= factor * local.wasted, "{brama:?}, {local:?}");
    }
}
