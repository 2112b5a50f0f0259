//! Tests G12: the leader hands over leadership on SIGTERM, so that writes do not wait for an
//! election.

use crate::toolkit::*;

/// Stop the leader with SIGTERM: it hands over leadership
#[derive(Args, Debug)]
pub struct Arguments;

pub(super) async fn run(_: Arguments) -> Result<Findings> {
    // An election would take longer than any machine may exceed the limit.
    let setup = Setup::plain(1).elections_after(25).writer();
    let within = Duration::from_secs(5);
    let plan = Plan {
        setup,
        rest_ms: 800..1200,
        steps: vec![Fault::Terminate { within }.of(Target::Leader).max_gap(HANDOVER)],
        checks: &[],
    };
    plan.run().await
}
