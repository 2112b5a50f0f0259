//! Lets the reports of many clients share events, so that a large fleet does not flood the event
//! log.
//!
//! The machine still applies each item by itself. Only the item's events wait, to be merged with
//! those of later items for the same circuit. They are recorded when the log entry ends, or before
//! any other event of that circuit. So the events of a circuit keep the order of its reports.

use std::collections::BTreeMap;

use super::Machine;
use super::circuit_view::CircuitView;
use super::event_recorder::EventRecorder;
use super::report_events::{Counted, record_outcomes};
use crate::circuit::ReportEffect;
use crate::command::ReportItem;
use crate::types::ids::{CircuitId, Name};

/// The reports whose events are not recorded yet.
pub(super) type SharedReports = BTreeMap<CircuitId, SharedReport>;

/// Consecutive items of a circuit, as one item.
#[derive(Debug)]
pub(super) struct SharedReport {
    pub(super) item: ReportItem,
    pub(super) counted: Counted,
}

/// Whether the events of an item can wait: it allows that, and has decided nothing.
pub(super) fn can_share(item: &ReportItem, effect: &ReportEffect) -> bool {
    item.details.as_ref().is_some_and(|details| {
        details.shares_events && details.results.is_none() && details.retry_after_ms.is_none()
    }) && item.permit.is_none()
        && effect.transitions[0].is_none()
        && effect.rules.is_none()
}

impl SharedReport {
    /// `view`: the circuit after the item.
    pub(super) fn new(item: &ReportItem, view: CircuitView, late: bool) -> Self {
        Self {
            item: item.clone(),
            counted: Counted {
                view,
                late,
                ignores_failures: false,
            },
        }
    }

    /// Appends an item. Returns false if one event cannot describe both.
    pub(super) fn join(&mut self, next: &ReportItem, view: CircuitView, late: bool) -> bool {
        let item = &mut self.item;
        let summary = item.summary.then(&next.summary);
        let fail_alike = is_quiet(item)
            || is_quiet(next)
            || (item.reason == next.reason
                && class_of_all(item).is_some_and(|class| class_of_all(next) == Some(class)));
        if !fail_alike
            || late != self.counted.late
            || item.metadata != next.metadata
            || summary.validate().is_err()
        {
            return false;
        }
        let (Some(details), Some(added)) = (&mut item.details, &next.details) else {
            return false;
        };
        let sample = details.sample.unwrap_or(item.summary.sample());
        details.sample = Some(sample.plus(&added.sample.unwrap_or(next.summary.sample())));
        if details.consecutive.is_some() || added.consecutive.is_some() {
            let sampled = details.consecutive.unwrap_or(item.summary);
            details.consecutive = Some(sampled.then(&added.consecutive.unwrap_or(next.summary)));
        }
        if item.summary.failures == 0 {
            details.classes.clone_from(&added.classes);
        } else if let [(_, failures)] = details.classes.as_mut_slice() {
            *failures += next.summary.failures;
        }
        item.reason = item.reason.take().or_else(|| next.reason.clone());
        item.summary = summary;
        self.counted.view = view;
        true
    }
}

fn is_quiet(item: &ReportItem) -> bool {
    item.summary.failures == 0 && item.reason.is_none()
}

/// The class that all failures have, or `Some(None)` if none has one.
fn class_of_all(item: &ReportItem) -> Option<Option<&Name>> {
    match item.details.as_ref()?.classes.as_slice() {
        [] => Some(None),
        [(class, failures)] if *failures == item.summary.failures => Some(Some(class)),
        _ => None,
    }
}

impl Machine {
    /// Records the events that wait.
    pub(super) fn record_shared_reports(&mut self) {
        let (level, now) = (self.state.feature_level, self.state.time);
        while let Some((id, shared)) = self.shared_reports.pop_first() {
            // `Machine::change` would make the controller examine all clients after each entry.
            // Only a limit or a stop gains from that, because it follows each report.
            let mut events = EventRecorder::new(&mut self.state, &mut self.counters, &mut self.digest);
            let recorded = self.circuits.change(id, |circuit| {
                record_outcomes(&shared.item, &shared.counted, circuit, level, &mut events);
                if circuit.controlled().is_some_and(|fleet| fleet.shed.is_some()) {
                    self.observations.add(id, circuit, None, now);
                }
            });
            self.changed.extend(recorded.map(|_| id));
        }
    }
}
