//! Each scenario with small counts.
//!
//! The tests run the `brama` binary beside this test (`cargo build -p brama-cli`), or the one that
//! `BRAMA_BIN` names. `scripts/faults --all` runs the scenarios in full.

use std::future::Future;
use std::time::Duration;

use brama_faults::disk::Disk;
use brama_faults::findings::{Findings, Verdict};
use brama_faults::lossy::LossyMount;
use brama_faults::run::{Keep, RunOptions, run};
use brama_faults::scenario::{self, Scenario};
use brama_faults::workload::Mix;
use clap::Parser;
use tokio::sync::Mutex;

/// Each scenario runs three processes and measures time, so only one runs at a time.
static ONE_AT_A_TIME: Mutex<()> = Mutex::const_new(());
/// A scenario without a result runs again: on a busy machine, timing can hide whether it passed.
const TRIES: u32 = 3;

/// A scenario as on the command line of `brama-faults`.
#[derive(Parser)]
struct CommandLine {
    #[command(subcommand)]
    scenario: Scenario,
}

/// Runs a scenario, e.g. `kill-leader --times 2`. All its guarantees must hold.
async fn holds(command_line: &str) {
    all_hold(|| {
        let words = ["brama-faults"].into_iter().chain(command_line.split(' '));
        let parsed = CommandLine::try_parse_from(words).expect("the command line is valid");
        parsed.scenario.run()
    })
    .await;
}

