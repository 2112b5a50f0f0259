//! Which service has registered each circuit, from feature level 14 on.
//!
//! It is a table of its own, because a further field would put each circuit into the allocator's
//! next size.

use imbl::OrdMap;

use crate::types::ids::{CircuitId, Name};

/// Its clone is O(1).
#[derive(Clone, Debug, Default)]
pub(crate) struct ServiceTable {
    /// Without the circuits whose service is not known.
    by_circuit: OrdMap<CircuitId, Name>,
    /// The number of circuits of each service. Derived.
    counts: OrdMap<Name, u64>,
}

impl ServiceTable {
    /// All entries, ordered by id.
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = (&CircuitId, &Name)> {
        self.by_circuit.iter()
    }

    /// Empty if the service is not known.
    pub(crate) fn get(&self, id: CircuitId) -> &str {
        self.by_circuit.get(&id).map_or("", Name::as_str)
    }

    /// The service with the most circuits, and their number. O(services).
    pub(crate) fn largest(&self) -> Option<(&Name, u64)> {
        let counts = self.counts.iter().map(|(service, count)| (service, *count));
        counts.max_by_key(|(_, count)| *count)
    }

    /// Adds or replaces an entry.
    pub(crate) fn insert(&mut self, id: CircuitId, service: &str) {
        self.remove(id);
        if service.is_empty() {
            return;
        }
        // The circuits of a service share its text.
        let known = self.counts.get_key_value(service);
        let (service, count) = known.map_or_else(|| (service.into(), 0), |(name, n)| (name.clone(), *n));
        self.counts.insert(service.clone(), count + 1);
        self.by_circuit.insert(id, service);
    }

    pub(crate) fn remove(&mut self, id: CircuitId) {
        let Some(service) = self.by_circuit.remove(&id) else {
            return;
        };
        match self.counts.get_mut(&service) {
            Some(count @ 2..) => *count -= 1,
            _ => drop(self.counts.remove(&service)),
        }
    }
}
