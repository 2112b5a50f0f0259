//! The registered circuits, and everything that must change together with them: names, counts,
//! timers and the name index.
//!
//! [`Circuits`] are part of the replicated state and of snapshots. [`CircuitTable`] adds what a
//! machine derives from them. Circuits change only through the methods of the table.

use std::ops::Deref;
use std::sync::Arc;

use imbl::OrdMap;

use crate::circuit::Circuit;
use crate::circuit::circuit_counts::CircuitCounts;
use crate::event::Event;
use crate::selector::{Pattern, Selector};
use crate::tables::candidates::{Walk, candidates};
use crate::tables::circuit_map::CircuitMap;
use crate::tables::idle_index::IdleIndex;
use crate::tables::name_index::{NameIndex, hash};
use crate::tables::scope_counts::ScopeCounts;
use crate::tables::timers::Timers;
use crate::types::ids::{CircuitId, CircuitName};

/// The registered circuits by id and by name. Its clone is O(1).
#[derive(Clone, Debug, Default)]
pub(crate) struct Circuits {
    by_id: CircuitMap,
    by_name: OrdMap<CircuitName, CircuitId>,
    /// Derived from `by_id`.
    counts: CircuitCounts,
    /// The id that the next circuit gets.
    next_id: u64,
    /// Higher than the generations of all removed circuits. A new circuit begins with it, so a name
    /// that is registered again never repeats a generation.
    generation_floor: u64,
}

impl Circuits {
    /// No circuits, as the start of reading a snapshot.
    pub(crate) fn restore(next_id: u64, generation_floor: u64) -> Self {
        Self {
            next_id,
            generation_floor,
            ..Self::default()
        }
    }

    /// Adds a circuit of a snapshot. False if its name or id is not unique, or its id was never
    /// assigned.
    #[must_use]
    pub(crate) fn restore_circuit(&mut self, id: CircuitId, circuit: Circuit) -> bool {
        id.0 < self.next_id && self.insert(id, circuit)
    }

    /// False if another circuit had the id or the name.
    fn insert(&mut self, id: CircuitId, circuit: Circuit) -> bool {
        self.counts.add(&circuit);
        let same_name = self.by_name.insert(circuit.name.clone(), id);
        let same_id = self.by_id.insert(id, Arc::new(circuit));
        same_name.is_none() && same_id.is_none()
    }

    pub(crate) fn next_id(&self) -> u64 {
        self.next_id
    }

    pub(crate) fn generation_floor(&self) -> u64 {
        self.generation_floor
    }

    pub(crate) fn counts(&self) -> CircuitCounts {
        self.counts
    }

    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    pub(crate) fn get(&self, id: CircuitId) -> Option<&Arc<Circuit>> {
        self.by_id.get(&id)
    }

    /// The circuits with this id or a higher one, ordered by id.
    pub(crate) fn iter_from(&self, start: CircuitId) -> impl Iterator<Item = (CircuitId, &Arc<Circuit>)> {
        self.by_id.iter_from(start)
    }

    /// All circuits, ordered by id.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (CircuitId, &Arc<Circuit>)> {
        self.by_id.iter()
    }

    /// The names that this selector can match and their ids, ordered by name: only those after
    /// `after`, if it is set. They need not match, but for most selectors they are few.
    pub(crate) fn selected_names(
        &self,
        selector: &Selector,
        after: Option<&CircuitName>,
    ) -> impl Iterator<Item = (&CircuitName, CircuitId)> {
        self.walk_names(selector, after, Walk::Identifiers)
    }

    /// As [`Circuits::selected_names`], for a reader whose work is part of the replicated state.
    pub(crate) fn walk_names(
        &self,
        selector: &Selector,
        after: Option<&CircuitName>,
        walk: Walk,
    ) -> impl Iterator<Item = (&CircuitName, CircuitId)> {
        candidates(&self.by_name, selector, after, walk).map(|(name, id)| (name, *id))
    }

    /// Lets an event from a snapshot share the name and the metadata of its circuit, as events do
    /// that were applied. So a restored state takes no more memory than the original.
    /// `index` has the names of these circuits.
    pub(crate) fn share_texts(&self, index: &NameIndex, event: &mut Event) {
        let id = event.name.as_ref().and_then(|name| index.get(name, &self.by_id));
        let Some(circuit) = id.and_then(|id| self.get(id)) else {
            return;
        };
        event.name = Some(circuit.name.clone());
        if circuit.metadata == event.metadata {
            event.metadata = circuit.metadata.clone();
        }
    }
}

