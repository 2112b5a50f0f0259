//! Converts modes, bulk commands and profiles to commands of the product's state machine.

use brama_core::circuit::StateName;
use brama_core::command::bulk::{Bulk, BulkAction};
use brama_core::command::{Caller, PutProfile, RemoveProfile, SetMode};
use brama_core::layers::profile::Profile as ProductProfile;
use brama_core::policy::{Expiry, Policy};
use brama_core::selector::{Pattern, Selector};
use brama_core::status::mode;
use brama_core::{CircuitName, Command, Name};
use brama_proto::{convert, v1};

use crate::circuits::TEAM_KEY;
use crate::controls::{BulkChange, Mode, Profile, Selection};
use crate::rules::{OptionName, Options};

pub(super) fn set_mode(name: CircuitName, mode: Mode, duration_ms: Option<u64>, reason: &str) -> Command {
    Command::SetMode(Box::new(SetMode {
        name,
        mode: product_mode(mode),
        duration_ms,
        reason: Some(reason.into()),
        caller: Caller::default(),
    }))
}

pub(super) fn bulk(id: u128, selection: &Selection, change: &BulkChange, reason: &str) -> Command {
    let action = match change {
        BulkChange::Open { expiry_ms } => BulkAction::Open {
            expiry: expiry_ms.map(Expiry::Ms),
        },
        BulkChange::Close => BulkAction::Close,
        BulkChange::Reset => BulkAction::Reset,
        BulkChange::SetMode { mode, duration_ms } => BulkAction::SetMode {
            mode: product_mode(*mode),
            duration_ms: *duration_ms,
        },
        BulkChange::Configure { set, clear } => {
            let Command::Configure(configure) = configure(set, clear) else {
                unreachable!("a request to configure");
            };
            BulkAction::Configure {
                set: Box::new(configure.set),
                clear: configure.clear,
            }
        }
    };
    Command::Bulk(Box::new(Bulk {
        id,
        selector: selector(selection),
        action,
        reason: Some(reason.into()),
        caller: Caller::default(),
        manual_only: false,
    }))
}

pub(super) fn put_profile(name: &str, profile: &Profile, if_revision: Option<u64>, actor: &str) -> Command {
    Command::PutProfile(Box::new(PutProfile {
        name: Name::new(name),
        profile: ProductProfile {
            base: profile.base.as_deref().map(Name::new),
            policy: policy(&profile.options),
            bindings: profile.bindings.iter().map(selector).collect(),
            priority: profile.priority,
        },
        if_revision,
        caller: called(actor),
    }))
}

pub(super) fn remove_profile(name: &str, actor: &str) -> Command {
    Command::RemoveProfile(Box::new(RemoveProfile {
        name: Name::new(name),
        if_revision: None,
        caller: called(actor),
    }))
}

fn called(actor: &str) -> Caller {
    Caller {
        actor: Some(actor.into()),
        ..Caller::default()
    }
}

fn configure(set: &Options, clear: &[OptionName]) -> Command {
    let request = v1::ConfigureRequest {
        policy: Some(set.wire()),
        clear: clear.iter().map(|option| option.name().to_owned()).collect(),
        ..Default::default()
    };
    convert::configure(request).expect("a valid policy")
}

fn policy(options: &Options) -> Policy {
    match configure(options, &[]) {
        Command::Configure(configure) => configure.set,
        other => unreachable!("{other:?}"),
    }
}

fn selector(selection: &Selection) -> Selector {
    let pattern = |pattern: &Option<String>| pattern.as_deref().map(Pattern::new);
    let state = |state: &i32| match v1::State::try_from(*state) {
        Ok(v1::State::Closed) => StateName::Closed,
        Ok(v1::State::Open) => StateName::Open,
        _ => StateName::HalfOpen,
    };
    Selector {
        scope: pattern(&selection.scope),
        identifier: pattern(&selection.identifier),
        metadata: pattern(&selection.team)
            .map(|team| (Name::new(TEAM_KEY), team))
            .into_iter()
            .collect(),
        states: selection.states.iter().map(state).collect(),
        modes: selection.modes.iter().copied().map(product_mode).collect(),
        ..Selector::default()
    }
}

fn product_mode(mode: Mode) -> mode::Mode {
    match mode {
        Mode::Normal => mode::Mode::Normal,
        Mode::ForcedOpen => mode::Mode::ForcedOpen,
        Mode::ForcedClosed => mode::Mode::ForcedClosed,
        Mode::MetricsOnly => mode::Mode::MetricsOnly,
    }
}
