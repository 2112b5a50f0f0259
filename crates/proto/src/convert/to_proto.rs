//! Converts circuits and results to messages.

use std::collections::BTreeMap;

use brama_core::circuit::StateName;
use brama_core::command::query::{Availability, CircuitStatus, Totals, WindowFigures};
use brama_core::command::reply::{Admission, ItemReply};
use brama_core::limits::Limits;
use brama_core::{CircuitName, Metadata};

use super::report::classes_message;
use super::timestamp;
use crate::v1;

impl From<&CircuitName> for v1::CircuitName {
    fn from(name: &CircuitName) -> Self {
        Self {
            scope: name.scope.as_deref().map(str::to_owned),
            identifier: name.identifier.to_string(),
        }
    }
}

same_variants! { StateName => v1::State { Closed, Open, HalfOpen } }
same_fields! { Limits => v1::Limits { max_circuits, max_sessions, max_events, max_event_bytes } }
same_fields! { Totals => v1::Totals { successes, failures, ignored, rejected } }
same_fields! { WindowFigures, v1::WindowFigures { calls, failures, slow, reported_failures } }

/// Converts metadata to the map of a message.
pub fn metadata_message(metadata: &Metadata) -> BTreeMap<String, String> {
    metadata
        .iter()
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect()
}

/// Converts the calls in the window of a circuit.
pub fn window_figures(message: &v1::WindowFigures) -> WindowFigures {
    message.into()
}

impl From<&CircuitStatus> for v1::Circuit {
    fn from(status: &CircuitStatus) -> Self {
        let mut message = Self {
            name: Some((&status.name).into()),
            state: v1::State::from(status.state).into(),
            generation: status.generation,
            failure_count: status.failure_count,
            policy: Some((&status.policy).into()),
            opened_at: status.opened_at.map(timestamp),
            expires_at: status.expires_at.map(timestamp),
            openings_in_a_row: status.openings_in_a_row,
            last_success_at: status.last_success_at.map(timestamp),
            last_failure_at: status.last_failure_at.map(timestamp),
            last_reason: status.last_reason.as_deref().map(str::to_owned),
            totals: Some(status.totals.into()),
            registered_at: Some(timestamp(status.registered_at)),
            changed_at: Some(timestamp(status.changed_at)),
            metadata: metadata_message(&status.metadata),
            revision: status.revision,
            probes_in_flight: status.probes_in_flight,
            probe_successes: status.probe_successes,
            probe_failures: status.probe_failures,
            half_open_until: status.half_open_until.map(timestamp),
            ramp_ends_at: status.ramp_ends_at.map(timestamp),
            window: status.window.map(Into::into),
            reporters: status.reporters,
            last_meaning: status
                .last_finding
                .as_ref()
                .map(|last| last.meaning.name().to_owned()),
            last_code: status
                .last_finding
                .as_ref()
                .and_then(|last| last.code.as_deref())
                .map(str::to_owned),
            last_classes: classes_message(&status.last_classes),
            slow_calls: status.slow_calls,
            slow_failures: status.slow_failures,
            wrong_requests: status.wrong_requests,
            failing_services: (!status.failing_services.is_empty()).then(|| v1::FailingServices {
                names: status.failing_services.iter().map(ToString::to_string).collect(),
            }),
            unanswered: status.unanswered.map(|unanswered| v1::NoAnswers {
                since: Some(timestamp(unanswered.since)),
                running: unanswered.calls.running,
                cancelled: unanswered.calls.cancelled,
            }),
            client_errors: super::report::client_errors_message(&status.client_errors),
            incident: status
                .incident
                .as_deref()
                .map(|incident| Box::new(incident.into())),
            limit: status.limit.map(Into::into),
            division: None,
            shedding: status.shedding.map(|shedding| Box::new((&shedding).into())),
            mode: status.mode.as_deref().map(Into::into),
            condition: v1::Condition::Unspecified.into(),
            admitted_share: None,
            replicated_condition: v1::Condition::Unspecified.into(),
            condition_incomplete: false,
        };
        let condition = status.condition.unwrap_or_else(|| super::condition_of(&message));
        message.set_condition(condition.into());
        message.set_replicated_condition(condition.replicated().into());
        message
    }
}

impl From<&ItemReply> for v1::ReportItemResponse {
    fn from(reply: &ItemReply) -> Self {
        match *reply {
            ItemReply::NotFound => Self {
                result: v1::ItemResult::NotFound.into(),
                ..Self::default()
            },
            ItemReply::Counted {
                late,
                state,
                generation,
                failure_count,
            } => Self {
                result: if late {
                    v1::ItemResult::Late
                } else {
                    v1::ItemResult::Applied
                }
                .into(),
                state: v1::State::from(state).into(),
                generation,
                failure_count,
            },
        }
    }
}

impl From<Availability> for v1::AvailableResponse {
    fn from(availability: Availability) -> Self {
        Self {
            header: None,
            available: availability.available,
            state: v1::State::from(availability.state).into(),
            generation: availability.generation,
            retry_after_ms: availability.retry_after_ms,
            reason: availability.reason.as_deref().map(str::to_owned),
            opened_at: availability.opened_at.map(timestamp),
            condition: v1::Condition::Unspecified.into(),
        }
    }
}

impl From<Admission> for v1::AcquireResponse {
    fn from(admission: Admission) -> Self {
        let (permit_id, permit_expires_at) = match admission.permit {
            Some((permit, until)) => (permit.0.to_be_bytes().to_vec(), Some(timestamp(until))),
            None => (Vec::new(), None),
        };
        Self {
            header: None,
            admitted: admission.admitted,
            state: v1::State::from(admission.state).into(),
            generation: admission.generation,
            permit_id,
            permit_expires_at,
            retry_after_ms: admission.retry_after_ms,
            reason: admission.reason.as_deref().map(str::to_owned),
            opened_at: admission.opened_at.map(timestamp),
        }
    }
}