/// The registered circuits, with what is derived from them to find circuits and deadlines fast.
#[derive(Debug)]
pub(crate) struct CircuitTable {
    circuits: Circuits,
    /// `None` in a read-only table.
    index: Option<NameIndex>,
    /// Empty in a read-only table.
    timers: Timers,
    /// Empty in a read-only table.
    scope_counts: ScopeCounts,
    idle: Option<IdleIndex>,
}

impl Deref for CircuitTable {
    type Target = Circuits;

    fn deref(&self) -> &Circuits {
        &self.circuits
    }
}

impl CircuitTable {
    /// Builds the name index and the timers. O(n).
    pub(crate) fn new(circuits: Circuits) -> Self {
        let mut timers = Timers::default();
        for (id, circuit) in circuits.iter() {
            timers.arm(id, circuit);
        }
        Self {
            index: Some(NameIndex::new(&circuits.by_name)),
            timers,
            ..Self::read_only(circuits)
        }
    }

    /// A table that cannot be changed. O(1).
    pub(crate) fn read_only(circuits: Circuits) -> Self {
        Self {
            circuits,
            index: None,
            timers: Timers::default(),
            scope_counts: ScopeCounts::default(),
            idle: None,
        }
    }

    pub(crate) fn timers(&self) -> &Timers {
        &self.timers
    }

    pub(crate) fn index(&self) -> Option<&NameIndex> {
        self.index.as_ref()
    }

    pub(crate) fn idle_index(&self) -> Option<&IdleIndex> {
        self.idle.as_ref()
    }

    /// O(n log n).
    pub(crate) fn build_idle_index(&mut self) {
        self.idle = Some(IdleIndex::new(self.iter().map(|(id, circuit)| (id, &**circuit))));
    }

    pub(crate) fn drop_idle_index(&mut self) {
        self.idle = None;
    }

    pub(crate) fn id(&self, name: &CircuitName) -> Option<CircuitId> {
        match &self.index {
            Some(index) => index.get(name, &self.circuits.by_id),
            None => self.circuits.by_name.get(name).copied(),
        }
    }

    /// The number of circuits whose scope has this name or prefix. It examines each of them, unless
    /// the table [keeps](Self::keep_counts) the count.
    pub(crate) fn count_in(&self, scope: &Pattern) -> u64 {
        self.scope_counts.get(scope).unwrap_or_else(|| {
            let selector = Selector {
                scope: Some(scope.clone()),
                ..Selector::default()
            };
            let names = self.circuits.selected_names(&selector, None);
            names.filter(|(name, _)| selector.matches_name(name)).count() as u64
        })
    }

