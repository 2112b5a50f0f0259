//! Checks that each batch counts once, as a whole, with exactly the outcomes that it reported.

use std::collections::HashMap;

use brama_proto::v1::{Event, EventType, ItemResult, State};

use super::Requests;
use crate::check::levels::{FeatureLevel, Levels};
use crate::check::lifetimes::Lifetimes;
use crate::check::outcomes::expected_details;
use crate::check::{Evidence, show};
use crate::findings::Findings;
use crate::history::{Answer, Item, ItemAnswer, OpResult};

/// The counts of each item by its events, keyed by batch and item.
pub(super) type CountsByItem<'e> = HashMap<(&'e str, &'e str), ItemCounts>;

/// The counts of one item by its events.
#[derive(Debug, Default)]
pub(super) struct ItemCounts {
    success_events: u32,
    failure_events: u32,
    /// Of items with neither of them.
    other_events: u32,
    successes: u64,
    failures: u64,
    oldest: u64,
    newest: u64,
}

/// Adds an event of an item.
pub(super) fn count<'e>(counted: &mut CountsByItem<'e>, batch: &'e str, item: &'e str, event: &Event) {
    counted.entry((batch, item)).or_default().add(event);
}

pub(super) fn check(
    evidence: &Evidence,
    requests: &Requests<'_>,
    counted: &CountsByItem<'_>,
    lifetimes: &Lifetimes,
    findings: &mut Findings,
) {
    let levels = Levels::of(evidence);
    let (mut acknowledged, mut unknown_applied, mut unknown) = (0, 0, 0);
    for (batch, (op, items)) in &requests.batches {
        let answers = match &op.outcome {
            OpResult::Ok(Answer::Reported { revision, items }) => Some((*revision, items)),
            _ => None,
        };
        let positions: Vec<String> = (0..items.len()).map(|position| position.to_string()).collect();
        let of_item = |position: usize| counted.get(&(*batch, positions[position].as_str()));
        let applied: Vec<&ItemCounts> = (0..items.len()).filter_map(of_item).collect();
        let (oldest, newest) = (
            applied.iter().map(|counted| counted.oldest).min(),
            applied.iter().map(|counted| counted.newest).max(),
        );
        for (position, item) in items.iter().enumerate() {
            let counted = of_item(position);
            if let Some(counted) = counted {
                findings.require(counted.is_once(item), "G3", || {
                    format!(
                        "the events count item {position} of batch {batch} ({}) as {counted:?}",
                        item.outcomes
                    )
                });
                if let Some(first) = evidence.events.get(&counted.oldest)
                    && levels.at(counted.oldest) >= FeatureLevel::Third
                {
                    let answer = answers.and_then(|(_, answers)| answers.get(position));
                    check_details(
                        &first.event,
                        item,
                        counted.ignores_failures(item),
                        answer,
                        findings,
                    );
                }
            }
            // A batch sees the circuits as they are at one moment: right before its first event, or
            // at the revision in its answer.
            let found = answers
                .and_then(|(_, answers)| answers.get(position))
                .map(|answers| !answers.is_not_found());
            let moment = match (answers, newest) {
                (Some((revision, _)), _) => Some(revision),
                (None, Some(newest)) => Some(newest),
                (None, None) => None,
            };
            let exists = moment.map(|revision| lifetimes.is_registered(item.circuit, revision));
            findings.require(found.is_none() || found == exists, "G8", || {
                format!(
                    "the answer to batch {batch} item {position} says that circuit {} {}, at revision {moment:?}",
                    item.circuit,
                    if found == Some(true) {
                        "exists"
                    } else {
                        "does not exist"
                    }
                )
            });
            let must_count = match (&op.outcome, exists) {
                (OpResult::Refused(_), _) | (_, None) => Some(false),
                (_, Some(exists)) => Some(exists),
            };
            findings.require(
                must_count.is_none_or(|must| must == counted.is_some()),
                if matches!(op.outcome, OpResult::Refused(_)) {
                    "G9"
                } else {
                    "G3"
                },
                || {
                    format!(
                        "batch {batch} ({:?}) item {position} was {}counted, and circuit {} {} at that revision",
                        op.outcome,
                        if counted.is_some() { "" } else { "not " },
                        item.circuit,
                        if exists == Some(true) {
                            "existed"
                        } else {
                            "did not exist"
                        },
                    )
                },
            );
        }
        if let (Some(oldest), Some(newest)) = (oldest, newest) {
            check_is_atomic(evidence, batch, oldest, newest, findings);
            if let Some((revision, _)) = answers {
                findings.require(newest <= revision, "G3", || {
                    format!("batch {batch} was acknowledged at revision {revision}, but counted at {newest}")
                });
            }
        }
        match &op.outcome {
            OpResult::Ok(Answer::Reported { items: answers, .. }) => {
                acknowledged += 1;
                findings.require(answers.len() == items.len(), "G3", || {
                    format!(
                        "batch {batch} of {} items got {} answers",
                        items.len(),
                        answers.len()
                    )
                });
            }
            OpResult::Refused(_) => {}
            OpResult::Ok(_) | OpResult::Unknown(_) => {
                unknown += 1;
                unknown_applied += u32::from(!applied.is_empty());
            }
        }
    }
    findings.checked(
        "G3",
        format!("{acknowledged} acknowledged batches counted once each; of {unknown} unknown ones {unknown_applied} counted once and the others never"),
    );
}

