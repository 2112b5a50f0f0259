//! Tells whether this node is connected to a majority, and keeps up with it.
//!
//! A leader knows when a majority last responded. A follower knows when it last heard from a leader
//! that had a majority.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};

use super::lag::LagTracker;
use super::progress::ProgressTracker;

/// What this node knows about the majority. Cheap to clone.
///
/// A leader without a majority still sends heartbeats to the followers that it reaches, so a
/// follower counts only those of a leader with one.
#[derive(Clone)]
pub(crate) struct Quorum {
    patience: Duration,
    leader_has_it: Arc<AtomicBool>,
    heard: Arc<Mutex<Option<Instant>>>,
    lag: Arc<Mutex<LagTracker>>,
    progress: Arc<Mutex<ProgressTracker>>,
}

impl Quorum {
    /// `patience` is how long a contact counts: the longest election timeout.
    pub(crate) fn new(patience: Duration) -> Self {
        Self {
            patience,
            leader_has_it: Arc::default(),
            heard: Arc::default(),
            lag: Arc::new(Mutex::new(LagTracker::new(patience))),
            progress: Arc::new(Mutex::new(ProgressTracker::new(Instant::now()))),
        }
    }

    /// On the leader: sets whether a majority has responded recently.
    pub(crate) fn set_leader(&self, has_it: bool) {
        self.leader_has_it.store(has_it, Ordering::Relaxed);
    }

    /// Sent by the leader to its followers.
    pub(crate) fn leader_has_it(&self) -> bool {
        self.leader_has_it.load(Ordering::Relaxed)
    }

    /// On a follower: call when a message from a leader with a majority arrives.
    pub(crate) fn heard_leader(&self) {
        *self.heard.lock() = Some(Instant::now());
    }

    /// The time since [`Quorum::heard_leader`].
    pub(crate) fn silence(&self) -> Option<Duration> {
        self.heard.lock().map(|heard| heard.elapsed())
    }

    /// What the leader has said about the committed log.
    pub(crate) fn lag(&self) -> MutexGuard<'_, LagTracker> {
        self.lag.lock()
    }

    /// What this node has seen of commits and timers.
    pub(crate) fn progress(&self) -> MutexGuard<'_, ProgressTracker> {
        self.progress.lock()
    }

    /// Whether this node is connected to a majority.
    pub(crate) fn has_it(&self) -> bool {
        self.leader_has_it() || self.silence().is_some_and(|silence| silence <= self.patience)
    }
}
