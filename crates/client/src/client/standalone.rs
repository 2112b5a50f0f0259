//! Requests of a client without a cluster. Its offline breaker answers them.

use brama_core::command::query::CircuitStatus;
use brama_core::policy::Policy;
use brama_proto::convert::escaped;

use crate::admission::Follows;
use crate::session::cache::CachedCircuit;
use crate::session::requester::registration::PendingRegistration;
use crate::types::error::{Error, not_registered};
use crate::types::requests::{Register, Registered};

type IsSet = fn(&Policy) -> bool;

/// The options that need a fleet.
const FLEET_OPTIONS: [(&str, IsSet); 2] = [
    ("min_reporters", |policy| {
        policy.min_reporters.is_some_and(|count| count > 1)
    }),
    ("adaptive", |policy| policy.adaptive == Some(true)),
];

/// Warns once of each option of `policy` that a standalone client ignores.
pub(crate) fn warn_of_ignored(circuit: &CachedCircuit, policy: &Policy) {
    let Some(logged) = &circuit.client().standalone else {
        return;
    };
    let is_new = |option| {
        let mut logged = logged.lock();
        (!logged.contains(&option)).then(|| logged.push(option)).is_some()
    };
    for (option, is_set) in FLEET_OPTIONS {
        if is_set(policy) && is_new(option) {
            let circuit = escaped(circuit.name());
            tracing::warn!(circuit, option, "a standalone client ignores this option");
        }
    }
}

/// The newest registration sets the policy.
pub(crate) fn register(circuit: &CachedCircuit, register: Register) -> Result<Registered, Error> {
    circuit.change(|gate, now| gate.check_local_policy(&register.policy, now))?;
    warn_of_ignored(circuit, &register.policy);
    let created = circuit.read(|gate| !gate.registration.is_set());
    PendingRegistration::begin(circuit, register, Follows::No).confirm();
    Ok(Registered {
        circuit: status(circuit)?,
        created,
        look_alikes: Vec::new(),
        kept: None,
    })
}

pub(crate) fn status(circuit: &CachedCircuit) -> Result<CircuitStatus, Error> {
    circuit
        .change(|gate, now| gate.local_status(now))
        .ok_or_else(|| not_registered(circuit.name()))
}
