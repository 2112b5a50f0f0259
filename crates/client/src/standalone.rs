//! Requests of a client without a cluster. Its local breaker answers them.

use std::sync::atomic::{AtomicBool, Ordering};

use brama_core::policy::Policy;
use brama_core::query::CircuitStatus;
use brama_proto::convert::escaped;

use crate::cache::CachedCircuit;
use crate::circuit::not_registered;
use crate::error::Error;
use crate::requests::{Register, Registered};

/// Whether a policy sets an option.
type IsSet = fn(&Policy) -> bool;

/// The options that need a fleet.
const FLEET_OPTIONS: [(&str, IsSet); 2] = [
    ("min_reporters", |policy| {
        policy.min_reporters.is_some_and(|count| count > 1)
    }),
    ("adaptive", |policy| policy.adaptive == Some(true)),
];

/// For each of [`FLEET_OPTIONS`], whether the log has its warning.
#[derive(Debug, Default)]
pub(crate) struct Warnings([AtomicBool; FLEET_OPTIONS.len()]);

/// Warns once of each option of `policy` that a standalone client ignores.
pub(crate) fn warn_of_ignored(circuit: &CachedCircuit, policy: &Policy) {
    let Some(warnings) = &circuit.client().standalone else {
        return;
    };
    for ((option, is_set), is_logged) in FLEET_OPTIONS.iter().zip(&warnings.0) {
        if is_set(policy) && !is_logged.swap(true, Ordering::Relaxed) {
            let circuit = escaped(circuit.name());
            tracing::warn!(circuit, option, "a standalone client ignores this option");
        }
    }
}

/// The newest registration sets the policy.
pub(crate) fn register(circuit: &CachedCircuit, register: Register) -> Result<Registered, Error> {
    circuit.check_local_policy(&register.policy)?;
    warn_of_ignored(circuit, &register.policy);
    let created = circuit.registration().is_none();
    circuit.begin_registration(register, false).confirm();
    Ok(Registered {
        circuit: status(circuit)?,
        created,
        look_alikes: Vec::new(),
        kept: None,
    })
}

pub(crate) fn status(circuit: &CachedCircuit) -> Result<CircuitStatus, Error> {
    circuit
        .local_status()
        .ok_or_else(|| not_registered(circuit.name()))
}
