//! Notifies subscribers of new events.
//!
//! One task reads the event log for all subscribers of the node. It wakes only the subscribers that
//! an event concerns, so ten thousand subscribers of quiet circuits cost nothing while other
//! circuits are busy. It also caches recent events of each watched circuit. A subscriber reads its
//! events from this cache, and from the log only if it is far behind.
//!
//! The more subscribers a notification wakes, the longer the next one waits
//! ([`NotificationThrottle`]). State changes do not wait.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use brama_core::CircuitName;
use brama_raft::Replica;
use brama_raft::failpoints::{self, Point};

use super::throttle::NotificationThrottle;
use super::watchers::{Interest, RecentEvents, WatcherIndex};

/// The number of events read from the log at once. The log is locked while they are read.
const PAGE: usize = 256;

/// Notifies subscribers of new events. Cheap to clone.
#[derive(Clone)]
pub(crate) struct EventNotifier {
    watchers: Arc<Mutex<WatcherIndex>>,
}

impl EventNotifier {
    /// Notifications begin when [`EventNotifier::run`] runs.
    pub(crate) fn new() -> Self {
        Self {
            watchers: Arc::new(Mutex::new(WatcherIndex::new())),
        }
    }

    /// Registers a subscriber of these circuits, or of all circuits if `names` is empty.
    pub(crate) fn register(&self, names: Arc<[CircuitName]>, interest: Interest) -> Watcher {
        let waker = Arc::new(Notify::new());
        let id = self.watchers.lock().add(&names, interest, waker.clone());
        Watcher {
            notifier: self.clone(),
            id,
            names,
            interest,
            waker,
        }
    }

    /// Notifies subscribers of applied events, and all subscribers when `quorum` changes. When
    /// `end` is cancelled, it notifies all subscribers once more and returns.
    pub(crate) async fn run(
        self,
        replica: Replica,
        mut quorum: watch::Receiver<bool>,
        end: CancellationToken,
    ) {
        let mut applied = replica.applied();
        let mut throttle = NotificationThrottle::new(Instant::now());
        // Events that subscribers were not notified of: any, and changes of a circuit's state.
        let (mut pending, mut urgent) = (false, false);
        loop {
            (pending, urgent) = self.read_log(&replica, (pending, urgent));
            let now = Instant::now();
            if pending && throttle.next_allowed(urgent) <= now {
                let (notified, revision) = {
                    let mut watchers = self.watchers.lock();
                    (watchers.notify_pending(), watchers.position())
                };
                failpoints::pass(Point::PublishAfter);
                throttle.record(now, replica.now(), notified, revision);
                (pending, urgent) = (false, false);
            }
            let change = async {
                // The sender is dropped only when the node stops.
                if applied.changed().await.is_err() {
                    end.cancelled().await;
                }
            };
            tokio::select! {
                () = end.cancelled() => break,
                Ok(()) = quorum.changed() => self.watchers.lock().notify_all(),
                () = change => {}
                () = tokio::time::sleep_until(throttle.next_allowed(urgent)), if pending => {}
            }
        }
        self.watchers.lock().notify_all();
    }

    /// Reads new events from the log. The result says whether subscribers must be notified, and
    /// whether a circuit has changed its state.
    fn read_log(&self, replica: &Replica, (mut pending, mut urgent): (bool, bool)) -> (bool, bool) {
        let newest = replica.read(|machine| machine.revision());
        if self.watchers.lock().skip_if_unwatched(newest) {
            return (pending, urgent);
        }
        loop {
            let position = self.watchers.lock().position();
            let page = replica.read(|machine| {
                let page = machine.events_after(position, PAGE);
                page.map_err(|_compacted| machine.revision())
            });
            match page {
                Ok(page) if page.is_empty() => return (pending, urgent),
                Ok(page) => {
                    failpoints::pass(Point::PublishBefore);
                    pending = true;
                    urgent |= page.iter().any(|event| event.changes_state());
                    self.watchers.lock().add_events(&page);
                }
                // The events were compacted, or replaced by a snapshot. Each subscriber checks on
                // its own whether the log still has the events that it needs.
                Err(newest) => self.watchers.lock().skip_to(newest),
            }
        }
    }
}

/// A registered subscriber. Dropping it removes the registration.
pub(crate) struct Watcher {
    notifier: EventNotifier,
    id: u64,
    names: Arc<[CircuitName]>,
    interest: Interest,
    waker: Arc<Notify>,
}

impl Watcher {
    /// Waits for a notification: new events, a change of the quorum, or the end of the node. A
    /// notification since the last call completes it at once.
    pub(crate) async fn notified(&self) {
        self.waker.notified().await;
    }

    /// The events of the watched circuits after revision `after`.
    pub(crate) fn recent_events(&self, after: u64) -> RecentEvents {
        self.notifier
            .watchers
            .lock()
            .recent_events(&self.names, self.interest, after)
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.notifier
            .watchers
            .lock()
            .remove(self.id, &self.names, self.interest);
    }
}
