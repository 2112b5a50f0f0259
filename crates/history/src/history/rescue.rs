//! Sets damaged days aside, and keeps their intact minutes.
//!
//! A day that was set aside stays on disk until it was read. If the system does not allow that
//! now, [`History::maintain`] tries it again.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::History;
use crate::day_store::DayStore;
use crate::sled_store::open_database;
use crate::store::{StoreError, ignore_missing};
use crate::time::{Day, HOURS};

/// The prefix of folders of damaged days.
const DAMAGED: &str = "damaged-";

impl History {
    /// Where a damaged day waits, and the folder in which it is read: a store names its databases
    /// by their days.
    fn aside(&self, day: Day) -> [PathBuf; 2] {
        ["", ".open"].map(|end| self.folder.join(format!("{DAMAGED}{day}{end}")))
    }

    /// Sets a damaged day aside, and begins it anew with its intact minutes.
    pub(super) fn replace(&self, day: Day, error: &StoreError) {
        let _rescuing = self.rescuing.lock();
        self.counters.damaged.fetch_add(1, Relaxed);
        tracing::warn!(
            %day,
            %error,
            "a day of history is damaged: its intact minutes are kept, and the others are copied from other nodes"
        );
        let [waiting, _] = self.aside(day);
        let moved = fs::remove_dir_all(&waiting)
            .or_else(ignore_missing)
            .and_then(|()| fs::rename(self.path(day), &waiting).or_else(ignore_missing));
        if let Err(error) = moved {
            tracing::warn!(%day, %error, "the damaged day cannot be set aside now");
            return;
        }
        self.days.lock().insert(day, Arc::default());
        if let Err(error) = self.rescue(day) {
            tracing::warn!(%day, %error, "the damaged day cannot be read now; it is tried again");
        }
    }

    /// Reads the days that are still set aside, and removes those before `oldest`.
    pub(super) fn rescue_remaining(&self, oldest: Day) {
        let _rescuing = self.rescuing.lock();
        let entries = fs::read_dir(&self.folder).into_iter().flatten().flatten();
        let days: BTreeSet<Day> = entries
            .filter_map(|entry| entry.file_name().into_string().ok())
            .filter_map(|name| name.strip_prefix(DAMAGED)?.trim_end_matches(".open").parse().ok())
            .collect();
        for day in days {
            if day < oldest {
                self.remove_aside(day);
            } else if let Err(error) = self.rescue(day) {
                tracing::debug!(%day, %error, "a damaged day still cannot be read");
            }
        }
    }

    pub(super) fn remove_aside(&self, day: Day) {
        for folder in self.aside(day) {
            if let Err(error) = fs::remove_dir_all(folder).or_else(ignore_missing) {
                tracing::debug!(%day, %error, "a damaged day cannot be removed now");
            }
        }
    }

    fn rescue(&self, day: Day) -> Result<(), StoreError> {
        let [waiting, parent] = self.aside(day);
        let inner = parent.join(day.to_string());
        if !inner.try_exists().map_err(StoreError::io("find", &inner))? {
            fs::create_dir_all(&parent).map_err(StoreError::io("create", &parent))?;
            let moved = fs::rename(&waiting, &inner).or_else(ignore_missing);
            moved.map_err(StoreError::io("rename", &waiting))?;
        }
        self.copy_intact(day, &parent)?;
        fs::remove_dir_all(&parent).map_err(StoreError::io("remove", &parent))
    }

    fn copy_intact(&self, day: Day, parent: &Path) -> Result<(), StoreError> {
        let opened = open_database(parent, day);
        let damaged = match opened.and_then(|database| DayStore::new(day, database, self.cluster)) {
            Err(error) if error.means_damage() => {
                tracing::info!(%day, %error, "no minute of the damaged day could be kept");
                return Ok(());
            }
            result => result?,
        };
        self.reopen(day)?;
        let slot = self.days.lock().entry(day).or_default().clone();
        let target = self.open_day(day, &slot)?;
        let copied = (0..HOURS).try_for_each(|hour| {
            let mut copy = target.copy(damaged.headers(hour));
            let mut added = Ok(());
            let read = damaged.read_hour(hour, &mut |records| {
                if added.is_ok() {
                    added = copy.add(records);
                }
            });
            added?;
            match read {
                Err(error) if !error.means_damage() => Err(error),
                _ => copy.finish().map(drop),
            }
        });
        copied.inspect_err(|_| slot.lock().store = None)
    }
}
