//! Tests G5 and G4: many open periods end at the same moment while clients report. In a second run,
//! the leader dies when some of them have ended.
//!
//! Expired timers must not delay other writes, must not be so slow that the last periods end late,
//! and must survive a change of the leader.

use std::collections::HashMap;

use futures::future::try_join_all;

use crate::check::Evidence;
use crate::check::offset::Offset;
use crate::time::of_timestamp;
use crate::toolkit::*;

const EXPIRY: Duration = Duration::from_secs(8);
/// The maximum number of circuits in one report.
const REPORT_SIZE: usize = 1000;
/// Several reports open the circuits, so the periods do not end in the same microsecond.
const MAX_SPREAD: Micros = 1_000_000;
/// The circuit of the steady writer, and those of the reporting clients.
const BUSY_CIRCUITS: usize = 20;
const CLIENTS: std::ops::Range<u32> = 1..9;
/// With fewer circuits, all periods end before the leader can be killed.
const MIN_FOR_LEADER_DEATH: usize = 2000;
/// The maximum delay for each thousand circuits.
const MAX_DELAY: Micros = 100_000;
const MAX_WRITE_GAP: Micros = 500_000;
/// Followers start no election sooner. A period that ends this long after the death of a leader was
/// ended by the next one.
const ELECTION_MIN: Micros = 200_000;

/// The limits for a number of open periods.
#[derive(Clone, Copy, Debug)]
struct Bounds {
    late: Micros,
    write_gap: Micros,
}

impl Bounds {
    /// The limits if another node must become the leader meanwhile.
    fn with_failover(self) -> Self {
        Self {
            late: self.late + FAILOVER,
            write_gap: FAILOVER,
        }
    }
}

/// The measurements of one run.
struct Run {
    what: &'static str,
    /// Before the reports that opened the circuits.
    sent: Micros,
    /// From the earliest possible end of a period to the end of the last one.
    from: Micros,
    until: Micros,
    gap: Micros,
    killed: Option<Micros>,
}

/// End many open periods at the same moment, also while the leader dies
#[derive(Args, Debug)]
pub struct Arguments {
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    circuits: u16,
}

/// Opens the circuits so that all periods end at the same time. If there are enough circuits, a
/// second run kills the leader.
pub(super) async fn run(Arguments { circuits }: Arguments) -> Result<Findings> {
    let circuits = usize::from(circuits);
    let mut findings = Findings::default();
    let mut setup = Setup::random(0, 17)
        .closed_circuits(BUSY_CIRCUITS)
        .clients(CLIENTS.end - 1, Mix::Reports)
        .circuits(circuits, 1, EXPIRY);
    if circuits < MIN_FOR_LEADER_DEATH {
        setup = setup.stable_leader();
    }
    let cluster = setup.writer().start().await?;
    sleep(Duration::from_millis(500)).await;

    let reports = circuits.div_ceil(REPORT_SIZE);
    let leader = cluster.leader().await?;
    let undisturbed = play(&cluster, circuits, None).await?;
    let bounds = Bounds {
        late: MAX_DELAY * reports as Micros,
        write_gap: MAX_WRITE_GAP,
    };
    let mut allowed = bounds;
    if cluster.leader().await? != leader {
        findings.missed("the leader changed by itself: the machine was too busy");
        allowed = bounds.with_failover();
    }
    findings.merge(measure(&cluster.evidence(), &undisturbed, circuits, allowed));
    if circuits >= MIN_FOR_LEADER_DEATH {
        let leader = cluster.leader().await?;
        let disturbed = play(&cluster, circuits, Some(leader)).await?;
        cluster.revive(&ALL).await?;
        let evidence = cluster.evidence();
        findings.merge(measure(&evidence, &disturbed, circuits, bounds.with_failover()));
    }
    cluster.finish(findings).await
}

/// Opens all circuits, and waits until all periods have ended. Kills the node at position `dies`
/// when a tenth of them have ended.
async fn play(cluster: &TestCluster, circuits: usize, dies: Option<usize>) -> Result<Run> {
    let what = if dies.is_some() { "the leader dies" } else { "calm" };
    let before = cluster.ledger.count(v1::EventType::CircuitHalfOpened);
    let ended = || cluster.ledger.count(v1::EventType::CircuitHalfOpened) - before;
    let sent = cluster.clock.now();
    let all: Vec<usize> = (BUSY_CIRCUITS..BUSY_CIRCUITS + circuits).collect();
    let reports = all.chunks(REPORT_SIZE).zip(ALL.into_iter().cycle());
    try_join_all(reports.map(|(circuits, node)| cluster.calls.write(node, circuits, "F"))).await?;
    let mut killed = None;
    if let Some(leader) = dies {
        wait("the first openings end", async || ended() >= circuits / 10).await?;
        killed = Some(cluster.clock.now());
        cluster.kill(&[leader]).await?;
    }
    wait("all openings end", async || ended() >= circuits).await?;
    let (from, until) = (sent + micros(EXPIRY), cluster.clock.now());
    Ok(Run {
        what,
        sent,
        from,
        until,
        gap: cluster.write_gap(from.min(until)).await?,
        killed,
    })
}

