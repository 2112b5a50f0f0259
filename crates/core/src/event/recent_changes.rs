//! The latest changes that people have made, kept apart from the many events that traffic causes.
//!
//! One large report can push a manual command out of the event log before any reader has seen it.
//! So a node also keeps such events here, for its audit. They are in no snapshot and in no hash.

use std::sync::Arc;

use imbl::{OrdMap, Vector};

use crate::event::{Cause, Event, EventKind};
use crate::types::ids::CircuitName;
use crate::types::shared_metadata::SharedMetadata;
use crate::types::time::ClusterTime;

/// See [`Event::cost_bytes`]. Enough for about 20,000 events.
const MAX_BYTES: u64 = 8 * 1024 * 1024;
/// Unregistered names have a limit of their own, so that other changes do not push them out. So do
/// those that the cleanup has removed. It is enough for 100,000 names of 30 bytes.
const MAX_NAME_BYTES: usize = 16 * 1024 * 1024;
/// The memory for a name, beside its text.
const NAME_OVERHEAD_BYTES: usize = 128;

/// Ordered by revision. Its clone is O(1).
#[derive(Clone, Debug, Default)]
pub(crate) struct RecentChanges {
    events: Vector<Arc<Event>>,
    bytes: u64,
    unregistered: RecentNames<()>,
    cleaned_up: RecentNames<Cleanup>,
}

/// What a selector needs of a circuit that the cleanup has removed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cleanup {
    pub(crate) at: ClusterTime,
    pub(crate) metadata: SharedMetadata,
}

/// The names that were removed last, each with a value.
#[derive(Clone, Debug, Default)]
struct RecentNames<T: Clone> {
    /// The revision of the last removal of each name.
    revisions: OrdMap<CircuitName, (u64, T)>,
    /// The removals with their revisions and their bytes, the oldest first.
    removals: Vector<(CircuitName, u64, usize)>,
    bytes: usize,
}

impl<T: Clone> RecentNames<T> {
    fn push(&mut self, name: &CircuitName, revision: u64, value: T, value_bytes: usize) {
        let name_bytes = name.identifier.len() + name.scope.as_deref().map_or(0, str::len);
        let bytes = NAME_OVERHEAD_BYTES + name_bytes + value_bytes;
        self.bytes += bytes;
        self.removals.push_back((name.clone(), revision, bytes));
        self.revisions.insert(name.clone(), (revision, value));
        while self.bytes > MAX_NAME_BYTES
            && let Some((oldest, revision, bytes)) = self.removals.pop_front()
        {
            self.bytes -= bytes;
            if self.revisions.get(&oldest).is_some_and(|last| last.0 == revision) {
                self.revisions.remove(&oldest);
            }
        }
    }
}

impl RecentChanges {
    /// Follows any event.
    #[inline]
    pub(crate) fn follow(&mut self, event: &Event) {
        if event.is_audited() {
            self.push(event);
        } else if let (EventKind::ConnectionRemoved, Some(name)) = (event.kind, &event.name) {
            let cleanup = Cleanup {
                at: event.time,
                metadata: event.metadata.clone(),
            };
            self.cleaned_up
                .push(name, event.revision, cleanup, event.metadata.bytes());
        }
    }

    #[cold]
    fn push(&mut self, event: &Event) {
        self.bytes += event.cost_bytes();
        self.events.push_back(Arc::new(event.clone()));
        let is_unregistered = event.kind == EventKind::ConnectionUnregistered
            || (event.kind, event.cause) == (EventKind::SettingsForgotten, Cause::Manual);
        if let Some(name) = event.name.as_ref().filter(|_| is_unregistered) {
            self.unregistered.push(name, event.revision, (), 0);
            self.forget_cleanup(name);
        }
        while self.bytes > MAX_BYTES
            && let Some(oldest) = self.events.pop_front()
        {
            self.bytes -= oldest.cost_bytes();
        }
    }

    pub(crate) fn unregistered_at(&self, name: &CircuitName) -> Option<u64> {
        self.unregistered
            .revisions
            .get(name)
            .map(|(revision, ())| *revision)
    }

    /// The last removal of a name by the cleanup.
    pub(crate) fn cleanup(&self, name: &CircuitName) -> Option<&Cleanup> {
        self.cleaned_up.revisions.get(name).map(|(_, cleanup)| cleanup)
    }

    pub(crate) fn has_cleanups(&self) -> bool {
        !self.cleaned_up.revisions.is_empty()
    }

    /// Somebody has unregistered the name.
    pub(crate) fn forget_cleanup(&mut self, name: &CircuitName) {
        self.cleaned_up.revisions.remove(name);
    }

    pub(crate) fn after(&self, revision: u64, max: usize) -> Vec<Arc<Event>> {
        let found = self
            .events
            .binary_search_by_key(&revision, |event| event.revision);
        let first = found.map_or_else(|next| next, |same| same + 1);
        (first..)
            .map_while(|i| self.events.get(i).cloned())
            .take(max)
            .collect()
    }
}

impl Event {
    /// Whether the event is a manual command, or a change of a mode, a policy, rights or members.
    #[inline]
    pub fn is_audited(&self) -> bool {
        match self.kind {
            // Services can change metadata at any rate.
            EventKind::Configured => !self
                .details
                .as_ref()
                .is_some_and(|details| details.by_registration && !details.audited),
            EventKind::ModeChanged
            | EventKind::EntryChanged
            | EventKind::SettingsForgotten
            | EventKind::SettingsChanged => true,
            _ => self.cause == Cause::Manual || self.name.is_none(),
        }
    }
}
