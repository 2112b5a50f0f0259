//! An interactive service beside jobs, as in `scripts/bench services`.

use brama_core::FeatureLevel;
use brama_outages::services::Excess::{self, Queue, Quota, Window};
use brama_outages::services::{Served, Shared};

fn load(name: &str, excess: Excess) -> Shared {
    let mut all = Shared::all(excess).into_iter();
    all.find(|(own, _)| *own == name).unwrap().1
}

/// Checks the served interactive requests in %, and the services that yield.
fn assert_serves(name: &str, excess: Excess, least: f64, yielding: &[&str]) -> Served {
    let (served, _) = load(name, excess).run(FeatureLevel::NEWEST, 1);
    let context = format!("{name}, {excess:?}: {served:?}");
    assert!(served.interactive >= least && served.used >= 75.0, "{context}");
    assert!(served.yielded.iter().eq(yielding), "{context}");
    served
}

#[test]
fn a_job_of_many_workers_yields_and_gets_the_rest() {
    for (name, least) in [("greedy", 95.0), ("polite", 90.0)] {
        for excess in [Queue, Quota] {
            let served = assert_serves(name, excess, least, &["reindex"]);
            assert!(served.jobs[0] > 40.0, "{served:?}");
        }
    }
}

/// With this seed, three workers have one of their two threads rejected at the start.
#[test]
fn a_greedy_worker_is_not_taken_for_a_quiet_one() {
    let (served, _) = load("greedy", Queue).run(FeatureLevel::NEWEST, 101);
    assert!(served.interactive >= 94.0, "{served:?}");
}

#[test]
fn a_named_job_yields_first_and_is_not_starved() {
    assert_serves("tight-named", Queue, 90.0, &["reindex"]);
    let served = assert_serves("spike-named", Quota, 45.0, &["reindex"]);
    assert!((4.0..12.0).contains(&served.jobs[0]), "{served:?}");
}

#[test]
fn greedy_clients_do_not_starve_the_quiet_ones_of_their_service() {
    assert_serves("one-slower", Queue, 80.0, &["checkout"]);
}

#[test]
fn a_large_service_does_not_yield_to_a_small_job() {
    assert_serves("large-spike", Quota, 53.0, &[]);
}

#[test]
fn a_service_that_asks_for_less_than_the_limit_does_not_yield() {
    for excess in [Queue, Quota] {
        assert_serves("ramp", excess, 80.0, &[]);
        assert_serves("rise", excess, 75.0, &[]);
    }
}

#[test]
fn a_service_that_overloads_its_dependency_alone_is_not_divided() {
    assert_serves("alone", Queue, 38.0, &[]);
}

#[test]
fn a_new_leader_continues_the_division() {
    assert_serves("leader-dies", Queue, 93.0, &["reindex"]);
}

#[test]
fn the_burst_of_a_quota_does_not_end_its_limit() {
    for excess in [Quota, Window] {
        let (served, journal) = load("small", excess).run(FeatureLevel::NEWEST, 1);
        let mut notes = journal.notes.iter();
        let ended = notes.find(|note| note.text.contains("costs_successes"));
        assert!(
            ended.is_none() && served.interactive > 85.0,
            "{served:?}: {ended:?}"
        );
    }
}

#[test]
fn level_13_divides_no_limit() {
    let (served, _) = load("polite", Queue).run(FeatureLevel::THIRTEENTH, 1);
    assert!(
        served.yielded.is_empty() && served.interactive < 60.0,
        "{served:?}"
    );
}

#[test]
fn a_service_that_does_not_yield_is_not_worse_off() {
    for seed in 2..2 + brama_harness::size::size(3, 40) {
        let load = Shared::generate(seed);
        let [before, own] =
            [FeatureLevel::THIRTEENTH, FeatureLevel::NEWEST].map(|level| load.run(level, seed).0);
        assert_eq!(
            own.losers(&before, &load),
            [""; 0],
            "{load:?}: {before:?}, {own:?}"
        );
    }
}
