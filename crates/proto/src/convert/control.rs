//! Converts selectors, modes, bulk commands, profiles and limits.

use std::collections::BTreeMap;

use brama_core::command::bulk::{Bulk, BulkAction, KeptCounts};
use brama_core::command::{Command, PutProfile, RemoveProfile, SetLimits, SetMode};
use brama_core::layers::profile::{Profile, ProfileStatus};
use brama_core::limits::NewLimits;
use brama_core::policy::PolicyOption;
use brama_core::selector::{Pattern, Selector};
use brama_core::{Name, Refusal};
use v1::bulk_request::Action;

use super::{
    caller, circuit_name, cleared_options, expiry, id_of_bytes, mode, modes, policy, reason, states,
    timestamp, within,
};
use crate::v1;

/// Converts and checks a selector.
pub fn selector(message: v1::Selector) -> Result<Selector, Refusal> {
    let pattern = |text: Option<String>| text.map(|text| Pattern::new(&text));
    let metadata = message.metadata.iter();
    let selector = Selector {
        scope: pattern(message.scope),
        identifier: pattern(message.identifier),
        metadata: metadata
            .map(|(key, value)| (Name::new(key), Pattern::new(value)))
            .collect(),
        states: states(&message.states)?,
        modes: modes(&message.modes)?,
        conditions: super::conditions(&message.conditions)?,
        idle_ms: message.idle_ms,
        removable: message.removable,
    };
    selector.validate()?;
    Ok(selector)
}

/// Converts a `SetMode` request to a command.
pub fn set_mode(message: v1::SetModeRequest) -> Result<Command, Refusal> {
    Ok(Command::SetMode(Box::new(SetMode {
        name: circuit_name(message.name.as_ref())?,
        mode: mode(message.mode, "mode")?,
        duration_ms: message.duration_ms,
        reason: reason(message.reason),
        caller: caller(message.actor, message.origin),
    })))
}

/// Converts a `Bulk` request. `new_id`: the id of a command whose caller has not chosen one.
pub fn bulk(message: v1::BulkRequest, new_id: u128) -> Result<Bulk, Refusal> {
    let missing = || {
        let problem = "is missing: name the circuits to change, or send an empty selector, {}, for all";
        Refusal::invalid("selector", problem)
    };
    Ok(Bulk {
        manual_only: matches!(&message.action, Some(Action::Configure(configure)) if configure.manual_only),
        id: id_of_bytes(&message.command_id, "command_id")?.unwrap_or(new_id),
        selector: selector(message.selector.ok_or_else(missing)?).map_err(within("selector"))?,
        action: match (message.unregister, message.action) {
            (None, action) => bulk_action(action)?,
            (Some(v1::BulkUnregister { force }), None) => BulkAction::Unregister { force },
            (Some(_), Some(_)) => {
                return Err(Refusal::invalid(
                    "unregister",
                    "cannot be combined with another action",
                ));
            }
        },
        reason: reason(message.reason),
        caller: caller(message.actor, message.origin),
    })
}

fn bulk_action(message: Option<Action>) -> Result<BulkAction, Refusal> {
    match message {
        None => Err(Refusal::invalid(
            "action",
            "is missing: the command must have `open`, `close`, `reset`, `set_mode`, `configure` or `unregister`",
        )),
        Some(Action::Open(open)) => Ok(BulkAction::Open {
            expiry: expiry(open.expiry, "open.expiry")?,
        }),
        Some(Action::Close(v1::BulkClose {})) => Ok(BulkAction::Close),
        Some(Action::Reset(v1::BulkReset {})) => Ok(BulkAction::Reset),
        Some(Action::SetMode(set_mode)) => Ok(BulkAction::SetMode {
            mode: mode(set_mode.mode, "set_mode.mode")?,
            duration_ms: set_mode.duration_ms,
        }),
        Some(Action::Configure(configure)) => {
            let clear = cleared_options(&configure.clear).map_err(within("configure"))?;
            // The machine refuses all options of the cluster here, but this one could not even be
            // written to the log.
            let threshold = PolicyOption::ConfiguredInactiveThreshold;
            if clear.contains(&threshold) {
                let problem = format!(
                    "names {}, which exists only for the cluster as a whole",
                    threshold.name()
                );
                return Err(Refusal::invalid("configure.clear", problem));
            }
            Ok(BulkAction::Configure {
                set: Box::new(policy(configure.policy).map_err(within("configure"))?),
                clear,
            })
        }
    }
}

