//! Finds the revision after each batch of `Fleet.Sync`.
//!
//! Its answer has only the revision after the whole log entry, which can contain other commands. An
//! answer that no revision explains stays as it is, so that the checks report it.

use std::collections::HashMap;
use std::sync::Arc;

use brama_proto::v1::{Event, EventType};

use super::effects::named_item;
use super::lifetimes::Lifetimes;
use super::{Evidence, updates_condition};
use crate::history::{Answer, OpResult};

/// The evidence with the answers that `Circuits.Report` would have given.
pub(super) fn with_exact_revisions(evidence: &Evidence) -> Evidence {
    let mut last_events = HashMap::new();
    let mut previous: Option<&Event> = None;
    for (revision, seen) in &evidence.events {
        let event = &*seen.event;
        // Such an event follows those of its item, without the name of the batch.
        let follows = updates_condition(event)
            || matches!(
                event.r#type(),
                EventType::ReporterSuspect | EventType::ShadowReporterSuspect
            );
        if !(follows && previous.is_some_and(|own| own.name == event.name && own.time == event.time)) {
            previous = Some(event);
        }
        last_events.extend(previous.and_then(named_item).map(|(batch, _)| (batch, *revision)));
    }
    let lifetimes = Lifetimes::of(evidence);
    let mut exact = evidence.clone();
    for op in Arc::make_mut(&mut exact.ops) {
        let (Some((batch, items)), OpResult::Ok(answer)) = (op.action.batch(), &op.outcome) else {
            continue;
        };
        if !items.iter().any(|item| item.details.by_sync) {
            continue;
        }
        // A batch without events has found none of its circuits.
        let finds_none = |at: &u64| {
            !items
                .iter()
                .any(|item| lifetimes.is_registered(item.circuit, *at))
        };
        let found = last_events
            .get(batch)
            .copied()
            .or_else(|| (op.floor..=answer.newest()).find(finds_none));
        for outcome in std::iter::once(&mut op.outcome).chain(&mut op.again) {
            if let (OpResult::Ok(Answer::Reported { revision, .. }), Some(found)) = (outcome, found) {
                *revision = found.min(*revision);
            }
        }
    }
    exact
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::samples::{Sample, outcome};
    use crate::history::Action;

    #[test]
    fn only_an_upper_bound_of_sync_is_lowered() {
        let revision = |by_sync, answered| {
            let mut sample = Sample::new(1);
            sample.register(0);
            let batch = sample.report("S", Some(answered));
            if let Action::Report { items, .. } = &mut sample.last_op().action {
                items[0].details.by_sync = by_sync;
            }
            sample.event(outcome(EventType::Success, 1, &batch));
            sample.event(outcome(EventType::Success, 1, "another"));
            with_exact_revisions(&sample.evidence()).ops[1]
                .answer()
                .unwrap()
                .newest()
        };
        assert_eq!(revision(true, 3), 2);
        assert_eq!(revision(true, 1), 1);
        assert_eq!(revision(false, 3), 3);
    }
}
