//! Conversions from messages of a node to core types. They check what the node sent.

use std::collections::BTreeMap;
use std::sync::Arc;

use brama_core::circuit::StateName;
use brama_core::command::PermitId;
use brama_core::command::query::{Availability, CircuitStatus, Totals};
use brama_core::command::reply::{Admission, ItemReply};
use brama_core::event::{Cause, Event, EventKind};
use brama_core::layers::profile::{Profile, ProfileStatus};
use brama_core::policy::{EffectivePolicy, Policy};
use brama_core::report::meaning::{Finding, Meaning};
use brama_core::report::{NoAnswers, Unanswered};
use brama_core::{CircuitName, ClusterTime, Metadata, Name, Refusal};
use brama_proto::{convert, v1};
use prost_types::Timestamp;

use crate::types::error::Error;

pub(crate) fn required(circuit: Option<v1::Circuit>) -> Result<CircuitStatus, Error> {
    self::circuit(circuit.ok_or_else(|| Error::protocol("circuit is missing"))?)
}

pub(crate) fn circuit(circuit: v1::Circuit) -> Result<CircuitStatus, Error> {
    Ok(CircuitStatus {
        condition: Some(convert::condition_of(&circuit)),
        name: name(circuit.name)?,
        state: state(circuit.state)?,
        generation: circuit.generation,
        failure_count: circuit.failure_count,
        policy: effective(circuit.policy)?,
        opened_at: optional_time(circuit.opened_at),
        expires_at: optional_time(circuit.expires_at),
        openings_in_a_row: circuit.openings_in_a_row,
        last_success_at: optional_time(circuit.last_success_at),
        last_failure_at: optional_time(circuit.last_failure_at),
        last_reason: circuit.last_reason.map(Arc::from),
        totals: totals(circuit.totals.unwrap_or_default()),
        registered_at: time(circuit.registered_at)?,
        changed_at: time(circuit.changed_at)?,
        metadata: metadata(circuit.metadata).into(),
        revision: circuit.revision,
        probes_in_flight: circuit.probes_in_flight,
        probe_successes: circuit.probe_successes,
        probe_failures: circuit.probe_failures,
        half_open_until: optional_time(circuit.half_open_until),
        ramp_ends_at: optional_time(circuit.ramp_ends_at),
        window: circuit.window.as_ref().map(convert::window_figures),
        reporters: circuit.reporters,
        last_finding: (Meaning::ALL.into_iter())
            .find(|meaning| circuit.last_meaning.as_deref() == Some(meaning.name()))
            .map(|meaning| Finding {
                meaning,
                code: circuit.last_code.map(Into::into),
            }),
        last_classes: convert::classes_of(circuit.last_classes),
        slow_calls: circuit.slow_calls,
        slow_failures: circuit.slow_failures,
        wrong_requests: circuit.wrong_requests,
        unanswered: circuit.unanswered.map(|unanswered| NoAnswers {
            since: convert::cluster_time(&unanswered.since.unwrap_or_default()),
            calls: Unanswered {
                running: unanswered.running,
                cancelled: unanswered.cancelled,
            },
        }),
        failing_services: (circuit.failing_services.into_iter())
            .flat_map(|services| services.names)
            .map(Into::into)
            .collect(),
        client_errors: convert::client_errors(&circuit.client_errors),
        incident: circuit.incident.as_deref().map(convert::incident).map(Box::new),
        mode: circuit.mode.as_ref().and_then(convert::mode_status).map(Box::new),
        limit: circuit.limit.map(Into::into),
        shedding: circuit.shedding.as_deref().and_then(convert::shedding),
    })
}

pub(crate) fn circuits(circuits: Vec<v1::Circuit>) -> Result<Vec<CircuitStatus>, Error> {
    circuits.into_iter().map(circuit).collect()
}

pub(crate) fn profile(message: v1::Profile) -> Result<ProfileStatus, Error> {
    let bindings = message.bindings.into_iter().map(convert::selector);
    let bindings: Result<_, Refusal> = bindings.collect();
    Ok(ProfileStatus {
        name: message.name.into(),
        profile: Profile {
            base: message.base.map(Name::from),
            policy: policy(message.policy)?,
            bindings: bindings.map_err(|refusal| invalid(&refusal))?,
            priority: message.priority,
        },
        revision: message.revision,
        changed_at: time(message.changed_at)?,
    })
}

fn totals(totals: v1::Totals) -> Totals {
    Totals {
        successes: totals.successes,
        failures: totals.failures,
        ignored: totals.ignored,
        rejected: totals.rejected,
    }
}

pub(crate) fn effective(policy: Option<v1::EffectivePolicy>) -> Result<EffectivePolicy, Error> {
    let policy = policy.ok_or_else(|| missing("policy"))?;
    convert::effective_policy(policy).map_err(|refusal| invalid(&refusal))
}