async fn all_hold<Run>(scenario: impl Fn() -> Run)
where
    Run: Future<Output = anyhow::Result<Findings>>,
{
    let _turn = ONE_AT_A_TIME.lock().await;
    for attempt in 1..=TRIES {
        let findings = scenario().await.expect("the scenario runs");
        println!("{findings}");
        if findings.verdict() == Verdict::Unknown && attempt < TRIES {
            continue;
        }
        assert_eq!(findings.verdict(), Verdict::Holds, "\n{findings}");
        return;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn random_faults_break_no_guarantee() {
    random_faults(false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn random_faults_break_no_guarantee_with_encryption_and_access_control() {
    random_faults(true).await;
}

async fn random_faults(secure: bool) {
    let _turn = ONE_AT_A_TIME.lock().await;
    let options = RunOptions {
        seconds: 5,
        seed: 1,
        clients: 6,
        nodes: 3,
        faults: None,
        mix: Mix::Everything,
        small_log: false,
        secure,
        keep: Keep::IfBroken,
        report: None,
    };
    let findings = run(options).await.expect("a result");
    println!("{findings}");
    // The run is too short to test every guarantee, so the verdict may be `Unknown`.
    assert_ne!(findings.verdict(), Verdict::Broken, "\n{findings}");
}

#[tokio::test(flavor = "multi_thread")]
async fn revoked_tokens_write_nothing_during_partitions() {
    match brama_faults::hosts::are_impossible() {
        Some(why) => println!("SKIPPED: {why}"),
        None => holds("revocation --times 1").await,
    }
}

fn has_lossy_disks() -> bool {
    if let Some(why) = LossyMount::is_impossible() {
        println!("SKIPPED: {why}");
        return false;
    }
    true
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_resume_after_the_death_of_the_leader() {
    holds("kill-leader --times 2").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_reports_survive_the_death_of_all_nodes() {
    holds("kill-all --times 2 --seed 1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_rule_of_a_policy_decides_as_documented() {
    holds("policies --seconds 5 --seed 1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hundred_open_periods_end_together_on_time() {
    holds("many-due --circuits 100").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn other_nodes_show_an_open_circuit_at_once() {
    holds("visibility --times 100").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_hands_over_on_sigterm() {
    holds("sigterm").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_are_replaced_and_one_without_its_data_is_rejected() {
    holds("membership").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_survives_a_full_disk() {
    if let Err(error) = scenario::can_mount_disks() {
        println!("SKIPPED: {error:#}");
        return;
    }
    holds("full-disk --seconds 3 --seed 1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_reports_survive_power_cuts() {
    if let Some(why) = Disk::is_impossible() {
        println!("SKIPPED: {why}");
        return;
    }
    holds("power --times 2 --singles 1 --seed 1").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/faults --all runs it in full; not yet shown to be stable on a busy machine"]
async fn acknowledged_reports_survive_disks_that_tear_unsynced_writes() {
    if has_lossy_disks() {
        holds("lossy-power --times 4 --singles 1 --stride 7 --seed 1").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/faults --all runs it in full; not yet shown to be stable on a busy machine"]
async fn a_node_stops_after_a_failed_fsync_and_comes_back() {
    if has_lossy_disks() {
        holds("fsync-error --times 1 --seed 1").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/faults --all runs it in full; not yet shown to be stable on a busy machine"]
async fn a_slow_disk_stops_neither_writes_nor_timers() {
    if has_lossy_disks() {
        holds("slow-disk --seconds 6 --seed 1").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/faults --all runs it in full; not yet shown to be stable on a busy machine"]
async fn a_voter_without_its_data_is_rejected_and_gives_no_vote() {
    holds("wiped-voter --seed 1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_file_is_reported_or_loses_nothing() {
    holds("damage --short --seed 1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_wall_clock_changes_no_timer() {
    if brama_faults::nemesis::libfaketime().is_none() {
        println!("SKIPPED: libfaketime is not installed (Debian: apt-get install faketime)");
        return;
    }
    all_hold(|| scenario::faketime(scenario::Machine::Busy)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/faults --all runs it in full; not yet shown to be stable on a busy machine"]
async fn clients_obey_a_mode_of_many_circuits_in_time() {
    holds("modes --circuits 1000").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn many_clients_agree_on_a_circuit() {
    holds("fleet --clients 60 --processes 2 --times 5").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn many_outcomes_need_few_batches_and_count_once() {
    holds("busy --rate 100000 --seconds 10").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_decide_while_every_node_is_paused() {
    holds("stopped --seconds 5").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/faults --all runs it in full; not yet shown to be stable on a busy machine"]
async fn a_service_survives_every_outage_of_its_cluster() {
    holds("lifecycle --seconds 5").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_nodes_that_can_lead_take_over_leadership() {
    holds("transfer --times 1").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/faults --all runs it in full; not yet shown to be stable on a busy machine"]
async fn the_membership_changes_while_nodes_die() {
    holds("churn --rounds 2 --seed 1").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/faults --all runs it in full; not yet shown to be stable on a busy machine"]
async fn streams_of_a_leader_that_stops_continue_on_other_nodes() {
    holds("drain --streams 200").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn malformed_input_does_no_harm() {
    holds("hostile --seconds 20 --seed 1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn thousands_of_subscribers_do_not_delay_a_watcher() {
    holds("crowd --subscribers 500 --circuits 2000").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/faults --all runs it in full; not yet shown to be stable on a busy machine"]
async fn nodes_with_little_cpu_time_keep_their_leader() {
    if let Err(error) = scenario::can_starve() {
        println!("SKIPPED: {error:#}");
        return;
    }
    holds("starved --seconds 20 --percent 5").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/faults --all runs it in full; not yet shown to be stable on a busy machine"]
async fn clients_work_while_the_cluster_is_dead_slow_or_flapping() {
    holds("unreachable --seconds 6 --seed 1").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/faults --all runs it in full; not yet shown to be stable on a busy machine"]
async fn a_leader_returns_no_stale_data_after_a_pause() {
    let lengths = [Duration::from_secs(2)];
    all_hold(|| scenario::pause_leader(&lengths, 1)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/faults --all runs it in full; not yet shown to be stable on a busy machine"]
async fn open_periods_end_on_time_while_the_log_is_idle() {
    holds("idle --seconds 5").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/faults --all runs it in full; not yet shown to be stable on a busy machine"]
async fn open_periods_end_on_time_under_changing_leaders() {
    holds("leader-churn --seconds 14 --seed 1").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/faults --all runs it in full; not yet shown to be stable on a busy machine"]
async fn a_cursor_waits_for_its_node_or_is_rejected() {
    holds("cursors --seconds 5 --seed 1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_gets_the_complete_state_from_snapshots() {
    holds("snapshot-twice --rounds 1 --seed 1").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/faults --all runs it in full; not yet shown to be stable on a busy machine"]
async fn writes_continue_while_all_nodes_are_restarted() {
    holds("rolling --rounds 2 --seed 1").await;
}
