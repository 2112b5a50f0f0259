//! One run for each special case of the adaptive policy that no other test needs.
//!
//! Each run fails without the case that its test names. Its bound lies between the results with and
//! without that case. If a change of the controller fails one run, compare its model over many
//! seeds before you choose another seed.

use brama_outages::cases::{Case, Limits, Property, Trial, Verdict};
use brama_outages::ordinary::Ordinary;
use brama_outages::servers::{Overload, Served};

/// Those of `scripts/bench cases`.
const LIMITS: Limits = Limits {
    clients: 40,
    load: 150.0,
    basic: false,
    stalls: false,
    streams: false,
};
const WITH_SLOW_LIMIT: bool = true;

fn case(seed: u64) -> Verdict {
    Trial::of_brama(&Case::generate(seed, &LIMITS, true)).verdict()
}

fn model(name: &str, has_slow_limit: bool, seed: u64) -> Served {
    let all = Overload::all(10, 40.0, 0.1);
    let model = all.iter().find(|model| model.name == name).unwrap();
    model.run(has_slow_limit, seed)
}

fn ordinary(name: &str, seed: u64) -> brama_outages::ordinary::Served {
    Ordinary::named(name).unwrap().run(seed)
}

#[track_caller]
fn at_least(figure: f64, bound: f64) {
    assert!(figure >= bound, "{figure} is below {bound}");
}

#[track_caller]
fn at_most(figure: f64, bound: f64) {
    assert!(figure <= bound, "{figure} is above {bound}");
}

/// The good requests of a case, in % of the possible ones.
fn good(seed: u64) -> f64 {
    let verdict = case(seed);
    100.0 * f64::from(verdict.good[0]) / f64::from(verdict.possible)
}

fn outage_calls(seed: u64) -> f64 {
    case(seed).outage_calls.unwrap()[0].into()
}

#[track_caller]
fn holds(seed: u64, property: Property) {
    let verdict = case(seed);
    assert_eq!(
        verdict.holds(property),
        Some(true),
        "{}",
        verdict.figures(property)
    );
}

/// Defines a test for each line.
macro_rules! special_cases {
    ($($name:ident: $check:expr;)*) => {
        $(#[test]
        fn $name() {
            $check;
        })*
    };
}

mod stop {
    use super::*;

    special_cases! {
        refusals_stop_the_fleet_while_older_calls_succeed: at_most(outage_calls(7_100_029), 300.0);
        a_long_run_stops_the_fleet_at_its_deadline: holds(7_100_479, Property::Told);
        the_deadline_also_ends_the_wait_for_a_success: at_most(outage_calls(7_101_087), 400.0);
        a_stray_failure_is_not_the_start_of_a_blip: holds(7_101_004, Property::Sparing);
        it_waits_while_a_limit_drains_a_queue: at_least(model("quiet", false, 5223).good, 75.0);
        it_waits_for_a_client_with_a_long_timeout:
            at_least(model("two-services", WITH_SLOW_LIMIT, 5101).good, 80.0);
        it_waits_for_a_timeout_of_a_later_call: holds(7_101_791, Property::Harmless);
        it_waits_for_the_successes_after_a_blip: assert_eq!(case(7_100_970).pages, 1);
        it_waits_for_a_quota: at_most(model("counted", false, 5006).wasted, 450.0);
        without_a_rise_of_the_latency_it_is_no_overload: at_least(good(7_101_925), 85.0);
        probe_traffic_of_hanging_calls_stays_below_the_demand: at_most(outage_calls(7_100_636), 26.0);
        the_fleet_returns_with_the_rate_of_its_search: holds(7_101_100, Property::Harmless);
    }
}

mod onset_of_a_queue {
    use super::*;

    special_cases! {
        a_jump_after_a_silence_begins_a_new_rise: assert_eq!(model("far-90", WITH_SLOW_LIMIT, 5101).journal.pages(), 0);
        only_a_typical_success_ends_that_silence: assert_eq!(model("far-80", false, 166).journal.pages(), 0);
        no_rise_begins_while_most_calls_fail: assert_eq!(case(7_100_618).pages, 0);
        a_lasting_latency_becomes_the_usual_one: holds(7_100_101, Property::NotWorse);
        a_rise_without_evidence_is_forgotten: at_least(ordinary("overload-fan-out", 5001).good, 48.5);
        long_timeouts_alone_show_none: assert_eq!(model("two-services", WITH_SLOW_LIMIT, 5104).journal.pages(), 0);
        most_clients_must_wait: at_least(good(7_100_161), 94.0);
        the_first_answer_only_begins_the_measurement: at_most(model("spike", false, 5211).wasted, 70.0);
        the_calls_of_quiet_clients_run_too: at_most(model("backlog", WITH_SLOW_LIMIT, 5105).wasted, 40.0);
        a_guess_must_keep_the_successes: at_least(model("slowing-503", false, 5006).good, 80.0);
        a_wrong_prediction_ends_its_limit: at_least(model("two-services", WITH_SLOW_LIMIT, 310).good, 90.0);
    }
}

mod formulas {
    use super::*;

    special_cases! {
        the_target_is_above_the_usual_latency: at_least(good(7_101_801), 89.0);
        the_target_is_above_the_lowest_latency: at_least(model("far-then-queue", false, 5004).good, 85.0);
        calls_far_from_their_timeout_have_no_queue: at_least(ordinary("overload-endpoints", 5001).good, 62.0);
        timeouts_from_before_a_drain_do_not_count: at_least(ordinary("overload-endpoints", 5003).good, 50.0);
        calls_that_no_client_reports_are_in_the_first_queue: at_least(model("quiet", false, 9029).good, 82.0);
        the_dependency_also_serves_calls_that_time_out: at_least(model("quiet", false, 9006).good, 80.0);
        the_answers_after_a_drain_lower_no_rate: at_least(model("quiet", false, 9012).good, 76.0);
        timeouts_cut_the_rate: at_most(ordinary("small-nested", 9306).wasted, 37.0);
        a_quick_success_ends_a_drain: at_least(good(7_101_339), 86.0);
        the_rate_grows_freely_at_the_usual_latency: holds(7_101_061, Property::Recovers);
        a_large_fleet_is_paced_by_the_latency: at_least(model("crowd", false, 5007).good, 84.0);
        a_collapse_lowers_the_rate: at_most(model("delaying-503", false, 5008).wasted, 590.0);
    }
}
