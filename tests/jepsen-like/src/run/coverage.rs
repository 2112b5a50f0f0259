//! Checks that a run tested what it should: each chosen kind of fault had an effect, and operations
//! ran while it lasted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use brama_proto::v1::{EventType, RuleKind};

use crate::check::Evidence;
use crate::findings::Findings;
use crate::nemesis::{Availability, Family, Fault, FaultRecord};
use crate::speed::Speed as _;
use crate::time::Micros;

/// All rules that open a circuit.
const RULES: [RuleKind; 6] = [
    RuleKind::ClassMaxAttempts,
    RuleKind::MaxAttempts,
    RuleKind::RetryAfter,
    RuleKind::FailureCount,
    RuleKind::FailureRate,
    RuleKind::SlowCallRate,
];
/// A run of at least this length must have every fault, and every rule.
const EVERY_FAULT: Duration = Duration::from_secs(480);
/// How much longer a shorter run may take until one fault has had an effect.
const FIRST_FAULT: Duration = Duration::from_secs(60);
/// A run of at least this length has time for a fault that lasts longer than `LASTS`, the longest
/// gap between writes.
const LASTING: Duration = Duration::from_secs(60);
const LASTS: Micros = 4_000_000;

/// The options of the run that determine its faults.
pub(super) struct ChosenFaults<'a> {
    pub(super) families: &'a [Family],
    pub(super) nodes: usize,
    pub(super) run: Duration,
}

impl ChosenFaults<'_> {
    /// Whether these faults are enough for a run of this length.
    pub(super) fn are_covered_by(&self, faults: &[FaultRecord]) -> bool {
        proven(faults).next().is_some() && (self.run < EVERY_FAULT || self.missing(faults).is_empty())
    }

    /// How long the run may continue after its time until its faults are enough.
    pub(super) fn max_extension(&self) -> Duration {
        if self.run < EVERY_FAULT {
            FIRST_FAULT
        } else {
            EVERY_FAULT
        }
    }

    /// The chosen faults that have had no visible effect.
    fn missing(&self, faults: &[FaultRecord]) -> Vec<Fault> {
        let seen: BTreeSet<Fault> = proven(faults).map(|fault| fault.fault).collect();
        let chosen = self
            .families
            .iter()
            .flat_map(|family| Fault::of(*family, self.nodes));
        chosen.filter(|fault| !seen.contains(fault)).collect()
    }
}

/// Reports faults that did not happen.
pub(super) fn check(evidence: &Evidence, chosen: &ChosenFaults<'_>) -> Findings {
    let mut findings = Findings::default();
    count(&evidence.faults, &mut findings);
    check_rules(evidence, chosen.run, &mut findings);
    for family in chosen.families {
        check_family(*family, evidence, &mut findings);
    }
    if proven(&evidence.faults).next().is_none() {
        findings.inconclusive("no fault had a visible effect");
    }
    let missing = chosen.missing(&evidence.faults);
    if !missing.is_empty() {
        findings.figure("faults that never happened", format!("{missing:?}"));
    }
    if chosen.run >= EVERY_FAULT {
        for fault in missing {
            findings.inconclusive(format!("{fault:?} never happened with a visible effect"));
        }
    }
    if chosen.run >= LASTING {
        let lasting = evidence.spans.iter().any(|span| {
            span.faults > 0 && span.availability == Availability::Majority && span.until - span.from >= LASTS
        });
        if !lasting && chosen.families.iter().any(|family| lasts(*family)) {
            findings
                .missed("no fault that leaves a majority lasted long enough to check that writes continue");
        }
    }
    findings
}

