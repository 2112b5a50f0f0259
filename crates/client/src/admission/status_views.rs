//! Makes views from messages of the cluster that have none.
//!
//! The client decides only by *views*: messages that say whether to admit a circuit's calls, and
//! when to report them. But older nodes send no views, and the response to a request such as
//! `Register` has none either. They send these instead:
//!
//! - A *status* is the full description of a circuit. A *snapshot* has the statuses of many
//!   circuits.
//! - An *event* is one change, such as an opening.
//! - A *reply* is the answer to one entry of a report, an *item*. It has the circuit's new state.
//!
//! The client keeps the last status of each circuit, and applies events and replies to it.
//! [`brama_proto::view`] then makes a view from that status, with the code that a node uses for a
//! small fleet. For example, the event `CircuitOpened` with an expiry in 60 s gives a view that
//! rejects all calls for 60 s.
//!
//! Terms:
//!
//! - The *gate* is the object that holds all that one process knows about one circuit. It admits or
//!   rejects that circuit's calls.
//! - A *generation* is a number that rises with each change of the circuit's state. A call belongs
//!   to the generation that has admitted it. Only calls of the current generation can change the
//!   state.
//! - The *cluster time* is the cluster's own clock, which can differ from that of this process.
//! - A *revision* is a position in the cluster's log of events. The view with the higher one is
//!   newer.
//! - A *mode* is an operator's order that overrules the policy, such as `forced_open`.
//! - A *ramp* admits a rising share of the calls after the circuit has closed.
//!
//! During a mode, calls obey the mode. The policy still counts their outcomes, and changes the
//! *underlying* state. Calls obey that state again after the mode. A *shadow* event describes a
//! change of the underlying state.

use std::sync::Arc;

use brama_core::ClusterTime;
use brama_core::circuit::StateName;
use brama_core::command::Caller;
use brama_core::command::query::CircuitStatus;
use brama_core::command::reply::ItemReply;
use brama_core::event::{Event, EventKind, EventSubkind};
use brama_core::policy::relevance;
use brama_core::status::mode::{Mode, ModeStatus, UnderlyingState};
use brama_proto::{convert, v1, view};

use super::gate::{Gate, Phase};
use super::view::{View, underlying_reason};
use crate::base::wire::from_proto;

impl Gate {
    /// Returns the view after an event, or `None` if the event changes nothing. `time` is the
    /// cluster time now.
    pub(crate) fn view_after_event(&self, event: &Event, time: ClusterTime) -> Option<View> {
        let cached = &self.view;
        // The reply to a later report may have brought a newer generation already, and the event is
        // then out of date. An event that changes the mode still applies, because replies say
        // nothing about modes.
        let is_known =
            event.generation < cached.generation && event.subkind != Some(EventSubkind::ModeChanged);
        // `ProbeGranted` says that some client may test the dependency. A new view would end this
        // client's pause between its own requests for that permission, so none is made.
        if event.revision <= cached.revision || is_known || event.kind == EventKind::ProbeGranted {
            return None;
        }
        let is_unregistered = event.kind == EventKind::ConnectionUnregistered;
        let is_gone = is_unregistered || event.kind == EventKind::ConnectionRemoved;
        let Some(state) = event.new_state.filter(|_| !is_gone) else {
            return Some(missing(event.revision, is_unregistered));
        };
        let mut status = self.last_status()?;
        apply_event(&mut status, event, state);
        let mut view = view_of(status, time);
        if event.subkind == Some(EventSubkind::ReporterSuspect) {
            // The event *suspends* some clients: they alone must stop calling, because only their
            // calls fail. The view names these clients.
            view.message.suspension = view::suspension(event, &view.message, time);
        }
        Some(view)
    }

