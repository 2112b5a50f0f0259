//! Tests G4 and G5: all nodes stop and start again, and then the wall clock of one node is a day
//! wrong. No period ends early, and expired periods end.
//!
//! The new leader must not trust a single clock, neither its own nor the one that differs most.
//! Otherwise open periods of an hour would end at once, or expired periods a day late. In half of
//! the runs, only the node with the wrong clock and one other node start at first, so the right
//! clocks have no majority.

use crate::check::Evidence;
use crate::nemesis::{ClockFault, UNTIL_NOTED};
use crate::time::of_timestamp;
use crate::toolkit::*;

const DAY: i64 = 86_400;
/// The log message of a leader that has to use wall clocks.
const USES_WALL_CLOCKS: &str = "no node has a running clock";
/// The time for which all nodes are down.
const DOWNTIME: Duration = Duration::from_secs(2);
/// Open periods that a wrong clock must not end, and their duration.
const LONG_PERIODS: usize = 20;
const LONG_TIME: Duration = Duration::from_secs(3600);
/// Open periods that expire while all nodes are down, and others that expire when all nodes run
/// again.
const SHORT_PERIODS: usize = 4;
const DOWN_OPEN_TIME: Duration = Duration::from_millis(1500);
const SOON_OPEN_TIME: Duration = Duration::from_secs(15);
/// The possible delay on a busy machine.
const MACHINE_DELAY: Micros = 1_000_000;
const PERIODS_PER_RUN: usize = LONG_PERIODS + 2 * SHORT_PERIODS;

/// The order in which the nodes start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Start {
    AllAtOnce,
    /// First the node with the wrong clock and one other node. The third node starts when they have
    /// a leader.
    WrongClockFirst,
}

const STARTS: [(i64, Start); 4] = [
    (DAY, Start::WrongClockFirst),
    (-DAY, Start::WrongClockFirst),
    (DAY, Start::AllAtOnce),
    (-DAY, Start::AllAtOnce),
];

/// Restart all nodes, one of them with a wall clock that is a day wrong
#[derive(Args, Debug)]
pub struct Arguments {
    /// Runs of each of the four kinds
    #[arg(long, default_value_t = 2)]
    times: u8,
}

/// Each run changes the clock of another node.
pub(super) async fn run(Arguments { times }: Arguments) -> Result<Findings> {
    let mut findings = Findings::default();
    let all = usize::from(times) * STARTS.len();
    let cluster = Setup::plain(all * PERIODS_PER_RUN).fake_clocks().start().await?;
    for number in 0..all {
        let (seconds, order) = STARTS[number % STARTS.len()];
        let fault = ClockFault::Jump { seconds };
        findings.merge(one(&cluster, number, fault, order).await?);
    }
    findings.merge(check_cluster_time(&cluster.evidence()));
    cluster.finish(findings).await
}

async fn one(cluster: &TestCluster, number: usize, fault: ClockFault, order: Start) -> Result<Findings> {
    let mut findings = Findings::default();
    let (clocks, wrong) = (&cluster.wall_clocks, number % 3);
    let what = format!("{fault:?} on node {}, {order:?}", wrong + 1);
    let mut end = number * PERIODS_PER_RUN;
    let mut open = |count: usize, lasts| {
        end += count;
        cluster.open_all(end - count..end, lasts, Duration::ZERO)
    };
    let long = open(LONG_PERIODS, LONG_TIME).await?;
    let soon = open(SHORT_PERIODS, SOON_OPEN_TIME).await?;
    let down = open(SHORT_PERIODS, DOWN_OPEN_TIME).await?;

    let clock_uses = || ALL.map(|node| logged(cluster.node(node), USES_WALL_CLOCKS));
    let (uses_before, killed) = (clock_uses(), cluster.clock.now());
    cluster.kill(&ALL).await?;
    clocks[wrong].set_fault(fault)?;
    sleep(DOWNTIME).await;
    match order {
        Start::AllAtOnce => cluster.processes.revive(&ALL)?,
        Start::WrongClockFirst => cluster.processes.revive(&[wrong, others(wrong)[0]])?,
    }
    cluster.leader().await?;
    let leader_found = cluster.clock.now();
    clocks[wrong].prove(pid(cluster.node(wrong))?, fault).await?;
    cluster.revive(&ALL).await?;

    // The leader uses the earlier of two clocks, because late is better than early. If the wrong
    // clock is the earlier one, time continues from where it stopped.
    let without_time = leader_found - killed;
    let behind = matches!(fault, ClockFault::Jump { seconds } if seconds < 0);
    let extra = if behind { without_time } else { 0 } + MACHINE_DELAY;
    findings.figure(format!("{what}: no leader for"), show_ms(without_time));
    let kinds = [
        ("due later", &soon, extra),
        ("due while all nodes were down", &down, extra + without_time),
    ];
    for (kind, opened, limit) in kinds {
        let what = format!("{what}, {kind}");
        findings.merge(cluster.check_periods(&what, opened, MaxDelay::all(limit)).await);
    }
    clocks[wrong].clear_fault()?;
    sleep(UNTIL_NOTED).await;
    let early = long.iter().filter_map(|one| one.ended(&cluster.ledger)).count();
    findings.require(early == 0, "G4", || {
        format!("{what}: {early} of {LONG_PERIODS} openings of an hour have ended")
    });
    if clock_uses() == uses_before {
        findings.inconclusive(format!("{what}: no leader used wall clocks"));
    }
    if soon.iter().any(|one| one.due() < leader_found) {
        findings.missed(format!("{what}: the nodes took too long to start"));
    }
    Ok(findings)
}

/// Checks that cluster time never goes back.
fn check_cluster_time(evidence: &Evidence) -> Findings {
    let mut findings = Findings::default();
    let mut newest = 0;
    for seen in evidence.events.values() {
        let at = seen.event.time.as_ref().map_or(0, of_timestamp);
        findings.require(at >= newest, "G4", || {
            format!(
                "cluster time went back by {} at revision {}",
                show_ms(newest - at),
                seen.event.revision
            )
        });
        newest = newest.max(at);
    }
    findings.checked("G4", "cluster time never went back");
    findings
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::ledger::SeenEvent;

    #[test]
    fn time_that_goes_back_is_found() {
        let verdict = |seconds: &[i64]| {
            let event = |seconds: &i64| v1::Event {
                time: Some(prost_types::Timestamp {
                    seconds: *seconds,
                    nanos: 0,
                }),
                ..Default::default()
            };
            let seen = seconds.iter().map(|seconds| SeenEvent::new(event(seconds), 0));
            check_cluster_time(&Evidence {
                circuits: Default::default(),
                ops: Default::default(),
                events: BTreeMap::from_iter((1..).zip(seen)),
                faults: Vec::new(),
                kinds: Vec::new(),
                spans: Vec::new(),
            })
            .verdict()
        };
        assert_eq!(verdict(&[10, 10, 11]), Verdict::Holds);
        assert_eq!(verdict(&[10, 11, 10]), Verdict::Broken);
    }
}
