//! Finds registered circuits whose names look like that of a new one.
//!
//! Names are compared byte by byte and never changed. So "é" as one character and "é" as two
//! characters are two circuits, and each counts only a part of the failures. This can be intended,
//! so it is a warning, not an error.
//!
//! Of two names that look the same, at least one differs from its normalized form, and few names
//! do. Each node indexes these few names by their normalized form, so the cost of a registration
//! does not depend on the number of circuits. The index is local: it is not replicated.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use brama_core::command::query::ListQuery;
use brama_core::event::EventKind;
use brama_core::{CircuitName, Machine, Name};
use brama_raft::Replica;

/// Normalizes a scope or an identifier: texts that look the same have the same normalized form. A
/// plain text is its own normalized form.
pub type NormalizeName = fn(&str) -> Cow<'_, str>;

/// The number of names in one response.
const MAX_RESULTS: usize = 8;
/// The number of circuits or events read at once. The state is locked while they are read.
const PAGE: usize = 256;
/// A registration reads at most this many events on a thread of the runtime, which takes some 100
/// µs. More events are read on a thread for blocking work.
const MAX_EVENTS_INLINE: u64 = 4096;

/// Finds circuits with similar names. Cheap to clone.
#[derive(Clone)]
pub(super) struct SimilarNames {
    replica: Replica,
    normalize: NormalizeName,
    index: Arc<Mutex<Index>>,
    /// Only one call at a time does a long update of the index. The others wait for it.
    updating: Arc<Semaphore>,
}

impl SimilarNames {
    pub(super) fn new(replica: Replica, normalize: NormalizeName) -> Self {
        Self {
            replica,
            normalize,
            index: Arc::default(),
            updating: Arc::new(Semaphore::new(1)),
        }
    }

    /// Returns other circuits whose names look the same, by the state that this node has applied.
    /// Returns none if the deadline passes first.
    pub(super) async fn find(&self, name: &CircuitName, deadline: Instant) -> Vec<CircuitName> {
        if let Some(found) = self.find_now(name) {
            return found;
        }
        let find = async {
            let permit = self.updating.clone().acquire_owned().await;
            if let Some(found) = self.find_now(name) {
                return found;
            }
            let (this, name) = (self.clone(), name.clone());
            let found = tokio::task::spawn_blocking(move || {
                let _permit = permit;
                let mut index = this.index.lock().clone();
                if !index.update(&this.replica, this.normalize, u64::MAX) {
                    index = Index::build(&this.replica, this.normalize);
                }
                let found = index.similar_to(&name, &this.replica, this.normalize);
                *this.index.lock() = index;
                found
            });
            found.await.unwrap_or_default()
        };
        timeout_at(deadline, find).await.unwrap_or_default()
    }

    /// `None`: the index needs a long update first.
    fn find_now(&self, name: &CircuitName) -> Option<Vec<CircuitName>> {
        let mut index = self.index.lock();
        index
            .update(&self.replica, self.normalize, MAX_EVENTS_INLINE)
            .then(|| index.similar_to(name, &self.replica, self.normalize))
    }
}

/// Reads the applied state; for tests without a replica.
trait ReadState {
    fn read<T>(&self, f: impl FnOnce(&Machine) -> T) -> T;
}

impl ReadState for Replica {
    fn read<T>(&self, f: impl FnOnce(&Machine) -> T) -> T {
        Replica::read(self, f)
    }
}

/// Registered names that differ from their normalized form, by that form.
#[derive(Clone, Default)]
struct Index {
    names: HashMap<CircuitName, Vec<CircuitName>>,
    /// The state up to which registrations are indexed; `None` before the first update.
    indexed: Option<IndexedState>,
}

/// Identifies a state, and shows whether names were registered after it.
#[derive(Clone, Copy, PartialEq)]
struct IndexedState {
    revision: u64,
    /// The number of registrations that this node has applied.
    registrations: u64,
    /// The number of events that came with a snapshot. This node has not applied them, so their
    /// registrations are not in the count above.
    not_applied: u64,
}

