//! Golden scripts: the rules of the circuit breaker, one in each file of `tests/scripts`. They can
//! be read without knowledge of the code.
//!
//! A script contains commands, then `---`, then their results: the answer, and the events as
//! `#revision`. Times count from the start of the script (`@10s`). A command after `!` must be
//! refused. The runner does more checks with each command: see [`run::Script`].
//!
//! A script begins at the newest feature level, unless its first command sets another one. It must
//! end there. `tests/scripts/old` has the results of earlier levels, which a node needs to apply an
//! old log. Those never change, so they are never updated.
//!
//! To update the scripts after an intended change, run
//! `UPDATE_GOLDENFILES=1 cargo test -p brama-core --test machine golden::newest`.
//! Then review the diff.

mod arguments;
mod commands;
mod control;
mod decisions;
mod layers;
mod run;
mod show;

use std::path::{Path, PathBuf};

use brama_core::FeatureLevel;

/// Creates a module with a test for each script of a folder, so that failures name the script.
macro_rules! scripts {
    ($module:ident in $folder:literal: $($name:ident)*) => {
        mod $module {
            $(#[test]
            fn $name() {
                super::run_script($folder, stringify!($name));
            })*

            #[test]
            fn every_script_is_run() {
                assert_eq!(
                    super::scripts_in($folder),
                    [$(stringify!($name)),*],
                    "tests/machine/golden.rs must list all files of the folder"
                );
            }
        }
    };
}

scripts! {
    newest in "scripts":
    a_closed_circuit_has_a_grace_period
    a_full_table_gives_up_failing_circuits
    a_full_table_gives_up_idle_circuits
    a_limit_is_divided
    a_rate_holds_without_the_worst_clients
    acquire
    adaptive_rules
    added_options
    an_overload_becomes_an_outage
    available
    background_services
    batches
    bootstrap
    bulk
    bulk_unregister
    bulk_unregister_spares_incidents
    bursts
    callers
    class_rules
    class_rules_of_an_upgrade
    classes
    cleanup
    close_circuit
    closed
    cluster_time
    compare_and_set
    conditions
    configure
    configured_circuits_stay
    decisions
    deployments
    deployments_by_default
    deployments_keep_registered_values
    derived_expiry
    early_reports
    entries
    entries_of_profiles
    event_names event_types
    events_are_bounded
    expiry
    expiry_changes
    expiry_jitter
    failed_probe
    failure_count
    failure_rate
    feature_level
    first_policy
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
    old_reasons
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
    short_periods
    silence_is_no_recovery
    slow_calls
    stale_timers
    stalls
    status
    streams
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

scripts! {
    old in "scripts/old":
    a_class_stops_a_client_by_its_own_limit
    a_dead_dependency_gets_three_probes
    a_doubtful_probe_prolongs_no_outage
    a_full_table_evicts_candidates
    a_mode_or_a_reset_ends_all_stops
    acquire
    adaptive
    added_options
    available
    batches
    bootstrap
    bulk
    bulk_unregister
    callers
    cleanup
    close_circuit
    closed
    cluster_time
    compare_and_set
    configure
    configured_circuits_stay
    counts_rates_and_retry_after_open_for_all
    deployments
    derived_expiry
    event_names
    expiry
    expiry_changes
    expiry_jitter
    failed_probe
    failure_rate
    five_failures_open_after_a_wait
    five_failures_open_at_once
    global_options
    half_open
    half_open_timeout
    idempotency_keys
    inheritance
    late_reports
    layers
    level_9_has_no_ranges
    limits
    list
    min_reporters
    modes
    never_expires
    one_sick_client_stops_alone
    only_sampled_calls_continue_a_run
    open
    open_circuit
    operators_options
    probe_timeout
    profiles
    progressive_backoff
    ramp
    ramp_changes
    refused_changes_nothing
    register
    reset_circuit
    shedding_ends
    stale_timers
    status
    summaries
    unregister
    window_of_calls
    wrong_requests_below_15
}

fn scripts_in(folder: &str) -> Vec<String> {
    let entries = std::fs::read_dir(path(folder)).unwrap().map(Result::unwrap);
    let files = entries.filter(|entry| entry.path().is_file());
    let mut names: Vec<_> = files
        .map(|file| file.file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}

fn run_script(folder: &str, name: &str) {
    let mut script = run::Script::new();
    goldenscript::run(&mut script, path(folder).join(name)).unwrap();
    let level = script.machine.feature_level();
    assert_eq!(
        level == FeatureLevel::NEWEST,
        folder == "scripts",
        "a script of {folder} ends at level {level}"
    );
}

fn path(folder: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests").join(folder)
}