pub(crate) fn policy(policy: Option<v1::Policy>) -> Result<Policy, Error> {
    convert::policy(policy).map_err(|refusal| invalid(&refusal))
}

pub(crate) fn admission(response: v1::AcquireResponse) -> Result<Admission, Error> {
    let permit = match response.permit_id.as_slice() {
        [] => None,
        _ => Some((permit(&response.permit_id)?, time(response.permit_expires_at)?)),
    };
    Ok(Admission {
        admitted: response.admitted,
        state: state(response.state)?,
        generation: response.generation,
        permit,
        retry_after_ms: response.retry_after_ms,
        reason: response.reason.map(Arc::from),
        opened_at: optional_time(response.opened_at),
    })
}

pub(crate) fn availability(response: v1::AvailableResponse) -> Result<Availability, Error> {
    Ok(Availability {
        available: response.available,
        state: state(response.state)?,
        generation: response.generation,
        retry_after_ms: response.retry_after_ms,
        reason: response.reason.map(Arc::from),
        opened_at: optional_time(response.opened_at),
    })
}

pub(crate) fn item_reply(item: v1::ReportItemResponse) -> Result<ItemReply, Error> {
    let late = match item.result() {
        v1::ItemResult::NotFound => return Ok(ItemReply::NotFound),
        v1::ItemResult::Applied => false,
        v1::ItemResult::Late => true,
        v1::ItemResult::Unspecified => {
            return Err(Error::protocol(format!("unknown item result {}", item.result)));
        }
    };
    Ok(ItemReply::Counted {
        late,
        state: state(item.state)?,
        generation: item.generation,
        failure_count: item.failure_count,
    })
}

/// Whether this version knows the event. A newer node can have more types and states.
pub(crate) fn knows(event: &v1::Event) -> bool {
    let states = [event.previous_state, event.new_state];
    v1::EventType::try_from(event.r#type).is_ok()
        && states.iter().all(|state| v1::State::try_from(*state).is_ok())
}

/// An unknown type becomes `configured` and an unknown cause becomes `request`, because a newer
/// node can have more of both.
pub(crate) fn event(event: v1::Event) -> Result<Event, Error> {
    let details = convert::event_details(&event);
    let kind = kind(&event)?;
    let cause = cause(event.cause)?;
    let permit = match event.permit_id.as_slice() {
        [] => None,
        bytes => Some(permit(bytes)?),
    };
    Ok(Event {
        revision: event.revision,
        time: time(event.time)?,
        name: event.name.map(|given| name(Some(given))).transpose()?,
        kind,
        previous_state: convert::state_named(event.previous_state),
        new_state: convert::state_named(event.new_state),
        failure_count: event.failure_count,
        cause,
        reason: event.reason.map(Arc::from),
        metadata: metadata(event.metadata).into(),
        generation: event.generation,
        count: event.count,
        expires_at: optional_time(event.expires_at),
        permit,
        openings_in_a_row: event.openings_in_a_row,
        details,
        legacy_kind: None,
        subkind: kind.is_added().then_some(kind),
    })
}

fn name(name: Option<v1::CircuitName>) -> Result<CircuitName, Error> {
    convert::circuit_name(name.as_ref()).map_err(|refusal| invalid(&refusal))
}

fn state(number: i32) -> Result<StateName, Error> {
    v1::State::try_from(number).map_err(|_| Error::protocol(format!("unknown state {number}")))?;
    convert::state_named(number).ok_or_else(|| missing("state"))
}

fn kind(event: &v1::Event) -> Result<EventKind, Error> {
    if event.r#type == i32::from(v1::EventType::Unspecified) {
        return Err(missing("event type"));
    }
    Ok(convert::event_kind(event).unwrap_or(EventKind::Configured))
}

fn cause(number: i32) -> Result<Cause, Error> {
    let sent = v1::Cause::try_from(number).unwrap_or(v1::Cause::Request);
    let found = Cause::ALL.into_iter().find(|cause| sent == (*cause).into());
    found.ok_or_else(|| missing("cause"))
}

fn permit(bytes: &[u8]) -> Result<PermitId, Error> {
    let bytes = <[u8; 16]>::try_from(bytes).map_err(|_| Error::protocol("a permit id must have 16 bytes"))?;
    Ok(PermitId(u128::from_be_bytes(bytes)))
}

fn metadata(metadata: BTreeMap<String, String>) -> Metadata {
    metadata.into_iter().collect()
}

pub(crate) fn time(time: Option<Timestamp>) -> Result<ClusterTime, Error> {
    optional_time(time).ok_or_else(|| missing("time"))
}

fn optional_time(time: Option<Timestamp>) -> Option<ClusterTime> {
    time.as_ref().map(convert::cluster_time)
}

fn invalid(refusal: &Refusal) -> Error {
    Error::protocol(refusal.to_string())
}

fn missing(what: &str) -> Error {
    Error::protocol(format!("{what} is missing"))
}
