//! Applies a changed policy to circuits that are already open.
//!
//! After a change of the expiry, an open circuit becomes half-open when the new policy says so,
//! counted from the time at which it opened.
//!
//! A change of one circuit's policy updates that circuit at once. A change of the cluster's policy
//! can affect every circuit, which is too much work for one log entry. So it only sets a mark in
//! the state, and the leader's timers then update the circuits in short steps. If the old deadline
//! of a circuit comes before its step, that circuit is updated first.
//!
//! In the same way, but without an event, a changed `half_open_timeout` applies to half-open
//! circuits, and a changed `ramp_duration` to circuits in their ramp.

use super::{Machine, PolicyResolver};
use crate::circuit::Circuit;
use crate::limits::MAX_FIRE;
use crate::status::state::StateName;
use crate::tables::cluster_state::ClusterState;
use crate::tables::policy_interner::PolicyInterner;
use crate::types::ids::CircuitId;
use crate::types::time::ClusterTime;

/// The work of one step: a circuit counts as 1, as does each comparison of a circuit with a binding
/// of a profile. Most circuits are closed, which is fast to see.
const MAX_WORK: usize = 10_000;

impl Machine {
    /// The time of the next step: now, while circuits may have an old expiry.
    pub(super) fn expiry_updates_due(&self) -> Option<ClusterTime> {
        let start = self.state.sweeps.update_expiries_from;
        start.map(|_| self.state.time)
    }

    /// Updates at most [`MAX_FIRE`] open circuits, and remembers where the next step starts.
    pub(super) fn update_expiries(&mut self) {
        let Some(start) = self.state.sweeps.update_expiries_from else {
            return;
        };
        let mut outdated = Vec::new();
        let mut next = None;
        let mut work = 0;
        let bindings = self.state.profiles.bindings();
        let resolver = PolicyResolver::of(&mut self.resolver, &self.state);
        for (id, circuit) in self.circuits.iter_from(start) {
            if work >= MAX_WORK || outdated.len() == MAX_FIRE {
                next = Some(id);
                break;
            }
            // Not less if the profile of the circuit is known: only some nodes may know it.
            let is_closed =
                circuit.state_name() == StateName::Closed && !ramp_follows_policy(circuit, &self.state);
            work += if is_closed { 1 } else { 1 + bindings };
            if changed_end(circuit, &self.state, resolver, &mut self.policies).is_some() {
                outdated.push(id);
            }
        }
        for id in outdated {
            self.update_expiry(id);
        }
        self.state.sweeps.update_expiries_from = next;
    }

    /// Updates the expiry of an open circuit to its current policy, and records the event.
    pub(super) fn update_expiry(&mut self, id: CircuitId) {
        self.update_source(id);
        let resolver = PolicyResolver::of(&mut self.resolver, &self.state);
        let Some(circuit) = self.circuits.get(id) else {
            return;
        };
        match changed_end(circuit, &self.state, resolver, &mut self.policies) {
            None => {}
            Some(ChangedEnd::Ramp(ends_at)) => {
                self.change(id, |circuit, _| circuit.set_ramp_end(ends_at));
            }
            Some(ChangedEnd::HalfOpen(end_at)) => {
                self.change(id, |circuit, _| circuit.set_half_open_end(end_at));
            }
            Some(ChangedEnd::Open(expires_at)) => {
                self.change(id, |circuit, events| {
                    circuit.set_expiry(expires_at);
                    events.record(circuit.expiry_changed(), Some(circuit));
                });
            }
        }
    }
}

/// The new end of a state. `None`: never.
enum ChangedEnd {
    Open(Option<ClusterTime>),
    HalfOpen(Option<ClusterTime>),
    Ramp(ClusterTime),
}

fn ramp_follows_policy(circuit: &Circuit, state: &ClusterState) -> bool {
    state.feature_level.ramps_follow_policy() && circuit.has_ramp(state.time)
}

/// When the state or the ramp of a circuit ends by its current policy, if that differs from what is
/// set.
fn changed_end(
    circuit: &Circuit,
    state: &ClusterState,
    resolver: &mut PolicyResolver,
    policies: &mut PolicyInterner,
) -> Option<ChangedEnd> {
    let is_half_open = circuit.state_name() == StateName::HalfOpen;
    let has_ramp = ramp_follows_policy(circuit, state);
    if !has_ramp && !is_half_open && !circuit.follows_policy() {
        return None;
    }
    let resolved = resolver.resolve_circuit(circuit, policies);
    let policy = &resolved.policy;
    if has_ramp {
        circuit.changed_ramp_end(policy, state.time).map(ChangedEnd::Ramp)
    } else if is_half_open {
        circuit.changed_half_open_end(policy).map(ChangedEnd::HalfOpen)
    } else if circuit.has_short_period() && resolved.has_built_in_expiry {
        None
    } else {
        circuit.changed_expiry(policy).map(ChangedEnd::Open)
    }
}
