//! The disk of a follower is full, then that of the leader, then that of a node that is killed;
//! each gets free space again. Then the disk of the leader hangs. At the end, all three disks are
//! full at once: writes stop, and resume when the disks have free space. No acknowledged report is
//! lost, and clients see no error.

use super::Seed;
use crate::toolkit::*;

/// Fill the disk of each node in turn (needs root, to mount small file systems)
#[derive(Args, Debug)]
pub struct Arguments {
    /// Time for which each disk stays full after the node has noticed
    #[arg(long, default_value_t = 15)]
    seconds: u64,
    #[command(flatten)]
    seed: Seed,
}

pub(super) async fn run(Arguments { seconds, seed }: Arguments) -> Result<Findings> {
    let time = Duration::from_secs(seconds);
    let plan = Plan {
        setup: Setup::random(20, seed.seed)
            .disks(160)
            .set("limits", "min_free_bytes", 32 * 1024 * 1024)
            // Nodes take snapshots while the disk is full, and these must fit on it otherwise.
            .short_log(300, 100)
            .set("limits", "max_events", 50_000)
            .clients(8, Mix::Reports)
            .writer(),
        rest_ms: 800..1200,
        steps: vec![
            Fault::FullDisk(time).of(Target::Follower).max_gap(FAILOVER),
            Fault::FullDisk(time).of(Target::Leader).max_gap(FAILOVER),
            Fault::KillWithFullDisk(time)
                .of(Target::Follower)
                .max_gap(FAILOVER),
            Fault::HungDisk(time).of(Target::Leader).max_gap(FAILOVER),
            // Clients would give up after a longer time.
            Fault::FullDisk(time.min(Duration::from_secs(8))).of(Target::All),
        ],
        checks: &[Check::ClientsSawNoError],
    };
    plan.run().await
}
