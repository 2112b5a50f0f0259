//! A map of circuits by id that is ordered, fast to search and cheap to copy.
//!
//! Every report looks up its circuit on every node. In an ordered map of 10,000 circuits that takes
//! about 20 steps, and each step waits for memory that the step before it points to. Ids are
//! assigned in order, so registered circuits have ids that are close together. This map groups
//! circuits with neighbouring ids into pages. The ordered map contains only the pages, so it stays
//! in the processor's caches.

use std::sync::Arc;

use imbl::OrdMap;

use crate::circuit::Circuit;
use crate::types::ids::CircuitId;

/// Circuits in a page. Larger pages make the map of pages smaller. Smaller pages waste less memory
/// when most of their circuits were removed, and are cheaper to copy: the first change of a page
/// after a clone of the map copies the page.
const PAGE_LEN: usize = 32;

type Page = [Option<Arc<Circuit>>; PAGE_LEN];

/// Circuits, ordered by id. Its clone is O(1).
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct CircuitMap {
    /// Without empty pages.
    pages: OrdMap<u64, Arc<Page>>,
    len: usize,
}

/// The number of the page of an id, and the index in that page.
fn position(id: CircuitId) -> (u64, usize) {
    let page_len = PAGE_LEN as u64;
    (id.0 / page_len, (id.0 % page_len) as usize)
}

impl CircuitMap {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn get(&self, id: &CircuitId) -> Option<&Arc<Circuit>> {
        let (page, index) = position(*id);
        self.pages.get(&page)?[index].as_ref()
    }

    pub(crate) fn get_mut(&mut self, id: &CircuitId) -> Option<&mut Arc<Circuit>> {
        let (page, index) = position(*id);
        Arc::make_mut(self.pages.get_mut(&page)?)[index].as_mut()
    }

    /// Returns the circuit that had this id before.
    pub(crate) fn insert(&mut self, id: CircuitId, circuit: Arc<Circuit>) -> Option<Arc<Circuit>> {
        let (page, index) = position(id);
        let page = self.pages.entry(page).or_default();
        let previous = Arc::make_mut(page)[index].replace(circuit);
        self.len += usize::from(previous.is_none());
        previous
    }

    pub(crate) fn remove(&mut self, id: &CircuitId) -> Option<Arc<Circuit>> {
        let (number, index) = position(*id);
        let page = Arc::make_mut(self.pages.get_mut(&number)?);
        let circuit = page[index].take()?;
        if page.iter().all(Option::is_none) {
            self.pages.remove(&number);
        }
        self.len -= 1;
        Some(circuit)
    }

    /// All circuits, ordered by id.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (CircuitId, &Arc<Circuit>)> {
        self.iter_from(CircuitId(0))
    }

    /// The circuits with this id or a higher one, ordered by id.
    pub(crate) fn iter_from(&self, start: CircuitId) -> impl Iterator<Item = (CircuitId, &Arc<Circuit>)> {
        let pages = self.pages.range(position(start).0..);
        let circuits = pages.flat_map(|(number, page)| {
            let first = number * PAGE_LEN as u64;
            let slots = (first..).map(CircuitId).zip(page.iter());
            slots.filter_map(|(id, circuit)| Some((id, circuit.as_ref()?)))
        });
        circuits.skip_while(move |(id, _)| *id < start)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::circuit;

    #[derive(Clone, Copy, Debug)]
    enum Operation {
        Insert,
        Remove,
        Change,
        /// Clones the map.
        Clone,
    }

    fn operation() -> impl Strategy<Value = (Operation, u64)> {
        use Operation::{Change, Clone, Insert, Remove};
        // Several pages, some of them far apart.
        let ids = prop_oneof![0..100_u64, 1_000_000..1_000_010_u64];
        (
            proptest::sample::select(vec![Insert, Insert, Remove, Change, Clone]),
            ids,
        )
    }

    fn failure_counts(circuits: &CircuitMap) -> Vec<(u64, u32)> {
        let counts = circuits.iter().map(|(id, circuit)| (id.0, circuit.failure_count));
        counts.collect()
    }

    proptest! {
        /// Clones must not change with the original.
        #[test]
        fn behaves_like_an_ordered_map(operations in proptest::collection::vec(operation(), 0..300)) {
            let mut circuits = CircuitMap::default();
            let mut model = BTreeMap::<u64, u32>::new();
            let mut clone = (circuits.clone(), model.clone());
            for (n, (operation, id)) in (0..).zip(operations) {
                let key = CircuitId(id);
                match operation {
                    Operation::Insert => {
                        let previous = circuits.insert(key, Arc::new(circuit::sample(n)));
                        prop_assert_eq!(previous.map(|circuit| circuit.failure_count), model.insert(id, n));
                    }
                    Operation::Remove => {
                        let removed = circuits.remove(&key);
                        prop_assert_eq!(removed.map(|circuit| circuit.failure_count), model.remove(&id));
                    }
                    Operation::Change => {
                        let found = circuits.get_mut(&key).map(|circuit| {
                            Arc::make_mut(circuit).failure_count = n;
                        });
                        prop_assert_eq!(found, model.get_mut(&id).map(|count| *count = n));
                    }
                    Operation::Clone => clone = (circuits.clone(), model.clone()),
                }
                prop_assert_eq!(circuits.len(), model.len());
                prop_assert_eq!(circuits.is_empty(), model.is_empty());
                let found = circuits.get(&key).map(|circuit| circuit.failure_count);
                prop_assert_eq!(found, model.get(&id).copied());
            }
            prop_assert_eq!(failure_counts(&circuits), model.clone().into_iter().collect::<Vec<_>>());
            let from_50 = circuits.iter_from(CircuitId(50)).map(|(id, _)| id.0);
            prop_assert!(from_50.eq(model.range(50..).map(|(id, _)| *id)));
            prop_assert_eq!(failure_counts(&clone.0), clone.1.into_iter().collect::<Vec<_>>());
            for id in model.keys() {
                circuits.remove(&CircuitId(*id));
            }
            prop_assert_eq!(circuits, CircuitMap::default());
        }
    }
}
