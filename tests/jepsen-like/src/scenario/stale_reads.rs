//! Tests G2: a node is paused (SIGSTOP) while the others continue, and resumes without noticing.
//! Reads that waited for it must return no stale data. A paused leader loses its leadership; a
//! paused follower only falls behind.

use crate::toolkit::*;

/// Pause a node: it returns no stale data afterwards
#[derive(Args, Debug)]
pub struct Arguments {
    #[arg(long, default_value_t = 5)]
    times: u32,
}

pub(super) async fn run(Arguments { times }: Arguments) -> Result<Findings> {
    let pause = Fault::PauseWithReads(Duration::from_millis(1100));
    let plan = Plan {
        setup: Setup::plain(1),
        rest_ms: 100..200,
        steps: [pause.of(Target::Leader), pause.of(Target::Follower)].repeat(times as usize),
        checks: &[],
    };
    plan.run().await
}
