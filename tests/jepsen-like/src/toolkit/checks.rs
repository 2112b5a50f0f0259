//! What a [`Plan`] can check after its last fault.

use std::collections::BTreeMap;

use super::*;
use crate::history::{Action, Item, Op, OpResult};
use crate::workload::{RETRY_TIMEOUT, is_retryable};

/// A check beside those that all plans have.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Check {
    /// The limit for the median of the gaps between writes.
    MedianGap(Micros),
    /// A fault has hit requests that were on their way.
    RequestsWerePending,
    /// Each subscriber had to resume.
    SubscribersResumed,
    /// The periods of [`Setup::open_periods`] ended on time.
    Periods(MaxDelay),
    /// No fault delayed them more than it may delay writes.
    PeriodsDuringFaults,
    /// See [`check_totals`].
    Totals,
    /// See [`check_clients`].
    ClientsSawNoError,
}

impl Check {
    pub(super) async fn apply(
        self,
        cluster: &TestCluster,
        played: &[Played],
        findings: &mut Findings,
    ) -> Result<()> {
        let opened = cluster.opened.lock().clone();
        match self {
            Self::MedianGap(limit) => {
                let mut gaps: Vec<_> = played.iter().filter_map(|fault| Some(fault.gap?.0)).collect();
                gaps.sort_unstable();
                findings.limit("G12", "median time without a write", percentile(&gaps, 50), limit);
            }
            Self::RequestsWerePending => {
                let pending: usize = played
                    .iter()
                    .map(|fault| pending_at(cluster, fault.time.start))
                    .sum();
                findings.figure("requests that a fault hit", pending.to_string());
                if pending == 0 {
                    findings.missed("no request was pending at a fault");
                }
            }
            Self::SubscribersResumed => {
                let subscribers = cluster.ledger.subscribers();
                if subscribers.values().any(|progress| progress.reconnects == 0) {
                    findings.inconclusive("a subscriber never had to resume");
                }
            }
            Self::Periods(limit) => findings.merge(cluster.check_periods("openings", &opened, limit).await),
            Self::PeriodsDuringFaults => {
                for Played { what, time, gap } in played {
                    let mut during = opened.clone();
                    during.retain(|period| period.sent < time.end && period.due() > time.start);
                    let limit = MaxDelay::all(gap.map_or(FAILOVER, |(_, limit)| limit));
                    findings.merge(cluster.check_periods(what, &during, limit).await);
                }
            }
            Self::Totals => check_totals(cluster, findings).await?,
            Self::ClientsSawNoError => check_clients(&cluster.history.ops(), "G12", findings),
        }
        Ok(())
    }
}

/// Checks the longest time without a write for each kind of step.
pub(super) fn check_gaps(played: &[Played], findings: &mut Findings) {
    let mut worst = BTreeMap::new();
    for fault in played {
        let (times, gap) = worst.entry(&fault.what).or_insert((0, None));
        (*times, *gap) = (*times + 1, fault.gap.max(*gap));
    }
    for (what, (times, gap)) in worst {
        if let Some((gap, limit)) = gap {
            findings.limit("G12", &format!("{what}: no write for"), gap, limit);
        }
        findings.checked(
            "G8",
            format!("{times} x {what}: all acknowledged writes are there"),
        );
    }
}

/// The number of operations that were on their way at this moment.
pub(crate) fn pending_at(cluster: &TestCluster, moment: Micros) -> usize {
    let is_pending = |op: &&Op| op.started < moment && op.ended > moment;
    cluster.history.ops().iter().filter(is_pending).count()
}

