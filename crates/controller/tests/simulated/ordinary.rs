//! The option `adaptive` under traffic whose calls are neither alike nor independent.

use brama_harness::size::size;
use brama_outages::fleet::Nonsense;
use brama_outages::local::Local;
use brama_outages::ordinary::{Ordinary, Served};

fn named(name: &str) -> Ordinary {
    Ordinary::named(name).unwrap()
}

/// The mean of the good requests.
fn good(run: impl Fn(u64) -> Served) -> f64 {
    good_of(size(1, 10), run)
}

fn good_of(seeds: u64, run: impl Fn(u64) -> Served) -> f64 {
    (101..101 + seeds).map(|seed| run(seed).good).sum::<f64>() / seeds as f64
}

#[test]
fn a_dependency_with_room_for_all_calls_serves_them() {
    for scenario in Ordinary::with_room() {
        let good = good(|seed| scenario.run(seed));
        assert!(good >= 95.0, "{}: {good}", scenario.name);
    }
}

#[test]
fn wrong_requests_cause_no_decision() {
    assert_eq!(named("not-found").run(101).journal.notes, []);
}

#[test]
fn an_overload_is_limited_whatever_the_shape_of_its_calls() {
    for name in [
        "overload-tail",
        "overload-deadlines",
        "overload-nested",
        "small-nested",
    ] {
        let good = good(|seed| named(name).run(seed));
        assert!(good >= 55.0, "{name}: {good}");
    }
}

#[test]
fn fan_outs_and_slow_paths_fare_as_well_as_with_local_breakers() {
    for name in [
        "overload-endpoints",
        "overload-fan-out",
        "fan-out-pool",
        "fan-out-quota",
    ] {
        let scenario = named(name);
        let (brama, local) = (
            good_of(size(3, 10), |seed| scenario.run(seed)),
            good_of(size(3, 10), |seed| scenario.run_local(Local::Consecutive, seed)),
        );
        assert!(brama >= local - 5.0, "{name}: {brama}, local {local}");
    }
}

#[test]
fn an_overload_of_fan_outs_serves_about_as_many_pages_as_without_a_guard() {
    let scenario = named("overload-fan-out");
    let brama = good_of(20, |seed| scenario.run(seed));
    let unguarded = good_of(20, |seed| scenario.run_local(Local::None, seed));
    // Single runs differ by 20 points, so the means of other seeds differ by about 2.
    assert!(brama >= unguarded - 3.0, "{brama}, without a guard {unguarded}");
}

#[test]
fn no_single_client_disables_the_limit() {
    for replicas in [2, 10] {
        let with = |change: &dyn Fn(&mut Ordinary)| {
            let mut scenario = named("overload");
            scenario.replicas = replicas;
            change(&mut scenario);
            // Single runs of two clients differ by 10 points.
            good_of(size(if replicas == 2 { 2 } else { 1 }, 10), |seed| {
                scenario.run(seed)
            })
        };
        let usual = with(&|_| {});
        let (busy, patient) = (with(&|s| s.busy = 0.85), with(&|s| s.patience = 10.0));
        assert!(
            busy.min(patient) >= usual - size(10.0, 4.0),
            "{replicas}: {busy}, {patient}, {usual}"
        );
        for nonsense in Nonsense::ALL {
            // Of two clients, the quicker one is right. So the fleet has only its stops.
            let least = if (replicas, nonsense) == (2, Nonsense::ShortCalls) {
                40.0
            } else {
                usual - 6.0
            };
            let good = with(&|s| s.nonsense = Some(nonsense));
            assert!(good >= least, "{replicas}, {nonsense:?}: {good}, {usual}");
        }
    }
}