    /// Returns the view after the reply to a report, or `None` if the reply says nothing new.
    /// `reason` is the text of the last failure in the reported item. If the circuit has opened,
    /// that text becomes the reason of its rejections.
    pub(crate) fn view_after_reply(
        &self,
        reply: &ItemReply,
        reason: Option<&Arc<str>>,
        time: ClusterTime,
    ) -> Option<View> {
        let ItemReply::Counted {
            state,
            generation,
            failure_count,
            ..
        } = *reply
        else {
            return None;
        };
        let cached = &self.view;
        // The reply can show that the circuit has consecutive failures, perhaps of other clients.
        // The next success must then be reported at once, so the client needs a new view. A view
        // from a node asks for that report by itself. Only such views have a `tag`, which is a
        // fingerprint of their content.
        let begins_run = cached.tag.is_empty()
            && self.phase == Phase::Closed
            && self.generation == generation
            && !self.success_matters
            && relevance::success_matters(failure_count);
        if generation <= cached.generation && !begins_run {
            return None;
        }
        let mut status = self.last_status()?;
        (status.generation, status.failure_count) = (generation, failure_count);
        // During a mode, a new generation with the same state means that only the underlying state
        // has changed.
        if generation > cached.generation && !(cached.has_mode && cached.state == Some(state)) {
            enter(&mut status, state, reason, time);
        }
        Some(view_of(status, time))
    }

    /// The cached status, with the revision of the cached view. If the client has no status yet,
    /// this is the status of a closed circuit with the default policy.
    fn last_status(&self) -> Option<CircuitStatus> {
        let status = match &self.view.status {
            Some(status) => CircuitStatus::clone(&status.circuit),
            None => from_proto::circuit(v1::Circuit {
                name: Some((&self.name).into()),
                state: v1::State::Closed.into(),
                policy: Some((&*self.defaults.clone().unwrap_or_default()).into()),
                registered_at: Some(convert::timestamp(ClusterTime::ZERO)),
                changed_at: Some(convert::timestamp(ClusterTime::ZERO)),
                ..Default::default()
            })
            .ok()?,
        };
        Some(CircuitStatus {
            revision: self.view.revision,
            ..status
        })
    }
}

/// The view of a status. `time`: the cluster time now.
pub(crate) fn view_of(status: CircuitStatus, time: ClusterTime) -> View {
    let reason = match &status.mode {
        _ if status.state == StateName::Closed => None,
        Some(mode) => mode.reason.as_deref(),
        None => status.last_reason.as_deref(),
    };
    let message = v1::CircuitView {
        revision: status.revision,
        reason: reason.map(str::to_owned),
        ..view::of_status(&status, time, None)
    };
    View::new(message, Some(status), time)
}

/// Changes a view so that it asks for no holds. In a *hold*, new calls wait for the cluster's
/// answer after this client's own failures were enough to open the circuit.
pub(crate) fn remove_holds(view: &mut v1::CircuitView) {
    view.hold_after = 0;
    view.classes.values_mut().for_each(|class| class.hold_after = 0);
}

/// The view of a circuit that the cluster does not have at `revision`. `unregistered` says that
/// somebody has deleted the circuit on purpose.
pub(crate) fn missing(revision: u64, unregistered: bool) -> View {
    let message = v1::CircuitView {
        admit: v1::Admit::Missing.into(),
        revision,
        unregistered,
        ..Default::default()
    };
    View::new(message, None, ClusterTime::ZERO)
}

/// Changes `status` to the new state in a reply. A reply does not say when an opening or a ramp
/// ends, so these times are estimated from the policy.
fn enter(status: &mut CircuitStatus, state: StateName, reason: Option<&Arc<str>>, now: ClusterTime) {
    (status.state, status.mode, status.changed_at, status.expires_at) = (state, None, now, None);
    if state == StateName::Open {
        status.openings_in_a_row += 1;
        status.last_reason = reason.cloned();
        let lasts_ms = status.policy.opening_ms(status.openings_in_a_row);
        status.expires_at = lasts_ms.map(|ms| now.plus_ms(ms));
    }
    let ramp_ms = status.policy.ramp_duration_ms;
    status.ramp_ends_at = (state == StateName::Closed && ramp_ms > 0).then(|| now.plus_ms(ramp_ms));
}

