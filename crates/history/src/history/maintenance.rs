//! Keeps the limits of the history, and finds damage.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use brama_core::ClusterTime;

use super::days::{Slot, files};
use super::{History, Usage};
use crate::store::{StoreError, ignore_missing};
use crate::time::{Day, minute_of};

/// How long a day stays open after it was read.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The time between two checks of a day that nobody has changed.
const CHECK_INTERVAL: Duration = Duration::from_secs(3600);

impl History {
    /// Keeps the days in order: closes those that nobody reads, notices those that somebody else
    /// has changed or removed, and removes the oldest ones beyond the limits. Returns whether there
    /// is space for more.
    pub fn maintain(&self, now: ClusterTime, keep: Duration, max_bytes: u64) -> bool {
        let today = Day::of(minute_of(now));
        let keep_micros = u64::try_from(keep.as_micros()).unwrap_or(u64::MAX);
        let oldest = ClusterTime::from_micros(now.as_micros().saturating_sub(keep_micros));
        let oldest = Day::of(minute_of(oldest));
        self.lost
            .forget_before(crate::time::start_of(oldest.first_minute()));
        let allowed = *self.oldest_allowed.lock();
        self.rescue_remaining(oldest.max(allowed));
        if let Err(error) = self.audit_files.remove_before(oldest) {
            tracing::debug!(%error, "old audit files cannot be removed now");
        }
        let days = self.all_days();
        let mut sizes = Vec::new();
        for (day, slot) in days {
            if day < oldest {
                self.remove_day(day);
                continue;
            }
            let found = files(&self.path(day));
            let mut state = slot.lock();
            let is_removed = matches!(self.path(day).try_exists(), Ok(false));
            if is_removed && (state.store.is_some() || state.index.is_some()) {
                drop(state);
                self.counters.damaged.fetch_add(1, Relaxed);
                tracing::warn!(%day, "a day of history was removed: it is copied from other nodes");
                self.days.lock().remove(&day);
                continue;
            }
            if state.index.is_some() {
                let is_idle = state.used_at.is_none_or(|used| used.elapsed() > IDLE_TIMEOUT);
                if state.files.is_some() && found.is_some() && state.files != found {
                    // Somebody else has changed it.
                    state.checked_at = None;
                    state.store = None;
                } else if is_idle && state.store.take().is_some() {
                    state.files = files(&self.path(day));
                }
            }
            let needs_end = state.index.is_none() && day < today && self.recording.lock().day != Some(day);
            drop(state);
            if needs_end {
                self.end_day(day);
            }
            sizes.push((day, found.map_or(0, |(bytes, _)| bytes)));
        }
        let mut total: u64 = sizes.iter().map(|(_, bytes)| bytes).sum();
        for (day, bytes) in sizes {
            if total <= max_bytes || day >= today {
                break;
            }
            total -= bytes;
            tracing::warn!(%day, max_bytes, "history.max_bytes is reached: fewer days are kept than history.keep says");
            self.remove_day(day);
            self.disallow_until(day);
        }
        total <= max_bytes
    }

    fn remove_day(&self, day: Day) {
        let slot = self.days.lock().remove(&day);
        if let Some(slot) = slot {
            slot.lock().store = None;
        }
        self.remove_aside(day);
        // A database that is still open frees its space later.
        let removed = fs::remove_dir_all(self.path(day)).or_else(ignore_missing);
        match removed.map_err(StoreError::io("remove", self.path(day))) {
            Ok(()) => tracing::info!(%day, "removed the oldest day of history"),
            Err(error) => tracing::warn!(%day, %error, "cannot remove the oldest day of history"),
        }
    }

    fn disallow_until(&self, day: Day) {
        let mut oldest = self.oldest_allowed.lock();
        *oldest = (*oldest).max(Day::from_number(day.number() + 1));
    }

    /// Removes the oldest day, because the disk is almost full. False: there is none.
    pub fn remove_oldest(&self) -> bool {
        let oldest = self.days.lock().keys().next().copied();
        if let Some(day) = oldest {
            self.remove_day(day);
        }
        oldest.is_some()
    }

    /// Checks a day whose content was not compared with its hashes for long, and adds to its
    /// index what an earlier version has written. False: all are checked.
    pub fn check_next(&self) -> bool {
        let days = self.all_days();
        let needs_check = |(_, slot): &(Day, Arc<Slot>)| {
            let checked_at = slot.lock().checked_at;
            checked_at.is_none_or(|at| at.elapsed() > CHECK_INTERVAL)
        };
        let Some((day, slot)) = days.into_iter().rev().find(needs_check) else {
            return false;
        };
        slot.lock().checked_at = Some(Instant::now());
        let checked = self.with_day(day, false, |store| match store.damaged_minutes()?.len() {
            0 => store.complete_index(),
            minutes => Err(StoreError::Damaged(format!(
                "{minutes} minutes are not what was written"
            ))),
        });
        match checked {
            Ok(_) => slot.lock().files = files(&self.path(day)),
            Err(error) => tracing::debug!(%day, %error, "a day failed its check"),
        }
        true
    }

    /// What is used now. Reads the sizes of all files.
    pub fn usage(&self) -> Usage {
        let days: Vec<Day> = self.days.lock().keys().copied().collect();
        let sizes = days.iter().filter_map(|day| files(&self.path(*day)));
        Usage {
            days: days.len() as u64,
            bytes: sizes.map(|(bytes, _)| bytes).sum(),
            gaps: (self.spans().len().saturating_sub(1) + self.lost.all().len()) as u64,
        }
    }
}
