//! Logs, once for each circuit, why the policy that the program declares does not apply.
//!
//! The node usually explains that in a note. A node that is behind the leader sends none, so the
//! client then compares the policies itself.

use brama_core::policy::{EffectivePolicy, Policy};
use brama_proto::convert::escaped;
use brama_proto::v1;

use crate::session::cache::CachedCircuit;
use crate::session::policy_differences;

fn is_new(circuit: &CachedCircuit, kind: &str) -> bool {
    circuit.change(|gate, _| gate.registration.take_note(kind))
}

pub(crate) fn log(circuit: &CachedCircuit, note: &v1::PolicyNote) {
    if !is_new(circuit, &note.kind) {
        return;
    }
    let circuit = escaped(circuit.name());
    match note.kind.as_str() {
        "newer_process" => tracing::info!(circuit, "{}", note.text),
        _ => tracing::warn!(circuit, "{}", note.text),
    }
}

/// Follows an answer without a note.
pub(crate) fn compare(circuit: &CachedCircuit, in_code: &Policy, in_cluster: &EffectivePolicy) {
    let differences = policy_differences::between(in_code, in_cluster);
    if !differences.is_empty() && is_new(circuit, "kept") {
        tracing::warn!(
            circuit = escaped(circuit.name()),
            differences = differences.join(", "),
            "the circuit keeps another policy than the code sets; to change it, register with \
             `IfExists::Update`"
        );
    }
}

/// Warns of changes that are stored, but do not apply.
pub(crate) fn warn_of_hidden(hidden: &[v1::HiddenValue]) {
    for value in hidden {
        tracing::warn!("{}", value.text);
    }
}
