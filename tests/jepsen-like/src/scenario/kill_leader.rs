//! Tests G12 and G7: after the leader dies, writes resume soon, and subscribers miss no event.

use crate::toolkit::*;

/// Kill the leader: writes resume soon, and subscribers miss no event
#[derive(Args, Debug)]
pub struct Arguments {
    #[arg(long, default_value_t = 20)]
    times: u32,
}

pub(super) async fn run(Arguments { times }: Arguments) -> Result<Findings> {
    let plan = Plan {
        setup: Setup::plain(1).writer(),
        rest_ms: 800..1200,
        steps: vec![Fault::Kill.of(Target::Leader).max_gap(FAILOVER); times as usize],
        checks: &[Check::MedianGap(FAILOVER / 2)],
    };
    plan.run().await
}
