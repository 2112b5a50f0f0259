//! Records the events of reports.

use std::sync::Arc;

use super::EventRecorder;
use super::circuit_view::CircuitView;
use crate::circuit::rules::reporters::WITHOUT_SESSION;
use crate::circuit::{Circuit, MetRule, ReportEffect, RuleEffect, Rules, Transition};
use crate::command::ReportItem;
use crate::event::{Cause, DecidingRule, Event, EventDetails, EventKind, ShadowStates};
use crate::feature_level::FeatureLevel;
use crate::policy::EffectivePolicy;
use crate::report::{Order, ReportDetails};
use crate::status::mode::Mode;
use crate::status::state::StateName;
use crate::types::metadata::Metadata;
use crate::types::shared_metadata::SharedMetadata;

/// Records the events of a report item: its outcomes, then the transitions that they caused.
/// `views`: the circuit before and after the item.
pub(super) fn record_report(
    item: &ReportItem,
    circuit: &mut Circuit,
    rules: Rules<'_>,
    [before, after]: [&CircuitView; 2],
    effect: &ReportEffect,
    events: &mut EventRecorder<'_>,
) {
    let first_transition = effect.transitions[0];
    // The events of outcomes have the state in which the outcomes were counted.
    let is_new_generation = first_transition.is_some() || before.generation != after.generation;
    let view = if is_new_generation { before } else { after };
    let failure_count = match first_transition {
        Some(opened) if opened.kind == EventKind::CircuitOpened => opened.failure_count,
        Some(_) => before.failure_count,
        None => after.failure_count,
    };
    let counted = Counted {
        view: view.with_failure_count(failure_count),
        late: effect.late,
        ignores_failures: effect.ignores_failures(),
    };
    record_outcomes(item, &counted, circuit, rules.level, events);
    if first_transition.is_some() || effect.rules.is_some() {
        let metadata = merged(&circuit.metadata, &item.metadata);
        let continues_run = before.underlying == StateName::Closed && item.summary.leading_failures > 0;
        let run = if continues_run { before.failure_count } else { 0 };
        record_decisions(
            &effect.transitions,
            effect.rules.as_deref(),
            (&item.reason, &metadata),
            item.summary.failures.saturating_add(run.into()),
            circuit,
            rules,
            events,
        );
    }
}

/// How the outcomes of an item were counted.
#[derive(Clone, Copy, Debug)]
pub(super) struct Counted {
    pub(super) view: CircuitView,
    pub(super) late: bool,
    pub(super) ignores_failures: bool,
}

/// Records the events that count the calls of an item.
pub(super) fn record_outcomes(
    item: &ReportItem,
    counted: &Counted,
    circuit: &mut Circuit,
    level: FeatureLevel,
    events: &mut EventRecorder<'_>,
) {
    let (view, ignores_failures) = (counted.view, counted.ignores_failures);
    let metadata = merged(&circuit.metadata, &item.metadata);
    let failures = if ignores_failures {
        0
    } else {
        item.summary.failures
    };
    let mut outcomes = [
        (EventKind::Success, item.summary.successes),
        (EventKind::Failure, failures),
    ];
    // The kind of the last outcome comes last.
    if item.summary.trailing_failures == 0 {
        outcomes.reverse();
    }
    let mut details = if !level.has_event_details() {
        None
    } else {
        let late = counted.late && view.underlying != StateName::Open;
        report_details(item, late, ignores_failures, level)
    };
    for (kind, count) in outcomes {
        if count > 0 {
            let event = Event {
                count,
                permit: item.permit,
                reason: item.reason.clone().filter(|_| kind == EventKind::Failure),
                details: details.take(),
                ..view.event(kind, Cause::Request, &circuit.name, metadata.clone())
            };
            events.record(event, Some(circuit));
        }
    }
    let says_more = |details: &EventDetails| {
        let summary = details.summary.as_ref();
        // The history gets rejected and ignored calls from these events.
        let has_all_calls = level.records_all_calls();
        details.report.is_some()
            || summary.is_some_and(|summary| has_all_calls || summary.slow > 0 || summary.failures > 0)
    };
    // The item had no event so far.
    if let Some(details) = details.filter(|details| says_more(details)) {
        let event = Event {
            permit: item.permit,
            reason: item.reason.clone(),
            details: Some(details),
            ..view.event(EventKind::CallsReported, Cause::Request, &circuit.name, metadata)
        };
        events.record(event, Some(circuit));
    }
}

