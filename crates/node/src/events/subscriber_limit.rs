//! Limits the number of subscribers, and tracks the position of each.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;

/// The subscribers of a node. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct SubscriberLimit {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    limit: u32,
    slots: Mutex<Slots>,
}

#[derive(Debug, Default)]
struct Slots {
    next_id: u64,
    positions: HashMap<u64, Arc<AtomicU64>>,
}

/// The slot of a subscriber. It is free again when this is dropped.
#[derive(Debug)]
pub(crate) struct SubscriberSlot {
    id: u64,
    position: SharedPosition,
    shared: Arc<Shared>,
    /// Counts the subscriber for the limit of its token.
    of_token: Option<OwnedSemaphorePermit>,
}

/// The revision up to which a subscriber has received all events. Its stream updates it, metrics
/// read it. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct SharedPosition(Arc<AtomicU64>);

/// The position of a subscriber whose stream has not started.
const NOT_STARTED: u64 = u64::MAX;

impl SubscriberLimit {
    pub(crate) fn new(limit: u32) -> Self {
        let slots = Mutex::default();
        Self {
            shared: Arc::new(Shared { limit, slots }),
        }
    }

    /// Takes a slot; `None` if the limit is reached.
    pub(crate) fn acquire(&self) -> Option<SubscriberSlot> {
        let mut slots = self.shared.slots.lock();
        if slots.positions.len() >= self.shared.limit as usize {
            return None;
        }
        let id = slots.next_id;
        slots.next_id += 1;
        let position = Arc::new(AtomicU64::new(NOT_STARTED));
        slots.positions.insert(id, position.clone());
        Some(SubscriberSlot {
            id,
            position: SharedPosition(position),
            shared: self.shared.clone(),
            of_token: None,
        })
    }

    /// The largest number of subscribers.
    pub(crate) fn limit(&self) -> u32 {
        self.shared.limit
    }

    pub(crate) fn count(&self) -> usize {
        self.shared.slots.lock().positions.len()
    }

    /// The position of each subscriber, in no particular order.
    pub(crate) fn positions(&self) -> Vec<u64> {
        let slots = self.shared.slots.lock();
        slots
            .positions
            .values()
            .map(|position| position.load(Relaxed))
            .collect()
    }
}

impl SubscriberSlot {
    /// Keeps the permit of the subscriber's token for as long as the slot.
    pub(crate) fn holding(mut self, permit: Option<OwnedSemaphorePermit>) -> Self {
        self.of_token = permit;
        self
    }

    pub(crate) fn position(&self) -> SharedPosition {
        self.position.clone()
    }
}

impl Drop for SubscriberSlot {
    fn drop(&mut self) {
        self.shared.slots.lock().positions.remove(&self.id);
    }
}

impl SharedPosition {
    /// Records that the subscriber has received all events up to this revision.
    pub(crate) fn set(&self, revision: u64) {
        self.0.store(revision, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dropped_slot_is_free_again_and_has_no_position() {
        let subscribers = SubscriberLimit::new(2);
        let first = subscribers.acquire().unwrap();
        let second = subscribers.acquire().unwrap();
        assert!(subscribers.acquire().is_none());
        first.position().set(7);
        let mut positions = subscribers.positions();
        positions.sort_unstable();
        assert_eq!(positions, [7, NOT_STARTED]);
        drop(first);
        assert_eq!(
            (subscribers.count(), subscribers.positions()),
            (1, vec![NOT_STARTED])
        );
        assert!(subscribers.acquire().is_some());
        drop(second);
        assert_eq!(subscribers.count(), 0);
    }
}
