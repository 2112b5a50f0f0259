//! A hash index from the names of circuits to their ids.
//!
//! The ordered map of names serves listings, snapshots and clones of the state. Searching it is the
//! most expensive step of a report, because every comparison reads another piece of memory. This
//! index is derived from it: not in snapshots, and built again when a state is restored. Nothing
//! iterates over the index, so its order does not matter.
//!
//! The index contains hashes instead of names: the circuit has the name to compare with. The names
//! of 100,000 circuits would take 5 MiB more.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use hashbrown::HashTable;
use imbl::OrdMap;

use crate::tables::circuit_map::CircuitMap;
use crate::types::ids::{CircuitId, CircuitName};

/// The ids of all registered names.
#[derive(Debug, Default)]
pub(crate) struct NameIndex {
    ids: HashTable<(u64, CircuitId)>,
}

impl NameIndex {
    pub(crate) fn new(names: &OrdMap<CircuitName, CircuitId>) -> Self {
        let mut index = Self {
            ids: HashTable::with_capacity(names.len()),
        };
        for (name, id) in names {
            index.insert(name, *id);
        }
        index
    }

    /// The id of a name. `circuits` are the circuits of this index.
    pub(crate) fn get(&self, name: &CircuitName, circuits: &CircuitMap) -> Option<CircuitId> {
        let hash = hash(name);
        let has_name = |(each, id): &(u64, CircuitId)| {
            *each == hash && circuits.get(id).is_some_and(|circuit| circuit.name == *name)
        };
        self.ids.find(hash, has_name).map(|(_, id)| *id)
    }

    /// The id of the first name with this [`hash`]. Another name can have the same hash, so the
    /// caller must compare the names. Reads no circuit.
    pub(crate) fn first_with_hash(&self, hash: u64) -> Option<CircuitId> {
        self.ids.find(hash, |(each, _)| *each == hash).map(|(_, id)| *id)
    }

    /// Adds a name that is not in the index.
    pub(crate) fn insert(&mut self, name: &CircuitName, id: CircuitId) {
        let hash = hash(name);
        self.ids.insert_unique(hash, (hash, id), |(hash, _)| *hash);
    }

    pub(crate) fn remove(&mut self, name: &CircuitName, id: CircuitId) {
        if let Ok(entry) = self.ids.find_entry(hash(name), |(_, each)| *each == id) {
            entry.remove();
        }
    }
}

/// The hash of a name. It is equal in every process: the hasher has no random keys.
pub(crate) fn hash(name: &CircuitName) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(name)
}
