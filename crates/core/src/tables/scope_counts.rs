//! The number of circuits in some scopes, for the limits of tokens. Derived from the circuits.

use std::collections::BTreeMap;

use crate::selector::Pattern;
use crate::types::ids::CircuitName;

/// Counts for the names and prefixes of scopes, as tokens have them.
#[derive(Debug, Default)]
pub(crate) struct ScopeCounts {
    /// The empty name stands for circuits without a scope.
    names: BTreeMap<Box<str>, u64>,
    prefixes: BTreeMap<Box<str>, u64>,
}

impl ScopeCounts {
    /// `None`: this name or prefix has no count.
    pub(crate) fn get(&self, scope: &Pattern) -> Option<u64> {
        let counts = match scope.wildcards() {
            0 => &self.names,
            _ => &self.prefixes,
        };
        counts.get(scope.prefix()).copied()
    }

    pub(crate) fn insert(&mut self, scope: &Pattern, circuits: u64) {
        let counts = match scope.wildcards() {
            0 => &mut self.names,
            _ => &mut self.prefixes,
        };
        counts.insert(scope.prefix().into(), circuits);
    }

    /// Changes each count that includes this circuit.
    pub(crate) fn change(&mut self, circuit: &CircuitName, change: impl Fn(&mut u64)) {
        if let Some(count) = self.names.get_mut(circuit.scope.as_deref().unwrap_or_default()) {
            change(count);
        }
        let Some(scope) = circuit.scope.as_deref().filter(|_| !self.prefixes.is_empty()) else {
            return;
        };
        for prefix in (0..=scope.len()).filter_map(|end| scope.get(..end)) {
            if let Some(count) = self.prefixes.get_mut(prefix) {
                change(count);
            }
        }
    }
}
