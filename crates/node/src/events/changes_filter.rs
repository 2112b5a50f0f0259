//! Filters events for `changes_only` watchers: drops reports that cannot change a decision.
//!
//! Such a watcher is a client that decides from a local copy of the circuits. Most reports of other
//! clients do not change its decisions; [`relevance`] says which ones do.

use std::collections::HashSet;
use std::sync::Arc;

use parking_lot::Mutex;

use brama_core::CircuitName;
use brama_core::command::query::CircuitStatus;
use brama_core::event::{Event, relevance};

/// The circuits of which a success can change a decision, by the events that the watcher has
/// received. Clones share this state: first the snapshot updates it, then the events.
#[derive(Clone, Debug, Default)]
pub(crate) struct ChangesFilter {
    success_matters: Arc<Mutex<HashSet<CircuitName>>>,
}

impl ChangesFilter {
    /// Records that the watcher receives this circuit in its snapshot.
    pub(crate) fn add_snapshot(&self, circuit: &CircuitStatus) {
        if brama_core::policy::relevance::success_matters(circuit.failure_count) {
            self.success_matters.lock().insert(circuit.name.clone());
        }
    }

    /// Whether to send this event. If so, the event is recorded as sent.
    pub(crate) fn passes(&self, event: &Event) -> bool {
        let Some(name) = &event.name else {
            return true;
        };
        let mut success_matters = self.success_matters.lock();
        if !relevance::event_matters(event, success_matters.contains(name)) {
            return false;
        }
        if relevance::success_matters_after(event) {
            success_matters.insert(name.clone());
        } else {
            success_matters.remove(name);
        }
        true
    }
}
