//! Tests G7: subscribers resume in difficult situations.
//!
//! - [`ahead`]: the cursor is ahead of the node, because the node was paused or has just started.
//!   It cannot catch up while the other nodes are paused. The node waits without an error, and then
//!   sends every event after the cursor, and no other.
//! - [`race`]: the cursor is near the start of a short event log that is compacted all the time, on
//!   nodes that lag and restart. The node reports that events are gone only if they are.

mod ahead;
mod race;

use super::Seed;
use crate::toolkit::*;

/// Resume subscriptions on nodes that are behind, and at the start of the event log
#[derive(Args, Debug)]
pub struct Arguments {
    /// Duration of the part at the start of the event log
    #[arg(long, default_value_t = 30)]
    seconds: u64,
    /// Rounds of the part with a paused and a restarted node
    #[arg(long, default_value_t = 2)]
    rounds: usize,
    #[command(flatten)]
    seed: Seed,
}

pub(super) async fn run(
    Arguments {
        seconds,
        rounds,
        seed,
    }: Arguments,
) -> Result<Findings> {
    let seed = seed.seed;
    let duration = Duration::from_secs(seconds);
    let mut findings = ahead::ahead(rounds).await?;
    findings.merge(race::race(duration, seed).await?);
    Ok(findings)
}
