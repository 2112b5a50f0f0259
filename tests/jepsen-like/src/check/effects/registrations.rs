//! Checks that circuits are registered and configured by the operations that requested it, and by
//! no others.

use std::collections::HashMap;

use brama_proto::v1::EventType;

use super::Requests;
use crate::check::lifetimes::Lifetimes;
use crate::check::policies::new_labels;
use crate::check::{Evidence, label, show};
use crate::circuits::CircuitIndex;
use crate::findings::Findings;
use crate::history::{Action, Answer, Op, OpResult};

pub(super) fn check(
    evidence: &Evidence,
    requests: &Requests<'_>,
    lifetimes: &Lifetimes,
    findings: &mut Findings,
) {
    // By label, and by circuit for registrations without a label.
    let mut created: HashMap<&str, Vec<u64>> = HashMap::new();
    let mut unlabelled: HashMap<CircuitIndex, Vec<u64>> = HashMap::new();
    for seen in evidence.events.values() {
        let event = &*seen.event;
        let Some(circuit) = evidence.circuit_of(event) else {
            continue;
        };
        if event.r#type() != EventType::Registration {
            continue;
        }
        match label(event) {
            Some(label) => {
                let known = requests
                    .registrations
                    .get(label)
                    .is_some_and(|op| is_of(&op.action, circuit));
                findings.require(known, "G9", || {
                    format!("{}: no client requested it (label {label})", show(event))
                });
                created.entry(label).or_default().push(event.revision);
            }
            None => unlabelled.entry(circuit).or_default().push(event.revision),
        }
    }
    let updated = new_labels(evidence);
    let none = Vec::new();
    for op in evidence.ops.iter() {
        let Action::Register { label, update, .. } = &op.action else {
            continue;
        };
        if label.is_empty() {
            continue;
        }
        let revisions = created.get(label.as_str()).unwrap_or(&none);
        let labelled_at = updated.get(label.as_str());
        check_labelled(evidence, op, *update, revisions, labelled_at, findings);
    }
    check_unlabelled(evidence, &unlabelled, findings);
    findings.checked(
        "G9",
        format!(
            "{} registrations, each requested by an operation",
            lifetimes.count()
        ),
    );
}

fn check_labelled(
    evidence: &Evidence,
    op: &Op,
    update: bool,
    created: &[u64],
    labelled_at: Option<&u64>,
    findings: &mut Findings,
) {
    let what = || {
        format!(
            "registration {} ({:?}): created at {created:?}, its label first appears at {labelled_at:?}",
            op.id, op.outcome
        )
    };
    match &op.outcome {
        OpResult::Ok(Answer::Registered {
            created: true,
            revision,
            ..
        }) => findings.require(created == [*revision], "G8", what),
        // An update changes at least the label.
        OpResult::Ok(Answer::Registered {
            created: false,
            revision,
            ..
        }) => {
            // A new expiry can also change the end of the current opening. Then that event is the
            // last one.
            let revision = evidence.before_update(*revision);
            let moved = evidence.events.get(&revision);
            let moved = moved.is_some_and(|seen| seen.event.r#type() == EventType::ExpiryChanged);
            let expected = update.then(|| revision - u64::from(moved));
            findings.require(created.is_empty() && labelled_at.copied() == expected, "G8", what);
        }
        OpResult::Refused(_) => findings.require(created.is_empty() && labelled_at.is_none(), "G9", what),
        OpResult::Ok(_) | OpResult::Unknown(_) => findings.require(created.len() <= 1, "G9", what),
    }
}

/// Checks registrations without labels: each circuit is registered only once.
fn check_unlabelled(
    evidence: &Evidence,
    registered: &HashMap<CircuitIndex, Vec<u64>>,
    findings: &mut Findings,
) {
    for (circuit, revisions) in registered {
        let ops: Vec<&Op> = evidence
            .ops
            .iter()
            .filter(|op| is_of(&op.action, *circuit))
            .collect();
        findings.require(!ops.is_empty() && revisions.len() == 1, "G9", || {
            format!("circuit {circuit} was registered at {revisions:?}, without a label")
        });
    }
    let mut created: HashMap<CircuitIndex, u32> = HashMap::new();
    for op in evidence.ops.iter() {
        if let (
            Action::Register { circuit, label, .. },
            OpResult::Ok(Answer::Registered { created: new, .. }),
        ) = (&op.action, &op.outcome)
            && label.is_empty()
        {
            findings.require(registered.contains_key(circuit), "G8", || {
                format!("circuit {circuit} was registered, but has no registration event")
            });
            *created.entry(*circuit).or_default() += u32::from(*new);
        }
    }
    for (circuit, times) in created {
        findings.require(times <= 1, "G8", || {
            format!("circuit {circuit} was created {times} times, so it was lost in between")
        });
    }
}

fn is_of(action: &Action, of: CircuitIndex) -> bool {
    matches!(action, Action::Register { circuit, .. } if *circuit == of)
}
