//! The option `adaptive` in front of the models of `bench/servers`, in simulated time.

use brama_harness::size::size;
use brama_outages::servers::{Overload, Served};

fn runs(name: &str, has_slow_limit: bool, seeds: u64) -> Vec<Served> {
    let all = Overload::all(10, 40.0, 0.1);
    let scenario = all.iter().find(|scenario| scenario.name == name).unwrap();
    (101..101 + seeds)
        .map(|seed| scenario.run(has_slow_limit, seed))
        .collect()
}

/// The mean good requests and wasted calls.
fn means(name: &str, has_slow_limit: bool, seeds: u64) -> (f64, f64) {
    let runs = runs(name, has_slow_limit, seeds);
    let mean = |figure: fn(&Served) -> f64| runs.iter().map(figure).sum::<f64>() / seeds as f64;
    (mean(|run| run.good), mean(|run| run.wasted))
}

#[test]
fn a_queue_stays_so_short_that_most_possible_requests_succeed() {
    for name in ["backlog", "three", "crowd", "spike", "long-spike"] {
        for has_slow_limit in [true, false] {
            let (good, _) = means(name, has_slow_limit, size(2, 10));
            assert!(good >= 85.0, "{name}, {has_slow_limit}: {good}");
        }
    }
    // It has few calls, so single runs differ widely.
    let (good, _) = means("quiet", true, size(12, 60));
    assert!(good >= 73.0, "quiet: {good}");
}

#[test]
fn a_job_that_retries_rejections_starves_nobody() {
    let (good, _) = means("batch", true, size(1, 10));
    assert!(good >= 85.0, "{good}");
}

#[test]
fn a_quota_is_used_with_few_refused_calls() {
    for (name, least, most) in [
        ("quota", 95.0, 300.0),
        ("long-quota", 95.0, 300.0),
        ("counted", 62.0, 500.0),
        ("thrashing", 75.0, 1000.0),
    ] {
        let (good, wasted) = means(name, true, size(2, 10));
        assert!(good >= least && wasted <= most, "{name}: {good}, {wasted}");
    }
}

#[test]
fn a_limit_that_begins_at_the_end_of_a_window_admits_the_next_one() {
    let all = Overload::all(10, 40.0, 0.1);
    let scenario = all.iter().find(|scenario| scenario.name == "windows");
    // With these seeds, a limit ends and begins again just after a new window has begun.
    for seed in [4, 49, 53] {
        let good = scenario.unwrap().run(false, seed).good;
        assert!(good >= 88.0, "seed {seed}: {good}");
    }
}

#[test]
fn a_guessed_limit_stays_only_if_it_keeps_the_successes() {
    for (name, most) in [("slowing-503", f64::MAX), ("delaying-503", 100.0)] {
        let mut runs = runs(name, false, size(3, 10));
        let good = runs.iter().map(|run| run.good).sum::<f64>() / runs.len() as f64;
        // The check errs towards ending a limit, so a single run can waste many calls. Of 20 seeds
        // of `delaying-503`, 3 waste about 630 calls, and the others at most 27.
        runs.sort_by(|a, b| a.wasted.total_cmp(&b.wasted));
        let wasted = runs[runs.len() / 2].wasted;
        assert!(good >= 90.0 && wasted <= most, "{name}: {good}, {wasted}");
    }
}

#[test]
fn all_calls_pass_soon_after_an_outage() {
    // Single seeds give `lock` 38 to 101 %, so fewer than ten say little.
    for name in ["lock", "restart"] {
        let (good, wasted) = means(name, true, size(10, 40));
        assert!(good >= 88.0 && wasted <= 200.0, "{name}: {good}, {wasted}");
    }
}

#[test]
fn a_dependency_that_answers_all_calls_is_not_limited() {
    for name in ["far", "slower", "burst"] {
        for run in runs(name, true, size(2, 5)) {
            assert_eq!(run.journal.decisions.sheddings, 0, "{name}");
        }
    }
}

#[test]
fn a_hang_stops_the_fleet_by_the_timeout_at_which_calls_fail() {
    let [equal, two] = ["lock", "lock-two-timeouts"].map(|name| means(name, false, size(3, 20)).1);
    assert!(two <= 2.0 * equal, "{two} calls against {equal}");
}

#[test]
fn a_jump_of_the_latency_is_no_queue_in_the_worst_run() {
    let all = Overload::all(10, 40.0, 0.1);
    for model in all
        .iter()
        .filter(|model| model.name.starts_with("far-") && model.name != "far-then-queue")
    {
        // With these seeds, a slow call from before the jump begins the rise of the latency.
        for seed in [32, 39, 40, 78].into_iter().chain(101..size(101, 301)) {
            let run = model.run(false, seed);
            assert!(run.good >= 90.0, "{}, seed {seed}: {}", model.name, run.good);
        }
    }
}

#[test]
fn a_limit_ends_if_calls_wait_only_three_fifths_of_its_prediction() {
    let all = Overload::all(10, 40.0, 0.1);
    for (name, seed) in [("far", 20_214), ("far", 20_920), ("far-80", 20_419)] {
        let run = all
            .iter()
            .find(|model| model.name == name)
            .unwrap()
            .run(false, seed);
        assert!(run.good >= 90.0, "{name}, seed {seed}: {}", run.good);
    }
}

#[test]
fn a_queue_that_begins_in_a_slow_phase_is_limited() {
    let (good, wasted) = means("far-then-queue", false, size(3, 20));
    assert!(good >= 80.0 && wasted <= 120.0, "{good}, {wasted}");
}

#[test]
fn a_dependency_that_cancels_late_calls_stays_busy() {
    let (good, _) = means("statement-timeout", false, size(1, 10));
    assert!(good >= 97.0, "{good}");
}

#[test]
fn calls_that_would_work_are_not_rejected() {
    for (name, least) in [("two-services", 96.0), ("decay", 97.0)] {
        let (good, _) = means(name, true, size(4, 10));
        assert!(good >= least, "{name}: {good}");
    }
}

#[test]
fn a_load_that_falls_while_calls_get_slower_is_no_queue() {
    // 4 of 30 seeds get a short limit, and their mean is 99 %. An estimate of the running calls
    // from the usual rate limits all of them, and serves 90 %.
    let (good, _) = means("slower-fewer", true, size(6, 30));
    assert!(good >= 96.0, "{good}");
}

#[test]
fn answers_that_only_long_timeouts_see_are_no_queue() {
    // With these seeds, a slow call from before the fault makes the latency seem to rise gradually.
    let all = Overload::all(20, 60.0, 0.15);
    let scenario = all.iter().find(|scenario| scenario.name == "two-services");
    for seed in [1, 9, 11] {
        let run = scenario.unwrap().run(true, seed);
        assert_eq!(run.journal.decisions.sheddings, 0, "seed {seed}");
    }
}

#[test]
fn the_incident_of_an_overload_ends() {
    let all = Overload::all(10, 40.0, 0.1);
    let scenario = all.iter().find(|scenario| scenario.name == "backlog");
    let run = scenario.unwrap().clone().stretched(3.0).run(false, 101);
    let [incident] = &run.journal.incidents[..] else {
        panic!("{:?}", run.journal.incidents);
    };
    // The fault ends at 120 s, and the incident needs 15 s without a limit.
    assert!((135.0..144.0).contains(&incident.end), "{incident:?}");
}
