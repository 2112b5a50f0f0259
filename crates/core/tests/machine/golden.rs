//! Golden scripts: the rules of the circuit breaker, one in each file of `tests/scripts`. They can
//! be read without knowledge of the code.
//!
//! A script contains commands, then `---`, then their results: the answer, and the events as
//! `#revision`. Times count from the start of the script (`@10s`). A command after `!` must be
//! refused. The runner does more checks with each command: see [`run::Script`].
//!
//! To update the scripts after an intended change, run
//! `UPDATE_GOLDENFILES=1 cargo test -p brama-core --test machine golden`, and review the diff.

mod arguments;
mod commands;
mod control;
mod decisions;
mod layers;
mod run;
mod show;

use std::path::Path;

/// Creates a test for each script, so that failures name the script.
macro_rules! scripts {
    ($($name:ident)*) => {
        $(#[test]
        fn $name() {
            run_script(stringify!($name));
        })*

        const SCRIPTS: &[&str] = &[$(stringify!($name)),*];
    };
}

scripts! {
    a_class_stops_a_client_by_its_own_limit
    a_closed_circuit_has_a_grace_period
    a_dead_dependency_gets_three_probes
    a_doubtful_probe_prolongs_no_outage
    a_full_table_gives_up_idle_circuits
    a_mode_or_a_reset_ends_all_stops
    a_rate_holds_without_the_worst_clients
    acquire
    adaptive
    adaptive_rules
    added_options
    available
    batches
    bootstrap
    bulk
    bulk_unregister
    bursts
    callers
    classes
    cleanup
    close_circuit
    closed
    cluster_time
    compare_and_set
    conditions
    configure
    configured_circuits_stay
    counts_rates_and_retry_after_open_for_all
    decisions
    deployments
    derived_expiry
    early_reports
    entries
    entries_of_profiles
    event_names
    events_are_bounded
    expiry
    expiry_changes
    expiry_jitter
    failed_probe
    failure_count
    failure_rate
    feature_level
    five_failures_open_after_a_wait
    five_failures_open_at_once
    global_options
    half_open
    half_open_failures
    half_open_timeout
    idempotency_keys
    incidents_of_wrong_requests
    inheritance
    kept_changes
    kept_settings
    last_calls
    lasting_suspension
    late_reports
    layers
    level_7_has_no_rules_for_fleets
    level_9_has_no_ranges
    limits
    list
    longer_retry_after
    max_attempts_off
    min_reporters
    modes
    names
    never_expires
    offline_probes
    offline_successes
    one_sick_client_stops_alone
    only_sampled_calls_continue_a_run
    open
    open_circuit
    operators_options
    overdue_probes
    probe_order
    probe_timeout
    profiles
    progressive_backoff
    ramp
    ramp_changes
    ranges_of_statuses
    refused_changes_nothing
    register
    replaced_modes
    reset_circuit
    retry_after
    returned_permits
    selectors
    session_limit
    sessions
    set_limits
    shadow_transitions
    shedding_by_decisions
    shedding_ends
    short_periods
    silence_is_no_recovery
    slow_calls
    stale_timers
    stalls
    status
    summaries
    suspensions
    the_time_to_retry_grows_with_the_excess
    throttling
    token_limits
    unregister
    unused_circuits
    upgrade_in_a_shedding
    upgrade_in_an_outage
    warnings
    window_of_calls
    wrong_requests
}

#[test]
fn every_script_is_run() {
    let mut found: Vec<_> = std::fs::read_dir(folder())
        .unwrap()
        .map(|file| file.unwrap().file_name().into_string().unwrap())
        .collect();
    found.sort();
    assert_eq!(
        found, SCRIPTS,
        "tests/machine/golden.rs must list all files of tests/scripts"
    );
}

fn run_script(name: &str) {
    goldenscript::run(&mut run::Script::new(), folder().join(name)).unwrap();
}

fn folder() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/scripts"))
}