/// Records what the rules have decided. The events get this reason and this metadata.
/// `failures`: see [`Circuit::follow_incident`].
pub(super) fn record_decisions(
    transitions: &[Option<Transition>],
    found: Option<&RuleEffect>,
    (reason, metadata): (&Option<Arc<str>>, &SharedMetadata),
    failures: u64,
    circuit: &mut Circuit,
    rules: Rules<'_>,
    events: &mut EventRecorder<'_>,
) {
    if found.is_some_and(|found| found.is_extended) {
        let event = Event {
            reason: reason.clone(),
            metadata: metadata.clone(),
            ..circuit.expiry_changed()
        };
        events.record(event, Some(circuit));
    }
    let state = circuit.state_name();
    let shadow = (circuit.mode() != Mode::Normal).then_some(ShadowStates {
        previous_state: state,
        new_state: state,
    });
    // An opening takes over the incident of the shedding.
    if let Some(found) = found.filter(|_| state == StateName::Closed)
        && let Some(change) = found.shedding
    {
        let details = EventDetails {
            shadow,
            shedding: Some(Box::new(change.shedding)),
            ..EventDetails::default()
        };
        let cause = match change.kind {
            EventKind::SheddingEnded => Cause::Expiry,
            _ => Cause::Threshold,
        };
        let event = Event {
            reason: found.reason.clone(),
            details: details.boxed(),
            ..circuit.event(change.kind, cause)
        };
        events.record_change(event, circuit, failures);
    }
    for transition in transitions.iter().flatten() {
        let by_rule = transition.kind == EventKind::CircuitOpened && transition.cause == Cause::Threshold;
        let found = found.filter(|_| by_rule);
        let reason = found.map_or(reason, |found| &found.reason).clone();
        let details = if by_rule && rules.level.has_event_details() {
            opening_details(transition, found, rules.policy)
        } else {
            EventDetails::default()
        };
        let event = transition.event(circuit, metadata.clone(), reason, details);
        events.record_change(event, circuit, failures);
    }
    let pause = found.and_then(|found| found.pause.as_ref());
    if let Some(pause) = pause.filter(|_| state == StateName::Closed) {
        let details = EventDetails {
            shadow,
            suspect_clients: events.clients(&pause.met.reporters),
            ..rule_details(&pause.met)
        };
        let kind = match shadow {
            None => EventKind::ReporterSuspect,
            Some(_) => EventKind::ShadowReporterSuspect,
        };
        let event = Event {
            expires_at: pause.ends_at,
            reason: reason.clone(),
            details: details.boxed(),
            ..circuit.event(kind, Cause::Threshold)
        };
        events.record(event, Some(circuit));
        circuit.on_pause_recorded(&pause.met.reporters, reason.as_ref());
    }
}

/// What the events of the outcomes do not say by their kind and count.
fn report_details(
    item: &ReportItem,
    late: bool,
    ignores_failures: bool,
    level: FeatureLevel,
) -> Option<Box<EventDetails>> {
    let calls = &item.summary;
    let has_one_kind = calls.failures == 0 || (calls.successes == 0 && !ignores_failures);
    let is_plain = has_one_kind && calls.ignored == 0 && calls.rejected == 0 && calls.slow == 0;
    if is_plain && !late && item.details.is_none() {
        return None;
    }
    let mut report = item.details.clone();
    if let Some(report) = &mut report {
        // A sample that equals the summary's adds nothing, so the event omits it.
        report.sample = report.sample.filter(|sample| *sample != item.summary.sample());
        (report.order, report.calls_per_pick, report.load) = (Order::default(), 0, None);
        (report.facts, report.findings, report.offline, report.times) = Default::default();
        (report.client_errors, report.unanswered, report.streams) = Default::default();
        report.consecutive.take_if(|_| !level.has_fleet_protocol());
        report.shares_events &= level.has_fleet_protocol();
        report.results.take_if(|_| !level.has_call_results());
        if let Some(results) = &mut report.results {
            results.order = Order::default();
        }
    }
    EventDetails {
        summary: (!is_plain).then_some(item.summary),
        report: report.filter(|report| **report != ReportDetails::default()),
        late,
        ..EventDetails::default()
    }
    .boxed()
}

/// Which rule opened the circuit.
fn opening_details(
    transition: &Transition,
    found: Option<&RuleEffect>,
    policy: &EffectivePolicy,
) -> EventDetails {
    match found.and_then(|found| found.opened_by.as_ref()) {
        Some(met) => EventDetails {
            suspects: Vec::new(),
            ..rule_details(met)
        },
        // The only rule of this policy.
        None => {
            let rule =
                DecidingRule::of_run(None, transition.failure_count.into(), policy.max_attempts.into());
            EventDetails {
                rule: Some(Box::new(rule)),
                ..EventDetails::default()
            }
        }
    }
}

/// A rule that is met, and the sessions whose failures it counts.
fn rule_details(met: &MetRule) -> EventDetails {
    let sessions = met.reporters.iter().copied();
    EventDetails {
        rule: Some(Box::new(met.rule.clone())),
        reporters: met.reporters.len() as u32,
        suspects: sessions.filter(|reporter| *reporter != WITHOUT_SESSION).collect(),
        ..EventDetails::default()
    }
}

/// The metadata of a circuit, with that of a report over it.
fn merged(circuit: &SharedMetadata, report: &Metadata) -> SharedMetadata {
    if report.is_empty() {
        return circuit.clone();
    }
    circuit.overlaid(report).into()
}