/// Counts the openings by each rule of the policies.
fn check_rules(evidence: &Evidence, run: Duration, findings: &mut Findings) {
    let events = evidence.events.values().map(|seen| &*seen.event);
    let opened = events.filter(|event| event.r#type() == EventType::CircuitOpened);
    let mut counts = BTreeMap::from(RULES.map(|kind| (kind, 0)));
    for rule in opened.filter_map(|event| event.rule.as_ref()) {
        *counts.entry(rule.kind()).or_default() += 1;
    }
    let name = |kind: &RuleKind| kind.as_str_name().trim_start_matches("RULE_KIND_").to_lowercase();
    let all: Vec<_> = counts
        .iter()
        .map(|(kind, count)| format!("{} {count}", name(kind)))
        .collect();
    findings.figure("openings by rule", all.join(", "));
    let reports = evidence.kinds.contains(&"report");
    for (kind, _) in counts.iter().filter(|(_, count)| **count == 0) {
        if run >= EVERY_FAULT && reports {
            findings.inconclusive(format!("no circuit opened by the rule {}", name(kind)));
        }
    }
}

fn lasts(family: Family) -> bool {
    !matches!(family, Family::Transfer | Family::Restart)
}

fn check_family(family: Family, evidence: &Evidence, findings: &mut Findings) {
    let name = family.name();
    let all: Vec<&FaultRecord> = proven(&evidence.faults)
        .filter(|fault| fault.family == family)
        .collect();
    if all.is_empty() {
        findings.missed(format!("no {name} fault had a visible effect"));
        return;
    }
    let succeeded = evidence
        .ops
        .iter()
        .filter(|op| op.is_acknowledged_write())
        .filter(|op| {
            all.iter()
                .any(|fault| fault.held_from <= op.started && op.ended <= fault.held_until)
        })
        .count();
    let could = all.iter().any(|fault| fault.fault.leaves_majority());
    if succeeded == 0 && could {
        findings.missed(format!("no write was acknowledged during a {name} fault"));
    }
    findings.figure(
        format!("during {name} faults"),
        format!("{succeeded} writes acknowledged ({} faults)", all.len()),
    );
}

fn proven(faults: &[FaultRecord]) -> impl Iterator<Item = &FaultRecord> {
    faults.iter().filter(|fault| fault.proof.is_some())
}

fn count(faults: &[FaultRecord], findings: &mut Findings) {
    let mut counts: BTreeMap<Fault, (u32, u32)> = BTreeMap::new();
    for fault in faults {
        let count = counts.entry(fault.fault).or_default();
        count.0 += 1;
        count.1 += u32::from(fault.proof.is_none());
    }
    let show = |(fault, (times, unproven)): (&Fault, &(u32, u32))| match unproven {
        0 => format!("{fault:?} {times}"),
        _ => format!("{fault:?} {times} ({unproven} without effect)"),
    };
    let all: Vec<String> = counts.iter().map(show).collect();
    findings.figure("faults", format!("{}: {}", faults.len(), all.join(", ")));
    let overlapping = faults.iter().filter(|fault| {
        faults
            .iter()
            .any(|other| fault.from < other.from && other.from < fault.until)
    });
    findings.figure("overlapping faults", overlapping.count().to_string());
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::samples::Sample;
    use crate::findings::Verdict;

    fn fault(fault: Fault, proof: Option<&str>) -> FaultRecord {
        FaultRecord {
            fault,
            family: fault.family(),
            nodes: vec![1],
            what: String::new(),
            from: 10,
            held_from: 11,
            held_until: 20,
            until: 21,
            proof: proof.map(str::to_owned),
        }
    }

    fn verdict(faults: Vec<FaultRecord>, acknowledged: Option<(Micros, Micros)>) -> Verdict {
        let mut story = Sample::new(1);
        if let Some((started, ended)) = acknowledged {
            story.report("S", Some(1));
            story.last_op().started = started;
            story.last_op().ended = ended;
        }
        let evidence = Evidence {
            faults,
            ..story.evidence()
        };
        let chosen = ChosenFaults {
            families: &[Family::Kill],
            nodes: 3,
            run: Duration::from_secs(10),
        };
        check(&evidence, &chosen).verdict()
    }

    #[test]
    fn a_verified_fault_with_a_write_is_accepted() {
        let there = || vec![fault(Fault::KillLeader, Some("reaped"))];
        assert_eq!(verdict(there(), Some((12, 13))), Verdict::Holds);
        assert_eq!(
            verdict(there(), Some((5, 13))),
            Verdict::Unknown,
            "it began before the fault"
        );
        assert_eq!(verdict(there(), None), Verdict::Unknown);
    }

    #[test]
    fn a_fault_without_effect_or_of_another_kind_does_not_count() {
        assert_eq!(
            verdict(vec![fault(Fault::KillLeader, None)], Some((12, 13))),
            Verdict::Unknown
        );
        assert_eq!(
            verdict(vec![fault(Fault::PauseLeader, Some("T"))], Some((12, 13))),
            Verdict::Unknown
        );
        assert_eq!(verdict(Vec::new(), Some((12, 13))), Verdict::Unknown);
    }

    #[test]
    fn a_short_run_needs_one_fault_with_an_effect_and_a_long_run_needs_all() {
        let chosen = |run| ChosenFaults {
            families: &[Family::Kill],
            nodes: 3,
            run,
        };
        let (short, long) = (chosen(LASTING), chosen(EVERY_FAULT));
        let all = Fault::of(Family::Kill, 3).into_iter();
        let mut all: Vec<_> = all.map(|each| fault(each, Some("reaped"))).collect();
        assert!(long.are_covered_by(&all));
        all[0].proof = None;
        assert!(!long.are_covered_by(&all));
        assert!(short.are_covered_by(&all));
        assert!(!short.are_covered_by(&all[..1]));
    }

    #[test]
    fn no_write_is_required_without_a_majority() {
        let all = vec![fault(Fault::KillAll, Some("reaped"))];
        assert_eq!(verdict(all, None), Verdict::Holds);
    }
}
