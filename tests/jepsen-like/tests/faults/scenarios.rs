//! Scenarios in small sizes, each in its own process.
//!
//! The tests run the `brama` binary beside this test (`cargo build -p brama-cli`), or the one that
//! `BRAMA_BIN` names. `scripts/faults --all` runs the scenarios in full.

use std::process::{Command, Output};

use brama_faults::scenario::Scenario;

fn faults<'a>(arguments: impl IntoIterator<Item = &'a str>) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_brama-faults"));
    // Tests run side by side, so their times mean nothing.
    command.args(arguments).env(brama_faults::speed::VARIABLE, "no");
    command.current_dir(env!("CARGO_TARGET_TMPDIR"));
    command.output().expect("brama-faults starts")
}

/// All guarantees of the scenario must hold.
fn holds(command_line: &str) {
    let words = || command_line.split(' ');
    let possible = faults(["can-run"].into_iter().chain(words().take(1)));
    if !possible.status.success() {
        return brama_harness::skip(String::from_utf8_lossy(&possible.stderr).trim());
    }
    let output = faults(words());
    println!(
        "{}",
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
    );
    assert!(output.status.success(), "{command_line}: {}", output.status);
}

macro_rules! tests {
    ($($name:ident: $command_line:literal,)*) => {
        const TESTED: &[&str] = &[$($command_line,)*];
        $(#[test] fn $name() { holds($command_line) })*
    };
}

tests! {
    revoked_tokens_write_nothing_during_partitions: "revocation --times 1",
    writes_resume_after_the_death_of_the_leader: "kill-leader --times 2",
    acknowledged_reports_survive_the_death_of_all_nodes: "kill-all --times 2 --seed 1",
    a_hundred_open_periods_end_together_on_time: "many-due --circuits 100",
    other_nodes_show_an_open_circuit_at_once: "visibility --times 100",
    a_leader_hands_over_on_sigterm: "sigterm",
    nodes_are_replaced_and_one_without_its_data_is_rejected: "membership",
    a_node_survives_a_full_disk: "full-disk --seconds 1 --seed 1",
    clients_leave_a_node_that_is_behind: "behind --short --clients 10",
    acknowledged_reports_survive_power_cuts: "power --times 2 --singles 1 --seed 1",
    acknowledged_reports_survive_disks_that_tear_unsynced_writes:
        "lossy-power --times 4 --singles 1 --stride 7 --seed 1",
    a_node_stops_after_a_failed_fsync_and_comes_back: "fsync-error --times 1 --seed 1",
    a_slow_disk_stops_neither_writes_nor_timers: "slow-disk --seconds 4 --seed 1",
    short_pauses_of_the_disks_take_no_client_offline: "disk-pauses --times 3",
    a_cluster_works_with_a_long_round_trip: "distant-nodes --seconds 5",
    clients_call_again_while_disks_are_full: "half-alive --short --case full-followers",
    clients_call_again_while_disks_hang: "half-alive --short --case hung-leader",
    clients_call_again_while_the_leader_is_paused: "half-alive --short --case paused-leader",
    clients_call_again_without_a_majority: "half-alive --short --case lost-majority",
    clients_call_again_while_links_are_slow: "half-alive --short --case slow-links",
    a_voter_without_its_data_is_rejected_and_gives_no_vote: "wiped-voter --seed 1",
    a_cluster_is_recovered_from_its_last_node: "lost-majority",
    a_damaged_file_is_reported_or_loses_nothing: "damage --short --seed 1",
    clients_obey_a_mode_of_many_circuits_in_time: "modes --circuits 500 --times 1",
    new_clients_obey_a_mode_during_faults: "new-clients --clients 3",
    one_sick_replica_opens_no_circuit_after_a_restart: "stalls --circuits 12 --seconds 4 --fault restart",
    one_sick_replica_opens_no_circuit_after_a_pause: "stalls --circuits 12 --seconds 4 --fault paused-majority",
    subscribers_keep_a_true_copy_of_the_conditions: "conditions",
    many_clients_agree_on_a_circuit: "fleet --clients 60 --processes 2 --times 5",
    many_outcomes_need_few_batches_and_count_once: "busy --rate 20000 --seconds 10",
    held_reports_count_once: "held-reports --times 2",
    clients_decide_while_every_node_is_paused: "stopped --seconds 5",
    a_service_survives_every_outage_of_its_cluster: "lifecycle --seconds 5 --replicas 3",
    only_nodes_that_can_lead_take_over_leadership: "transfer --times 1",
    the_membership_changes_while_nodes_die: "churn --rounds 1 --seed 1",
    streams_of_a_leader_that_stops_continue_on_other_nodes: "drain --streams 200",
    malformed_input_does_no_harm: "hostile --seconds 8 --seed 1",
    thousands_of_subscribers_do_not_delay_a_watcher: "many-subscribers --subscribers 500 --circuits 1000",
    nodes_with_little_cpu_time_keep_their_leader: "starved --seconds 12 --percent 5",
    clients_work_while_the_cluster_is_dead_slow_or_flapping: "unreachable --seconds 4 --seed 1",
    open_periods_end_on_time_while_the_log_is_idle: "idle --seconds 5",
    open_periods_end_on_time_under_changing_leaders: "leader-churn --seconds 12 --seed 1",
    a_cursor_waits_for_its_node_or_is_rejected: "cursors --seconds 5 --rounds 1 --seed 1",
    a_follower_gets_the_complete_state_from_snapshots: "snapshot-twice --rounds 1 --seed 1",
    writes_continue_while_all_nodes_are_restarted: "rolling --rounds 2 --seed 1",
    random_faults_break_no_guarantee: "run --seconds 8 --nodes 3 --clients 6 --seed 1",
    random_faults_break_no_guarantee_with_a_short_log:
        "run --seconds 8 --nodes 3 --clients 6 --seed 1 --small-log",
    random_faults_break_no_guarantee_with_encryption:
        "run --seconds 8 --nodes 3 --clients 6 --seed 1 --secure",
    a_wrong_wall_clock_changes_no_timer: "faketime",
    a_leader_returns_no_stale_data_after_a_pause: "pause-leader --short --seed 1",
    generations_sessions_permits_and_watches_keep_their_promises: "promises",
    a_lagging_follower_loses_nothing: "lagging --times 1 --seed 1",
    a_new_leader_takes_over_due_timers: "takeover --times 2",
    no_node_returns_stale_data: "stale-reads --times 2",
    a_restarted_node_answers_only_after_its_recovery: "recovery --times 2",
    wrong_clocks_end_no_open_period_early: "clocks --short --seed 1",
    open_periods_continue_after_a_cold_start: "cold-start --times 1",
    // This third has a point at each step of the storage, and a flush that fails.
    a_crash_at_a_failpoint_loses_nothing: "failpoints --third 2 --seed 1",
}

/// `tests/project/scripts/completeness` checks that CI runs each of these tests.
#[test]
fn each_scenario_has_a_test() {
    // `upgrade` needs an earlier release, which `scripts/test` builds for a step of its own.
    let tested = TESTED.iter().filter_map(|line| line.split(' ').next());
    let tested: Vec<_> = tested.chain(["upgrade"]).collect();
    for (name, _) in Scenario::all() {
        assert!(tested.contains(&name.as_str()), "the scenario {name} has no test");
    }
}