impl From<KeptCounts> for v1::RemovedCircuits {
    fn from(kept: KeptCounts) -> Self {
        Self {
            matched: kept.matched,
            changed: kept.changed,
            refused: kept.refused,
            ..Self::default()
        }
    }
}

/// Converts a `PutProfile` request to a command.
pub fn put_profile(message: v1::PutProfileRequest) -> Result<Command, Refusal> {
    let profile = message
        .profile
        .ok_or_else(|| Refusal::invalid("profile", "is missing"))?;
    let bindings = profile
        .bindings
        .into_iter()
        .enumerate()
        .map(|(i, binding)| selector(binding).map_err(within(&format!("profile.bindings[{i}]"))));
    Ok(Command::PutProfile(Box::new(PutProfile {
        name: Name::new(profile.name),
        profile: Profile {
            base: profile.base.map(Name::new),
            policy: policy(profile.policy).map_err(within("profile"))?,
            bindings: bindings.collect::<Result<_, _>>()?,
            priority: profile.priority,
        },
        if_revision: message.if_revision,
        caller: caller(message.actor, message.origin),
    })))
}

/// Converts a `RemoveProfile` request to a command.
pub fn remove_profile(message: v1::RemoveProfileRequest) -> Command {
    Command::RemoveProfile(Box::new(RemoveProfile {
        name: Name::new(message.name),
        if_revision: message.if_revision,
        caller: caller(message.actor, message.origin),
    }))
}

/// Converts a `SetLimits` request to a command.
pub fn set_limits(message: v1::SetLimitsRequest) -> Command {
    Command::SetLimits(Box::new(SetLimits {
        limits: NewLimits {
            max_circuits: message.max_circuits,
            max_sessions: message.max_sessions,
            max_events: message.max_events,
            max_event_bytes: message.max_event_bytes,
        },
        caller: caller(message.actor, message.origin),
    }))
}

impl From<&Selector> for v1::Selector {
    fn from(selector: &Selector) -> Self {
        let text = |pattern: &Option<Pattern>| pattern.as_ref().map(ToString::to_string);
        let metadata = selector.metadata.iter();
        let metadata: BTreeMap<_, _> = metadata
            .map(|(key, pattern)| (key.to_string(), pattern.to_string()))
            .collect();
        let states = selector.states.iter();
        let modes = selector.modes.iter();
        Self {
            scope: text(&selector.scope),
            identifier: text(&selector.identifier),
            metadata,
            states: states.map(|state| v1::State::from(*state).into()).collect(),
            modes: modes.map(|mode| v1::Mode::from(*mode).into()).collect(),
            conditions: (selector.conditions.iter())
                .map(|condition| v1::Condition::from(*condition).into())
                .collect(),
            idle_ms: selector.idle_ms,
            removable: selector.removable,
        }
    }
}

impl From<&ProfileStatus> for v1::Profile {
    fn from(status: &ProfileStatus) -> Self {
        let Profile {
            base,
            policy,
            bindings,
            priority,
        } = &status.profile;
        Self {
            name: status.name.to_string(),
            base: base.as_deref().map(str::to_owned),
            policy: Some(policy.into()),
            bindings: bindings.iter().map(Into::into).collect(),
            priority: *priority,
            revision: status.revision,
            changed_at: Some(timestamp(status.changed_at)),
            owner: None,
            origins: Vec::new(),
        }
    }
}