impl IndexedState {
    fn now(machine: &Machine) -> Self {
        let (mut all, mut registrations) = (0, 0);
        for (kind, count) in machine.apply_counters().events() {
            all += count;
            if kind == EventKind::Registration {
                registrations += count;
            }
        }
        Self {
            revision: machine.revision(),
            registrations,
            not_applied: machine.revision().saturating_sub(all),
        }
    }
}

impl Index {
    /// Indexes new registrations from the event log. Returns false if more than `max_events` must
    /// be read, or if the log no longer has them.
    fn update(&mut self, state: &impl ReadState, normalize: NormalizeName, max_events: u64) -> bool {
        let now = state.read(IndexedState::now);
        let Some(indexed) = self
            .indexed
            .filter(|indexed| indexed.not_applied == now.not_applied)
        else {
            return false;
        };
        let mut missing = now.registrations.saturating_sub(indexed.registrations);
        if missing > 0 && now.revision.saturating_sub(indexed.revision) > max_events {
            return false;
        }
        let mut position = indexed.revision;
        while missing > 0 {
            let Ok(page) = state.read(|machine| machine.events_after(position, PAGE)) else {
                return false;
            };
            let Some(last) = page.last() else { return false };
            position = last.revision;
            let registered = page.iter().filter(|event| event.kind == EventKind::Registration);
            for event in registered.take(usize::try_from(missing).unwrap_or(usize::MAX)) {
                missing -= 1;
                if let Some(name) = &event.name {
                    self.add(name, normalize);
                }
            }
        }
        self.indexed = Some(now);
        true
    }

    /// Indexes all circuits.
    fn build(state: &impl ReadState, normalize: NormalizeName) -> Self {
        let (frozen, indexed) = state.read(|machine| (machine.freeze(), IndexedState::now(machine)));
        let frozen = frozen.reader();
        let mut index = Self {
            names: HashMap::new(),
            indexed: Some(indexed),
        };
        let mut after = None;
        loop {
            let page = frozen.list(&ListQuery {
                after: after.take(),
                limit: PAGE,
                ..ListQuery::default()
            });
            let Some(last) = page.last() else { return index };
            after = Some(last.name.clone());
            page.iter()
                .for_each(|circuit| index.add(&circuit.name, normalize));
        }
    }

    fn add(&mut self, name: &CircuitName, normalize: NormalizeName) {
        if let Some(normal) = normalized(name, normalize) {
            let same = self.names.entry(normal).or_default();
            if !same.contains(name) {
                same.push(name.clone());
            }
        }
    }

    /// Other registered names that look like this one.
    fn similar_to(
        &mut self,
        name: &CircuitName,
        state: &impl ReadState,
        normalize: NormalizeName,
    ) -> Vec<CircuitName> {
        let plain = normalized(name, normalize);
        let normal = plain.as_ref().unwrap_or(name);
        let mut found: Vec<_> = plain.iter().cloned().collect();
        if let Some(same) = self.names.get_mut(normal) {
            // Circuits may have been removed since they were indexed.
            state.read(|machine| same.retain(|other| machine.status(other).is_some()));
            found.extend(same.iter().filter(|other| *other != name).cloned());
            if same.is_empty() {
                self.names.remove(normal);
            }
        }
        state.read(|machine| found.retain(|other| machine.status(other).is_some()));
        found.truncate(MAX_RESULTS);
        found
    }
}

