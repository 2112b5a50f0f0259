//! Checks the evidence of a run against the guarantees. All checks are pure functions: the same
//! evidence gives the same findings.
//!
//! - `effects` (G3, G8, G9): each acknowledged operation takes effect once, a refused one never, an
//!   unknown one at most once, and each effect has an operation.
//! - `totals` (G3): the final counts of a circuit are the sum of all acknowledged reports and some
//!   of the unknown ones.
//! - `modes` (G13): clients obey the mode of a circuit, from the moment it is set until its end.
//!   All checks but this one and `reads` see the circuits `underneath` their modes.
//! - `first_calls` (G13): a client that starts during a fault obeys the mode from its first call.
//! - `bulk` (G14): a bulk command changes exactly the circuits that match, each once.
//! - `profiles` (G8, G9): each change of a profile has its operation. This also finds the profile
//!   of each circuit at an event.
//! - `policies` (G8, G9): each configuration has its event. This also finds the policies that a
//!   circuit can have had at an event.
//! - `transitions` (G9): each event of a circuit follows from the one before: state, generation,
//!   openings.
//! - `permits` (G6): a circuit never has more valid permits than its policy allows.
//! - `timing` (G4, G5): no opening ends early, by cluster time and by the harness's clock.
//! - `linear` (G2): the answers about each circuit that opens by consecutive failures are
//!   linearizable, by a separate model and search.
//! - `reads` (G2): a linearizable read contains everything acknowledged before it, and shows
//!   exactly what the events say.
//! - `synced` finds the exact revisions of batches of `Fleet.Sync`, for the checks above.
//! - [`views`] (G7): the views of `Fleet.Watch` show what the events say, and miss no change.
//! - [`freshness`] (G16): a node with `has_quorum` has all but the newest events.
//! - [`resumption`] (G17): a client calls a recovered dependency soon after its `twin` does.
//! - [`figures`]: how many operations ran, and whether each kind succeeded during a fault.

mod bulk;
mod effects;
pub mod figures;
pub(crate) mod first_calls;
pub mod freshness;
mod levels;
mod lifetimes;
mod linear;
mod modes;
pub mod offset;
mod outcomes;
mod permits;
mod policies;
#[cfg(test)]
mod product_commands;
#[cfg(test)]
mod product_histories;
mod profiles;
mod reads;
pub mod resumption;
#[cfg(test)]
pub(crate) mod samples;
mod synced;
mod timing;
mod totals;
mod transitions;
mod twin;
mod underneath;
pub mod views;

use std::collections::BTreeMap;
use std::sync::Arc;

use brama_proto::v1;

use crate::circuits::{CircuitIndex, Circuits};
use crate::findings::Findings;
use crate::history::Op;
use crate::ledger::SeenEvent;
use crate::nemesis::{FaultRecord, Span};
use crate::workload::LABEL_KEY;
use underneath::Underneath;

/// The recorded data of a run.
#[derive(Clone, Debug)]
pub struct Evidence {
    /// The circuits of the run.
    pub circuits: Arc<Circuits>,
    /// All operations of the clients.
    pub ops: Arc<Vec<Op>>,
    /// All events that subscribers received, by revision.
    pub events: BTreeMap<u64, SeenEvent>,
    /// All faults that the nemesis caused.
    pub faults: Vec<FaultRecord>,
    /// The kinds of operations that the clients chose from, named as by
    /// [`Action::kind`](crate::history::Action::kind).
    pub kinds: Vec<&'static str>,
    /// The condition of the cluster over time, as far as the nemesis changed it.
    pub spans: Vec<Span>,
}

/// Runs all checks.
pub fn all(evidence: &Evidence) -> Findings {
    let mut findings = Findings::default();
    let newest = evidence.events.keys().next_back().copied().unwrap_or(0);
    let missing = newest - evidence.events.len() as u64;
    if missing > 0 {
        // These events were compacted before any subscriber received them. A gap that only one
        // subscriber has is a broken guarantee, which the ledger reports.
        findings.inconclusive(format!(
            "no subscriber received {missing} of {newest} events, so effects and circuits cannot be checked"
        ));
        return findings;
    }
    let evidence = &synced::with_exact_revisions(evidence);
    let underneath = Underneath::of(evidence);
    let circuits = &underneath.evidence;
    findings.merge(all_effects(evidence, &underneath));
    findings.merge(transitions::check(circuits));
    findings.merge(permits::check(circuits));
    findings.merge(timing::check(circuits));
    findings.merge(reads::check(evidence, &underneath));
    findings.merge(totals::check(circuits));
    findings.merge(linear::check(circuits));
    findings
}

/// Checks only that acknowledged operations took effect once, and that each effect has an
/// operation.
pub fn effects(evidence: &Evidence) -> Findings {
    all_effects(evidence, &Underneath::of(evidence))
}

fn all_effects(evidence: &Evidence, underneath: &Underneath) -> Findings {
    let mut findings = effects::check(&underneath.evidence);
    findings.merge(modes::check(evidence, underneath));
    findings.merge(bulk::check(&underneath.evidence, underneath));
    findings.merge(profiles::check(evidence));
    findings
}

impl Evidence {
    /// The events of each circuit, in order.
    fn by_circuit(&self) -> Vec<(CircuitIndex, Vec<&SeenEvent>)> {
        let mut all: Vec<_> = self
            .circuits
            .iter()
            .map(|(index, _)| (index, Vec::new()))
            .collect();
        for seen in self.events.values() {
            if let Some(index) = self.circuit_of(&seen.event) {
                all[index].1.push(seen);
            }
        }
        all
    }

    /// The revision without the `condition_updated` that can end a change of a circuit.
    fn before_update(&self, revision: u64) -> u64 {
        let mut events = self.events.range(..=revision).rev().map(|(_, seen)| &*seen.event);
        match (events.next(), events.next()) {
            (Some(last), Some(before))
                if last.revision == revision
                    && updates_condition(last)
                    && (&last.name, last.time) == (&before.name, before.time) =>
            {
                before.revision
            }
            _ => revision,
        }
    }

    fn circuit_of(&self, event: &v1::Event) -> Option<CircuitIndex> {
        self.circuits.find(event.name.as_ref()?)
    }
}

/// The type by which the checkers judge an event. Below feature level 15, every event with a
/// subtype has the type `configured`, and one run can have events of both levels.
fn checked_type(event: &v1::Event) -> v1::EventType {
    match event.subtype {
        Some(_) => v1::EventType::Configured,
        None => event.r#type(),
    }
}

/// Whether an event only tells a new condition.
fn updates_condition(event: &v1::Event) -> bool {
    event.subtype.as_deref() == Some("condition_updated")
}

/// The registration label in the metadata of an event.
fn label(event: &v1::Event) -> Option<&str> {
    event.metadata.get(LABEL_KEY).map(String::as_str)
}

/// Describes an event in a finding.
fn show(event: &v1::Event) -> String {
    let name = event.name.clone().unwrap_or_default();
    format!(
        "revision {} {} of {}/{} (generation {}, {} -> {})",
        event.revision,
        event.r#type().as_str_name().trim_start_matches("EVENT_TYPE_"),
        name.scope.as_deref().unwrap_or("-"),
        name.identifier,
        event.generation,
        event.previous_state().as_str_name().trim_start_matches("STATE_"),
        event.new_state().as_str_name().trim_start_matches("STATE_"),
    )
}
