//! Tests G4 and G5 with a leader whose wall clock is wrong by an hour: timers must not change.
//!
//! Some open periods start under a leader with a correct clock and end under the leader with the
//! wrong clock. Time that follows the wall clock would jump by an hour between them. Other periods
//! start and end under the wrong clock.

use crate::nemesis::ClockFault;
use crate::toolkit::*;

/// The position of the node with the wrong clock.
const WRONG_CLOCK: usize = 2;
const EXPIRY: Duration = Duration::from_secs(10);
const TOLERANCE: Micros = 20_000;
/// Open periods of each kind.
const OPENINGS: usize = 7;

/// Run the leader with a wall clock that is an hour wrong: timers do not change
#[derive(Args, Debug)]
pub struct Arguments;

pub(super) async fn run(_: Arguments) -> Result<Findings> {
    let (mut findings, behind) = tokio::try_join!(one(3600), one(-3600))?;
    findings.merge(behind);
    Ok(findings)
}

async fn one(seconds: i64) -> Result<Findings> {
    let mut findings = Findings::default();
    let setup = Setup::plain(2 * OPENINGS).fake_clocks().elections_after(5);
    let cluster = setup.start().await?;
    let (clock, fault) = (&cluster.wall_clocks[WRONG_CLOCK], ClockFault::Jump { seconds });
    cluster.lead(0).await?;
    // The process has the wrong time from its start.
    cluster.kill(&[WRONG_CLOCK]).await?;
    clock.set_fault(fault)?;
    cluster.revive(&ALL).await?;
    clock.prove(pid(cluster.node(WRONG_CLOCK))?, fault).await?;

    let open = |first| cluster.open_all(first..first + OPENINGS, EXPIRY, Duration::from_millis(100));
    let before = open(0).await?;
    cluster.lead(WRONG_CLOCK).await?;
    let during = open(OPENINGS).await?;
    for (when, opened) in [("across the change", before), ("under the wrong clock", during)] {
        let what = format!("{seconds:+} s, {when}");
        findings.merge(cluster.check_periods(&what, &opened, MaxDelay::ON_TIME).await);
        let delay = |period: &OpenPeriod| Some(period.ended(&cluster.ledger)?.saturating_sub(period.due()));
        let mut delays: Vec<_> = opened.iter().filter_map(delay).collect();
        delays.sort_unstable();
        let median = percentile(&delays, 50);
        findings.limit("G5", &format!("{what}: median delay"), median, TOLERANCE);
    }
    if cluster.leader().await? != WRONG_CLOCK {
        findings.missed("the node with the wrong clock did not lead until the end");
    }
    cluster.finish(findings).await
}
