//! Tests G2 and G9 for the rules of policies, on a cluster without faults: rates, counts, slow
//! calls, classes, reporters, `retry_after`, ramps, jitter and limits of the half-open state.
//! Clients use circuits with all of them, and the checks must explain each decision.

use super::Seed;
use crate::toolkit::*;

/// Check every decision by the rules of policies, on a cluster without faults
#[derive(Args, Debug)]
pub struct Arguments {
    /// How long the clients work
    #[arg(long, default_value_t = 20)]
    seconds: u64,
    #[command(flatten)]
    seed: Seed,
}

pub(super) async fn run(Arguments { seconds, seed }: Arguments) -> Result<Findings> {
    let mut setup = Setup::random(0, seed.seed);
    setup.circuits = setup
        .circuits
        .with_rules(8, &mut StdRng::seed_from_u64(seed.seed));
    let plan = Plan {
        setup: setup.clients(6, Mix::Everything),
        rest_ms: seconds * 1000..seconds * 1000 + 1,
        steps: Vec::new(),
        checks: &[Check::RulesDecided(3)],
    };
    plan.run().await
}
