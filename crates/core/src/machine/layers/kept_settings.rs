//! Retains an operator's settings when the cleanup removes an idle circuit, and restores them when
//! the circuit is registered again.
//!
//! The values of `Configure` always return. What an operator has registered returns like this:
//!
//! | the name is registered | options and metadata |
//! | --- | --- |
//! | by a program | the kept ones. The program's, where none are kept |
//! | by an operator | the new ones over the kept ones |
//! | with `if_exists = update` | the new ones. For an operator, they also replace `Configure` |
//! | with a deployment | new options, kept metadata. Kept options that differ are set by hand |
//!
//! [`removed`](super::removed) looks such names up, and [`kept_changes`](super::kept_changes)
//! changes their settings.

use std::sync::Arc;

use crate::circuit::Circuit;
use crate::circuit::controls::Registration;
use crate::command::reply::Refusal;
use crate::command::{Caller, IfExists, Register, Registrant};
use crate::event::{Cause, Event, EventKind};
use crate::machine::Machine;
use crate::policy::{ClassRules, Policy};
use crate::tables::kept_table::KeptSettings;
use crate::types::ids::{CircuitId, CircuitName};
use crate::types::metadata::Metadata;

/// What a new circuit gets.
pub(in crate::machine) struct FirstSettings {
    pub(in crate::machine) hand: Policy,
    pub(in crate::machine) code: Policy,
    pub(in crate::machine) metadata: Metadata,
    pub(in crate::machine) registration: Registration,
}

impl FirstSettings {
    pub(in crate::machine) fn new(kept: KeptSettings, register: &Register, is_declared: bool) -> Self {
        let is_operator = register.registrant == Registrant::Operator;
        let is_update = register.if_exists == IfExists::Update && !is_declared;
        let keeps_code = !is_update && !is_declared && !kept.registered.is_empty();
        let keeps_metadata = !is_update && !kept.metadata.is_empty();
        Self {
            hand: if is_update && is_operator {
                Policy::default()
            } else {
                Arc::unwrap_or_clone(kept.hand)
            },
            code: match (keeps_code, is_operator) {
                (true, true) => Policy {
                    classes: ClassRules::of_layers(
                        (register.policy.classes.iter()).chain(&kept.registered.classes),
                    ),
                    ..kept.registered.overlaid(&register.policy)
                },
                (true, false) => Arc::unwrap_or_clone(kept.registered),
                (false, _) => register.policy.clone(),
            },
            metadata: match (keeps_metadata, is_operator) {
                (true, true) => Some(kept.metadata.overlaid(&register.metadata))
                    .filter(|both| both.len() <= crate::limits::MAX_METADATA_ENTRIES)
                    .unwrap_or_else(|| register.metadata.clone()),
                (true, false) => kept.metadata,
                (false, _) => register.metadata.clone(),
            },
            registration: Registration {
                has_operator_options: keeps_code || (is_operator && !register.policy.is_empty()),
                has_operator_metadata: keeps_metadata || (is_operator && !register.metadata.is_empty()),
                is_pending: register.registrant == Registrant::Cluster,
            },
        }
    }
}

impl Machine {
    /// The kept settings of removed circuits after this name, ordered by name.
    pub fn kept_settings<'a>(
        &'a self,
        after: Option<&CircuitName>,
    ) -> impl Iterator<Item = (&'a CircuitName, &'a KeptSettings)> + use<'a> {
        self.state.kept.after(after)
    }

    /// Whether a manual command has brought the circuit back, and no program has registered it yet.
    pub fn awaits_registration(&self, name: &CircuitName) -> bool {
        (self.circuit(name)).is_some_and(|circuit| circuit.registration().is_pending)
    }

    /// The id of a circuit. If only its settings are left, it is registered with them.
    pub(in crate::machine) fn require_or_restore(
        &mut self,
        name: &CircuitName,
        caller: &Caller,
    ) -> Result<CircuitId, Refusal> {
        let Some(kept) = self.state.kept.get(name) else {
            return self.require(name);
        };
        let register = Register {
            caller: caller.clone(),
            metadata: kept.program_metadata.clone(),
            ..Register::placeholder(name.clone())
        };
        self.create_circuit(&register, None)
    }

    /// What an operator has set on a circuit.
    pub(in crate::machine) fn settings_to_keep(&self, id: CircuitId, circuit: &Circuit) -> KeptSettings {
        let (layers, registration) = (self.circuit_layers(id), circuit.registration());
        let mut kept = KeptSettings {
            hand: layers.hand.policy.into(),
            removed_at: self.state.time,
            ..KeptSettings::default()
        };
        if registration.has_operator_options {
            kept.registered = layers.code.policy.into();
        }
        if registration.has_operator_metadata {
            kept.metadata = Metadata::clone(&circuit.metadata);
        }
        if self.state.feature_level.changes_kept_settings() {
            kept.used_at = Some(circuit.active_at);
            if !registration.has_operator_metadata {
                kept.program_metadata = Metadata::clone(&circuit.metadata);
            }
        }
        kept
    }

    /// Stores the settings of a removed circuit, and records which ones have no room.
    pub(in crate::machine) fn keep_settings(&mut self, name: &CircuitName, settings: KeptSettings) {
        let shares_room = self.state.feature_level.shares_kept_room();
        for name in self.state.kept.keep(name, settings, shares_room) {
            let event = Event {
                reason: Some("the limit for kept settings is reached".into()),
                ..settings_forgotten(name, Cause::Cleanup)
            };
            self.events().record(event, None);
        }
    }

    /// Replaces the kept values of `Configure`, after a file has adopted some.
    pub(in crate::machine) fn set_kept_hand(&mut self, name: &CircuitName, hand: Policy) {
        if let Some(kept) = self.state.kept.remove(name) {
            let hand = hand.into();
            self.state.kept.insert(name, KeptSettings { hand, ..kept });
        }
    }
}

pub(in crate::machine) fn settings_forgotten(name: CircuitName, cause: Cause) -> Event {
    Event {
        name: Some(name),
        kind: EventKind::SettingsForgotten,
        cause,
        ..Event::default()
    }
}
