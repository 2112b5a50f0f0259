//! The events that are not reports, after they have left the event log. Replicated.
//!
//! The reports of a fleet fill the log within minutes. A subscriber of transitions can be away for
//! much longer.

use std::sync::Arc;

use imbl::Vector;

use crate::event::Event;
use crate::limits::MAX_OLDER_CHANGE_BYTES;

/// Ordered by revision. Its clone is O(1).
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct OlderChanges {
    events: Vector<Arc<Event>>,
    bytes: u64,
    /// No change after this revision is lost.
    pub(crate) complete_after: u64,
}

impl OlderChanges {
    /// `None` unless the revisions rise between `complete_after` and `end`.
    pub(super) fn restore(complete_after: u64, events: Vec<Event>, end: u64) -> Option<Self> {
        let revisions = [complete_after]
            .into_iter()
            .chain(events.iter().map(|event| event.revision))
            .chain([end]);
        if !revisions.is_sorted_by(|earlier, later| earlier < later) {
            return None;
        }
        let mut older = Self {
            complete_after,
            ..Self::default()
        };
        events.into_iter().for_each(|event| older.push(event));
        Some(older)
    }

    #[cold]
    pub(super) fn push(&mut self, event: Event) {
        self.bytes += event.cost_bytes();
        self.events.push_back(Arc::new(event));
        while self.bytes > MAX_OLDER_CHANGE_BYTES
            && let Some(oldest) = self.events.pop_front()
        {
            self.bytes -= oldest.cost_bytes();
            self.complete_after = oldest.revision;
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.events.len()
    }

    pub(crate) fn after(&self, revision: u64) -> impl Iterator<Item = &Event> {
        let found = self
            .events
            .binary_search_by_key(&revision, |event| event.revision);
        (found.map_or_else(|next| next, |same| same + 1)..).map_while(|i| self.events.get(i).map(Arc::as_ref))
    }
}