/// The normalized form of a name; `None` if the name is its own normalized form.
fn normalized(name: &CircuitName, normalize: NormalizeName) -> Option<CircuitName> {
    let scope = name.scope.as_deref().map(normalize);
    let identifier = normalize(&name.identifier);
    let is_plain = scope.as_deref() == name.scope.as_deref() && *identifier == *name.identifier;
    (!is_plain).then(|| CircuitName {
        scope: scope.map(Name::new),
        identifier: Name::new(identifier),
    })
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use brama_core::command::{Batch, Bootstrap, IfExists, Register};
    use brama_core::limits::Limits;
    use brama_core::policy::Policy;
    use brama_core::{ClusterTime, Command, Metadata};

    use super::*;

    /// Removes "-".
    fn normalize(text: &str) -> Cow<'_, str> {
        match text.contains('-') {
            true => text.replace('-', "").into(),
            false => text.into(),
        }
    }

    struct State(RefCell<Machine>);

    impl ReadState for State {
        fn read<T>(&self, f: impl FnOnce(&Machine) -> T) -> T {
            f(&self.0.borrow())
        }
    }

    impl State {
        fn new(max_events: u64) -> Self {
            let state = Self(RefCell::new(Machine::new()));
            let limits = Limits {
                max_events,
                ..Limits::default()
            };
            state.apply(Command::Bootstrap(Box::new(Bootstrap {
                limits,
                ..Bootstrap::default()
            })));
            state
        }

        fn apply(&self, command: Command) {
            let batch = Batch {
                time: ClusterTime::from_micros(1),
                commands: vec![command],
                random: 0,
            };
            for answer in self.0.borrow_mut().apply(1, &batch) {
                answer.unwrap();
            }
        }

        fn register(&self, identifier: &str) {
            self.apply(Command::Register(Box::new(Register {
                registrant: Default::default(),
                name: name(identifier),
                policy: Policy::default(),
                metadata: Metadata::new(),
                if_exists: IfExists::Refuse,
                knows_added_options: true,
                caller: Default::default(),
                is_restricted: false,
            })));
        }

        fn similar_to(&self, index: &mut Index, identifier: &str) -> Vec<String> {
            let found = index.similar_to(&name(identifier), self, normalize);
            found.iter().map(ToString::to_string).collect()
        }
    }

    fn name(identifier: &str) -> CircuitName {
        CircuitName::new(None, identifier).unwrap()
    }

    #[test]
    fn similar_names_are_found_in_any_order_of_registration() {
        let state = State::new(100);
        state.register("a-b");
        state.register("other");
        let mut index = Index::default();
        assert!(!index.update(&state, normalize, 100), "the index is empty");
        index = Index::build(&state, normalize);
        assert_eq!(state.similar_to(&mut index, "ab"), ["a-b"]);
        assert_eq!(state.similar_to(&mut index, "a-b"), [""; 0]);
        assert_eq!(state.similar_to(&mut index, "other"), [""; 0]);

        state.register("ab");
        state.register("ab-");
        assert!(index.update(&state, normalize, 100));
        assert_eq!(state.similar_to(&mut index, "a-b"), ["ab", "ab-"]);
        assert_eq!(state.similar_to(&mut index, "ab-"), ["ab", "a-b"]);
        assert_eq!(state.similar_to(&mut index, "-ab"), ["ab", "a-b", "ab-"]);

        for gone in ["ab", "a-b", "ab-"] {
            state.apply(Command::Unregister {
                name: name(gone),
                reason: None,
                caller: Default::default(),
            });
        }
        assert!(index.update(&state, normalize, 100));
        assert_eq!(state.similar_to(&mut index, "-ab"), [""; 0]);
        assert!(index.names.is_empty());
    }

    #[test]
    fn an_update_fails_if_too_many_events_or_compacted_ones_are_missing() {
        let state = State::new(10);
        let mut index = Index::build(&state, normalize);
        state.register("a-");
        for n in 0..5 {
            state.register(&n.to_string());
        }
        assert!(!index.update(&state, normalize, 3));
        assert!(index.update(&state, normalize, 6));
        assert_eq!(state.similar_to(&mut index, "a"), ["a-"]);
        for n in 10..30 {
            state.register(&n.to_string());
        }
        assert!(
            !index.update(&state, normalize, u64::MAX),
            "the events are compacted"
        );
        // After a snapshot is installed, its registrations were not applied here.
        let mut index = Index::build(&state, normalize);
        let restored = Machine::thaw(state.0.borrow().freeze());
        *state.0.borrow_mut() = restored;
        assert!(!index.update(&state, normalize, u64::MAX));
    }
}
