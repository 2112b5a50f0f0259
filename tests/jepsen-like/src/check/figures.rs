//! Counts the operations of a run, and checks that the faults were tested against each kind of
//! operation.

use std::collections::BTreeMap;

use super::Evidence;
use crate::findings::Findings;
use crate::history::{Op, OpResult};
use crate::nemesis::FaultRecord;
use crate::speed::Speed as _;

/// Counts operations and events. The result is inconclusive if a kind of operation that the clients
/// chose from never succeeded during a fault.
pub fn figures(evidence: &Evidence) -> Findings {
    let mut findings = Findings::default();
    count_ops(evidence, &mut findings);
    findings.figure("events", evidence.events.len().to_string());
    findings
}

fn count_ops(evidence: &Evidence, findings: &mut Findings) {
    #[derive(Default)]
    struct Count {
        ok: u32,
        refused: u32,
        unknown: u32,
        repeated: u32,
        in_faults: u32,
    }
    let mut counts: BTreeMap<&str, Count> = BTreeMap::new();
    let mut refusals: BTreeMap<&str, u32> = BTreeMap::new();
    for op in evidence.ops.iter() {
        let count = counts.entry(op.action.kind()).or_default();
        count.repeated += u32::from(op.attempts > 1);
        match &op.outcome {
            OpResult::Ok(_) => count.ok += 1,
            OpResult::Refused(reason) => {
                count.refused += 1;
                *refusals.entry(reason).or_default() += 1;
            }
            OpResult::Unknown(_) => count.unknown += 1,
        }
        count.in_faults += u32::from(op.is_ok() && in_faults(&evidence.faults, op));
    }
    for kind in evidence.kinds.iter().copied() {
        let count = counts.remove(kind).unwrap_or_default();
        let text = format!(
            "{} ok ({} during faults), {} refused, {} unknown, {} repeated",
            count.ok, count.in_faults, count.refused, count.unknown, count.repeated
        );
        findings.figure(kind, text);
        if count.in_faults == 0 {
            findings.missed(format!("no {kind} succeeded during a fault"));
        }
    }
    let refusals: Vec<_> = refusals
        .iter()
        .map(|(reason, count)| format!("{reason} {count}"))
        .collect();
    findings.figure(
        "refused for",
        if refusals.is_empty() {
            "-".into()
        } else {
            refusals.join(", ")
        },
    );
}

fn in_faults(faults: &[FaultRecord], op: &Op) -> bool {
    faults
        .iter()
        .any(|fault| fault.from <= op.started && op.started <= fault.until)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::samples::Sample;
    use crate::findings::Verdict;

    #[test]
    fn a_run_without_faults_is_inconclusive() {
        let mut sample = Sample::new(1);
        sample.register(0);
        let findings = figures(&sample.evidence());
        assert_eq!(findings.verdict(), Verdict::Unknown);
        let text = findings.to_string();
        assert!(text.contains("no report succeeded during a fault"), "{text}");
    }
}