/// Checks what the first event of an item says beyond its count.
fn check_details(
    event: &Event,
    item: &Item,
    ignores_failures: bool,
    answer: Option<&ItemAnswer>,
    findings: &mut Findings,
) {
    let expected = expected_details(item, ignores_failures);
    let details = |event: &Event| {
        (
            event.summary,
            event.classes.clone(),
            event.retry_after_ms,
            event.sample,
        )
    };
    findings.require(details(event) == details(&expected), "G9", || {
        format!(
            "{} says {:?}, but its item reported {:?}",
            show(event),
            details(event),
            details(&expected)
        )
    });
    if let Some(answer) = answer.filter(|answer| !answer.is_not_found()) {
        // No outcome counts while the circuit is open, so none is late.
        let late = answer.result == i32::from(ItemResult::Late) && event.previous_state() != State::Open;
        findings.require(event.late == late, "G9", || {
            format!(
                "{} says that its outcomes are {}late, against the answer",
                show(event),
                if event.late { "" } else { "not " }
            )
        });
    }
}

/// Checks that no other event lies between the first and the last event of a batch.
fn check_is_atomic(evidence: &Evidence, batch: &str, oldest: u64, newest: u64, findings: &mut Findings) {
    let other = evidence
        .events
        .range(oldest..=newest)
        .map(|(_, seen)| &*seen.event)
        // An item that makes a session suspect has such an event at its end, without its name.
        .filter(|event| event.r#type() != EventType::ReporterSuspect)
        .filter(|event| evidence.before_update(event.revision) == event.revision)
        .find(|event| super::named_item(event).is_none_or(|(of, _)| of != batch));
    findings.require(other.is_none(), "G3", || {
        format!(
            "batch {batch} was not applied as a whole: revision {:?} lies between its events",
            other.map(|event| event.revision)
        )
    });
}

impl ItemCounts {
    fn add(&mut self, event: &Event) {
        self.newest = self.newest.max(event.revision);
        self.oldest = if self.oldest == 0 {
            event.revision
        } else {
            self.oldest.min(event.revision)
        };
        match event.r#type() {
            EventType::Success => {
                self.success_events += 1;
                self.successes += event.count;
            }
            EventType::Failure => {
                self.failure_events += 1;
                self.failures += event.count;
            }
            _ => self.other_events += 1,
        }
    }

    /// Whether the failures of the item are ignored. That is possible if all of them have a class.
    fn ignores_failures(&self, item: &Item) -> bool {
        let named: u32 = item.details.classes.iter().sum();
        self.failure_events == 0 && named > 0 && named == item.count('F')
    }

    /// Whether the events count exactly what the item reported, once.
    fn is_once(&self, item: &Item) -> bool {
        let successes = u64::from(item.count('S'));
        let failures = if self.ignores_failures(item) {
            0
        } else {
            u64::from(item.count('F'))
        };
        let has_events = successes + failures > 0;
        let events = [successes > 0, failures > 0, !has_events].map(u32::from);
        (events, successes, failures)
            == (
                [self.success_events, self.failure_events, self.other_events],
                self.successes,
                self.failures,
            )
    }
}
