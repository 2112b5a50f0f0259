//! Tests G8 and G3: all nodes die at the same moment while clients report. No acknowledged report
//! is lost.

use super::Seed;
use crate::toolkit::*;

/// Kill all nodes at once: no acknowledged write is lost
#[derive(Args, Debug)]
pub struct Arguments {
    #[arg(long, default_value_t = 5)]
    times: u32,
    #[command(flatten)]
    seed: Seed,
}

pub(super) async fn run(Arguments { times, seed }: Arguments) -> Result<Findings> {
    let plan = Plan {
        setup: Setup::random(20, seed.seed).clients(8, Mix::Reports),
        rest_ms: 500..1500,
        steps: vec![Fault::Kill.of(Target::All); times as usize],
        checks: &[Check::RequestsWerePending],
    };
    plan.run().await
}
