//! Tests G3, G4 and G5: the leader changes every two seconds while clients use all operations. It
//! is killed, asked to transfer leadership, or paused; the seed decides the order.
//!
//! Open periods of ten seconds see five leaders, and must end on time. They would never end if each
//! new leader started to count again. A batch that is repeated through another leader must count
//! once, and the states of all nodes must be equal.

use rand::seq::SliceRandom;

use super::Seed;
use crate::toolkit::*;

/// Change the leader every two seconds: open periods end on time
#[derive(Args, Debug)]
pub struct Arguments {
    /// Duration
    #[arg(long, default_value_t = 600)]
    seconds: u64,
    #[command(flatten)]
    seed: Seed,
}

pub(super) async fn run(Arguments { seconds, seed }: Arguments) -> Result<Findings> {
    let mut rng = StdRng::seed_from_u64(seed.seed);
    let round = |_| {
        let mut faults = [Fault::Kill, Fault::Transfer, Fault::Pause];
        faults.shuffle(&mut rng);
        faults.map(|fault| fault.of(Target::Leader))
    };
    let plan = Plan {
        setup: Setup::random(16, seed.seed)
            .clients(4, Mix::Everything)
            .open_periods(Duration::from_secs(10)),
        rest_ms: 800..1400,
        steps: (0..seconds.div_ceil(6)).flat_map(round).collect(),
        checks: &[Check::Periods(MaxDelay {
            // A period that ends without a leader waits for the next one.
            each: FAILOVER,
            first: 100_000,
        })],
    };
    plan.run().await
}