fn measure(evidence: &Evidence, run: &Run, circuits: usize, bounds: Bounds) -> Findings {
    let mut findings = Findings::default();
    let what = run.what;
    let Some(offset) = Offset::of(evidence) else {
        findings.inconclusive("no report was acknowledged, so the clocks cannot be compared");
        return findings;
    };
    let of_kind = |kind: v1::EventType| {
        let events = evidence.events.values();
        events
            .filter(move |seen| seen.event.r#type() == kind && (run.sent..=run.until).contains(&seen.arrived))
    };
    // The end of the open period of each circuit.
    let due: HashMap<_, Micros> = of_kind(v1::EventType::CircuitOpened)
        .filter_map(|seen| {
            Some((
                seen.event.name.clone()?,
                of_timestamp(seen.event.expires_at.as_ref()?),
            ))
        })
        .filter(|(name, _)| {
            evidence
                .circuits
                .find(name)
                .is_some_and(|index| index >= BUSY_CIRCUITS)
        })
        .collect();
    let half: Vec<(Micros, Micros)> = of_kind(v1::EventType::CircuitHalfOpened)
        .filter_map(|seen| Some((seen.arrived, *due.get(&seen.event.name.clone()?)?)))
        .collect();
    findings.require(half.len() == circuits, "G5", || {
        format!("{what}: {} of {circuits} circuits half-opened", half.len())
    });
    let spread = due.values().max().copied().unwrap_or(0) - due.values().min().copied().unwrap_or(0);
    if spread > MAX_SPREAD {
        findings.missed(format!(
            "{what}: they were due within {}, not at once",
            show_ms(spread)
        ));
    }

    let earliest = run.from - micros(EXPIRY) / 1000;
    let late: Vec<(i64, i64)> = half
        .iter()
        .map(|(arrived, due)| offset.lateness(*arrived, *due))
        .collect();
    let tolerance = i64::try_from(micros(EXPIRY) / 1000).unwrap_or(0);
    let is_early =
        |((arrived, _), late): &(&(Micros, Micros), &(i64, i64))| *arrived < earliest || late.1 < -tolerance;
    let early = half.iter().zip(&late).filter(is_early).count();
    findings.require(early == 0, "G4", || {
        format!("{what}: {early} circuits half-opened before they could be due")
    });

    let mut at_most: Vec<Micros> = late
        .iter()
        .map(|(_, most)| u64::try_from(*most).unwrap_or(0))
        .collect();
    at_most.sort_unstable();
    let worst_at_least = late.iter().map(|(least, _)| *least).max().unwrap_or(0);
    let worst_at_most = percentile(&at_most, 100);
    let due = format!("{what}: due within {}, late by at most", show_ms(spread));
    findings.figure(due, distribution(&mut at_most));
    let worst = worst_at_least.try_into().unwrap_or(0);
    findings.limit("G5", &format!("{what}: worst delay"), worst, bounds.late);
    if (worst..worst_at_most).contains(&bounds.late) {
        let width = show_ms(offset.width());
        findings.missed(format!("{what}: the clocks could be compared only to {width}"));
    }
    findings.checked("G4", format!("{what}: none early"));
    findings.merge(measure_reports(evidence, run, bounds));
    if let Some(killed) = run.killed {
        let before = half.iter().filter(|(arrived, _)| *arrived <= killed).count();
        let after = half
            .iter()
            .filter(|(arrived, _)| *arrived > killed + ELECTION_MIN)
            .count();
        findings.figure(
            "the leader died",
            format!("when {before} openings had ended, and the next one ended {after}"),
        );
        if before == 0 || after == 0 {
            findings.missed("the leader did not die while openings ended");
        }
    }
    findings
}

/// Checks that reports are acknowledged while the periods end.
fn measure_reports(evidence: &Evidence, run: &Run, bounds: Bounds) -> Findings {
    let mut findings = Findings::default();
    let what = run.what;
    let reports = evidence
        .ops
        .iter()
        .filter(|op| CLIENTS.contains(&op.client) && op.is_ok() && (run.from..run.until).contains(&op.ended))
        .count();
    findings.limit("G12", &format!("{what}: no write for"), run.gap, bounds.write_gap);
    if reports == 0 {
        findings.missed(format!("{what}: no report was acknowledged while openings ended"));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Action, Answer, History, Op, OpResult};
    use crate::time::Clock;

    const BOUNDS: Bounds = Bounds {
        late: 1_000_000,
        write_gap: MAX_WRITE_GAP,
    };

    fn verdict(gap: Micros, reports: &[Micros]) -> Verdict {
        let history = History::new(Clock::start());
        for _ in reports {
            let action = Action::Report {
                batch: "1-1-1".into(),
                session: "1-1".into(),
                items: Vec::new(),
            };
            let op = history.begin(CLIENTS.start, action);
            let reported = Answer::Reported {
                revision: 1,
                items: Vec::new(),
            };
            history.end(op, 1, OpResult::Ok(reported));
        }
        let ops = history.ops().into_iter().zip(reports);
        let evidence = Evidence {
            circuits: Default::default(),
            ops: ops
                .map(|(op, ended)| Op { ended: *ended, ..op })
                .collect::<Vec<_>>()
                .into(),
            events: Default::default(),
            faults: Vec::new(),
            kinds: Vec::new(),
            spans: Vec::new(),
        };
        let run = Run {
            what: "calm",
            sent: 0,
            from: 1000,
            until: 2000,
            gap,
            killed: None,
        };
        measure_reports(&evidence, &run, BOUNDS).verdict()
    }

    #[test]
    fn delayed_reports_are_found_and_without_reports_there_is_no_result() {
        assert_eq!(verdict(400_000, &[1500]), Verdict::Holds);
        assert_eq!(verdict(500_001, &[1500]), Verdict::Broken);
        assert_eq!(verdict(400_000, &[500, 2500]), Verdict::Unknown);
    }
}
