//! Converts events, and reads what they say beyond the fields of the first release.

use std::sync::Arc;

use brama_core::Name;
use brama_core::circuit::StateName;
use brama_core::command::{Caller, ClientName};
use brama_core::event::{
    Cause, DecidingRule, Event, EventDetails, EventKind, EventSubkind, ModeChange, RuleKind, ShadowStates,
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

/// The lowest `vocabulary` that contains the type and the cause of this event.
pub fn vocabulary_of(event: &Event) -> u32 {
    let typed = event.subkind.filter(|subkind| type_of(*subkind).is_some());
    typed.map_or(0, |subkind| subkind.level().number())
}

/// Converts an event for clients that do not know its type. They get a type of the first release.
pub fn event_of_first_types(event: &Event) -> v1::Event {
    v1::Event {
        r#type: v1::EventType::from(event.kind).into(),
        ..event.into()
    }
}

/// The types of the first of [`EventSubkind::ALL`]. [`v1::EventType`] is released and can get no
/// further variant, so the others are sent as a `subtype`.
const SUBKIND_TYPES: [v1::EventType; 14] = [
    v1::EventType::ClusterUpgraded,
    v1::EventType::ExpiryChanged,
    v1::EventType::ReporterSuspect,
    v1::EventType::CallsReported,
    v1::EventType::ModeChanged,
    v1::EventType::ProfileChanged,
    v1::EventType::ShadowOpened,
    v1::EventType::ShadowHalfOpened,
    v1::EventType::ShadowClosed,
    v1::EventType::ShadowReset,
    v1::EventType::ShadowReporterSuspect,
    v1::EventType::TokenCreated,
    v1::EventType::TokenRevoked,
    v1::EventType::ClusterChanged,
];

fn type_of(subkind: EventSubkind) -> Option<v1::EventType> {
    SUBKIND_TYPES.get(subkind as usize).copied()
}

fn event_type(event: &Event) -> v1::EventType {
    event.subkind.and_then(type_of).unwrap_or(event.kind.into())
}

/// The kind and subkind of an event that a node sent. `None`: its type is missing or unknown.
pub fn event_kind(message: &v1::Event) -> Option<(EventKind, Option<EventSubkind>)> {
    let sent = message.r#type();
    let is_sent = |subkind: &EventSubkind| match type_of(*subkind) {
        Some(own) => own == sent,
        None => message.subtype.as_deref() == Some(subkind.name()),
    };
    if let Some(subkind) = EventSubkind::ALL.into_iter().find(is_sent) {
        return Some((subkind.kind(state_named(message.new_state)), Some(subkind)));
    }
    let mut kinds = EventKind::ALL.into_iter();
    Some((kinds.find(|kind| sent == (*kind).into())?, None))
}

impl From<&Event> for v1::Event {
    fn from(event: &Event) -> Self {
        let state = |state: Option<StateName>| state.map_or(v1::State::Unspecified, Into::into).into();
        let mut message = Self {
            revision: event.revision,
            time: Some(timestamp(event.time)),
            name: event.name.as_ref().map(Into::into),
            r#type: event_type(event).into(),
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
            subtype: (event.subkind.filter(|subkind| type_of(*subkind).is_none()))
                .map(|subkind| subkind.name().to_owned()),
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
    let is_update = message.subtype.as_deref() == Some(EventSubkind::ConditionUpdated.name());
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

impl From<EventKind> for v1::EventType {
    fn from(kind: EventKind) -> Self {
        match kind {
            EventKind::Registration => Self::Registration,
            EventKind::ConnectionUnregistered => Self::ConnectionUnregistered,
            EventKind::ConnectionRemoved => Self::ConnectionRemoved,
            EventKind::Configured => Self::Configured,
            EventKind::Success => Self::Success,
            EventKind::Failure => Self::Failure,
            EventKind::CircuitOpened => Self::CircuitOpened,
            EventKind::CircuitHalfOpened => Self::CircuitHalfOpened,
            EventKind::CircuitClosed => Self::CircuitClosed,
            EventKind::CircuitReset => Self::CircuitReset,
            EventKind::ProbeGranted => Self::ProbeGranted,
            EventKind::ProbeExpired => Self::ProbeExpired,
        }
    }
}

impl From<Cause> for v1::Cause {
    fn from(cause: Cause) -> Self {
        match cause {
            Cause::Request => Self::Request,
            Cause::Threshold => Self::Threshold,
            Cause::Expiry => Self::Expiry,
            Cause::Probe => Self::Probe,
            Cause::Manual => Self::Manual,
            Cause::Cleanup => Self::Cleanup,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_has_the_type_of_its_name_and_is_in_the_vocabulary() {
        let kinds = EventKind::ALL.map(|kind| (kind, None));
        let subkinds = EventSubkind::ALL.map(|subkind| (subkind.kind(None), Some(subkind)));
        for (kind, subkind) in kinds.into_iter().chain(subkinds) {
            let event = Event {
                kind,
                subkind,
                ..Event::default()
            };
            let (message, name) = (v1::Event::from(&event), event.type_name().to_uppercase());
            match &message.subtype {
                Some(subtype) => assert_eq!(
                    (subtype.to_uppercase(), message.r#type()),
                    (name.clone(), kind.into())
                ),
                None => assert_eq!(message.r#type().as_str_name(), format!("EVENT_TYPE_{name}")),
            }
            assert_eq!(event_kind(&message), Some((kind, subkind)));
            assert!(vocabulary_of(&event) <= crate::VOCABULARY, "{name}");
        }
    }
}
