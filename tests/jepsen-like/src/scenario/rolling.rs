//! Tests G12 and G7: all nodes are restarted one after the other under load. The leader is the
//! first one in one round, and the last one in the next. Writes continue, and streams resume.
//!
//! A node must hand over leadership, or writes wait for an election. It must exit and come back in
//! time, and clients and subscribers must lose nothing.

use super::Seed;
use crate::toolkit::*;

/// Restart all nodes under load, one after the other
#[derive(Args, Debug)]
pub struct Arguments {
    /// Restarts of all nodes, alternately with the leader first and last
    #[arg(long, default_value_t = 4)]
    rounds: u32,
    #[command(flatten)]
    seed: Seed,
}

pub(super) async fn run(Arguments { rounds, seed }: Arguments) -> Result<Findings> {
    let within = Duration::from_secs(10);
    let round = |order| {
        Fault::Terminate { within }
            .of(Target::Each(order))
            .max_gap(HANDOVER)
    };
    let both = [Order::LeaderFirst, Order::LeaderLast].map(round);
    let plan = Plan {
        setup: Setup::random(16, seed.seed)
            .elections_after(2)
            .clients(4, Mix::Everything)
            .writer(),
        rest_ms: 1000..1500,
        steps: both.into_iter().cycle().take(rounds as usize).collect(),
        checks: &[Check::SubscribersResumed],
    };
    plan.run().await
}