/// Checks that the totals of each circuit contain all acknowledged outcomes, and no others than
/// reported.
pub(crate) async fn check_totals(cluster: &TestCluster, findings: &mut Findings) -> Result<()> {
    let list = cluster.calls.list().await?;
    let ops = cluster.history.ops();
    for circuit in list {
        let Some(index) = circuit.name.as_ref().and_then(|name| cluster.circuits.find(name)) else {
            continue;
        };
        let reported = |matches_outcome: fn(&OpResult) -> bool| -> u64 {
            let reports = ops
                .iter()
                .filter(|op| matches_outcome(&op.outcome))
                .filter_map(|op| match &op.action {
                    Action::Report { items, .. } => Some(items),
                    _ => None,
                });
            let outcomes = |item: &Item| item.outcomes.len() as u64;
            reports
                .flatten()
                .filter(|item| item.circuit == index)
                .map(outcomes)
                .sum()
        };
        let least = reported(|outcome| matches!(outcome, OpResult::Ok(_)));
        let most = reported(|outcome| !matches!(outcome, OpResult::Refused(_)));
        let totals = circuit.totals.unwrap_or_default();
        let counted = totals.successes + totals.failures;
        findings.require((least..=most).contains(&counted), "G8", || {
            format!(
                "{:?} counted {counted} outcomes, but {least} were acknowledged and at most {most} reported",
                circuit.name
            )
        });
    }
    Ok(())
}

/// Checks the reports of clients that use sessions: retries succeed within the time limit, and no
/// report is rejected for good.
pub(crate) fn check_clients(ops: &[Op], guarantee: &'static str, findings: &mut Findings) {
    let (mut reports, mut slowest) = (0, 0);
    for op in ops {
        if !matches!(op.action, Action::Report { .. }) || op.client >= FIRST_CALLER {
            continue;
        }
        reports += 1;
        let took = op.ended - op.started;
        let (what, is_final) = match &op.outcome {
            OpResult::Ok(_) => {
                slowest = slowest.max(took);
                continue;
            }
            // The first batch of its session was given up: see `check::effects`.
            OpResult::Refused(why) => (why, !is_retryable(why) && why != "SESSION_EXPIRED"),
            OpResult::Unknown(why) => (why, false),
        };
        let timed_out = u128::from(took) >= RETRY_TIMEOUT.as_micros();
        let gave_up = || format!("a client gave up after {}: {what}", show_ms(took));
        findings.require(!is_final, guarantee, gave_up);
        findings.require_speed(!timed_out, guarantee, gave_up);
    }
    findings.figure(
        "reports with a session",
        format!("{reports}, the slowest {}", show_ms(slowest)),
    );
    findings.checked(guarantee, "no report of a client was rejected for good");
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::history::Answer;

    fn verdict(outcome: OpResult, took: u64) -> Verdict {
        let op = Op {
            id: 0,
            client: 1,
            started: 5,
            ended: 5 + took,
            floor: 0,
            attempts: 1,
            doubtful: 0,
            action: Action::Report {
                batch: "1-1-1".into(),
                session: "1-1".into(),
                items: Vec::new(),
            },
            outcome,
            again: Vec::new(),
        };
        let mut findings = Findings::default();
        check_clients(&[op], "G3", &mut findings);
        findings.verdict()
    }

    #[test]
    fn one_long_gap_is_found() {
        let verdict = |gaps: [Micros; 2]| {
            let played = gaps.map(|gap| Played {
                what: "a restart".into(),
                time: 0..1,
                gap: Some((gap, HANDOVER)),
            });
            let mut findings = Findings::default();
            check_gaps(&played, &mut findings);
            findings.verdict()
        };
        assert_eq!(verdict([20, HANDOVER]), Verdict::Holds);
        assert_eq!(verdict([HANDOVER + 1, 20]), Verdict::Broken);
    }

    #[test]
    fn only_a_timeout_or_a_final_rejection_is_a_failure() {
        let answered = OpResult::Ok(Answer::Reported {
            revision: 1,
            items: Vec::new(),
        });
        assert_eq!(verdict(answered, micros(RETRY_TIMEOUT)), Verdict::Holds);
        let unknown = || OpResult::Unknown("no answer in time".into());
        assert_eq!(
            verdict(unknown(), 100),
            Verdict::Holds,
            "the client gave up before the time limit"
        );
        assert_eq!(verdict(unknown(), micros(RETRY_TIMEOUT)), Verdict::Broken);
        assert_eq!(
            verdict(OpResult::Refused("NO_LEADER".into()), 100),
            Verdict::Holds
        );
        assert_eq!(
            verdict(OpResult::Refused("INVALID_ARGUMENT".into()), 100),
            Verdict::Broken
        );
    }
}
