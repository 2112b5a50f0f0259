//! Converts events and their details to and from the messages of the protocol.

use std::sync::Arc;

use brama_core::Name;
use brama_core::circuit::StateName;
use brama_core::command::{Caller, ClientName};
use brama_core::event::{
    Cause, DecidingRule, Event, EventDetails, EventKind, ModeChange, RuleKind, ShadowStates,
};
use brama_core::report::{Order, ReportDetails};
use brama_core::status::condition::Condition;

use super::access::token_info;
use super::policy::policy_change;
use super::report::{call_results, classes_message};
use super::{
    classes_of, cluster_time, metadata_message, mode_named, sample_of, state_named, summary_of, timestamp,
};
use crate::v1;

/// Whether the protocol of 0.14.0 has no type for this kind. Such an event also has its name in
/// `subtype`, which is where clients of that release look for it.
pub fn has_subtype(kind: EventKind) -> bool {
    kind >= EventKind::SheddingStarted
}

/// The kind of an event that a node sent. `None`: its type is missing or unknown.
pub fn event_kind(message: &v1::Event) -> Option<EventKind> {
    let is_named = |kind: &EventKind| has_subtype(*kind) && kind.name() == message.subtype();
    let by_subtype = message
        .subtype
        .as_ref()
        .and_then(|_| EventKind::ALL.into_iter().find(is_named));
    let position = usize::try_from(message.r#type).ok()?.checked_sub(1)?;
    by_subtype.or(EventKind::ALL.get(position).copied())
}

impl From<&Event> for v1::Event {
    fn from(event: &Event) -> Self {
        let state = |state: Option<StateName>| state.map_or(v1::State::Unspecified, Into::into).into();
        let subtype = has_subtype(event.kind).then(|| event.kind.name().to_owned());
        // Nodes of 0.14.0 send the same event, so one from below level 15 keeps their type.
        let kind = (event.legacy_kind.filter(|_| subtype.is_some())).unwrap_or(event.kind);
        let mut message = Self {
            revision: event.revision,
            time: Some(timestamp(event.time)),
            name: event.name.as_ref().map(Into::into),
            // `EventType` has the order of `EventKind`, after its unspecified value.
            r#type: kind as i32 + 1,
            previous_state: state(event.previous_state),
            new_state: state(event.new_state),
            failure_count: event.failure_count,
            cause: v1::Cause::from(event.cause).into(),
            reason: event.reason.as_deref().map(str::to_owned),
            metadata: metadata_message(&event.metadata),
            generation: event.generation,
            count: event.count,
            expires_at: event.expires_at.map(timestamp),
            permit_id: event
                .permit
                .map(|permit| permit.0.to_be_bytes().to_vec())
                .unwrap_or_default(),
            openings_in_a_row: event.openings_in_a_row,
            subtype,
            condition: (event.condition()).map(|condition| v1::Condition::from(condition).into()),
            ..Self::default()
        };
        if let Some(details) = &event.details {
            add_details(details, &mut message);
        }
        message
    }
}

fn suspect_client(message: &v1::SuspectClient) -> Option<(u128, Arc<ClientName>)> {
    let name = ClientName {
        instance: None,
        service: message.service().into(),
        host: message.host().into(),
    };
    Some((
        u128::from_be_bytes(message.session.as_slice().try_into().ok()?),
        Arc::new(name),
    ))
}

fn add_details(details: &EventDetails, message: &mut v1::Event) {
    let EventDetails {
        rule,
        summary,
        report,
        late,
        reporters,
        suspects,
        ramp_ends_at,
        caller,
        mode,
        shadow,
        profile,
        token,
        policy_change,
        by_registration,
        incident,
        shedding,
        layer_change,
        suspect_clients,
        audited,
        condition: _,
    } = details;
    message.rule = rule.as_deref().map(Into::into);
    message.summary = summary.as_ref().map(Into::into);
    if let Some(report) = report.as_deref() {
        let ReportDetails {
            sample,
            classes,
            retry_after_ms,
            order: _,
            results,
            consecutive: _,
            shares_events: _,
            calls_per_pick: _,
            load: _,
            facts: _,
            offline: _,
            findings: _,
            times: _,
            client_errors: _,
            unanswered: _,
            streams: _,
        } = report;
        message.results = results.as_deref().map(|results| Box::new(results.into()));
        message.classes = classes_message(classes);
        message.retry_after_ms = *retry_after_ms;
        message.sample = sample.as_ref().map(Into::into);
    }
    message.late = *late;
    message.reporters = *reporters;
    message.suspects = suspects.iter().map(|id| id.to_be_bytes().to_vec()).collect();
    let stated = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let named = suspect_clients.iter().map(|(id, client)| v1::SuspectClient {
        session: id.to_be_bytes().to_vec(),
        service: stated(&client.service),
        host: stated(&client.host),
    });
    message.suspect_clients = named.collect();
    message.audited = *audited;
    message.ramp_ends_at = ramp_ends_at.map(timestamp);
    message.actor = caller.actor.as_deref().map(str::to_owned);
    message.origin = caller.origin.as_deref().map(str::to_owned);
    message.mode = mode.map(Into::into);
    message.shadow = shadow.map(Into::into);
    message.profile = profile.as_deref().map(str::to_owned);
    message.policy_change = policy_change.as_deref().map(|change| Box::new(change.into()));
    message.by_registration = *by_registration;
    message.incident = incident.as_deref().map(|incident| Box::new(incident.into()));
    message.shedding = shedding.as_deref().map(|shedding| Box::new(shedding.into()));
    message.layer_change = layer_change.as_deref().map(|change| Box::new(change.into()));
    message.verified = caller.verified;
    message.token = token.as_deref().map(Into::into);
}

/// Reads the details of an event that a node sent. `None` if it has none. Rules and modes that only
/// a newer node knows are left out.
pub fn event_details(message: &v1::Event) -> Option<Box<EventDetails>> {
    let report = ReportDetails {
        sample: message.sample.as_ref().map(sample_of),
        classes: classes_of(message.classes.clone()),
        retry_after_ms: message.retry_after_ms,
        order: Order::default(),
        results: message.results.as_deref().map(call_results),
        ..ReportDetails::default()
    };
    let suspects = message.suspects.iter();
    let details = EventDetails {
        rule: message.rule.as_ref().and_then(deciding_rule).map(Box::new),
        summary: message.summary.as_ref().map(summary_of),
        report: report.boxed(),
        late: message.late,
        reporters: message.reporters,
        suspects: suspects
            .filter_map(|id| Some(u128::from_be_bytes(id.as_slice().try_into().ok()?)))
            .collect(),
        ramp_ends_at: message.ramp_ends_at.as_ref().map(cluster_time),
        caller: Caller {
            actor: message.actor.as_deref().map(Arc::from),
            origin: message.origin.as_deref().map(Arc::from),
            verified: message.verified,
        },
        mode: message.mode.as_ref().and_then(mode_change),
        shadow: message.shadow.as_ref().and_then(shadow_states),
        profile: message.profile.as_deref().map(Name::new),
        token: message.token.as_ref().and_then(token_info).map(Box::new),
        policy_change: message
            .policy_change
            .as_deref()
            .and_then(policy_change)
            .map(Box::new),
        by_registration: message.by_registration,
        audited: message.audited,
        condition: stored_condition(message),
        suspect_clients: message
            .suspect_clients
            .iter()
            .filter_map(suspect_client)
            .collect(),
        incident: message.incident.as_deref().map(super::incident).map(Box::new),
        shedding: message
            .shedding
            .as_deref()
            .and_then(super::shedding)
            .map(Box::new),
        layer_change: message
            .layer_change
            .as_deref()
            .and_then(super::layer_change)
            .map(Box::new),
    };
    (details != EventDetails::default()).then(|| Box::new(details))
}

/// The condition of an event, unless its states and its mode say it already.
fn stored_condition(message: &v1::Event) -> Option<Condition> {
    let condition = super::condition_named(message.condition?)?;
    let has_shedding = matches!(condition, Condition::Down | Condition::Limited);
    let is_update = message.subtype.as_deref() == Some(EventKind::ConditionUpdated.name());
    (is_update || (has_shedding && message.new_state() == v1::State::Closed)).then_some(condition)
}

fn deciding_rule(message: &v1::DecidingRule) -> Option<DecidingRule> {
    let kind = RuleKind::ALL
        .into_iter()
        .find(|kind| i32::from(v1::RuleKind::from(*kind)) == message.kind)?;
    Some(DecidingRule {
        kind,
        class: message.class.as_deref().map(Name::new),
        figure: message.figure,
        threshold: message.threshold,
        calls: message.calls,
    })
}

fn mode_change(message: &v1::ModeChange) -> Option<ModeChange> {
    Some(ModeChange {
        previous: mode_named(message.previous)?,
        mode: mode_named(message.mode)?,
        ends_at: message.ends_at.as_ref().map(cluster_time),
    })
}

fn shadow_states(message: &v1::ShadowStates) -> Option<ShadowStates> {
    Some(ShadowStates {
        previous_state: state_named(message.previous_state)?,
        new_state: state_named(message.new_state)?,
    })
}

impl From<ModeChange> for v1::ModeChange {
    fn from(change: ModeChange) -> Self {
        Self {
            previous: v1::Mode::from(change.previous).into(),
            mode: v1::Mode::from(change.mode).into(),
            ends_at: change.ends_at.map(timestamp),
        }
    }
}

impl From<ShadowStates> for v1::ShadowStates {
    fn from(states: ShadowStates) -> Self {
        Self {
            previous_state: v1::State::from(states.previous_state).into(),
            new_state: v1::State::from(states.new_state).into(),
        }
    }
}

impl From<&DecidingRule> for v1::DecidingRule {
    fn from(rule: &DecidingRule) -> Self {
        Self {
            kind: v1::RuleKind::from(rule.kind).into(),
            class: rule.class.as_deref().map(str::to_owned),
            figure: rule.figure,
            threshold: rule.threshold,
            calls: rule.calls,
        }
    }
}

impl From<RuleKind> for v1::RuleKind {
    fn from(kind: RuleKind) -> Self {
        match kind {
            RuleKind::ClassAttempts => Self::ClassMaxAttempts,
            RuleKind::MaxAttempts => Self::MaxAttempts,
            RuleKind::RetryAfter => Self::RetryAfter,
            RuleKind::FailureCount => Self::FailureCount,
            RuleKind::FailureRate => Self::FailureRate,
            RuleKind::SlowCallRate => Self::SlowCallRate,
            // Rules that this protocol does not have yet.
            _ => Self::Unspecified,
        }
    }
}

same_variants! { Cause => v1::Cause { Request, Threshold, Expiry, Probe, Manual, Cleanup } }

#[cfg(test)]
mod tests {
    use super::*;

    fn type_name(message: &v1::Event) -> String {
        let name = message.r#type().as_str_name();
        name.trim_start_matches("EVENT_TYPE_").to_lowercase()
    }

    #[test]
    fn every_kind_has_the_type_of_its_name() {
        for (position, kind) in EventKind::ALL.into_iter().enumerate() {
            let message = v1::Event::from(&Event {
                kind,
                ..Event::default()
            });
            assert_eq!(type_name(&message), kind.name());
            // The protocol of 0.14.0 has 26 types.
            assert_eq!(message.subtype.as_deref(), (position >= 26).then(|| kind.name()));
            assert_eq!(event_kind(&message), Some(kind));
        }
    }

    #[test]
    fn an_event_from_below_level_15_has_the_type_that_older_nodes_send() {
        for kind in EventKind::ALL.into_iter().filter(|kind| kind.is_added()) {
            let message = v1::Event::from(&Event {
                kind,
                legacy_kind: Some(EventKind::Configured),
                ..Event::default()
            });
            let expected = match has_subtype(kind) {
                true => ("configured", Some(kind.name())),
                false => (kind.name(), None),
            };
            assert_eq!((&*type_name(&message), message.subtype.as_deref()), expected);
            assert_eq!(event_kind(&message), Some(kind));
        }
    }
}
