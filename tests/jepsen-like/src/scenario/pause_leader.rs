//! Tests G2 and G12: the leader is paused (SIGSTOP) and resumes without noticing. Afterwards it
//! returns no stale data, open periods have ended on time, and no permit is out twice.
//!
//! The important reads are sent during the pause, after the new leader has acknowledged a write.
//! They wait in the sockets of the node, which handles them first, before any message of the new
//! term. A node that trusts its old lease, or answers from its local state, returns the old state
//! (etcd#20418).

use super::Seed;
use crate::toolkit::*;

/// Pause the leader (SIGSTOP): it returns no stale data afterwards
#[derive(Args, Debug)]
pub struct Arguments {
    /// Only short pauses
    #[arg(long)]
    short: bool,
    #[command(flatten)]
    seed: Seed,
}

pub(super) async fn run(Arguments { short, seed }: Arguments) -> Result<Findings> {
    let seconds: &[u64] = if short { &[1, 2, 4] } else { &[1, 2, 5, 10, 30, 60] };
    let pause = |seconds: &u64| {
        let pause = Fault::PauseWithReads(Duration::from_secs(*seconds));
        pause.of(Target::Leader).max_gap(FAILOVER)
    };
    let plan = Plan {
        setup: Setup::random(16, seed.seed).clients(4, Mix::Everything).writer(),
        rest_ms: 1500..2000,
        steps: seconds.iter().map(pause).collect(),
        checks: &[],
    };
    plan.run().await
}
