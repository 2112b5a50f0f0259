//! Tests G4 and G5: open periods end on time while wall clocks jump by an hour, flicker by a
//! second, stop, or run 10 % too fast. The fault affects the clock of the leader, or all clocks.
//!
//! For each fault, some periods start before it and end during it. A timer that follows the wall
//! clock would jump. No period may end more than 0.1 % early, and not all may end late: this would
//! be a slow or stopped clock.

use super::Seed;
use crate::nemesis::{ClockFault, FakeClock};
use crate::toolkit::*;

/// Circuits of the clients.
const CLIENT_CIRCUITS: usize = 16;
const OPEN_TIME: Duration = Duration::from_secs(5);
/// Open periods that start before a fault; the same number starts during it.
const OPENINGS: usize = 4;
const HOUR: i64 = 3600;
const FULL: [(Affected, ClockFault); 10] = [
    (Affected::Leader, ClockFault::Jump { seconds: HOUR }),
    (Affected::Leader, ClockFault::Jump { seconds: -HOUR }),
    (Affected::Leader, ClockFault::Strobe),
    (Affected::Leader, ClockFault::Stopped),
    (Affected::Leader, ClockFault::Fast),
    (Affected::All, ClockFault::Jump { seconds: HOUR }),
    (Affected::All, ClockFault::Jump { seconds: -HOUR }),
    (Affected::All, ClockFault::Strobe),
    (Affected::All, ClockFault::Stopped),
    (Affected::All, ClockFault::Fast),
];
const SHORT: [(Affected, ClockFault); 3] = [FULL[4], FULL[5], FULL[7]];

/// The nodes whose clocks are wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Affected {
    Leader,
    All,
}

/// Let wall clocks jump, flicker, stop and run fast: timers do not change
#[derive(Args, Debug)]
pub struct Arguments {
    /// Only three of the clock faults
    #[arg(long)]
    short: bool,
    #[command(flatten)]
    seed: Seed,
}

pub(super) async fn run(Arguments { short, seed }: Arguments) -> Result<Findings> {
    let mut findings = Findings::default();
    let setup = Setup::random(CLIENT_CIRCUITS, seed.seed)
        .clients(4, Mix::Everything)
        .plain_circuits(2 * OPENINGS);
    let cluster = setup.fake_clocks().stable_leader().start().await?;
    let faults: &[_] = if short { &SHORT } else { &FULL };
    for (affected, fault) in faults {
        findings.merge(one(&cluster, *affected, *fault).await?);
    }
    cluster.finish_with_all_checks(findings).await
}

async fn one(cluster: &TestCluster, affected: Affected, fault: ClockFault) -> Result<Findings> {
    let leader = cluster.leader().await?;
    let nodes = match affected {
        Affected::Leader => vec![leader],
        Affected::All => ALL.to_vec(),
    };
    let clocks = || nodes.iter().map(|node| &cluster.wall_clocks[*node]);
    let what = format!("{fault:?} of {affected:?}");
    let open = |first| cluster.open_all(first..first + OPENINGS, OPEN_TIME, Duration::from_millis(100));
    let mut opened = open(CLIENT_CIRCUITS).await?;
    clocks().try_for_each(|clock| clock.set_fault(fault))?;
    let measure = async {
        for (node, clock) in nodes.iter().zip(clocks()) {
            clock.prove(pid(cluster.node(*node))?, fault).await?;
        }
        opened.extend(open(CLIENT_CIRCUITS + OPENINGS).await?);
        anyhow::Ok(cluster.check_periods(&what, &opened, MaxDelay::ON_TIME).await)
    };
    let active = futures::future::try_join_all(clocks().map(|clock| clock.keep_fault_active(fault)));
    let mut findings = tokio::select! {
        findings = measure => findings?,
        ended = active => bail!("the fault of a clock ended: {ended:?}"),
    };
    if cluster.leader().await? != leader {
        findings.missed(format!("{what}: the leader changed"));
    }
    clocks().try_for_each(FakeClock::clear_fault)?;
    Ok(findings)
}
