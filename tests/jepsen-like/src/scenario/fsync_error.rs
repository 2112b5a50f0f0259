//! Tests G8: one fsync fails, on a follower, the leader, or both. As on Linux, the data stays in
//! the page cache and counts as written, or it was written after all.
//!
//! After the error, the node must acknowledge nothing, whatever the next fsync returns. It exits
//! with a message, and the other nodes continue. After its restart, the node finds data in the
//! cache that is not on its disk, and must not rely on it. So each round ends with a power cut of
//! all nodes.

use super::Seed;
use crate::lossy::Failing;
use crate::toolkit::*;

/// Let one fsync fail: the node stops, and comes back (needs root and /dev/fuse)
#[derive(Args, Debug)]
pub struct Arguments {
    /// Runs of each kind
    #[arg(long, default_value_t = 3)]
    times: u32,
    #[command(flatten)]
    seed: Seed,
}

pub(super) async fn run(Arguments { times, seed }: Arguments) -> Result<Findings> {
    let round = [Failing::Unwritten, Failing::Written]
        .map(Fault::FailedSync)
        .map(|fault| {
            [
                fault.of(Target::Follower).max_gap(FAILOVER),
                fault.of(Target::Leader).max_gap(FAILOVER),
                fault.of(Target::Majority),
            ]
        });
    // Some reports are long, so that some writes of the journal have many pages.
    let mix = Mix::LongReports(5);
    let plan = Plan {
        setup: Setup::random(20, seed.seed)
            .lossy_disks()
            .clients(6, mix)
            .writer(),
        rest_ms: 200..600,
        steps: round.concat().repeat(times as usize),
        checks: &[Check::Totals],
    };
    plan.run().await
}