    /// Keeps the counts of these names and prefixes of scopes from now on, and no others.
    pub(crate) fn keep_counts<'a>(&mut self, scopes: impl Iterator<Item = &'a Pattern>) {
        let mut counts = ScopeCounts::default();
        for scope in scopes {
            if counts.get(scope).is_none() {
                counts.insert(scope, self.count_in(scope));
            }
        }
        self.scope_counts = counts;
    }

    /// Adds a circuit whose name is not registered.
    pub(crate) fn insert(&mut self, circuit: Circuit) -> CircuitId {
        let id = CircuitId(self.circuits.next_id);
        self.circuits.next_id += 1;
        if let Some(index) = &mut self.index {
            index.insert(&circuit.name, id);
        }
        self.timers.arm(id, &circuit);
        if let Some(idle) = &mut self.idle {
            idle.add(id, &circuit);
        }
        self.scope_counts.change(&circuit.name, |count| *count += 1);
        self.circuits.insert(id, circuit);
        id
    }

    pub(crate) fn remove(&mut self, id: CircuitId) -> Option<Arc<Circuit>> {
        let circuit = self.circuits.by_id.remove(&id)?;
        self.timers.disarm(id, &circuit);
        if let Some(idle) = &mut self.idle {
            idle.remove(id, &circuit);
        }
        self.circuits.counts.remove(&circuit);
        self.scope_counts.change(&circuit.name, |count| *count -= 1);
        self.circuits.by_name.remove(&circuit.name);
        if let Some(index) = &mut self.index {
            index.remove(&circuit.name, id);
        }
        self.circuits.generation_floor = self.circuits.generation_floor.max(circuit.generation + 1);
        Some(circuit)
    }

    /// Changes a circuit. `None`: it does not exist.
    pub(crate) fn change<T>(&mut self, id: CircuitId, change: impl FnOnce(&mut Circuit) -> T) -> Option<T> {
        let circuit = self.circuits.by_id.get_mut(&id)?;
        let result = change_circuit(
            id,
            circuit,
            &mut self.circuits.counts,
            &mut self.timers,
            &mut self.idle,
            change,
        );
        Some(result)
    }

    /// Changes the circuit with this name. `None`: it does not exist.
    ///
    /// `likely_id` is from a lookup before the other commands of the log entry were applied: the
    /// circuit may have been registered or removed since.
    ///
    /// Usually this looks up each map once, and only the index if the caller did not do so already.
    pub(crate) fn change_named<T>(
        &mut self,
        name: &CircuitName,
        likely_id: Option<CircuitId>,
        change: impl FnOnce(CircuitId, &mut Circuit) -> T,
    ) -> Option<T> {
        let index = self.index.as_ref()?;
        let Circuits { by_id, counts, .. } = &mut self.circuits;
        let id = likely_id.or_else(|| index.first_with_hash(hash(name)))?;
        let (id, circuit) = match by_id.get_mut(&id) {
            Some(circuit) if circuit.name == *name => (id, circuit),
            // Another name has the same hash, or the circuit was removed.
            _ => {
                let id = index.get(name, by_id)?;
                (id, by_id.get_mut(&id)?)
            }
        };
        let change = |circuit: &mut Circuit| change(id, circuit);
        Some(change_circuit(
            id,
            circuit,
            counts,
            &mut self.timers,
            &mut self.idle,
            change,
        ))
    }

    /// Replaces the index by one in which the hash of each name leads to another circuit first.
    #[cfg(test)]
    pub(crate) fn collide_names(&mut self) {
        let names = &self.circuits.by_name;
        let others = names.keys().zip(names.values().skip(1).chain(names.values()));
        let mut index = NameIndex::default();
        others.chain(names).for_each(|(name, id)| index.insert(name, *id));
        self.index = Some(index);
    }
}

/// Changes a circuit, and updates what is derived from it.
fn change_circuit<T>(
    id: CircuitId,
    circuit: &mut Arc<Circuit>,
    counts: &mut CircuitCounts,
    timers: &mut Timers,
    idle: &mut Option<IdleIndex>,
    change: impl FnOnce(&mut Circuit) -> T,
) -> T {
    timers.disarm(id, circuit);
    counts.remove(circuit);
    if let Some(idle) = idle {
        idle.remove(id, circuit);
    }
    let circuit = Arc::make_mut(circuit);
    let result = change(circuit);
    counts.add(circuit);
    if let Some(idle) = idle {
        idle.add(id, circuit);
    }
    timers.arm(id, circuit);
    result
}
