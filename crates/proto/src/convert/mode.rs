//! Converts modes in both directions.

use std::sync::Arc;

use brama_core::command::Caller;
use brama_core::status::mode::{Mode, ModeStatus, ReplacedMode, UnderlyingState};
use brama_core::{ClusterTime, Refusal};

use super::{cluster_time, state_named, timestamp};
use crate::v1;

/// The mode with this number. `None`: the number is unspecified, or only a newer version knows it.
pub fn mode_named(number: i32) -> Option<Mode> {
    match v1::Mode::try_from(number).ok()? {
        v1::Mode::Normal => Some(Mode::Normal),
        v1::Mode::ForcedOpen => Some(Mode::ForcedOpen),
        v1::Mode::ForcedClosed => Some(Mode::ForcedClosed),
        v1::Mode::MetricsOnly => Some(Mode::MetricsOnly),
        v1::Mode::Unspecified => None,
    }
}

/// Converts and checks the mode in a request. `field` is its path.
pub fn mode(number: i32, field: &str) -> Result<Mode, Refusal> {
    mode_named(number).ok_or_else(|| match number {
        0 => Refusal::invalid(field, "is missing"),
        _ => Refusal::invalid(field, format!("is {number}, which is not a known mode")),
    })
}

/// Converts a list of modes.
pub fn modes(numbers: &[i32]) -> Result<Vec<Mode>, Refusal> {
    let modes = numbers.iter().map(|number| {
        let unknown = || Refusal::invalid("modes", format!("has {number}, which is not a known mode"));
        mode_named(*number).ok_or_else(unknown)
    });
    modes.collect()
}

/// Converts the mode of a circuit that a node sent. `None`: only a newer version knows the mode.
pub fn mode_status(message: &v1::ModeStatus) -> Option<ModeStatus> {
    let time = |time: &Option<_>| time.as_ref().map(cluster_time);
    let replaced = |replaced: &v1::ReplacedMode| {
        Some(ReplacedMode {
            mode: mode_named(replaced.mode)?,
            ends_at: time(&replaced.ends_at),
            reason: replaced.reason.as_deref().map(Arc::from),
        })
    };
    Some(ModeStatus {
        mode: mode_named(message.mode)?,
        set_at: time(&message.set_at).unwrap_or(ClusterTime::ZERO),
        ends_at: time(&message.ends_at),
        reason: message.reason.as_deref().map(Arc::from),
        caller: Caller {
            actor: message.actor.as_deref().map(Arc::from),
            origin: message.origin.as_deref().map(Arc::from),
            ..Caller::default()
        },
        replaced: message.replaced.iter().filter_map(replaced).collect(),
        underlying: UnderlyingState {
            state: state_named(message.underlying_state)?,
            opened_at: time(&message.underlying_opened_at),
            expires_at: time(&message.underlying_expires_at),
            changed_at: time(&message.underlying_changed_at).unwrap_or(ClusterTime::ZERO),
        },
    })
}

same_variants! { Mode => v1::Mode { Normal, ForcedOpen, ForcedClosed, MetricsOnly } else Unspecified }

impl From<&ModeStatus> for v1::ModeStatus {
    fn from(status: &ModeStatus) -> Self {
        let underlying = &status.underlying;
        let replaced = |replaced: &ReplacedMode| v1::ReplacedMode {
            mode: v1::Mode::from(replaced.mode).into(),
            ends_at: replaced.ends_at.map(timestamp),
            reason: replaced.reason.as_deref().map(str::to_owned),
        };
        Self {
            mode: v1::Mode::from(status.mode).into(),
            set_at: Some(timestamp(status.set_at)),
            ends_at: status.ends_at.map(timestamp),
            reason: status.reason.as_deref().map(str::to_owned),
            actor: status.caller.actor.as_deref().map(str::to_owned),
            origin: status.caller.origin.as_deref().map(str::to_owned),
            underlying_state: v1::State::from(underlying.state).into(),
            underlying_opened_at: underlying.opened_at.map(timestamp),
            underlying_expires_at: underlying.expires_at.map(timestamp),
            underlying_changed_at: Some(timestamp(underlying.changed_at)),
            replaced: status.replaced.iter().map(replaced).collect(),
        }
    }
}
