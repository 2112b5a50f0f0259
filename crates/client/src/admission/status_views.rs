//! Derives a view from a response that has only a circuit's status or state, such as the response
//! to `Register` or the reply to a reported item.
//!
//! The client can then obey a change without waiting for its stream. [`brama_proto::view`] builds
//! these views with the same code as a node of a small fleet. See "Gates and views" in
//! docs/internals/protocol.md.

use std::sync::Arc;

use brama_core::ClusterTime;
use brama_core::circuit::StateName;
use brama_core::command::query::CircuitStatus;
use brama_core::command::reply::ItemReply;
use brama_core::policy::relevance;
use brama_proto::{convert, v1, view};

use super::gate::{Gate, Phase};
use super::view::View;
use crate::base::wire::from_proto;

impl Gate {
    /// The view after the reply to a report, if the reply has news. `reason`: that of the item.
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
        // After consecutive failures, perhaps of other clients, the next success must be reported
        // at once. A node's view, which has a tag, asks for that by itself.
        let begins_run = cached.tag.is_empty()
            && self.phase == Phase::Closed
            && self.generation == generation
            && !self.success_matters
            && relevance::success_matters(failure_count);
        if generation <= cached.generation && !begins_run {
            return None;
        }
        // Without a failure in the item, something else has opened the circuit. Only the stream
        // tells why, and for how long.
        if self.is_watched && state == StateName::Open && reason.is_none() {
            return None;
        }
        let mut status = self.last_status()?;
        (status.generation, status.failure_count) = (generation, failure_count);
        // During a mode, a new generation with the same state is a change underneath.
        if generation > cached.generation && !(cached.has_mode && cached.state == Some(state)) {
            enter(&mut status, state, reason, time);
        }
        Some(view_of(status, time))
    }

    /// The cached status, or else that of a closed circuit with the default policy.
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

/// Changes a view so that it asks for no holds.
pub(crate) fn remove_holds(view: &mut v1::CircuitView) {
    view.hold_after = 0;
    view.classes.values_mut().for_each(|class| class.hold_after = 0);
}

/// A reply does not say when an opening or a ramp ends, so this estimates that from the policy.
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

#[cfg(test)]
mod tests;
