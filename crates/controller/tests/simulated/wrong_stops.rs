//! Generated cases that look like an outage, although the dependency works.

use brama_outages::cases::{Case, Limits, Property, Trial};

/// Those of `scripts/bench cases`.
const LIMITS: Limits = Limits {
    clients: 40,
    load: 150.0,
    basic: false,
    stalls: false,
    streams: false,
};

fn assert_holds(seed: u64, property: Property) {
    let case = Case::generate(seed, &LIMITS, true);
    let trial = Trial::of_brama(&case);
    assert_eq!(trial.verdict().holds(property), Some(true), "{trial}");
}

#[test]
fn a_blip_that_ends_long_calls_stops_nothing() {
    assert_holds(3_300_701, Property::Harmless);
}

#[test]
fn a_stray_failure_does_not_make_a_later_blip_seem_long() {
    assert_holds(3_200_799, Property::Harmless);
}

#[test]
fn wrong_requests_do_not_make_an_earlier_blip_seem_long() {
    assert_holds(4_200_405, Property::Harmless);
}

#[test]
fn a_few_accepted_long_calls_prevent_a_stop() {
    assert_holds(4_200_418, Property::Harmless);
}

#[test]
fn the_probe_traffic_of_a_quiet_fleet_grows_while_its_long_calls_run() {
    assert_holds(4_200_201, Property::NotWorse);
}

#[test]
fn an_outage_that_ends_long_calls_stops_the_fleet() {
    assert_holds(3_501_624, Property::Told);
}

#[test]
fn five_sick_clients_do_not_stop_the_long_calls_of_the_sixth() {
    assert_holds(3_300_609, Property::Harmless);
}

#[test]
fn fan_outs_that_all_get_a_429_begin_no_limit_that_outlasts_the_fault() {
    assert_holds(4_100_082, Property::Recovers);
}

#[test]
fn a_fleet_does_not_stop_again_without_a_new_failure() {
    let case = Case::generate(3_500_522, &LIMITS, true);
    let timeline = Trial::of_brama(&case).to_string();
    assert_eq!(timeline.matches("nothing_succeeds").count(), 1, "{timeline}");
}
