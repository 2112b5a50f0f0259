//! An index that finds the idle circuit to evict from a full table.
//!
//! The index is derived from the circuits. Each report must update it, so a table has one only
//! while it is full.

use std::collections::BTreeSet;

use crate::circuit::{Circuit, State};
use crate::status::mode::Mode;
use crate::types::ids::CircuitId;
use crate::types::time::ClusterTime;

/// Whether an operator has configured the circuit, and its last use.
type Key = (bool, ClusterTime, CircuitId);

/// The closed circuits that have neither a mode nor an incident.
#[derive(Debug)]
pub(crate) struct IdleIndex(BTreeSet<Key>);

impl IdleIndex {
    pub(crate) fn new<'a>(circuits: impl Iterator<Item = (CircuitId, &'a Circuit)>) -> Self {
        Self(circuits.filter_map(|(id, circuit)| key(id, circuit)).collect())
    }

    pub(crate) fn add(&mut self, id: CircuitId, circuit: &Circuit) {
        self.0.extend(key(id, circuit));
    }

    /// Call it before the circuit changes.
    pub(crate) fn remove(&mut self, id: CircuitId, circuit: &Circuit) {
        if let Some(key) = key(id, circuit) {
            self.0.remove(&key);
        }
    }

    /// Of the circuits that are idle beyond their threshold, the one with the oldest use. O(log n).
    /// `is_idle` gets whether the circuit is configured, and its last use.
    pub(crate) fn longest_idle(&self, is_idle: impl Fn(bool, ClusterTime) -> bool) -> Option<CircuitId> {
        let first_configured = self.0.range((true, ClusterTime::ZERO, CircuitId(0))..).next();
        (self.0.first().into_iter().chain(first_configured))
            .filter(|(is_configured, used_at, _)| is_idle(*is_configured, *used_at))
            .min_by_key(|(_, used_at, id)| (*used_at, *id))
            .map(|(.., id)| *id)
    }
}

fn key(id: CircuitId, circuit: &Circuit) -> Option<Key> {
    let is_quiet = circuit.state == State::Closed
        && circuit.mode() == Mode::Normal
        && circuit.ongoing_incident().is_none();
    is_quiet.then(|| (circuit.configured().is_some(), circuit.active_at, id))
}
