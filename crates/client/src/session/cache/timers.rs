//! One task for the deadlines of all circuits of a client.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Instant;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::CachedCircuit;
use crate::base::clock::{self, sleep_until};

/// A circuit has one timer, and one more each time that its deadline becomes earlier.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    by_time: Mutex<BTreeMap<Instant, Vec<Weak<CachedCircuit>>>>,
    /// Notified when there is a new first timer.
    changed: Notify,
}

impl Timers {
    pub(super) fn add(&self, at: Instant, circuit: Weak<CachedCircuit>) {
        let mut by_time = self.by_time.lock();
        by_time.entry(at).or_default().push(circuit);
        if by_time.keys().next() == Some(&at) {
            self.changed.notify_one();
        }
    }

    /// Never ends.
    pub(crate) async fn run(&self) {
        loop {
            let first = self.by_time.lock().keys().next().copied();
            tokio::select! {
                () = self.changed.notified() => {}
                () = sleep_until(first.map(Into::into)) => self.fire(clock::now()),
            }
        }
    }

    fn fire(&self, now: Instant) {
        let take_due = || {
            Some(
                self.by_time
                    .lock()
                    .first_entry()
                    .filter(|first| *first.key() <= now)?
                    .remove_entry(),
            )
        };
        while let Some((at, circuits)) = take_due() {
            circuits
                .iter()
                .filter_map(Weak::upgrade)
                .for_each(|circuit| circuit.on_timer(at));
        }
    }
}
