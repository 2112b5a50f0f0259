//! Converts requests to commands, and checks them.

use std::collections::BTreeMap;
use std::sync::Arc;

use brama_core::circuit::StateName;
use brama_core::command::{Caller, Command, Configure, IfExists, PermitId, Register};
use brama_core::limits::{MAX_CALLER_BYTES, MAX_REASON_BYTES};
use brama_core::policy::PolicyOption;
use brama_core::policy::spec::in_stored_order;
use brama_core::types::text::cut;
use brama_core::{CircuitName, Metadata, Refusal};

use super::{expiry, global_options, policy};
use crate::v1;

/// Puts a path before the field that a refusal names. For `map_err`.
pub fn within(path: &str) -> impl Fn(Refusal) -> Refusal + '_ {
    move |refusal| refusal.within(path)
}

/// Converts and checks a name.
pub fn circuit_name(name: Option<&v1::CircuitName>) -> Result<CircuitName, Refusal> {
    let name = name.ok_or_else(|| Refusal::invalid("name", "is missing"))?;
    CircuitName::new(name.scope.as_deref(), &name.identifier).map_err(within("name"))
}

/// Converts and checks the metadata of a circuit.
pub fn metadata(message: BTreeMap<String, String>) -> Result<Metadata, Refusal> {
    let metadata: Metadata = message.into_iter().collect();
    metadata.validate()?;
    Ok(metadata)
}

/// Converts a reason, and cuts it to the longest allowed length.
pub fn reason(message: Option<String>) -> Option<Arc<str>> {
    message.map(|reason| Arc::from(cut(&reason, MAX_REASON_BYTES)))
}

/// Converts who sent a request, and cuts the texts to the longest allowed length. Empty texts say
/// nothing.
pub fn caller(actor: Option<String>, origin: Option<String>) -> Caller {
    let text = |text: Option<String>| {
        let text = text.filter(|text| !text.is_empty())?;
        Some(Arc::from(cut(&text, MAX_CALLER_BYTES)))
    };
    Caller {
        actor: text(actor),
        origin: text(origin),
        verified: false,
    }
}

/// Converts the id of a permit: 16 bytes, or empty.
pub fn permit_id(message: &[u8]) -> Result<Option<PermitId>, Refusal> {
    Ok(id_of_bytes(message, "permit_id")?.map(PermitId))
}

/// Converts an id: 16 bytes, or empty. `field` is its path.
pub(super) fn id_of_bytes(message: &[u8], field: &str) -> Result<Option<u128>, Refusal> {
    if message.is_empty() {
        return Ok(None);
    }
    let bytes = <[u8; 16]>::try_from(message).map_err(|_| {
        let problem = format!("has {} bytes, it must have 16, or none", message.len());
        Refusal::invalid(field, problem)
    })?;
    Ok(Some(u128::from_be_bytes(bytes)))
}

/// Converts a `Register` request to a command. [`declaration`](super::declaration) adds its
/// `deployment`.
pub fn register(message: v1::RegisterRequest) -> Result<Command, Refusal> {
    let if_exists = match message.if_exists() {
        v1::IfExists::Keep => IfExists::Keep,
        v1::IfExists::Update => IfExists::Update,
        v1::IfExists::Unspecified if message.if_exists == 0 => IfExists::Refuse,
        v1::IfExists::Unspecified => {
            return Err(Refusal::invalid(
                "if_exists",
                format!("is {}, which is not a known value", message.if_exists),
            ));
        }
    };
    if message.deployment.is_some() && if_exists != IfExists::Keep {
        return Err(Refusal::invalid("deployment", "needs if_exists = keep"));
    }
    Ok(Command::Register(Box::new(Register {
        name: circuit_name(message.name.as_ref())?,
        policy: policy(message.policy)?,
        metadata: metadata(message.metadata)?,
        if_exists,
        knows_added_options: true,
        is_restricted: false,
        registrant: Default::default(),
        caller: caller(message.actor, message.origin),
    })))
}

/// Converts a `Configure` request to a command.
pub fn configure(message: v1::ConfigureRequest) -> Result<Command, Refusal> {
    let name = message
        .name
        .as_ref()
        .map(|name| circuit_name(Some(name)))
        .transpose()?;
    let clear = cleared_options(&message.clear)?;
    let global = global_options(message.global.unwrap_or_default());
    global.validate()?;
    Ok(Command::Configure(Box::new(Configure {
        name,
        set: policy(message.policy)?,
        clear,
        global,
        caller: caller(message.actor, message.origin),
        if_revision: message.if_revision,
        release: message.release,
        manual_only: message.manual_only,
        reason: reason(message.reason),
    })))
}

pub(super) fn cleared_options(names: &[String]) -> Result<Vec<PolicyOption>, Refusal> {
    let parse = |name: &String| PolicyOption::parse(name).ok_or_else(|| unknown_option(name));
    let options: Vec<_> = names.iter().map(parse).collect::<Result<_, _>>()?;
    Ok(in_stored_order(&options))
}

fn unknown_option(name: &str) -> Refusal {
    let known = PolicyOption::ALL.map(PolicyOption::name).join(", ");
    Refusal::invalid(
        "clear",
        format!("names {name:?}, which is not an option; available: {known}"),
    )
}

/// The state with this number. `None`: the number is unspecified, or only a newer version knows it.
pub fn state_named(number: i32) -> Option<StateName> {
    match v1::State::try_from(number).ok()? {
        v1::State::Closed => Some(StateName::Closed),
        v1::State::Open => Some(StateName::Open),
        v1::State::HalfOpen => Some(StateName::HalfOpen),
        v1::State::Unspecified => None,
    }
}

/// Converts a list of states.
pub fn states(numbers: &[i32]) -> Result<Vec<StateName>, Refusal> {
    let states = numbers.iter().map(|number| {
        let unknown = || Refusal::invalid("states", format!("has {number}, which is not a known state"));
        state_named(*number).ok_or_else(unknown)
    });
    states.collect()
}

/// Converts a request of `Unregister`.
pub fn unregister(message: v1::UnregisterRequest) -> Result<Command, Refusal> {
    Ok(Command::Unregister {
        name: circuit_name(message.name.as_ref())?,
        reason: reason(message.reason),
        caller: caller(message.actor, message.origin),
    })
}

/// Converts a request of `OpenCircuit`.
pub fn open_circuit(message: v1::OpenCircuitRequest) -> Result<Command, Refusal> {
    Ok(Command::Open {
        expiry: expiry(message.expiry, "expiry")?,
        name: circuit_name(message.name.as_ref())?,
        reason: reason(message.reason),
        caller: caller(message.actor, message.origin),
    })
}

/// Converts a request of `CloseCircuit`.
pub fn close_circuit(message: v1::CloseCircuitRequest) -> Result<Command, Refusal> {
    Ok(Command::Close {
        name: circuit_name(message.name.as_ref())?,
        reason: reason(message.reason),
        caller: caller(message.actor, message.origin),
    })
}

/// Converts a request of `ResetCircuit`.
pub fn reset_circuit(message: v1::ResetCircuitRequest) -> Result<Command, Refusal> {
    Ok(Command::Reset {
        name: circuit_name(message.name.as_ref())?,
        reason: reason(message.reason),
        caller: caller(message.actor, message.origin),
    })
}
