//! Makes views from messages of the cluster that have none.
//!
//! The client decides only by *views*: messages that say whether to admit a circuit's calls, and
//! when to report them. But older nodes send no views, and the response to a request such as
//! `Register` has none either. They send these instead:
//!
//! - A *status* is the full description of a circuit. A *snapshot* has the statuses of many.
//! - An *event* is one change, such as an opening.
//! - A *reply* is the answer to one entry of a report, an *item*. It has the circuit's new state.
//!
//! Events and replies change the cached status. [`brama_proto::view`] then makes its view, as on a
//! node with a small fleet. For example, the event `CircuitOpened` with an expiry in 60 s gives a
//! view that rejects all calls for 60 s.
//!
//! Terms:
//!
//! - A *generation* is a number that rises with each change of the circuit's state. A call belongs
//!   to the generation that has admitted it, and only calls of the current one can change the
//!   state.
//! - A *revision* is a position in the cluster's log of events. The view with the higher one is
//!   newer.
//! - A *mode* is an operator's order that overrules the policy, such as `forced_open`.
//! - A *ramp* admits a rising share of the calls after the circuit has closed.
//!
//! During a mode, the policy still changes the *underlying* state, which calls obey again after the
//! mode. *Shadow* events describe those changes.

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
    /// The view after an event. `None`: the event changes nothing. `time`: the cluster time now.
    pub(crate) fn view_after_event(&self, event: &Event, time: ClusterTime) -> Option<View> {
        let cached = &self.view;
        // The reply to a later report may have brought a newer generation already. A change of the
        // mode still applies, because replies have no mode.
        let is_known =
            event.generation < cached.generation && event.subkind != Some(EventSubkind::ModeChanged);
        // A permit of another caller is no reason to ask for one earlier.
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
            view.message.suspension = view::suspension(event, &view.message, time);
        }
        Some(view)
    }

    /// The view with the state in the reply to a report, if no view has it yet. `reason`: that of
    /// the item.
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
        // The next success must then be reported at once. A view from a node, which has a tag, says
        // that by itself.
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
        // With a mode, calls can obey the same state although the one underneath has changed.
        if generation > cached.generation && !(cached.has_mode && cached.state == Some(state)) {
            enter(&mut status, state, reason, time);
        }
        Some(view_of(status, time))
    }

    /// The cached status, at the revision of its view. Until a snapshot has a new circuit, it has
    /// the default policy.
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

/// Changes a view so that this client's own failures make no call wait. See [`super::hold`].
pub(crate) fn remove_holds(view: &mut v1::CircuitView) {
    view.hold_after = 0;
    view.classes.values_mut().for_each(|class| class.hold_after = 0);
}

/// The view of a circuit that a snapshot at `revision` does not have.
pub(crate) fn missing(revision: u64, unregistered: bool) -> View {
    let message = v1::CircuitView {
        admit: v1::Admit::Missing.into(),
        revision,
        unregistered,
        ..Default::default()
    };
    View::new(message, None, ClusterTime::ZERO)
}

/// Changes `status` to a new state of which a reply has told. The open period and the ramp are
/// estimated from the policy.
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

/// Changes `status` as the event says. `state`: the one that calls obey after the event.
fn apply_event(status: &mut CircuitStatus, event: &Event, state: StateName) {
    use {EventKind as K, EventSubkind as S};
    // The state that the circuit has by its policy. Calls obey it again when a mode ends.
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
            // The event may have the reason of the command that ended the mode.
            status.last_reason = status.last_reason.take().or_else(|| event.reason.clone());
            (own.opened_at, own.expires_at) = (own.opened_at.or(Some(event.time)), event.expires_at);
        }
    }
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

/// Whether the event may have changed something that it does not state: the policy, or the modes
/// that return after a timed one.
pub(crate) fn changes_policy(event: &Event) -> bool {
    use EventSubkind as S;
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
    let may_return = mode.is_some_and(|change| change.previous != Mode::Normal && change.ends_at.is_some());
    may_return || (matches!(event.kind, EventKind::Configured | EventKind::Registration) && !is_about_calls)
}

#[cfg(test)]
mod tests;
