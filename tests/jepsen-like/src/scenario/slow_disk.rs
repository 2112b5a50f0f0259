//! Tests G12 and G5 with a slow disk on one node: each fsync of the leader takes two seconds, then
//! each fsync of a follower, then each write of the leader takes 0.1 s. The cluster stays
//! available, or the leader hands over in time, and timers are not later than that.

use super::Seed;
use crate::toolkit::*;

/// Slow down the disk of one node (needs root and /dev/fuse)
#[derive(Args, Debug)]
pub struct Arguments {
    /// Duration of each slowdown
    #[arg(long, default_value_t = 15)]
    seconds: u64,
    #[command(flatten)]
    seed: Seed,
}

pub(super) async fn run(Arguments { seconds, seed }: Arguments) -> Result<Findings> {
    let time = Duration::from_secs(seconds);
    let plan = Plan {
        setup: Setup::random(20, seed.seed)
            .lossy_disks()
            .clients(6, Mix::Reports)
            .writer()
            .open_periods(Duration::from_millis(500)),
        rest_ms: 800..1200,
        steps: vec![
            // The leader notices it after the longest election timeout. Then another is elected.
            Fault::SlowSyncs(time).of(Target::Leader).max_gap(FAILOVER),
            Fault::SlowSyncs(time).of(Target::Follower).max_gap(FAILOVER / 2),
            Fault::SlowWrites(time).of(Target::Leader).max_gap(FAILOVER / 2),
        ],
        checks: &[Check::PeriodsDuringFaults],
    };
    plan.run().await
}