/// Changes `status` as the event says. `state` is the state that calls obey after the event.
fn apply_event(status: &mut CircuitStatus, event: &Event, state: StateName) {
    use {EventKind as K, EventSubkind as S};
    // The underlying state. Without a mode, it is the state that calls obey.
    let mut own = match &status.mode {
        Some(mode) => mode.underlying.clone(),
        None => UnderlyingState {
            state: status.state,
            opened_at: status.opened_at,
            expires_at: status.expires_at,
            changed_at: status.changed_at,
        },
    };
    let details = event.details.as_deref();
    let ramp_ends_at = details.and_then(|details| details.ramp_ends_at);
    let is_mode_change = event.subkind == Some(S::ModeChanged);
    // The new underlying state, if the event changes it. During a mode, only shadow events do.
    let transition = match (event.subkind, event.kind) {
        _ if is_mode_change => None,
        (Some(S::ShadowOpened), _) => Some(StateName::Open),
        (Some(S::ShadowHalfOpened), _) => Some(StateName::HalfOpen),
        (Some(S::ShadowClosed | S::ShadowReset), _) => Some(StateName::Closed),
        _ if status.mode.is_some() => None,
        (_, K::CircuitOpened | K::CircuitHalfOpened | K::CircuitClosed | K::CircuitReset) => Some(state),
        _ => None,
    };
    if let Some(state) = transition {
        (own.state, own.changed_at, own.expires_at) = (state, event.time, None);
        if state == StateName::Open {
            (own.opened_at, own.expires_at) = (Some(event.time), event.expires_at);
            status.last_reason = event.reason.clone();
        }
    } else if event.subkind == Some(S::ExpiryChanged) && status.mode.is_none() {
        own.expires_at = event.expires_at;
    }
    if is_mode_change {
        // Keep the reason of the policy's opening, and not that of the operator's old mode. Then
        // set the new mode. `Mode::Normal` means that there is none.
        status.last_reason = underlying_reason(status).filter(|_| own.state != StateName::Closed);
        let change = details.and_then(|details| details.mode);
        status.mode = change.filter(|change| change.mode != Mode::Normal).map(|change| {
            Box::new(ModeStatus {
                mode: change.mode,
                set_at: event.time,
                ends_at: change.ends_at,
                reason: event.reason.clone(),
                caller: Caller::default(),
                underlying: own.clone(),
                replaced: Vec::new(),
            })
        });
        if status.mode.is_none() {
            // The mode has ended. Prefer the reason of the policy's opening, because the event's
            // reason may be only the operator's comment on ending the mode.
            status.last_reason = status.last_reason.take().or_else(|| event.reason.clone());
            (own.opened_at, own.expires_at) = (own.opened_at.or(Some(event.time)), event.expires_at);
        }
    }
    // The status shows the times of what calls obey: the mode, or else the underlying state.
    (status.opened_at, status.expires_at) = match &status.mode {
        _ if state == StateName::Closed => (None, None),
        Some(mode) => (Some(mode.set_at), mode.ends_at),
        None => (own.opened_at, own.expires_at),
    };
    if status.mode.is_some() || state != StateName::Closed {
        status.ramp_ends_at = None;
    } else if is_mode_change || transition.is_some() || ramp_ends_at.is_some() {
        status.ramp_ends_at = ramp_ends_at;
    }
    (status.state, status.changed_at, status.revision) = (state, own.changed_at, event.revision);
    (status.failure_count, status.openings_in_a_row) = (event.failure_count, event.openings_in_a_row);
    status.generation = status.generation.max(event.generation);
    if let Some(mode) = &mut status.mode {
        mode.underlying = own;
    }
}

/// Whether the event may have changed something that it does not state, so that the client must
/// read the status again. That can be the policy. It can also be the earlier modes that apply again
/// when a mode with an end expires.
pub(crate) fn changes_policy(event: &Event) -> bool {
    use EventSubkind as S;
    // These events have the same kind as a change of the policy, but leave the policy as it is.
    let is_about_calls = matches!(
        event.subkind,
        Some(
            S::ReporterSuspect
                | S::ShadowOpened
                | S::ShadowHalfOpened
                | S::ShadowClosed
                | S::ShadowReset
                | S::ShadowReporterSuspect
                | S::SheddingStarted
                | S::SheddingChanged
                | S::SheddingEnded
                | S::ConditionUpdated
                | S::SuspensionStarted
                | S::SuspensionEnded
                | S::WrongRequestsStarted
                | S::WrongRequestsEnded
                | S::SettingsForgotten
                | S::SettingsChanged
        )
    );
    let mode = event.details.as_ref().and_then(|details| details.mode);
    // A mode with an end has replaced another mode, which can therefore return.
    let may_return = mode.is_some_and(|change| change.previous != Mode::Normal && change.ends_at.is_some());
    may_return || (matches!(event.kind, EventKind::Configured | EventKind::Registration) && !is_about_calls)
}

#[cfg(test)]
mod tests;
