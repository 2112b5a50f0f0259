//! Scenarios: short runs that each test one guarantee at its limit.
//!
//! A scenario is a module with two items. `Arguments` defines its command line and its help text.
//! `run` plays it and returns the findings. To add a scenario, write its file, declare the module,
//! and add one line to the list of `scenarios!` below. The command line, `scripts/faults` and
//! `scripts/faults --all` then know it.
//! Give it a size for CI in `tests/faults/scenarios.rs`.
//!
//! A scenario of the form "start, load, fault, check" is a `Plan`: see `kill_leader`. Others are
//! programs that use the same toolkit.
//!
//! The help of `brama-faults` lists all scenarios. The documentation of each module names the
//! guarantees that it tests (G1 to G17, see `docs/concepts/guarantees.md`).

mod requirement;

// The scenarios. They are declared here and not by the macro below, because rustfmt formats only
// modules that it can see.
mod behind;
mod busy;
mod churn;
mod clocks;
mod cold_start;
mod conditions;
mod cursors;
mod damage;
mod disk_pauses;
mod distant_nodes;
mod drain;
mod failpoints;
mod faketime;
mod fleet;
mod fsync_error;
mod full_disk;
mod half_alive;
mod held_reports;
mod hostile;
mod idle;
mod kill_all;
mod kill_leader;
mod lagging;
mod leader_churn;
mod lifecycle;
mod lossy_power;
mod lost_majority;
mod many_due;
mod many_subscribers;
mod membership;
mod modes;
mod new_clients;
mod pause_leader;
mod power;
mod promises;
mod recovery;
mod revocation;
mod rolling;
mod sigterm;
mod slow_disk;
mod snapshot_twice;
mod stale_reads;
mod stalls;
mod starved;
mod stopped;
mod takeover;
mod transfer;
mod unreachable;
mod upgrade;
mod visibility;
mod wiped_voter;

use clap::{Args, Subcommand};

pub use self::fleet::replicas;
pub use self::lifecycle::service_replica;
pub use self::requirement::Requirement;
use crate::findings::Findings;

/// Defines [`Scenario`] from a list of `Command(module) needs Requirement`.
macro_rules! scenarios {
    ($($command:ident($module:ident) needs $requirement:ident,)*) => {
        /// A scenario with its arguments.
        // A comment on a variant would replace the help text of its `Arguments`.
        #[allow(missing_docs)]
        #[derive(Subcommand, Debug)]
        pub enum Scenario {
            $($command($module::Arguments),)*
        }

        impl Scenario {
            const REQUIREMENTS: &[Requirement] = &[$(Requirement::$requirement,)*];

            /// Plays the scenario.
            ///
            /// # Errors
            /// If it could not be played.
            pub async fn run(self) -> anyhow::Result<Findings> {
                match self {
                    $(Self::$command(arguments) => {
                        Requirement::$requirement.check()?;
                        $module::run(arguments).await
                    })*
                }
            }
        }
    };
}

// `scripts/faults --all` plays them in this order.
scenarios! {
    KillLeader(kill_leader) needs Nothing,
    KillAll(kill_all) needs Nothing,
    ManyDue(many_due) needs Nothing,
    Visibility(visibility) needs Nothing,
    Sigterm(sigterm) needs Nothing,
    Membership(membership) needs Nothing,
    WipedVoter(wiped_voter) needs Nothing,
    LostMajority(lost_majority) needs Nothing,
    Damage(damage) needs Nothing,
    Modes(modes) needs Nothing,
    NewClients(new_clients) needs Nothing,
    Stalls(stalls) needs Nothing,
    Conditions(conditions) needs Nothing,
    Fleet(fleet) needs Nothing,
    Busy(busy) needs Nothing,
    HeldReports(held_reports) needs Nothing,
    Stopped(stopped) needs Nothing,
    Lifecycle(lifecycle) needs Nothing,
    Promises(promises) needs Nothing,
    Lagging(lagging) needs Nothing,
    Takeover(takeover) needs Nothing,
    StaleReads(stale_reads) needs Nothing,
    Recovery(recovery) needs Nothing,
    Transfer(transfer) needs Nothing,
    Churn(churn) needs Nothing,
    Drain(drain) needs Nothing,
    Hostile(hostile) needs Nothing,
    ManySubscribers(many_subscribers) needs Nothing,
    Unreachable(unreachable) needs Nothing,
    PauseLeader(pause_leader) needs Nothing,
    Idle(idle) needs Nothing,
    LeaderChurn(leader_churn) needs Nothing,
    Cursors(cursors) needs Nothing,
    SnapshotTwice(snapshot_twice) needs Nothing,
    Rolling(rolling) needs Nothing,
    Upgrade(upgrade) needs OldRelease,
    Revocation(revocation) needs Hosts,
    DistantNodes(distant_nodes) needs Hosts,
    FullDisk(full_disk) needs Disks,
    Behind(behind) needs DisksAndHosts,
    Power(power) needs Disks,
    Starved(starved) needs ControlGroups,
    LossyPower(lossy_power) needs LossyDisks,
    FsyncError(fsync_error) needs LossyDisks,
    SlowDisk(slow_disk) needs LossyDisks,
    DiskPauses(disk_pauses) needs LossyDisks,
    HalfAlive(half_alive) needs LossyDisksAndHosts,
    Faketime(faketime) needs Libfaketime,
    Clocks(clocks) needs Libfaketime,
    ColdStart(cold_start) needs Libfaketime,
    Failpoints(failpoints) needs Failpoints,
}

impl Scenario {
    /// The name of each scenario on the command line, and what it needs.
    pub fn all() -> Vec<(String, Requirement)> {
        let commands = Self::augment_subcommands(clap::Command::new("scenarios"));
        let names = commands
            .get_subcommands()
            .map(|command| command.get_name().to_owned());
        names.zip(Self::REQUIREMENTS.iter().copied()).collect()
    }
}

/// The argument `--seed`.
#[derive(Args, Clone, Copy, Debug)]
pub struct Seed {
    /// Repeats a run, as far as real processes repeat anything [default: random]
    #[arg(long, default_value_t = random_seed(), hide_default_value = true)]
    pub seed: u64,
}

/// Short enough to type again.
fn random_seed() -> u64 {
    u64::from(rand::random::<u32>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_has_its_requirement() {
        let all = Scenario::all();
        assert_eq!(all.len(), Scenario::REQUIREMENTS.len());
        assert!(all.contains(&("kill-leader".to_owned(), Requirement::Nothing)));
        assert!(all.contains(&("lossy-power".to_owned(), Requirement::LossyDisks)));
        assert!(all.contains(&("failpoints".to_owned(), Requirement::Failpoints)));
    }
}
